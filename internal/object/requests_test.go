package object_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/object"
)

// counted counts the requests to an object.
type counted struct {
	object.Object
	reads, writes, conflicts atomic.Int64
}

func (c *counted) Read(ctx context.Context) (object.Version, []byte, error) {
	c.reads.Add(1)
	return c.Object.Read(ctx)
}

func (c *counted) Replace(ctx context.Context, old object.Version, content []byte) (object.Version, error) {
	c.writes.Add(1)
	version, err := c.Object.Replace(ctx, old, content)
	if err != nil {
		c.conflicts.Add(1)
	}
	return version, err
}

// countedWaiter is a counted object that implements object.Waiter.
type countedWaiter struct {
	*counted
	object.Waiter
}

func open(t *testing.T, cfg object.Config) *object.Store {
	t.Helper()
	s, err := object.Open(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return s
}

// TestIdleRequestCount verifies that three nodes that watch all keys and renew a session every 3 s
// cost one write and at most one read per renewal, even if they all start at the same time.
func TestIdleRequestCount(t *testing.T) {
	t.Parallel()
	const nodes, renewals = 3, 100
	for name, tt := range map[string]struct {
		of    func(c *counted) object.Object
		apart time.Duration // delay between the first renewals of consecutive nodes
		reads int64
	}{
		"polled": {func(c *counted) object.Object { return c }, 700 * time.Millisecond, nodes * renewals},
		"waited": {func(c *counted) object.Object {
			shared, _ := c.Object.(*memoryObject) // always a memoryObject; see below
			return countedWaiter{c, waiting{shared}}
		}, 700 * time.Millisecond, nodes * renewals / 5},
		"together": {func(c *counted) object.Object { return slow{c} }, 0, nodes * renewals},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				requests := &counted{Object: newMemoryObject()}
				ctx, cancel := context.WithCancel(t.Context())
				var wait sync.WaitGroup
				for range nodes {
					s := open(t, object.Config{Object: tt.of(requests), Calm: 4 * time.Second})
					session, err := s.NewSession(ctx, 10*time.Second)
					require.NoError(t, err)
					updates := s.Watch(ctx, "/")
					wait.Go(func() {
						for range updates {
						}
					})
					wait.Go(func() {
						renew := time.NewTicker(3 * time.Second) // start-to-start interval, as in a Locker
						defer renew.Stop()
						for {
							select {
							case <-renew.C:
							case <-ctx.Done():
								return
							}
							if session.Renew(ctx) != nil && ctx.Err() == nil {
								t.Error("a session was lost")
							}
						}
					})
					time.Sleep(tt.apart)
				}
				time.Sleep(10 * time.Minute) // wait for the steady state
				reads, writes := requests.reads.Load(), requests.writes.Load()
				time.Sleep(renewals * 3 * time.Second)
				reads, writes = requests.reads.Load()-reads, requests.writes.Load()-writes
				cancel()
				wait.Wait()
				require.LessOrEqual(t, writes, int64(nodes*renewals+nodes)) // allow one renewal per node at the boundary
				require.LessOrEqual(t, reads, tt.reads+nodes)
			})
		})
	}
}

// TestConcurrentWritesAreBatched verifies that calls that arrive during a request share the next
// one.
func TestConcurrentWritesAreBatched(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		requests := &counted{Object: slow{newMemoryObject()}}
		s := open(t, object.Config{Object: requests})
		var wait sync.WaitGroup
		for i := range 100 {
			wait.Go(func() {
				_, err := dcs.Put(t.Context(), s, fmt.Sprintf("/k/%d", i), []byte("x"))
				if err != nil {
					t.Error(err)
				}
			})
		}
		wait.Wait()
		kvs, err := s.List(t.Context(), "/k/")
		require.NoError(t, err)
		require.Len(t, kvs, 100)
		require.LessOrEqual(t, requests.writes.Load(), int64(3))
	})
}

// slow is an object with high write latency.
type slow struct{ object.Object }

func (s slow) Replace(ctx context.Context, old object.Version, content []byte) (object.Version, error) {
	time.Sleep(50 * time.Millisecond)
	return s.Object.Replace(ctx, old, content)
}

// TestManyClients verifies that all of many continuously writing clients make progress.
func TestManyClients(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		shared := slow{newMemoryObject()}
		var wait sync.WaitGroup
		for i := range 10 {
			s := open(t, object.Config{Object: shared})
			wait.Go(func() {
				for n := range 10 {
					if _, err := dcs.Put(t.Context(), s, fmt.Sprintf("/client/%d", i), []byte{byte(n)}); err != nil {
						t.Error(err)
					}
				}
			})
		}
		wait.Wait()
	})
}

func TestInvalidContent(t *testing.T) {
	t.Parallel()
	for content, want := range map[string]string{
		"by hand":               "invalid character",
		"{}":                    "content is not a store state",
		`{"format": 2}`:         "upgrade this node",
		"\x1f\x8b not a packed": "decompress: ",
	} {
		c := newMemoryObject()
		_, err := c.Replace(t.Context(), "", []byte(content))
		require.NoError(t, err)
		s := open(t, object.Config{Object: c, Name: "s3://bucket/orders"})
		_, err = s.Get(t.Context(), "/k")
		require.ErrorIs(t, err, dcs.ErrUnavailable)
		require.ErrorContains(t, err, "could not decode s3://bucket/orders: ")
		require.ErrorContains(t, err, want)
		_, err = dcs.Put(t.Context(), s, "/k", nil)
		require.ErrorIs(t, err, dcs.ErrUnavailable)
		require.Equal(t, content, string(c.content), "the content must not be overwritten")
	}
}

// TestSizeLimit verifies that the store warns before it is full, and that a full store rejects only
// writes that would exceed the limit.
func TestSizeLimit(t *testing.T) {
	t.Parallel()
	s := open(t, object.Config{Object: newMemoryObject(), Name: "item orders", MaxSize: 10 << 10})
	put := func(key string, size int) error {
		_, err := dcs.Put(t.Context(), s, key, []byte(strings.Repeat("x", size)))
		return err
	}
	require.NoError(t, put("/a", 3<<10))
	warnings, err := s.Health(t.Context(), "/")
	require.NoError(t, err)
	require.Empty(t, warnings)
	require.NoError(t, put("/b", 3<<10))
	warnings, err = s.Health(t.Context(), "/")
	require.NoError(t, err)
	require.Len(t, warnings, 1)
	require.Contains(t, warnings[0].Text, "item orders uses 8 of 10 kB")
	err = put("/c", 3<<10)
	require.ErrorIs(t, err, dcs.ErrInvalid)
	require.ErrorContains(t, err, "item orders would grow to ")
	require.NoError(t, put("/b", 1))
	require.NoError(t, put("/c", 3<<10))
}

// unwatchableObject is an object that the client may read but not watch.
type unwatchableObject struct{ *counted }

func (unwatchableObject) Wait(context.Context, object.Version) (object.Version, []byte, error) {
	return "", nil, fmt.Errorf("%w: watch forbidden", dcs.ErrDenied)
}

// TestWatchForbidden verifies that a client without watch permission falls back to polling and
// reports a warning.
func TestWatchForbidden(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		shared := newMemoryObject()
		requests := &counted{Object: shared}
		s, other := open(t, object.Config{Object: unwatchableObject{requests}, Name: "ConfigMap orders"}), open(t, object.Config{Object: shared})
		updates := s.Watch(t.Context(), "/")
		require.Empty(t, (<-updates).KVs)
		time.Sleep(time.Minute)
		synctest.Wait()
		for len(updates) > 0 {
			<-updates
		}
		began, before := time.Now(), requests.reads.Load()
		_, err := dcs.Put(t.Context(), other, "/k", nil)
		require.NoError(t, err)
		for u := range updates {
			if len(u.KVs) > 0 {
				break
			}
		}
		require.LessOrEqual(t, time.Since(began), 3*time.Second)
		require.LessOrEqual(t, requests.reads.Load()-before, int64(1))
		warnings, err := s.Health(t.Context(), "/")
		require.NoError(t, err)
		require.Len(t, warnings, 1)
		require.Contains(t, warnings[0].Text, "permission to read ConfigMap orders but not to watch it, so it sees changes up to 3s late: ")
		require.Contains(t, warnings[0].Text, "watch forbidden")
	})
}

// TestWatchBacksOffWhenThrottled verifies that a watch backs off while the store rejects all
// requests.
func TestWatchBacksOffWhenThrottled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		requests := &counted{Object: throttled{}}
		updates := open(t, object.Config{Object: requests}).Watch(t.Context(), "/")
		require.ErrorContains(t, (<-updates).Err, "slow down")
		time.Sleep(time.Minute)
		require.LessOrEqual(t, requests.reads.Load(), int64(60/3+5))
	})
}

// throttled is an object that rejects reads because of a rate limit.
type throttled struct{ object.Object }

func (throttled) Read(context.Context) (object.Version, []byte, error) {
	return "", nil, fmt.Errorf("%w: slow down", dcs.ErrUnavailable)
}

// conflicting is an object whose next few writes fail with a conflict.
type conflicting struct {
	*counted
	times  atomic.Int64
	during func() // called during the first write
}

func (o *conflicting) Replace(ctx context.Context, old object.Version, content []byte) (object.Version, error) {
	time.Sleep(time.Second)
	if o.during != nil {
		o.during()
		o.during = nil
	}
	if o.times.Add(-1) >= 0 {
		o.writes.Add(1)
		return "", fmt.Errorf("version mismatch: %w", dcs.ErrConflict)
	}
	return o.counted.Replace(ctx, old, content)
}

// TestRenewalJoinsRetry verifies that a renewal joins the retry of a conflicting write instead of
// waiting for that write to succeed.
func TestRenewalJoinsRetry(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := &conflicting{counted: &counted{Object: newMemoryObject()}}
		s := open(t, object.Config{Object: o})
		session, err := s.NewSession(t.Context(), 10*time.Second)
		require.NoError(t, err)
		o.writes.Store(0)
		o.times.Store(2)
		renewed := make(chan error, 1)
		o.during = func() {
			go func() { renewed <- session.Renew(t.Context()) }()
			synctest.Wait()
		}
		_, err = dcs.Put(t.Context(), s, "/k", nil)
		require.NoError(t, err)
		require.NoError(t, <-renewed)
		require.EqualValues(t, 3, o.writes.Load())
	})
}

// losesFirstRead never answers its first read.
type losesFirstRead struct {
	object.Object
	reads atomic.Int64
}

func (l *losesFirstRead) Read(ctx context.Context) (object.Version, []byte, error) {
	if l.reads.Add(1) == 1 {
		<-ctx.Done()
		return "", nil, dcs.ErrUnavailable
	}
	return l.Object.Read(ctx)
}

func TestLostPollDelaysNoRead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := open(t, object.Config{Object: &losesFirstRead{Object: newMemoryObject()}})
		s.Watch(t.Context(), "/")
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		_, err := s.List(ctx, "/")
		require.NoError(t, err)
	})
}

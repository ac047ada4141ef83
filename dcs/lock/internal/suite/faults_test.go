package suite_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/internal/test/storefault"
)

// ratedClock runs faster or slower than real time. Waits are rounded up, because a loop of waits
// that round to zero would never finish.
type ratedClock struct {
	clock.Clock
	start time.Time
	rate  float64
}

func newRatedClock(rate float64) *ratedClock {
	c := clock.New()
	return &ratedClock{Clock: c, start: c.Now(), rate: rate}
}

func (c *ratedClock) Now() time.Time {
	return c.start.Add(time.Duration(float64(c.Clock.Now().Sub(c.start)) * c.rate))
}

func (c *ratedClock) real(d time.Duration) time.Duration {
	return time.Duration(float64(d)/c.rate) + 1
}

func (c *ratedClock) Timer(d time.Duration) *clock.Timer { return c.Clock.Timer(c.real(d)) }

func (c *ratedClock) AfterFunc(d time.Duration, f func()) *clock.Timer {
	return c.Clock.AfterFunc(c.real(d), f)
}

// lockWorld is an in-memory store in a synctest bubble, shared by the nodes of a test.
type lockWorld struct {
	t       *testing.T
	cluster *memory.Cluster
	admin   dcs.Store
}

func newLockWorld(t *testing.T, change ...func(*memory.Config)) *lockWorld {
	cfg := memory.Config{Clock: clock.New()}
	for _, f := range change {
		f(&cfg)
	}
	cluster := memory.New(cfg)
	t.Cleanup(cluster.Close)
	return &lockWorld{t: t, cluster: cluster, admin: cluster.Client("admin")}
}

// node returns a Locker with default timing and a fault-injecting connection. At the end of the
// test, the faults are removed and the Locker is closed.
func (w *lockWorld) node(name string, change ...func(*lock.LockerConfig)) (*lock.Locker, *storefault.Store) {
	w.t.Helper()
	store := storefault.New(w.cluster.Client(name))
	cfg := lock.LockerConfig{Store: store, Clock: clock.New()}
	for _, f := range change {
		f(&cfg)
	}
	l, err := lock.NewLocker(cfg)
	require.NoError(w.t, err)
	w.t.Cleanup(func() {
		store.SetRule(nil)
		require.NoError(w.t, l.Close(context.Background()))
	})
	return l, store
}

// exists reports whether the key is in the store.
func (w *lockWorld) exists(key string) bool {
	w.t.Helper()
	_, err := w.admin.Get(context.Background(), key)
	if err != nil {
		require.ErrorIs(w.t, err, dcs.ErrNotFound)
	}
	return err == nil
}

// term is one period of work under a lock, in real time.
type term struct {
	node       string
	token      dcs.Revision
	begin, end time.Time
}

// ledger records terms.
type ledger struct {
	mu    sync.Mutex
	terms []term
}

// requireOrder fails the test if two terms overlap or the token did not increase.
func (b *ledger) requireOrder(t *testing.T) {
	t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := 1; i < len(b.terms); i++ {
		before, after := b.terms[i-1], b.terms[i]
		require.Falsef(t, after.begin.Before(before.end), "%s started %s before %s finished", after.node, before.end.Sub(after.begin), before.node)
		require.Greater(t, after.token, before.token)
	}
}

// compete holds the lock repeatedly until ctx is done. The stop argument is how long the work takes
// to shut down after losing a lease, measured on the node's clock.
func (b *ledger) compete(ctx context.Context, l *lock.Locker, name, key string, clk clock.Clock, stop time.Duration) {
	for ctx.Err() == nil {
		_ = l.Hold(ctx, key, []byte(name), func(ctx context.Context, ls *lock.Lease) error {
			b.mu.Lock()
			n := len(b.terms)
			b.terms = append(b.terms, term{node: name, token: ls.Token(), begin: time.Now(), end: time.Now().Add(1000 * time.Hour)})
			b.mu.Unlock()
			<-ctx.Done()
			if ls.Context().Err() != nil { // the lease was lost; simulate a slow shutdown
				timer := clk.Timer(stop)
				<-timer.C
			}
			b.mu.Lock()
			b.terms[n].end = time.Now()
			b.mu.Unlock()
			return ctx.Err()
		})
	}
}

// count returns the number of terms.
func (b *ledger) count() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.terms)
}

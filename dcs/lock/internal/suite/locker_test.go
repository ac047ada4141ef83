package suite_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/storefault"
	"github.com/pghad/pghad/internal/test/testlog"
)

const lockKey = "/service/test/leader"

var background = context.Background()

func TestLockerOneHolder(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		a, _ := w.node("a")
		b, _ := w.node("b")

		lease, err := a.TryAcquire(background, lockKey, []byte("a"))
		require.NoError(t, err)
		require.NoError(t, lease.Check())
		require.Equal(t, lockKey, lease.Key())

		for _, other := range []*lock.Locker{a, b} {
			_, err = other.TryAcquire(background, lockKey, []byte("b"))
			require.ErrorIs(t, err, lock.ErrHeld)
			var held *lock.HeldError
			require.ErrorAs(t, err, &held)
			require.Equal(t, "a", string(held.Holder.Value))
			require.Equal(t, lease.Token(), held.Holder.Created)
			require.Equal(t, lease.Session(), held.Holder.Session)
		}
		holder, err := b.Holder(background, lockKey)
		require.NoError(t, err)
		require.Equal(t, lease.Token(), holder.Created)

		time.Sleep(time.Hour)
		require.NoError(t, lease.Check())
		require.NoError(t, lease.Release(background))
		require.ErrorIs(t, lease.Check(), lock.ErrReleased)
		require.NoError(t, lease.Release(background), "a second release is a no-op")
		_, err = b.Holder(background, lockKey)
		require.ErrorIs(t, err, dcs.ErrNotFound)
	})
}

func TestLockerTokenGrows(t *testing.T) {
	t.Parallel()
	ends := map[string]func(*testing.T, *lockWorld, *storefault.Store, *lock.Lease){
		"release": func(t *testing.T, _ *lockWorld, _ *storefault.Store, ls *lock.Lease) {
			require.NoError(t, ls.Release(background))
		},
		"expiry": func(_ *testing.T, _ *lockWorld, f *storefault.Store, ls *lock.Lease) {
			f.SetRule(storefault.Partitioned)
			<-ls.Context().Done()
			time.Sleep(20 * time.Second)
			f.SetRule(nil)
		},
		"deletion": func(t *testing.T, w *lockWorld, _ *storefault.Store, ls *lock.Lease) {
			_, err := w.admin.Commit(background, dcs.Txn{Then: []dcs.Op{{Key: lockKey, Delete: true}}})
			require.NoError(t, err)
			<-ls.Context().Done()
		},
		"session": func(_ *testing.T, w *lockWorld, _ *storefault.Store, ls *lock.Lease) {
			w.cluster.Expire(ls.Session())
			<-ls.Context().Done()
		},
	}
	for name, end := range ends {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newLockWorld(t)
				l, f := w.node("a")
				var last dcs.Revision
				for range 3 {
					lease, err := l.Acquire(background, lockKey, nil)
					require.NoError(t, err)
					require.Greater(t, lease.Token(), last)
					last = lease.Token()
					end(t, w, f, lease)
					require.Error(t, lease.Check())
					_, err = w.admin.Commit(background, dcs.Txn{If: []dcs.Guard{lease.Guard()}})
					require.ErrorIs(t, err, dcs.ErrConflict)
				}
			})
		})
	}
}

// TestLockerTermsNeverOverlap has two nodes compete while the holder suffers a fault at various
// phases of its renewal cycle. It verifies that their terms never overlap in real time, even though
// their work takes the whole margin to stop.
func TestLockerTermsNeverOverlap(t *testing.T) {
	t.Parallel()
	type scenario struct {
		rates [2]float64                                    // clock rate of each node
		first func() func(storefault.Call) storefault.Fault // creates each node's rule before the fault
		then  func(storefault.Call) storefault.Fault        // the holder's rule during the fault
	}
	same := [2]float64{1, 1}
	scenarios := map[string]scenario{
		"partition":                        {rates: same, then: storefault.Partitioned},
		"half open":                        {rates: same, then: storefault.HalfOpen},
		"slow replies, partition":          {rates: same, first: always(storefault.Fault{Reply: 1900 * time.Millisecond}), then: storefault.Partitioned},
		"slow replies, half open":          {rates: same, first: always(storefault.Fault{Reply: 1900 * time.Millisecond}), then: storefault.HalfOpen},
		"slow requests":                    {rates: same, first: always(storefault.Fault{Request: 1500 * time.Millisecond}), then: storefault.Partitioned},
		"slow clock":                       {rates: [2]float64{0.99, 1.01}, then: storefault.Partitioned},
		"slow clock and replies":           {rates: [2]float64{0.99, 1.01}, first: always(storefault.Fault{Reply: 1900 * time.Millisecond}), then: storefault.Partitioned},
		"fast clock":                       {rates: [2]float64{1.01, 0.99}, then: storefault.HalfOpen},
		"every third reply lost, then all": {rates: same, first: everyThird(storefault.Fault{Mute: true}), then: storefault.Partitioned},
		"renewal requests lost":            {rates: same, then: func(c storefault.Call) storefault.Fault { return storefault.Fault{Lost: c.Kind == storefault.Renew} }},
		"key check replies lost":           {rates: same, then: func(c storefault.Call) storefault.Fault { return storefault.Fault{Mute: c.Kind == storefault.Commit} }},
	}
	for name, sc := range scenarios {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for phase := 0; phase < 16; phase += prove.Size(5, 1) {
				synctest.Test(t, func(t *testing.T) { overlap(t, sc.rates, sc.first, sc.then, time.Duration(phase)*197*time.Millisecond) })
			}
		})
	}
}

func overlap(t *testing.T, rates [2]float64, before func() func(storefault.Call) storefault.Fault, after func(storefault.Call) storefault.Fault, phase time.Duration) {
	if before == nil {
		before = always(storefault.Fault{})
	}
	w := newLockWorld(t)
	book := &ledger{}
	ctx, cancel := context.WithCancel(background)
	stores := map[string]*storefault.Store{}
	var wg sync.WaitGroup
	for i, name := range []string{"a", "b"} {
		clk := newRatedClock(rates[i])
		l, f := w.node(name, func(cfg *lock.LockerConfig) { cfg.Clock = clk })
		f.SetRule(before())
		stores[name] = f
		wg.Go(func() { book.compete(ctx, l, name, lockKey, clk, leasing.DefaultMargin-time.Microsecond) })
		time.Sleep(20 * time.Millisecond)
	}
	for book.count() == 0 {
		time.Sleep(time.Millisecond)
	}
	time.Sleep(30*time.Second + phase)
	stores["a"].SetRule(after)
	time.Sleep(time.Minute)
	stores["a"].SetRule(before())
	time.Sleep(time.Minute)
	stores["b"].SetRule(after)
	time.Sleep(time.Minute)
	for _, f := range stores {
		f.SetRule(nil)
	}
	cancel()
	wg.Wait()
	require.GreaterOrEqual(t, book.count(), 2, "the fault must cause a change of holder")
	book.requireOrder(t)
}

// always returns a rule factory that applies the same fault to every call.
func always(what storefault.Fault) func() func(storefault.Call) storefault.Fault {
	return func() func(storefault.Call) storefault.Fault {
		return func(storefault.Call) storefault.Fault { return what }
	}
}

func everyThird(what storefault.Fault) func() func(storefault.Call) storefault.Fault {
	return func() func(storefault.Call) storefault.Fault {
		n := 0
		return func(storefault.Call) storefault.Fault {
			if n++; n%3 == 0 {
				return what
			}
			return storefault.Fault{}
		}
	}
}

// TestLockerCountsFromSending verifies that the lease deadline does not depend on the latency of
// the reply.
func TestLockerCountsFromSending(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		l, f := w.node("a")
		f.SetRule(storefault.SlowReplies(time.Second))
		start := time.Now()
		lease, err := l.TryAcquire(background, lockKey, nil) // two round trips
		require.NoError(t, err)
		ttl := float64(10 * time.Second)
		window := time.Duration(ttl*0.99/1.01) - 2*time.Second
		require.Equal(t, start.Add(window), lease.Until())

		time.Sleep(time.Until(start.Add(4*time.Second + 500*time.Millisecond)))
		require.Equal(t, start.Add(window), lease.Until(), "the session is renewed, but the key is not verified yet")
		time.Sleep(time.Second)
		renewed := lease.Until()
		require.True(t, renewed.After(start.Add(window)))

		f.SetRule(storefault.Partitioned)
		<-lease.Context().Done()
		require.Equal(t, renewed, time.Now(), "the context must be canceled at Until")
		require.ErrorIs(t, context.Cause(lease.Context()), lock.ErrExpired)
		require.ErrorIs(t, lease.Check(), lock.ErrExpired)
		require.Equal(t, renewed, lease.Until(), "Until must not change after expiry")
	})
}

// TestLockerSurvivesOneLostRenewal verifies that a lease survives when the reply to every second
// renewal is lost. It uses the shortest lease that Timing allows, which leaves time for two renewal
// attempts.
func TestLockerSurvivesOneLostRenewal(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		l, f := w.node("a", func(c *lock.LockerConfig) {
			c.TTL, c.RenewEvery, c.Margin = 10*time.Second, 2*time.Second, 5700*time.Millisecond
		})
		lease, err := l.TryAcquire(background, lockKey, nil)
		require.NoError(t, err)
		renewals := 0
		f.SetRule(func(c storefault.Call) storefault.Fault {
			if c.Kind == storefault.Renew {
				renewals++
			}
			return storefault.Fault{Mute: c.Kind == storefault.Renew && renewals%2 == 1}
		})
		time.Sleep(10 * time.Minute)
		require.NoError(t, lease.Check())
		require.Greater(t, f.Count(storefault.Renew), 200)
	})
}

func TestLockerHalfOpen(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		l, f := w.node("a")
		lease, err := l.TryAcquire(background, lockKey, nil)
		require.NoError(t, err)
		f.SetRule(storefault.HalfOpen)
		until := lease.Until()
		<-lease.Context().Done()
		require.Equal(t, until, time.Now())
		require.True(t, w.exists(lockKey), "the store received the renewals and keeps the lock")
		time.Sleep(leasing.DefaultMargin)
		require.True(t, w.exists(lockKey), "the session must stay open until the lease is released")
		f.SetRule(nil)
		require.NoError(t, lease.Release(background))
		require.False(t, w.exists(lockKey))
	})
}

func TestLockerWallClockStep(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name string
		step time.Duration
		ends bool
	}{
		{"forward by a second", time.Second, false},
		{"forward by an hour", time.Hour, true},
		{"back by an hour", -time.Hour, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newLockWorld(t)
				wall := &steppedWall{}
				l, f := w.node("a", func(cfg *lock.LockerConfig) { cfg.Wall = wall.now })
				lease, err := l.TryAcquire(background, lockKey, nil)
				require.NoError(t, err)
				time.Sleep(time.Minute + 100*time.Millisecond)
				wall.step(tc.step)
				if tc.ends {
					require.ErrorIs(t, lease.Check(), lock.ErrExpired, "the lease must expire immediately")
					require.Error(t, lease.Context().Err())
					wall.step(-tc.step)
					require.ErrorIs(t, lease.Check(), lock.ErrExpired, "expiry is permanent")
					require.NoError(t, lease.Release(background))
					_, err = l.TryAcquire(background, lockKey, nil)
					require.NoError(t, err, "a new lease must be possible after the clock step")
					return
				}
				time.Sleep(time.Minute)
				require.NoError(t, lease.Check())
				f.SetRule(storefault.Partitioned)
				time.Sleep(8 * time.Second)
				require.ErrorIs(t, lease.Check(), lock.ErrExpired, "the monotonic clock must still expire the lease")
			})
		})
	}
}

// TestLockerWallClockStepIsNoticed verifies that the lease context is canceled after a host
// suspend, even if Check is never called.
func TestLockerWallClockStepIsNoticed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		wall := &steppedWall{}
		l, _ := w.node("a", func(cfg *lock.LockerConfig) { cfg.Wall = wall.now })
		lease, err := l.TryAcquire(background, lockKey, nil)
		require.NoError(t, err)
		time.Sleep(10 * time.Millisecond)
		wall.step(time.Minute)
		stepped := time.Now()
		<-lease.Context().Done()
		require.LessOrEqual(t, time.Since(stepped), leasing.DefaultMargin/2)
	})
}

type steppedWall struct {
	mu  sync.Mutex
	off time.Duration
}

func (w *steppedWall) now() time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	return time.Now().Add(w.off)
}

func (w *steppedWall) step(d time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.off += d
}

// frozenTimers is the clock of a paused process: time advances, but no timer fires.
type frozenTimers struct {
	clock.Clock
	never *clock.Mock
}

func (c frozenTimers) Timer(d time.Duration) *clock.Timer { return c.never.Timer(d) }

func (c frozenTimers) AfterFunc(d time.Duration, f func()) *clock.Timer {
	return c.never.AfterFunc(d, f)
}

func TestLockerPausedHolder(t *testing.T) {
	t.Parallel()
	clocks := map[string]func() (clock.Clock, func() time.Time){
		"monotonic clock advanced": func() (clock.Clock, func() time.Time) {
			frozen := time.Now()
			return frozenTimers{clock.New(), clock.NewMock()}, func() time.Time { return frozen }
		},
		"monotonic clock stopped": func() (clock.Clock, func() time.Time) {
			return clock.NewMock(), time.Now
		},
	}
	for name, clocks := range clocks {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newLockWorld(t)
				clk, wall := clocks()
				a, _ := w.node("a", func(cfg *lock.LockerConfig) { cfg.Clock, cfg.Wall = clk, wall })
				b, _ := w.node("b")
				lease, err := a.TryAcquire(background, lockKey, nil)
				require.NoError(t, err)
				time.Sleep(11 * time.Second) // nothing is renewed
				next, err := b.TryAcquire(background, lockKey, nil)
				require.NoError(t, err)

				require.ErrorIs(t, lease.Check(), lock.ErrExpired)
				_, err = a.TryAcquire(background, lockKey, nil)
				require.ErrorIs(t, err, lock.ErrHeld)
				_, err = w.admin.Commit(background, dcs.Txn{
					If:   []dcs.Guard{lease.Guard()},
					Then: []dcs.Op{{Key: "/service/test/quorum"}},
				})
				require.ErrorIs(t, err, dcs.ErrConflict)
				require.NoError(t, lease.Release(background))
				require.NoError(t, next.Check(), "a late release must not free the next holder's lock")
				require.True(t, w.exists(lockKey))
			})
		})
	}
}

func TestLockerKeyDeletedByOperator(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		a, _ := w.node("a")
		b, _ := w.node("b")
		lost, err := a.TryAcquire(background, lockKey, nil)
		require.NoError(t, err)
		kept, err := a.TryAcquire(background, lockKey+"/2", nil)
		require.NoError(t, err)

		_, err = w.admin.Commit(background, dcs.Txn{Then: []dcs.Op{{Key: lockKey, Delete: true}}})
		require.NoError(t, err)
		deleted := time.Now()
		refused := func(l *lock.Locker) {
			_, err := l.TryAcquire(background, lockKey, nil)
			held := (*lock.HeldError)(nil)
			require.ErrorAs(t, err, &held)
			if l == b {
				require.Equal(t, lockKey+leasing.TwinSuffix, held.Holder.Key)
				require.Equal(t, lost.Session(), held.Holder.Session)
			}
		}
		refused(b)
		<-lost.Context().Done()
		require.LessOrEqual(t, time.Since(deleted), leasing.DefaultRenewEvery)
		require.ErrorIs(t, context.Cause(lost.Context()), lock.ErrLockLost)
		require.ErrorIs(t, lost.Check(), lock.ErrLockLost)
		refused(a) // its work may still be running
		refused(b)
		holder, err := b.Holder(background, lockKey)
		require.NoError(t, err)
		require.Equal(t, lost.Session(), holder.Session)
		require.NoError(t, lost.Release(background))
		require.False(t, w.exists(lockKey+leasing.TwinSuffix))
		next, err := b.TryAcquire(background, lockKey, nil)
		require.NoError(t, err)

		time.Sleep(time.Minute)
		require.NoError(t, kept.Check(), "the session's other lock must be unaffected")
		require.NoError(t, next.Check())
		require.NoError(t, next.Release(background))
		again, err := a.TryAcquire(background, lockKey, nil)
		require.NoError(t, err)
		require.Equal(t, kept.Session(), again.Session())
	})
}

func TestLockerSessionLost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		l, f := w.node("a")
		var leases []*lock.Lease
		for i := range 3 {
			lease, err := l.TryAcquire(background, fmt.Sprintf("%s/%d", lockKey, i), nil)
			require.NoError(t, err)
			leases = append(leases, lease)
		}
		require.True(t, w.cluster.Expire(leases[0].Session()))
		expired := time.Now()
		for _, lease := range leases {
			<-lease.Context().Done()
			require.ErrorIs(t, context.Cause(lease.Context()), dcs.ErrSessionLost)
			require.NoError(t, lease.Release(background))
		}
		require.LessOrEqual(t, time.Since(expired), leasing.DefaultRenewEvery)
		lease, err := l.TryAcquire(background, lockKey, nil)
		require.NoError(t, err)
		require.NotEqual(t, leases[0].Session(), lease.Session())
		require.Equal(t, 2, f.Count(storefault.Open))
	})
}

// TestLockerSessionLostWhileAcquiring verifies that a session loss reported by a commit ends the
// other leases.
func TestLockerSessionLostWhileAcquiring(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		l, _ := w.node("a")
		lease, err := l.TryAcquire(background, lockKey, nil)
		require.NoError(t, err)
		w.cluster.Expire(lease.Session())
		_, err = l.TryAcquire(background, lockKey+"/2", nil)
		require.ErrorIs(t, err, dcs.ErrSessionLost)
		require.ErrorIs(t, lease.Check(), dcs.ErrSessionLost, "the lease must end immediately, not at the next renewal")
		_, err = l.TryAcquire(background, lockKey+"/2", nil)
		require.NoError(t, err)
	})
}

// TestLockerLossOfAnotherSession verifies that ErrSessionLost for a session named in the caller's
// operations does not end the Locker's own session.
func TestLockerLossOfAnotherSession(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		a, _ := w.node("a")
		b, _ := w.node("b")
		gone, err := b.Session(background)
		require.NoError(t, err)
		require.True(t, w.cluster.Expire(gone))
		lease, err := a.TryAcquire(background, lockKey, nil)
		require.NoError(t, err)
		under := dcs.Txn{Then: []dcs.Op{{Key: "/service/test/note", Session: gone}}}
		_, err = a.TryAcquireWith(background, lockKey+"/2", nil, under)
		require.ErrorIs(t, err, dcs.ErrSessionLost)
		_, err = a.Adopt(background, lockKey, lease.Token(), nil, under)
		require.Error(t, err)
		require.NoError(t, lease.Check())
		time.Sleep(time.Minute)
		require.NoError(t, lease.Check(), "the lease must still be renewed")
		require.True(t, w.exists(lockKey))
	})
}

func TestLockerAmbiguousAcquire(t *testing.T) {
	t.Parallel()
	taking := func(c storefault.Call) bool { return c.Takes(lockKey) }
	for _, tc := range []struct {
		name string
		rule func(storefault.Call) storefault.Fault
		want error
	}{
		{"applied", storefault.First(1, taking, storefault.Fault{Fail: true}), nil},
		{"not applied", storefault.First(1, taking, storefault.Fault{Fail: true, Lost: true}), nil},
		{"applied, reply lost", storefault.First(1, taking, storefault.Fault{Mute: true}), nil},
		{"not applied, reply lost", storefault.First(1, taking, storefault.Fault{Lost: true}), nil},
		{"applied, outcome unknown twice", storefault.First(2, taking, storefault.Fault{Fail: true}), nil},
		{"applied late, before the retry", storefault.First(1, taking, storefault.Fault{Fail: true, Late: time.Millisecond}), nil},
		{"never resolved, not applied", storefault.First(9, taking, storefault.Fault{Fail: true, Lost: true}), dcs.ErrAmbiguous},
		{"never resolved, applied", storefault.First(9, taking, storefault.Fault{Fail: true}), dcs.ErrAmbiguous},
		{"never resolved, applied late", storefault.First(9, taking, storefault.Fault{Fail: true, Late: 20 * time.Second}), dcs.ErrAmbiguous},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newLockWorld(t)
				a, f := w.node("a")
				b, _ := w.node("b")
				f.SetRule(tc.rule)
				lease, err := a.TryAcquire(background, lockKey, []byte("a"))
				f.SetRule(nil)
				if tc.want != nil {
					require.ErrorIs(t, err, tc.want)
					time.Sleep(30 * time.Second) // wait for any delayed writes
					next, err := b.TryAcquire(background, lockKey, nil)
					require.NoError(t, err, "the lock must be free")
					require.NoError(t, next.Check())
					return
				}
				require.NoError(t, err)
				time.Sleep(30 * time.Second)
				require.NoError(t, lease.Check(), "the token must match the key")
				kv, err := w.admin.Get(background, lockKey)
				require.NoError(t, err)
				require.Equal(t, kv.Created, lease.Token())
				require.NoError(t, lease.Release(background))
				require.False(t, w.exists(lockKey))
			})
		})
	}
}

// TestLockerDelayedWrite verifies that a write that is applied after its acquisition failed is
// cleaned up while the session holds another lock.
func TestLockerDelayedWrite(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		l, f := w.node("a")
		other, err := l.TryAcquire(background, lockKey+"/other", nil)
		require.NoError(t, err)
		taking := func(c storefault.Call) bool { return c.Takes(lockKey) }
		f.SetRule(storefault.First(3, taking, storefault.Fault{Fail: true, Late: 20 * time.Second}))
		_, err = l.TryAcquire(background, lockKey, nil)
		require.ErrorIs(t, err, dcs.ErrAmbiguous)
		synctest.Wait()
		time.Sleep(18 * time.Second)
		require.False(t, w.exists(lockKey))
		time.Sleep(3 * time.Second)
		time.Sleep(3 * time.Second)
		require.False(t, w.exists(lockKey), "the leaked key must be deleted within one renewal")
		require.NoError(t, other.Check())

		lease, err := l.TryAcquire(background, lockKey, nil)
		require.NoError(t, err)
		time.Sleep(time.Minute)
		require.NoError(t, lease.Check(), "a held lock must not be cleaned up")
	})
}

// TestLockerDelayedWriteAfterRelease sends the same acquisition twice and delays the first write
// until the lock acquired by the second write has been released. It verifies that the key from the
// delayed write is cleaned up.
func TestLockerDelayedWriteAfterRelease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		l, f := w.node("a")
		other, err := l.TryAcquire(background, lockKey+"/other", nil)
		require.NoError(t, err)
		f.SetRule(storefault.First(1, func(c storefault.Call) bool { return c.Takes(lockKey) }, storefault.Fault{Fail: true, Late: 10 * time.Second}))
		lease, err := l.TryAcquire(background, lockKey, nil)
		require.NoError(t, err)
		require.NoError(t, lease.Release(background))
		time.Sleep(10 * time.Second)
		time.Sleep(leasing.DefaultRenewEvery)
		require.False(t, w.exists(lockKey))
		require.NoError(t, other.Check())
	})
}

// TestLockerLeakIsNotReused verifies that a key that an earlier attempt leaked in our session is
// deleted, and is never mistaken for the success of a later attempt.
func TestLockerLeakIsNotReused(t *testing.T) {
	t.Parallel()
	for _, unknown := range []bool{false, true} {
		t.Run(fmt.Sprintf("own outcome unknown %v", unknown), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { leakIsNotReused(t, unknown) })
		})
	}
}

func leakIsNotReused(t *testing.T, unknown bool) {
	t.Helper()
	w := newLockWorld(t)
	l, f := w.node("a")
	other, err := l.TryAcquire(background, lockKey+"/other", nil)
	require.NoError(t, err)
	f.SetRule(storefault.First(3, func(c storefault.Call) bool { return c.Takes(lockKey) }, storefault.Fault{Fail: true, Late: time.Second}))
	_, err = l.TryAcquire(background, lockKey, []byte("first"))
	require.ErrorIs(t, err, dcs.ErrAmbiguous)
	f.SetRule(nil)
	time.Sleep(time.Second)
	synctest.Wait()
	require.True(t, w.exists(lockKey), "the delayed write must have been applied")

	record := dcs.Op{Key: "/service/test/quorum", Value: []byte("1")}
	if unknown {
		f.SetRule(storefault.First(1, func(c storefault.Call) bool { return c.Takes(lockKey) }, storefault.Fault{Fail: true, Lost: true}))
	}
	lease, err := l.TryAcquireWith(background, lockKey, []byte("second"), dcs.Txn{Then: []dcs.Op{record}})
	require.NoError(t, err)
	kv, err := w.admin.Get(background, lockKey)
	require.NoError(t, err)
	require.Equal(t, "second", string(kv.Value))
	require.Equal(t, lease.Token(), kv.Created)
	require.True(t, w.exists(record.Key))
	time.Sleep(time.Minute)
	require.NoError(t, lease.Check())
	require.NoError(t, other.Check())
}

func TestLockerNeverAdoptsByValue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		_, err := dcs.Create(background, w.admin, lockKey, []byte("a"), "")
		require.NoError(t, err)
		l, _ := w.node("a")
		_, err = l.TryAcquire(background, lockKey, []byte("a"))
		require.ErrorIs(t, err, lock.ErrHeld)
		require.True(t, w.exists(lockKey))
	})
}

func TestLockerAmbiguousRelease(t *testing.T) {
	t.Parallel()
	deleting := func(c storefault.Call) bool { return c.Deletes(lockKey) }
	for _, tc := range []struct {
		name string
		what storefault.Fault
		n    int
		fail bool
	}{
		{"applied", storefault.Fault{Fail: true}, 1, false},
		{"not applied", storefault.Fault{Fail: true, Lost: true}, 1, false},
		{"applied after reacquisition", storefault.Fault{Fail: true, Late: 5 * time.Second}, 1, false},
		{"never resolved", storefault.Fault{Fail: true, Lost: true}, 3, true},
		{"never resolved, applied after reacquisition", storefault.Fault{Fail: true, Late: 5 * time.Second}, 3, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newLockWorld(t)
				l, f := w.node("a")
				other, err := l.TryAcquire(background, lockKey+"/other", nil)
				require.NoError(t, err)
				lease, err := l.TryAcquire(background, lockKey, nil)
				require.NoError(t, err)
				f.SetRule(storefault.First(tc.n, deleting, tc.what))
				err = lease.Release(background)
				require.Equal(t, tc.fail, err != nil, "%v", err)
				if tc.fail {
					require.ErrorIs(t, err, dcs.ErrAmbiguous)
				}

				again, err := l.TryAcquire(background, lockKey, nil)
				require.NoError(t, err)
				require.Equal(t, other.Session(), again.Session())
				time.Sleep(time.Minute)
				require.NoError(t, lease.Release(background), "repeating the old release")
				time.Sleep(time.Minute)
				require.NoError(t, again.Check())
				require.True(t, w.exists(lockKey))
			})
		})
	}
}

// TestLockerForeignKeyInOwnSession verifies that a key that another client bound to our session is
// neither taken over nor deleted.
func TestLockerForeignKeyInOwnSession(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		l, _ := w.node("a")
		other, err := l.TryAcquire(background, lockKey+"/other", nil)
		require.NoError(t, err)
		_, err = dcs.Create(background, w.admin, lockKey, nil, other.Session())
		require.NoError(t, err)
		_, err = l.TryAcquire(background, lockKey, nil)
		require.ErrorIs(t, err, lock.ErrHeld)
		time.Sleep(time.Minute)
		require.True(t, w.exists(lockKey))
	})
}

// TestLockerCleanupKeepsOthersLock verifies that cleaning up after a write with an unknown outcome
// does not delete another node's lock on the same key.
func TestLockerCleanupKeepsOthersLock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		a, f := w.node("a")
		b, _ := w.node("b")
		_, err := a.TryAcquire(background, lockKey+"/other", nil)
		require.NoError(t, err)
		f.SetRule(storefault.First(3, func(c storefault.Call) bool { return c.Takes(lockKey) }, storefault.Fault{Fail: true, Late: 20 * time.Second}))
		_, err = a.TryAcquire(background, lockKey, nil)
		require.ErrorIs(t, err, dcs.ErrAmbiguous)
		lease, err := b.TryAcquire(background, lockKey, nil)
		require.NoError(t, err)
		time.Sleep(time.Minute)
		require.NoError(t, lease.Check())
		require.NoError(t, lease.Release(background))
		require.False(t, w.exists(lockKey))
	})
}

// TestLockerAcquireEndsWithSession verifies that a hanging acquisition returns when its session
// expires or is lost.
func TestLockerAcquireEndsWithSession(t *testing.T) {
	t.Parallel()
	t.Run("expired", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			w := newLockWorld(t)
			l, f := w.node("a")
			lease, err := l.TryAcquire(background, lockKey, nil)
			require.NoError(t, err)
			f.SetRule(storefault.Partitioned)
			time.Sleep(time.Until(lease.Until()) - time.Second)
			_, err = l.TryAcquire(background, lockKey+"/2", nil)
			require.ErrorIs(t, err, dcs.ErrAmbiguous)
			require.Equal(t, lease.Until(), time.Now())
		})
	})
	t.Run("lost", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			w := newLockWorld(t)
			l, f := w.node("a")
			lease, err := l.TryAcquire(background, lockKey, nil)
			require.NoError(t, err)
			time.Sleep(leasing.DefaultRenewEvery - time.Second)
			f.SetRule(func(c storefault.Call) storefault.Fault {
				if c.Takes(lockKey + "/2") {
					return storefault.Fault{Reply: 1500 * time.Millisecond}
				}
				return storefault.Fault{}
			})
			time.AfterFunc(time.Second/2, func() { w.cluster.Expire(lease.Session()) })
			_, err = l.TryAcquire(background, lockKey+"/2", nil)
			require.ErrorIs(t, err, dcs.ErrSessionLost)
			require.False(t, w.exists(lockKey+"/2"))
		})
	})
}

// TestLockerRetriesFailedRelease verifies that the renewal goroutine deletes a key that Release
// could not.
func TestLockerRetriesFailedRelease(t *testing.T) {
	t.Parallel()
	for _, alone := range []bool{true, false} {
		t.Run(fmt.Sprintf("last lock %v", alone), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newLockWorld(t)
				l, f := w.node("a")
				if !alone {
					_, err := l.TryAcquire(background, lockKey+"/other", nil)
					require.NoError(t, err)
				}
				lease, err := l.TryAcquire(background, lockKey, nil)
				require.NoError(t, err)
				f.SetRule(storefault.First(3, func(c storefault.Call) bool { return c.Deletes(lockKey) }, storefault.Fault{Lost: true}))
				err = lease.Release(background)
				require.Equal(t, !alone, err != nil, "releasing the last lock falls back to closing the session")
				time.Sleep(2 * leasing.DefaultRenewEvery)
				require.False(t, w.exists(lockKey))
			})
		})
	}
}

func TestLockerCancelDuringAcquire(t *testing.T) {
	t.Parallel()
	for _, other := range []bool{false, true} {
		t.Run(fmt.Sprintf("another lock held %v", other), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newLockWorld(t)
				l, f := w.node("a")
				if other {
					_, err := l.TryAcquire(background, lockKey+"/other", nil)
					require.NoError(t, err)
				}
				f.SetRule(func(c storefault.Call) storefault.Fault {
					if c.Takes(lockKey) {
						return storefault.Fault{Request: time.Second, Reply: time.Second}
					}
					return storefault.Fault{}
				})
				ctx, cancel := context.WithCancel(background)
				time.AfterFunc(500*time.Millisecond, cancel)
				_, err := l.TryAcquire(ctx, lockKey, nil)
				require.ErrorIs(t, err, dcs.ErrAmbiguous)
				time.Sleep(leasing.DefaultRenewEvery + time.Second)
				require.False(t, w.exists(lockKey))
			})
		})
	}
}

func TestLockerReplyTooLate(t *testing.T) {
	t.Parallel()
	for _, with := range []dcs.Txn{{}, {Then: []dcs.Op{{Key: "/service/test/quorum"}}}} {
		t.Run(fmt.Sprintf("%d additional operations", len(with.Then)), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newLockWorld(t)
				wall := &steppedWall{}
				l, f := w.node("a", func(cfg *lock.LockerConfig) { cfg.Wall = wall.now })
				f.SetRule(func(c storefault.Call) storefault.Fault {
					if c.Takes(lockKey) {
						synctest.Wait()        // let the expiry goroutine check first, or it would cancel the call before it is sent
						wall.step(time.Minute) // the host is suspended while the reply is in flight
					}
					return storefault.Fault{}
				})
				_, err := l.TryAcquireWith(background, lockKey, nil, with)
				require.ErrorIs(t, err, lock.ErrExpired)
				require.Equal(t, len(with.Then) > 0, errors.Is(err, dcs.ErrAmbiguous))
				require.False(t, w.exists(lockKey), "the lock must be released")
			})
		})
	}
}

func TestLockerTryAcquireWith(t *testing.T) {
	t.Parallel()
	const record = "/service/test/quorum"
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		a, f := w.node("a")
		b, _ := w.node("b")
		rev, err := dcs.Put(background, w.admin, record, []byte("0"))
		require.NoError(t, err)
		with := func(rev dcs.Revision, value string) dcs.Txn {
			return dcs.Txn{If: []dcs.Guard{dcs.At(record, rev)}, Then: []dcs.Op{{Key: record, Value: []byte(value)}}}
		}
		_, err = a.TryAcquireWith(background, lockKey, nil, with(rev+100, "1"))
		require.ErrorIs(t, err, dcs.ErrConflict)
		require.NotErrorIs(t, err, lock.ErrHeld)
		require.False(t, w.exists(lockKey))

		f.SetRule(storefault.First(1, func(c storefault.Call) bool { return c.Takes(lockKey) }, storefault.Fault{Fail: true}))
		lease, err := a.TryAcquireWith(background, lockKey, nil, with(rev, "2"))
		require.NoError(t, err, "the first attempt was applied, although the guards fail on the retry")
		kv, err := w.admin.Get(background, record)
		require.NoError(t, err)
		require.Equal(t, "2", string(kv.Value))

		_, err = b.TryAcquireWith(background, lockKey, nil, with(kv.Revision, "3"))
		require.ErrorIs(t, err, lock.ErrHeld)
		require.NoError(t, lease.Release(background))

		// The outcome is unknown, and then another node holds the lock. The operations may have
		// been applied, so the error must not be ErrHeld.
		f.SetRule(storefault.First(1, func(c storefault.Call) bool {
			if c.Takes(lockKey) {
				_, err := b.TryAcquire(background, lockKey, nil)
				require.NoError(t, err)
				return true
			}
			return false
		}, storefault.Fault{Fail: true, Lost: true}))
		_, err = a.TryAcquireWith(background, lockKey, nil, with(kv.Revision, "4"))
		require.ErrorIs(t, err, dcs.ErrAmbiguous)
		require.NotErrorIs(t, err, lock.ErrHeld)
	})
}

func TestLockerHealthCheck(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		errDiskFull := errors.New("disk is full")
		var mu sync.Mutex
		var healthErr error
		set := func(err error) {
			mu.Lock()
			defer mu.Unlock()
			healthErr = err
		}
		l, f := w.node("a", func(cfg *lock.LockerConfig) {
			cfg.HealthCheck = func(context.Context) error {
				mu.Lock()
				defer mu.Unlock()
				return healthErr
			}
		})
		lease, err := l.TryAcquire(background, lockKey, nil)
		require.NoError(t, err)
		set(errDiskFull)
		time.Sleep(5 * time.Second)
		require.NoError(t, lease.Check())
		set(nil)
		time.Sleep(5 * time.Second)
		require.NoError(t, lease.Check(), "a brief health check failure must not end the lease")

		set(errDiskFull)
		renewals, until := f.Count(storefault.Renew), lease.Until()
		<-lease.Context().Done()
		require.Equal(t, until, time.Now())
		require.Equal(t, renewals, f.Count(storefault.Renew))
		require.ErrorIs(t, lease.Check(), lock.ErrUnhealthy)
		require.ErrorIs(t, lease.Check(), errDiskFull)
		require.NoError(t, lease.Release(background))

		_, err = l.TryAcquire(background, lockKey, nil)
		require.ErrorIs(t, err, lock.ErrUnhealthy)
		time.AfterFunc(time.Minute, func() { set(nil) })
		_, err = l.Acquire(background, lockKey, nil)
		require.NoError(t, err, "Acquire must wait until the health check passes")
	})
}

func TestLockerCost(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ locks, takes, proofs, refused int }{
		{1, memoryMaxTxn, 1, 0},
		{memoryMaxTxn, memoryMaxTxn, 1, 0}, // the companion keys do not fit
		{600, memoryMaxTxn, 5, 0},
		{60, 32, 2, 2}, // the store rejects 120 guards, then 60
	} {
		t.Run(fmt.Sprintf("%d locks", tc.locks), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newLockWorld(t, func(cfg *memory.Config) { cfg.MaxTxn = tc.takes })
				l, f := w.node("a")
				for i := range tc.locks {
					_, err := l.TryAcquire(background, fmt.Sprintf("%s/%d", lockKey, i), nil)
					require.NoError(t, err)
				}
				require.Equal(t, 1, f.Count(storefault.Open))
				commits, reads := f.Count(storefault.Commit), f.Count(storefault.Get)
				time.Sleep(10*leasing.DefaultRenewEvery + time.Millisecond)
				require.Equal(t, 10, f.Count(storefault.Renew))
				require.Equal(t, 10*tc.proofs+tc.refused, f.Count(storefault.Commit)-commits)
				require.Equal(t, reads, f.Count(storefault.Get))
			})
		})
	}
}

func TestLockerAcquireWaits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		a, _ := w.node("a")
		b, f := w.node("b")
		lease, err := a.TryAcquire(background, lockKey, nil)
		require.NoError(t, err)
		released := make(chan time.Time, 1)
		time.AfterFunc(time.Minute+time.Second/3, func() {
			released <- time.Now()
			_ = lease.Release(background)
		})
		next, err := b.Acquire(background, lockKey, nil)
		require.NoError(t, err)
		require.Equal(t, <-released, time.Now(), "the watch must wake the waiter")
		require.Greater(t, next.Token(), lease.Token())
		require.Less(t, f.Count(storefault.Get), 60, "the waiter must not busy-poll")
	})
}

func TestLockerAcquireGivesUp(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		a, _ := w.node("a")
		b, f := w.node("b")
		_, err := a.TryAcquire(background, lockKey, nil)
		require.NoError(t, err)

		why := errors.New("canceled by the test")
		ctx, cancel := context.WithCancelCause(background)
		time.AfterFunc(time.Second, func() { cancel(why) })
		_, err = b.Acquire(ctx, lockKey, nil)
		require.ErrorIs(t, err, why)

		f.SetRule(storefault.Partitioned)
		ctx, cancel = context.WithCancelCause(background)
		time.AfterFunc(time.Minute, func() { cancel(why) })
		_, err = b.Acquire(ctx, lockKey, nil)
		require.ErrorIs(t, err, why, "Acquire must keep waiting for an unreachable store")

		_, err = b.Acquire(background, "no/slash", nil)
		require.ErrorIs(t, err, dcs.ErrInvalid)

		f.SetRule(nil)
		time.AfterFunc(time.Second, func() { _ = b.Close(background) })
		_, err = b.Acquire(background, lockKey, nil)
		require.ErrorIs(t, err, lock.ErrClosed)
		_, err = b.TryAcquire(background, lockKey, nil)
		require.ErrorIs(t, err, lock.ErrClosed)
		require.ErrorIs(t, b.Hold(background, lockKey, nil, nil), lock.ErrClosed)
	})
}

func TestLockerHoldReleasesAfterWork(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		l, _ := w.node("a")
		type name struct{}
		ctx, cancel := context.WithCancel(context.WithValue(background, name{}, "value"))
		time.AfterFunc(time.Minute, cancel)
		errWork := errors.New("work failed")
		err := l.Hold(ctx, lockKey, nil, func(ctx context.Context, ls *lock.Lease) error {
			assert.Equal(t, "value", ctx.Value(name{}))
			<-ctx.Done()
			time.Sleep(time.Minute) // slow shutdown, during which the lease is renewed
			assert.NoError(t, ls.Check())
			assert.True(t, w.exists(lockKey))
			return errWork
		})
		require.ErrorIs(t, err, errWork)
		require.False(t, w.exists(lockKey))
	})
}

func TestLockerHoldReportsLostLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		l, f := w.node("a")
		err := l.Hold(background, lockKey, nil, func(ctx context.Context, ls *lock.Lease) error {
			f.SetRule(storefault.HalfOpen)
			<-ctx.Done()
			time.Sleep(time.Second)
			assert.True(t, w.exists(lockKey))
			f.SetRule(nil)
			return nil
		})
		require.ErrorIs(t, err, lock.ErrExpired)
		require.False(t, w.exists(lockKey), "the lock must be released as soon as the work returns")
	})
}

func TestLockerHoldOverrun(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		l, f := w.node("a")
		until, finish := make(chan time.Time, 1), make(chan struct{})
		err := l.Hold(background, lockKey, nil, func(ctx context.Context, ls *lock.Lease) error {
			f.SetRule(storefault.HalfOpen)
			<-ctx.Done()
			f.SetRule(nil)
			until <- ls.Until()
			<-finish
			return nil
		})
		require.ErrorIs(t, err, lock.ErrOverrun)
		require.ErrorIs(t, err, lock.ErrExpired)
		require.Equal(t, (<-until).Add(leasing.DefaultMargin), time.Now())
		require.Zero(t, f.Count(storefault.End))
		require.True(t, w.exists(lockKey), "Hold must not release the lock")
		ctx, cancel := context.WithCancel(background)
		time.AfterFunc(time.Second, cancel)
		require.ErrorIs(t, l.Close(ctx), lock.ErrOverrun, "Close must not release the lock")
		require.Zero(t, f.Count(storefault.End))
		close(finish)
		time.Sleep(20 * time.Second)
		require.False(t, w.exists(lockKey), "the lock must expire")
	})
}

func TestLockerReleaseIsBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		l, f := w.node("a")
		lease, err := l.TryAcquire(background, lockKey, nil)
		require.NoError(t, err)
		f.SetRule(func(c storefault.Call) storefault.Fault {
			if c.Deletes(lockKey) {
				assert.ErrorIs(t, lease.Check(), lock.ErrReleased, "the lease must end before the deletion is sent")
			}
			return storefault.Fault{Lost: true}
		})
		start := time.Now()
		err = lease.Release(background)
		require.ErrorIs(t, err, dcs.ErrAmbiguous)
		require.ErrorIs(t, lease.Check(), lock.ErrReleased)
		require.Less(t, time.Since(start), 6*leasing.DefaultRequest+3*time.Second)

		start = time.Now()
		_ = l.Close(background)
		require.Less(t, time.Since(start), 3*leasing.DefaultRequest+3*time.Second)
	})
}

func TestLockerClose(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		l, f := w.node("a")
		plain, err := l.TryAcquire(background, lockKey+"/plain", nil)
		require.NoError(t, err)
		returned := make(chan error, 1)
		go func() {
			returned <- l.Hold(background, lockKey, nil, func(ctx context.Context, ls *lock.Lease) error {
				<-ctx.Done()
				time.Sleep(time.Minute)
				return errors.Join(context.Cause(ctx), ls.Check(), plain.Check())
			})
		}()
		synctest.Wait()
		require.NoError(t, l.Close(background))
		require.EqualError(t, <-returned, lock.ErrClosed.Error(), "both leases must be renewed until the work returns")
		require.ErrorIs(t, plain.Check(), lock.ErrReleased)
		require.False(t, w.exists(lockKey))
		require.False(t, w.exists(lockKey+"/plain"))
		require.NoError(t, plain.Release(background))
		require.NoError(t, l.Close(background), "idempotent")
		require.Equal(t, 1, f.Count(storefault.End))
	})
}

// TestLockerCloseWithCanceledContext verifies that Close does not wait if its context is done, and
// that an acquisition that completes afterwards starts no work.
func TestLockerCloseWithCanceledContext(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		l, f := w.node("a")
		f.SetRule(func(c storefault.Call) storefault.Fault {
			if c.Takes(lockKey) {
				return storefault.Fault{Reply: time.Second}
			}
			return storefault.Fault{}
		})
		returned := make(chan error, 1)
		go func() {
			returned <- l.Hold(background, lockKey, nil, func(context.Context, *lock.Lease) error {
				t.Error("work started after Close")
				return nil
			})
		}()
		synctest.Wait()
		ctx, cancel := context.WithCancel(background)
		cancel()
		require.ErrorIs(t, l.Close(ctx), context.Canceled)
		require.Error(t, <-returned)
		time.Sleep(20 * time.Second)
		require.False(t, w.exists(lockKey))
	})
}

// lateOpener is a store that grants a session after one second, even if the request was canceled.
type lateOpener struct{ dcs.Store }

func (s lateOpener) NewSession(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
	time.Sleep(time.Second)
	return s.Store.NewSession(context.WithoutCancel(ctx), ttl)
}

// TestLockerCloseWhileOpening verifies that a session that is granted during Close is not leaked.
func TestLockerCloseWhileOpening(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		l, f := w.node("a", func(cfg *lock.LockerConfig) { cfg.Store = lateOpener{cfg.Store} })
		lease, err := l.TryAcquire(background, lockKey, nil)
		require.NoError(t, err)
		f.SetRule(func(storefault.Call) storefault.Fault { return storefault.Fault{Lost: true} })
		<-lease.Context().Done()
		f.SetRule(func(c storefault.Call) storefault.Fault {
			if c.Kind == storefault.End {
				return storefault.Fault{Reply: 1500 * time.Millisecond}
			}
			return storefault.Fault{}
		})
		opened := make(chan error, 1)
		go func() {
			_, err := l.TryAcquire(background, lockKey+"/2", nil)
			opened <- err
		}()
		synctest.Wait()
		ctx, cancel := context.WithTimeout(background, time.Minute)
		defer cancel()
		require.NoError(t, l.Close(ctx))
		require.ErrorIs(t, <-opened, lock.ErrClosed)
	})
}

func TestLockerSharesOneSession(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		l, f := w.node("a")
		f.SetRule(storefault.SlowReplies(time.Second))
		sessions := make([]dcs.SessionID, 8)
		var wg sync.WaitGroup
		for i := range sessions {
			wg.Go(func() {
				if lease, err := l.TryAcquire(background, fmt.Sprintf("%s/%d", lockKey, i), nil); assert.NoError(t, err) {
					sessions[i] = lease.Session()
				}
			})
		}
		wg.Wait()
		require.Equal(t, 1, f.Count(storefault.Open))
		for _, id := range sessions {
			require.Equal(t, sessions[0], id)
		}
	})
}

func TestLockerSameKeyAtOnce(t *testing.T) {
	t.Parallel()
	for _, what := range []storefault.Fault{{Reply: time.Second}, {Fail: true}} {
		t.Run(fmt.Sprintf("unknown outcomes %v", what.Fail), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newLockWorld(t)
				l, f := w.node("a")
				f.SetRule(storefault.First(8, func(c storefault.Call) bool { return c.Takes(lockKey) }, what))
				errs := make([]error, 2)
				var wg sync.WaitGroup
				for i := range errs {
					wg.Go(func() { _, errs[i] = l.TryAcquire(background, lockKey, nil) })
				}
				synctest.Wait()
				f.SetRule(nil)
				wg.Wait()
				if errs[0] != nil {
					errs[0], errs[1] = errs[1], errs[0]
				}
				require.NoError(t, errs[0])
				require.ErrorIs(t, errs[1], lock.ErrHeld)
			})
		})
	}
}

// TestLockerRepeatable runs the same faulty scenario twice and verifies that each node logs the
// same lines. Events at the same instant may occur in any order.
func TestLockerRepeatable(t *testing.T) {
	t.Parallel()
	names := []string{"a", "b", "c"}
	history := func() []string {
		logs := make([]testlog.Buffer, len(names))
		synctest.Test(t, func(t *testing.T) {
			w := newLockWorld(t)
			book := &ledger{}
			ctx, cancel := context.WithCancel(background)
			var wg sync.WaitGroup
			for i, name := range names {
				clk := newRatedClock(1 + float64(i-1)/200)
				logger := slog.New(slog.NewTextHandler(&logs[i], &slog.HandlerOptions{Level: slog.LevelDebug}))
				l, f := w.node(name, func(cfg *lock.LockerConfig) { cfg.Clock, cfg.Logger = clk, logger })
				n := 0
				f.SetRule(func(storefault.Call) storefault.Fault {
					n++
					delay := time.Duration(n*7919%97+i) * time.Millisecond
					return storefault.Fault{Request: delay, Reply: delay, Lost: n/40%4 == i}
				})
				wg.Go(func() { book.compete(ctx, l, name, lockKey, clk, time.Second) })
				time.Sleep(time.Millisecond)
			}
			time.Sleep(10 * time.Minute)
			cancel()
			wg.Wait()
			require.GreaterOrEqual(t, book.count(), 3)
			book.requireOrder(t)
		})
		texts := make([]string, len(names))
		for i := range logs {
			lines := strings.Split(logs[i].String(), "\n")
			slices.Sort(lines) // each line starts with its timestamp
			texts[i] = strings.Join(lines, "\n")
		}
		return texts
	}
	once, twice := history(), history()
	for i := range names {
		if once[i] != twice[i] { // require.Equal would print both logs in full
			t.Errorf("node %s: two runs differ\n%s", names[i], firstDifference(once[i], twice[i]))
		}
	}
}

func firstDifference(a, b string) string {
	as, bs := strings.Split(a, "\n"), strings.Split(b, "\n")
	for i := range min(len(as), len(bs)) {
		if as[i] != bs[i] {
			return as[i] + "\n" + bs[i]
		}
	}
	return "one log is shorter"
}

// TestLockerReleasesUnheldLocks restores the store to a snapshot with locks that the Locker has since
// released. Only those locks may be deleted.
func TestLockerReleasesUnheldLocks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		l, _ := w.node("a")
		other, _ := w.node("b")
		leases := map[string]*lock.Lease{}
		for key, holder := range map[string]*lock.Locker{"/held": l, "/released": l, "/exempt": l, "/other": other} {
			lease, err := holder.TryAcquire(background, key, nil)
			require.NoError(t, err)
			leases[key] = lease
		}
		session, err := l.Session(background)
		require.NoError(t, err)
		_, err = w.admin.Commit(background, dcs.Txn{Then: []dcs.Op{{Key: "/record", Session: session}}})
		require.NoError(t, err)

		snapshot := w.cluster.Snapshot()
		require.NoError(t, leases["/released"].Release(background))
		require.NoError(t, leases["/exempt"].Release(background))
		w.cluster.Restore(snapshot)
		time.Sleep(time.Minute)
		require.True(t, w.exists("/released"), "the renewals must have kept the restored lock")

		listed, err := w.admin.List(background, "/")
		require.NoError(t, err)
		leasing.LockerOf(l).ReleaseUnheld(listed, "/exempt")
		time.Sleep(time.Minute)
		assert.False(t, w.exists("/released"))
		assert.False(t, w.exists("/released"+leasing.TwinSuffix))
		for _, key := range []string{"/held", "/exempt", "/other", "/record"} {
			assert.True(t, w.exists(key), key)
		}
		require.NoError(t, leases["/held"].Check())
	})
}

// memoryMaxTxn is the default of memory.Config.MaxTxn.
const memoryMaxTxn = 128

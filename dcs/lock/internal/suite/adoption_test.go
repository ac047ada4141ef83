package suite_test

import (
	"context"
	"errors"
	"fmt"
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
	"github.com/pghad/pghad/internal/test/storefault"
)

const recordKey = "/service/test/quorum"

// adoptionTest runs body in a synctest bubble twice: against a store that preserves the token of a
// moved key, and against one that does not.
func adoptionTest(t *testing.T, body func(t *testing.T, w *lockWorld)) {
	t.Helper()
	for _, creates := range []bool{false, true} {
		t.Run(fmt.Sprintf("token grows %t", creates), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				cluster := memory.New(memory.Config{Clock: clock.New(), MoveCreates: creates})
				t.Cleanup(cluster.Close)
				body(t, &lockWorld{t: t, cluster: cluster, admin: cluster.Client("admin")})
			})
		})
	}
}

// expiredLease returns a lease of l that expired during a store outage. The store is reachable
// again and the key still exists.
func (w *lockWorld) expiredLease(l *lock.Locker, f *storefault.Store) *lock.Lease {
	w.t.Helper()
	lease, err := l.TryAcquire(background, lockKey, []byte("before"))
	require.NoError(w.t, err)
	w.loseContact(f, lease)
	return lease
}

// loseContact drops the store's replies until the lease expires.
func (w *lockWorld) loseContact(f *storefault.Store, lease *lock.Lease) {
	w.t.Helper()
	f.SetRule(storefault.HalfOpen)
	<-lease.Context().Done()
	f.SetRule(nil)
	synctest.Wait()
	w.key(lockKey)
}

// key reads a key that must exist.
func (w *lockWorld) key(key string) dcs.KV {
	w.t.Helper()
	kv, err := w.admin.Get(background, key)
	require.NoError(w.t, err)
	return kv
}

// recording returns a compare-and-swap of recordKey to pass to Adopt.
func (w *lockWorld) recording(value string) dcs.Txn {
	w.t.Helper()
	kv, err := w.admin.Get(background, recordKey)
	if err != nil {
		require.ErrorIs(w.t, err, dcs.ErrNotFound)
	}
	return dcs.Txn{
		If:   []dcs.Guard{dcs.At(recordKey, kv.Revision)},
		Then: []dcs.Op{{Key: recordKey, Value: []byte(value)}},
	}
}

// requireValid asserts that the lease matches the store, and still does after any unrenewed session
// would have expired.
func (w *lockWorld) requireValid(lease *lock.Lease) {
	w.t.Helper()
	for range 2 {
		require.NoError(w.t, lease.Check())
		kv := w.key(lockKey)
		require.Equal(w.t, lease.Session(), kv.Session)
		require.Equal(w.t, lease.Token(), kv.Created)
		time.Sleep(time.Minute)
	}
}

// requireFree asserts that another node can acquire the lock and keep it despite any delayed
// writes.
func (w *lockWorld) requireFree(other *lock.Locker, above dcs.Revision) {
	w.t.Helper()
	next, err := other.TryAcquire(background, lockKey, []byte("next"))
	require.NoError(w.t, err)
	require.Greater(w.t, next.Token(), above)
	w.requireValid(next)
	require.Equal(w.t, "next", string(w.key(lockKey).Value))
}

func adopting(c storefault.Call) bool { return c.Takes(lockKey) }

func TestAdoptAfterStoreOutage(t *testing.T) {
	t.Parallel()
	adoptionTest(t, func(t *testing.T, w *lockWorld) {
		l, f := w.node("a")
		b, _ := w.node("b")
		old := w.expiredLease(l, f)
		lease, err := l.Adopt(background, lockKey, old.Token(), []byte("after"), w.recording("1"))
		require.NoError(t, err)
		require.GreaterOrEqual(t, lease.Token(), old.Token())
		require.NotEqual(t, old.Session(), lease.Session())
		require.Equal(t, "after", string(w.key(lockKey).Value))
		require.Equal(t, "1", string(w.key(recordKey).Value))

		require.False(t, w.cluster.Expire(old.Session()), "the old session must be closed")
		calls := f.Count(storefault.Commit)
		require.NoError(t, old.Release(background))
		require.Equal(t, calls, f.Count(storefault.Commit), "nothing to release")
		w.requireValid(lease)
		require.NoError(t, old.Release(background))
		require.ErrorIs(t, old.Check(), lock.ErrExpired, "an expired lease stays expired")

		require.NoError(t, lease.Release(background))
		w.requireFree(b, lease.Token())
	})
}

// TestAdoptAfterRestart verifies that a new process can adopt a lock from its token alone, and
// keeps it while the old process shuts down.
func TestAdoptAfterRestart(t *testing.T) {
	t.Parallel()
	for _, end := range []string{"release", "close", "expiry"} {
		t.Run(end, func(t *testing.T) {
			t.Parallel()
			adoptionTest(t, func(t *testing.T, w *lockWorld) {
				former, f := w.node("a")
				old := w.expiredLease(former, f)
				l, _ := w.node("a")
				lease, err := l.Adopt(background, lockKey, old.Token(), nil, dcs.Txn{})
				require.NoError(t, err)
				switch end {
				case "release":
					require.NoError(t, old.Release(background))
				case "close":
					require.NoError(t, former.Close(background))
				case "expiry":
					require.True(t, w.cluster.Expire(old.Session()))
				}
				w.requireValid(lease)
				require.NoError(t, lease.Release(background))
				require.False(t, w.exists(lockKey))
			})
		})
	}
}

// TestAdoptRepeatedly verifies that a lock can be adopted several times in a row, and that
// releasing the earlier leases does not affect it.
func TestAdoptRepeatedly(t *testing.T) {
	t.Parallel()
	adoptionTest(t, func(t *testing.T, w *lockWorld) {
		l, f := w.node("a")
		leases := []*lock.Lease{w.expiredLease(l, f)}
		for range 3 {
			last := leases[len(leases)-1]
			next, err := l.Adopt(background, lockKey, last.Token(), nil, dcs.Txn{})
			require.NoError(t, err)
			require.GreaterOrEqual(t, next.Token(), last.Token())
			leases = append(leases, next)
			w.loseContact(f, next)
		}
		last, err := l.Adopt(background, lockKey, leases[len(leases)-1].Token(), nil, dcs.Txn{})
		require.NoError(t, err)
		for _, old := range leases {
			require.NoError(t, old.Release(background))
		}
		w.requireValid(last)
		require.NoError(t, l.Close(background))
		require.False(t, w.exists(lockKey), "Close must release an adopted lock")
	})
}

// TestAdoptWithOtherLocks verifies that the old session stays open until its other lock is
// released.
func TestAdoptWithOtherLocks(t *testing.T) {
	t.Parallel()
	adoptionTest(t, func(t *testing.T, w *lockWorld) {
		l, f := w.node("a")
		other, err := l.TryAcquire(background, lockKey+"/other", nil)
		require.NoError(t, err)
		old := w.expiredLease(l, f)
		lease, err := l.Adopt(background, lockKey, old.Token(), nil, dcs.Txn{})
		require.NoError(t, err)
		require.True(t, w.exists(other.Key()), "work under the other lock may still be running")
		require.NoError(t, other.Release(background))
		require.False(t, w.cluster.Expire(old.Session()))
		w.requireValid(lease)
	})
}

func TestAdoptRefused(t *testing.T) {
	t.Parallel()
	adoptionTest(t, func(t *testing.T, w *lockWorld) {
		errDiskFull := errors.New("disk is full")
		var healthErr error
		l, f := w.node("a", func(cfg *lock.LockerConfig) {
			cfg.HealthCheck = func(context.Context) error { return healthErr }
		})
		b, _ := w.node("b")
		adopt := func(token dcs.Revision, with dcs.Txn) error {
			_, err := l.Adopt(background, lockKey, token, []byte("after"), with)
			return err
		}
		lease, err := l.TryAcquire(background, lockKey, []byte("before"))
		require.NoError(t, err)
		require.ErrorIs(t, adopt(lease.Token(), dcs.Txn{}), lock.ErrHeld, "the lease is still valid")
		w.loseContact(f, lease)
		before := w.key(lockKey)

		require.ErrorIs(t, adopt(0, dcs.Txn{}), dcs.ErrInvalid, "a token is required")
		require.ErrorIs(t, adopt(lease.Token(), dcs.Txn{Then: []dcs.Op{{Key: lockKey}}}), dcs.ErrInvalid)
		require.ErrorIs(t, adopt(lease.Token()+1, w.recording("1")), lock.ErrLockLost)
		err = adopt(lease.Token(), dcs.Txn{If: []dcs.Guard{dcs.At(recordKey, 1)}, Then: w.recording("1").Then})
		require.ErrorIs(t, err, dcs.ErrConflict)
		require.NotErrorIs(t, err, lock.ErrLockLost)
		healthErr = errDiskFull
		require.ErrorIs(t, adopt(lease.Token(), dcs.Txn{}), lock.ErrUnhealthy)
		healthErr = nil
		require.Equal(t, before, w.key(lockKey))
		require.False(t, w.exists(recordKey))

		require.NoError(t, lease.Release(background))
		err = adopt(lease.Token(), w.recording("1"))
		require.ErrorIs(t, err, lock.ErrLockLost, "gone")
		require.NotErrorIs(t, err, dcs.ErrAmbiguous)
		_, err = b.TryAcquire(background, lockKey, nil)
		require.NoError(t, err)
		require.ErrorIs(t, adopt(lease.Token(), dcs.Txn{}), lock.ErrLockLost, "another node holds the lock")
		require.NoError(t, l.Close(background))
		require.ErrorIs(t, adopt(lease.Token(), dcs.Txn{}), lock.ErrClosed)
		require.False(t, w.exists(recordKey))
	})
}

// TestAdoptRejectsReleasedLock verifies that a lock cannot be adopted while its release is in
// progress or being retried.
func TestAdoptRejectsReleasedLock(t *testing.T) {
	t.Parallel()
	adoptionTest(t, func(t *testing.T, w *lockWorld) {
		l, f := w.node("a")
		_, err := l.TryAcquire(background, lockKey+"/other", nil)
		require.NoError(t, err)
		lease, err := l.TryAcquire(background, lockKey, nil)
		require.NoError(t, err)
		f.SetRule(storefault.First(3, func(c storefault.Call) bool { return c.Deletes(lockKey) }, storefault.Fault{Lost: true}))
		released := make(chan error, 1)
		go func() { released <- lease.Release(background) }()
		synctest.Wait()
		_, err = l.Adopt(background, lockKey, lease.Token(), nil, dcs.Txn{})
		require.ErrorIs(t, err, lock.ErrHeld)
		require.ErrorIs(t, <-released, dcs.ErrAmbiguous)
		_, err = l.Adopt(background, lockKey, lease.Token(), nil, dcs.Txn{})
		require.ErrorIs(t, err, lock.ErrReleased)
		time.Sleep(2 * leasing.DefaultRenewEvery)
		require.False(t, w.exists(lockKey))
	})
}

func TestAdoptAmbiguous(t *testing.T) {
	t.Parallel()
	never := time.Duration(-1)
	for _, tc := range []struct {
		name     string
		what     storefault.Fault
		times    int
		resolved bool // Adopt can determine the outcome by reading the key
	}{
		{"applied", storefault.Fault{Fail: true}, 1, true},
		{"not applied", storefault.Fault{Fail: true, Lost: true}, 1, true},
		{"applied, reply lost", storefault.Fault{Mute: true}, 1, true},
		{"not applied, reply lost", storefault.Fault{Lost: true}, 1, true},
		{"applied every time", storefault.Fault{Fail: true}, 9, true},
		{"not applied twice", storefault.Fault{Fail: true, Lost: true}, 2, true},
		{"applied before the retry", storefault.Fault{Fail: true, Late: time.Millisecond}, 1, true},
		{"applied after the retry", storefault.Fault{Fail: true, Late: 20 * time.Second}, 1, true},
		{"never applied", storefault.Fault{Fail: true, Lost: true}, 9, false},
		{"applied after a short delay", storefault.Fault{Fail: true, Late: 2 * time.Second}, 9, false},
		{"applied late", storefault.Fault{Fail: true, Late: 5 * time.Second}, 9, false},
		{"applied after everything else", storefault.Fault{Fail: true, Late: time.Minute}, 9, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			for _, again := range []time.Duration{never, 0, 3 * time.Second} {
				t.Run(fmt.Sprintf("retry after %s", again), func(t *testing.T) {
					t.Parallel()
					adoptionTest(t, func(t *testing.T, w *lockWorld) {
						adoptAmbiguous(t, w, storefault.First(tc.times, adopting, tc.what), tc.resolved, again)
					})
				})
			}
		})
	}
	for _, again := range []time.Duration{never, 0, 3 * time.Second} {
		t.Run(fmt.Sprintf("applied but reads fail, retry after %s", again), func(t *testing.T) {
			t.Parallel()
			adoptionTest(t, func(t *testing.T, w *lockWorld) {
				blind := false
				adoptAmbiguous(t, w, func(c storefault.Call) storefault.Fault {
					blind = blind || adopting(c)
					if blind && c.Kind == storefault.Get {
						return storefault.Fault{Fail: true, Lost: true}
					}
					return storefault.Fault{}
				}, false, again)
			})
		})
	}
}

// adoptAmbiguous calls Adopt under a fault rule and then removes the rule. If the outcome is
// unknown, it retries after the delay given by the again argument. A negative delay disables the
// retry.
func adoptAmbiguous(t *testing.T, w *lockWorld, rule func(storefault.Call) storefault.Fault, resolved bool, again time.Duration) {
	t.Helper()
	l, f := w.node("a")
	b, _ := w.node("b")
	old := w.expiredLease(l, f)
	f.SetRule(rule)
	lease, err := l.Adopt(background, lockKey, old.Token(), []byte("after"), w.recording("1"))
	f.SetRule(nil)
	if !resolved {
		require.ErrorIs(t, err, dcs.ErrAmbiguous)
		require.NotErrorIs(t, err, lock.ErrLockLost)
		if again < 0 {
			time.Sleep(20 * time.Second)
			require.False(t, w.exists(lockKey), "the key must be deleted")
			require.NoError(t, old.Release(background))
			w.requireFree(b, old.Token())
			return
		}
		time.Sleep(again)
		lease, err = l.Adopt(background, lockKey, old.Token(), []byte("after"), w.recording("2"))
	}
	require.NoError(t, err)
	record := w.key(recordKey)
	require.Equal(t, record.Revision, w.key(lockKey).Revision, "the operations must be applied together with the move")
	require.NoError(t, old.Release(background))
	w.requireValid(lease)
	require.NoError(t, lease.Release(background))
	w.requireFree(b, lease.Token())
	require.Equal(t, record, w.key(recordKey), "no delayed write may be applied")
}

// TestAdoptDistinguishesEarlierAttempt verifies that an adoption with an unknown outcome does not
// report success when it was an earlier, delayed adoption that moved the key. The later adoption's
// operations were not applied.
func TestAdoptDistinguishesEarlierAttempt(t *testing.T) {
	t.Parallel()
	adoptionTest(t, func(t *testing.T, w *lockWorld) {
		l, f := w.node("a")
		old := w.expiredLease(l, f)
		var earlier dcs.Txn
		calls := 0
		f.SetRule(func(c storefault.Call) storefault.Fault {
			if !adopting(c) {
				return storefault.Fault{}
			}
			switch calls++; calls {
			case 1, 2, 3:
				earlier = c.Txn
			case 4:
				_, err := w.admin.Commit(background, earlier)
				assert.NoError(t, err)
			default:
				return storefault.Fault{}
			}
			return storefault.Fault{Fail: true, Lost: true}
		})
		_, err := l.Adopt(background, lockKey, old.Token(), nil, w.recording("1"))
		require.ErrorIs(t, err, dcs.ErrAmbiguous)
		_, err = l.Adopt(background, lockKey, old.Token(), nil, w.recording("2"))
		require.ErrorIs(t, err, dcs.ErrAmbiguous)
		require.Equal(t, "1", string(w.key(recordKey).Value))
		lease, err := l.Adopt(background, lockKey, old.Token(), nil, w.recording("3"))
		require.NoError(t, err)
		w.requireValid(lease)
		require.Equal(t, "3", string(w.key(recordKey).Value))
	})
}

// TestDelayedAdoptAfterRelease verifies that a delayed first attempt has no effect after the lease
// from the retry was released, whether or not another node holds the lock by then.
func TestDelayedAdoptAfterRelease(t *testing.T) {
	t.Parallel()
	for _, taken := range []bool{false, true} {
		t.Run(fmt.Sprintf("acquired by another node %t", taken), func(t *testing.T) {
			t.Parallel()
			adoptionTest(t, func(t *testing.T, w *lockWorld) {
				l, f := w.node("a")
				b, _ := w.node("b")
				_, err := l.TryAcquire(background, lockKey+"/other", nil)
				require.NoError(t, err)
				old := w.expiredLease(l, f)
				f.SetRule(storefault.First(1, adopting, storefault.Fault{Fail: true, Late: 5 * time.Second}))
				lease, err := l.Adopt(background, lockKey, old.Token(), []byte("after"), dcs.Txn{})
				require.NoError(t, err)
				require.NoError(t, lease.Release(background))
				if taken {
					w.requireFree(b, lease.Token())
					return
				}
				time.Sleep(10 * time.Second)
				require.False(t, w.exists(lockKey))
			})
		})
	}
}

// TestAdoptDuringDelayedRelease verifies that a delayed deletion from the previous holder fails
// after the adoption, because the revision has changed.
func TestAdoptDuringDelayedRelease(t *testing.T) {
	t.Parallel()
	for _, same := range []bool{true, false} {
		t.Run(fmt.Sprintf("same process %t", same), func(t *testing.T) {
			t.Parallel()
			adoptionTest(t, func(t *testing.T, w *lockWorld) {
				former, f := w.node("a")
				l := former
				if !same {
					l, _ = w.node("a")
				}
				old := w.expiredLease(former, f)
				f.SetRule(func(c storefault.Call) storefault.Fault {
					switch {
					case c.Deletes(lockKey):
						return storefault.Fault{Fail: true, Late: 20 * time.Second}
					case c.Kind == storefault.End:
						return storefault.Fault{Fail: true, Lost: true}
					}
					return storefault.Fault{}
				})
				require.ErrorIs(t, old.Release(background), dcs.ErrAmbiguous)
				lease, err := l.Adopt(background, lockKey, old.Token(), nil, dcs.Txn{})
				require.NoError(t, err)
				f.SetRule(nil)
				w.requireValid(lease)
				require.NoError(t, old.Release(background))
				w.requireValid(lease)
			})
		})
	}
}

// TestAdoptRacesWithRelease verifies that when an adoption races with the previous holder's
// release, the first request to reach the store wins.
func TestAdoptRacesWithRelease(t *testing.T) {
	t.Parallel()
	for _, late := range []time.Duration{0, time.Second} {
		t.Run(fmt.Sprintf("deleted after %s", late), func(t *testing.T) {
			t.Parallel()
			adoptionTest(t, func(t *testing.T, w *lockWorld) {
				l, f := w.node("a")
				old := w.expiredLease(l, f)
				f.SetRule(storefault.First(1, func(c storefault.Call) bool { return c.Deletes(lockKey) }, storefault.Fault{Request: late, Reply: time.Second}))
				released := make(chan error, 1)
				go func() { released <- old.Release(background) }()
				synctest.Wait()
				time.Sleep(time.Second / 2)
				lease, err := l.Adopt(background, lockKey, old.Token(), nil, dcs.Txn{})
				require.NoError(t, <-released, "the key no longer belongs to the old lease")
				if late == 0 {
					require.ErrorIs(t, err, lock.ErrLockLost)
					require.False(t, w.exists(lockKey))
					return
				}
				require.NoError(t, err)
				w.requireValid(lease)
			})
		})
	}
}

// TestAdoptLeakedKey verifies that a key leaked by an acquisition with an unknown outcome can be
// adopted, and survives a deletion that the background cleanup had already sent.
func TestAdoptLeakedKey(t *testing.T) {
	t.Parallel()
	adoptionTest(t, func(t *testing.T, w *lockWorld) {
		l, f := w.node("a")
		_, err := l.TryAcquire(background, lockKey+"/other", nil)
		require.NoError(t, err)
		f.SetRule(storefault.First(3, adopting, storefault.Fault{Fail: true, Late: time.Second}))
		_, err = l.TryAcquire(background, lockKey, nil)
		require.ErrorIs(t, err, dcs.ErrAmbiguous)
		f.SetRule(storefault.First(1, func(c storefault.Call) bool { return c.Deletes(lockKey) }, storefault.Fault{Fail: true, Late: 5 * time.Second}))
		time.Sleep(leasing.DefaultRenewEvery)
		synctest.Wait()
		lease, err := l.Adopt(background, lockKey, w.key(lockKey).Created, nil, dcs.Txn{})
		require.NoError(t, err)
		w.requireValid(lease)
	})
}

// TestAdoptTooLate suspends the host while a reply is in flight. It verifies that the moved key can
// be adopted again while its session is alive.
func TestAdoptTooLate(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{storefault.Commit, storefault.Get} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newLockWorld(t)
				wall := &steppedWall{}
				l, f := w.node("a", func(cfg *lock.LockerConfig) { cfg.Wall = wall.now })
				old := w.expiredLease(l, f)
				sent := false
				f.SetRule(func(c storefault.Call) storefault.Fault {
					sent = sent || adopting(c)
					if sent && c.Kind == kind {
						synctest.Wait() // as in TestLockerReplyTooLate
						wall.step(time.Minute)
					}
					return storefault.Fault{}
				})
				_, err := l.Adopt(background, lockKey, old.Token(), nil, dcs.Txn{})
				f.SetRule(nil)
				require.ErrorIs(t, err, dcs.ErrAmbiguous)
				between := w.key(lockKey).Session
				require.NotEqual(t, old.Session(), between)
				lease, err := l.Adopt(background, lockKey, old.Token(), nil, dcs.Txn{})
				require.NoError(t, err)
				require.False(t, w.cluster.Expire(between), "the intermediate session must be closed")
				w.requireValid(lease)
			})
		})
	}
}

// TestAdoptInterrupted cuts off the store during an adoption until the new session has expired
// locally. It verifies that the lock still exists afterwards and can be adopted or released.
func TestAdoptInterrupted(t *testing.T) {
	t.Parallel()
	for _, end := range []string{"again", "close", "lost"} {
		t.Run(end, func(t *testing.T) {
			t.Parallel()
			adoptionTest(t, func(t *testing.T, w *lockWorld) {
				l, f := w.node("a")
				old := w.expiredLease(l, f)
				away := false
				f.SetRule(func(c storefault.Call) storefault.Fault {
					away = away || adopting(c)
					return storefault.Fault{Mute: away}
				})
				_, err := l.Adopt(background, lockKey, old.Token(), nil, w.recording("1"))
				require.ErrorIs(t, err, dcs.ErrAmbiguous)
				time.Sleep(3 * time.Second)
				f.SetRule(nil)
				between := w.key(lockKey)
				require.NotEqual(t, old.Session(), between.Session)
				switch end {
				case "again":
					lease, err := l.Adopt(background, lockKey, old.Token(), nil, w.recording("2"))
					require.NoError(t, err)
					require.False(t, w.cluster.Expire(between.Session), "the intermediate session must be closed")
					w.requireValid(lease)
				case "close":
					require.NoError(t, l.Close(background))
					require.False(t, w.exists(lockKey))
				case "lost":
					require.True(t, w.cluster.Expire(between.Session))
					_, err = l.Adopt(background, lockKey, old.Token(), nil, w.recording("2"))
					require.ErrorIs(t, err, lock.ErrLockLost)
					require.NotErrorIs(t, err, dcs.ErrAmbiguous)
					ends := f.Count(storefault.End)
					require.NoError(t, l.Close(background))
					require.LessOrEqual(t, f.Count(storefault.End)-ends, 2, "the intermediate session must be forgotten")
				}
			})
		})
	}
}

// TestAdoptLostImmediately verifies the error when the transaction is applied, but the key is
// deleted or moved to another session before its token is read.
func TestAdoptLostImmediately(t *testing.T) {
	t.Parallel()
	for _, deleted := range []bool{true, false} {
		for _, with := range []bool{false, true} {
			t.Run(fmt.Sprintf("deleted %t, with operations %t", deleted, with), func(t *testing.T) {
				t.Parallel()
				adoptionTest(t, func(t *testing.T, w *lockWorld) {
					l, f := w.node("a")
					old := w.expiredLease(l, f)
					var txn dcs.Txn
					if with {
						txn = w.recording("1")
					}
					op := dcs.Op{Key: lockKey, Delete: deleted}
					if !deleted {
						op.Session = old.Session()
					}
					sent := false
					f.SetRule(func(c storefault.Call) storefault.Fault {
						if sent && c.Kind == storefault.Get {
							_, err := w.admin.Commit(background, dcs.Txn{Then: []dcs.Op{op}})
							assert.NoError(t, err)
							sent = false
						}
						sent = sent || adopting(c)
						return storefault.Fault{}
					})
					_, err := l.Adopt(background, lockKey, old.Token(), nil, txn)
					require.ErrorIs(t, err, lock.ErrLockLost)
					require.Equal(t, with, errors.Is(err, dcs.ErrAmbiguous))
					require.Equal(t, with, w.exists(recordKey))
				})
			})
		}
	}
}

// TestAdoptIsBounded verifies that Adopt returns when its context is canceled, and does not wait
// indefinitely for the old session to close.
func TestAdoptIsBounded(t *testing.T) {
	t.Parallel()
	t.Run("context", func(t *testing.T) {
		t.Parallel()
		adoptionTest(t, func(t *testing.T, w *lockWorld) {
			l, f := w.node("a")
			old := w.expiredLease(l, f)
			ctx, cancel := context.WithCancel(background)
			time.AfterFunc(100*time.Millisecond, cancel)
			f.SetRule(storefault.First(9, adopting, storefault.Fault{Fail: true, Lost: true}))
			start := time.Now()
			_, err := l.Adopt(ctx, lockKey, old.Token(), nil, dcs.Txn{})
			require.ErrorIs(t, err, dcs.ErrAmbiguous)
			require.Equal(t, 100*time.Millisecond, time.Since(start))
		})
	})
	t.Run("old session", func(t *testing.T) {
		t.Parallel()
		adoptionTest(t, func(t *testing.T, w *lockWorld) {
			l, f := w.node("a")
			old := w.expiredLease(l, f)
			f.SetRule(func(c storefault.Call) storefault.Fault {
				return storefault.Fault{Lost: c.Kind == storefault.End, Reply: time.Millisecond}
			})
			start := time.Now()
			lease, err := l.Adopt(background, lockKey, old.Token(), nil, dcs.Txn{})
			require.NoError(t, err)
			require.LessOrEqual(t, time.Since(start), leasing.DefaultRequest+10*time.Millisecond)
			require.NoError(t, old.Release(background))
			w.requireValid(lease)
			require.False(t, w.cluster.Expire(old.Session()), "the old session must have expired")
		})
	})
}

// TestAdoptSessionLost verifies that the key stays in the old session if the new session is lost
// during the adoption.
func TestAdoptSessionLost(t *testing.T) {
	t.Parallel()
	adoptionTest(t, func(t *testing.T, w *lockWorld) {
		l, f := w.node("a")
		old := w.expiredLease(l, f)
		id, err := l.Session(background)
		require.NoError(t, err)
		w.cluster.Expire(id)
		_, err = l.Adopt(background, lockKey, old.Token(), nil, w.recording("1"))
		require.ErrorIs(t, err, dcs.ErrSessionLost)
		require.NotErrorIs(t, err, dcs.ErrAmbiguous)
		require.Equal(t, old.Session(), w.key(lockKey).Session)
		lease, err := l.Adopt(background, lockKey, old.Token(), nil, w.recording("1"))
		require.NoError(t, err)
		w.requireValid(lease)
	})
}

// TestAdoptAmbiguousThenDeleted verifies the error when the outcome is unknown and the key is then
// deleted.
func TestAdoptAmbiguousThenDeleted(t *testing.T) {
	t.Parallel()
	for _, with := range []bool{false, true} {
		t.Run(fmt.Sprintf("with operations %t", with), func(t *testing.T) {
			t.Parallel()
			adoptionTest(t, func(t *testing.T, w *lockWorld) {
				l, f := w.node("a")
				old := w.expiredLease(l, f)
				f.SetRule(storefault.First(1, func(c storefault.Call) bool {
					if !adopting(c) {
						return false
					}
					_, err := w.admin.Commit(background, dcs.Txn{Then: []dcs.Op{{Key: lockKey, Delete: true}}})
					return assert.NoError(t, err)
				}, storefault.Fault{Fail: true, Late: time.Second}))
				var txn dcs.Txn
				if with {
					txn = w.recording("1")
				}
				_, err := l.Adopt(background, lockKey, old.Token(), nil, txn)
				require.ErrorIs(t, err, lock.ErrLockLost)
				require.Equal(t, with, errors.Is(err, dcs.ErrAmbiguous))
				time.Sleep(10 * time.Second)
				require.False(t, w.exists(lockKey))
				require.False(t, w.exists(recordKey))
			})
		})
	}
}

// TestAdoptConcurrentWrite verifies that Adopt retries when a delayed write from the previous
// holder changes the key between the read and the move.
func TestAdoptConcurrentWrite(t *testing.T) {
	t.Parallel()
	adoptionTest(t, func(t *testing.T, w *lockWorld) {
		l, f := w.node("a")
		old := w.expiredLease(l, f)
		times := 0
		f.SetRule(func(c storefault.Call) storefault.Fault {
			if adopting(c) && times < 2 {
				times++
				_, err := w.admin.Commit(background, dcs.Txn{Then: []dcs.Op{{Key: lockKey, Session: old.Session()}}})
				assert.NoError(t, err)
			}
			return storefault.Fault{}
		})
		lease, err := l.Adopt(background, lockKey, old.Token(), []byte("after"), w.recording("1"))
		require.NoError(t, err)
		require.Equal(t, 2, times)
		w.requireValid(lease)
	})
}

// TestAdoptWithRunningWork verifies that work started under the expired lease can return later
// without affecting the new lease.
func TestAdoptWithRunningWork(t *testing.T) {
	t.Parallel()
	adoptionTest(t, func(t *testing.T, w *lockWorld) {
		l, f := w.node("a")
		begun, finish, returned := make(chan *lock.Lease, 1), make(chan struct{}), make(chan error, 1)
		go func() {
			returned <- l.Hold(background, lockKey, nil, func(_ context.Context, ls *lock.Lease) error {
				begun <- ls
				<-finish
				return nil
			})
		}()
		old := <-begun
		w.loseContact(f, old)
		lease, err := l.Adopt(background, lockKey, old.Token(), nil, dcs.Txn{})
		require.NoError(t, err)
		close(finish)
		require.ErrorIs(t, <-returned, lock.ErrExpired)
		w.requireValid(lease)
		require.NoError(t, l.Close(background))
		require.False(t, w.exists(lockKey))
	})
}

// TestAdoptEndsPreviousLease verifies that a previous holder that is still running, which violates
// the contract of Adopt, loses its lease at the next renewal.
func TestAdoptEndsPreviousLease(t *testing.T) {
	t.Parallel()
	adoptionTest(t, func(t *testing.T, w *lockWorld) {
		former, _ := w.node("a")
		l, _ := w.node("a")
		old, err := former.TryAcquire(background, lockKey, nil)
		require.NoError(t, err)
		lease, err := l.Adopt(background, lockKey, old.Token(), nil, dcs.Txn{})
		require.NoError(t, err)
		time.Sleep(leasing.DefaultRenewEvery)
		synctest.Wait()
		require.Error(t, old.Context().Err())
		require.ErrorIs(t, old.Check(), lock.ErrLockLost)
		require.NoError(t, old.Release(background))
		w.requireValid(lease)
	})
}

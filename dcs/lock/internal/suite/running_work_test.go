package suite_test

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/internal/test/storefault"
)

// stubbornWork ignores its context and stops only when the test calls finish.
type stubbornWork struct {
	begun    chan *lock.Lease
	finish   func()
	returned chan error // receives the result of Hold
}

// holdStubborn starts a stubbornWork, which stops at the end of the test at the latest.
func holdStubborn(t *testing.T, l *lock.Locker, inside func(*lock.Lease)) *stubbornWork {
	t.Helper()
	ctx, finish := context.WithCancel(background)
	t.Cleanup(finish)
	w := &stubbornWork{begun: make(chan *lock.Lease, 1), finish: finish, returned: make(chan error, 1)}
	go func() {
		w.returned <- l.Hold(background, lockKey, []byte("a"), func(_ context.Context, ls *lock.Lease) error {
			if inside != nil {
				inside(ls)
			}
			w.begun <- ls
			<-ctx.Done()
			return nil
		})
	}()
	return w
}

// requireRefused asserts that l cannot acquire the key, and returns HeldError.Returned.
func requireRefused(t *testing.T, l *lock.Locker, token dcs.Revision) <-chan struct{} {
	t.Helper()
	_, err := l.TryAcquire(background, lockKey, nil)
	require.ErrorIs(t, err, lock.ErrHeld)
	held := (*lock.HeldError)(nil)
	require.ErrorAs(t, err, &held)
	require.Equal(t, token, held.Holder.Created)
	return held.Returned
}

// TestLockerWaitsForPreviousWork verifies that a Locker starts new work only after the previous
// work has returned, regardless of why the lease ended and even if the key is free in the store.
func TestLockerWaitsForPreviousWork(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name string
		lose func(*lockWorld, *storefault.Store, *lock.Lease)
	}{
		{"SessionEndedManually", func(w *lockWorld, _ *storefault.Store, ls *lock.Lease) {
			require.True(w.t, w.cluster.Expire(ls.Session()))
		}},
		{"StoreUnavailable", func(_ *lockWorld, f *storefault.Store, ls *lock.Lease) {
			f.SetRule(storefault.Partitioned)
			<-ls.Context().Done()
			f.SetRule(nil)
		}},
		{"KeysDeleted", func(w *lockWorld, _ *storefault.Store, _ *lock.Lease) {
			_, err := w.admin.Commit(background, dcs.Txn{Then: []dcs.Op{{Key: lockKey, Delete: true}, {Key: lockKey + leasing.TwinSuffix, Delete: true}}})
			require.NoError(w.t, err)
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newLockWorld(t)
				l, f := w.node("a")
				work := holdStubborn(t, l, nil)
				first := <-work.begun
				tc.lose(w, f, first)
				<-first.Context().Done()
				returned := requireRefused(t, l, first.Token())
				require.NotNil(t, returned, "Returned must be set even before the margin has elapsed")
				require.ErrorIs(t, <-work.returned, lock.ErrOverrun)
				time.Sleep(time.Minute)
				returned = requireRefused(t, l, first.Token())

				other, _ := w.node("b")
				lease, err := other.TryAcquire(background, lockKey, nil)
				require.NoError(t, err, "other Lockers can acquire the lock")
				require.NoError(t, lease.Release(background))

				var second atomic.Bool
				next := make(chan error, 1)
				go func() {
					next <- l.Hold(background, lockKey, nil, func(context.Context, *lock.Lease) error {
						second.Store(true)
						return nil
					})
				}()
				time.Sleep(time.Minute)
				require.False(t, second.Load(), "the second work started while the first was running")
				select {
				case <-returned:
					require.Fail(t, "Returned was closed before the work returned")
				default:
				}
				work.finish()
				<-returned
				require.NoError(t, <-next)
				require.True(t, second.Load())
				require.False(t, w.exists(lockKey))
			})
		})
	}
}

// TestLockerWaitForWorkIsCancelable verifies that waiting for earlier work stops when the context
// is canceled or the Locker is closed.
func TestLockerWaitForWorkIsCancelable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		l, _ := w.node("a")
		work := holdStubborn(t, l, nil)
		require.True(t, w.cluster.Expire((<-work.begun).Session()))
		require.ErrorIs(t, <-work.returned, lock.ErrOverrun)

		enough := errors.New("enough")
		ctx, cancel := context.WithCancelCause(background)
		time.AfterFunc(time.Minute, func() { cancel(enough) })
		_, err := l.Acquire(ctx, lockKey, nil)
		require.ErrorIs(t, err, enough)
		require.ErrorContains(t, err, "until the work under its previous lease")

		waiting := make(chan error, 1)
		go func() { _, err := l.Acquire(background, lockKey, nil); waiting <- err }()
		synctest.Wait()
		time.AfterFunc(time.Second, work.finish)
		require.NoError(t, l.Close(background))
		require.ErrorIs(t, <-waiting, lock.ErrClosed)
	})
}

// TestLockerReleaseWithRunningWork verifies that the Locker does not reacquire a key while its work
// is running, even if the work released the lease itself or the lease was adopted and then
// released.
func TestLockerReleaseWithRunningWork(t *testing.T) {
	t.Parallel()
	adoptionTest(t, func(t *testing.T, w *lockWorld) {
		l, f := w.node("a")
		work := holdStubborn(t, l, func(ls *lock.Lease) { assert.NoError(t, ls.Release(background)) })
		first := <-work.begun
		returned := requireRefused(t, l, first.Token())
		work.finish()
		<-returned
		require.NoError(t, <-work.returned)

		work = holdStubborn(t, l, nil)
		second := <-work.begun
		w.loseContact(f, second)
		adopted, err := l.Adopt(background, lockKey, second.Token(), nil, dcs.Txn{})
		require.NoError(t, err)
		require.NoError(t, adopted.Release(background))
		require.False(t, w.exists(lockKey))
		returned = requireRefused(t, l, second.Token())
		work.finish()
		<-returned
		require.Error(t, <-work.returned)
		next, err := l.TryAcquire(background, lockKey, nil)
		require.NoError(t, err)
		require.NoError(t, next.Release(background))
	})
}

// TestLockerLeaseNotReleased verifies that the Locker waits for the margin before it reacquires the
// key of an unreleased lease. A release indicates that the work has stopped and ends the wait.
func TestLockerLeaseNotReleased(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		l, _ := w.node("a")
		lose := func(lease *lock.Lease) {
			require.True(t, w.cluster.Expire(lease.Session()))
			<-lease.Context().Done()
			require.Nil(t, requireRefused(t, l, lease.Token()), "the Locker cannot know when the caller's work stops")
		}
		first, err := l.TryAcquire(background, lockKey, nil)
		require.NoError(t, err)
		lose(first)
		require.NoError(t, first.Release(background))
		second, err := l.TryAcquire(background, lockKey, nil)
		require.NoError(t, err)
		lose(second)
		third, err := l.Acquire(background, lockKey, nil)
		require.NoError(t, err)
		require.False(t, time.Now().Before(second.Until().Add(leasing.DefaultMargin)), "the second lease's margin must have elapsed")
		require.NoError(t, third.Release(background))
	})
}

// onMessage is a log handler that calls a function whenever the given message is logged.
type onMessage struct {
	slog.Handler

	message string
	do      func()
}

func (h onMessage) Enabled(context.Context, slog.Level) bool { return true }

func (h onMessage) Handle(_ context.Context, r slog.Record) error {
	if r.Message == h.message {
		h.do()
	}
	return nil
}

// TestLockerWorkDoesNotBeginLate verifies that work is not started if the host is suspended right
// after the acquisition. By then the Locker may have granted the key to other work.
func TestLockerWorkDoesNotBeginLate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newLockWorld(t)
		var slept atomic.Int64
		l, _ := w.node("a", func(cfg *lock.LockerConfig) {
			cfg.Wall = func() time.Time { return time.Now().Add(time.Duration(slept.Load())) }
			cfg.Logger = slog.New(onMessage{slog.DiscardHandler, "lock acquired", func() { slept.Store(int64(time.Hour)) }})
		})
		err := l.Hold(background, lockKey, nil, func(context.Context, *lock.Lease) error {
			assert.Fail(t, "the work started under an ended lease")
			return nil
		})
		require.ErrorIs(t, err, lock.ErrExpired)
		require.False(t, w.exists(lockKey))
	})
}

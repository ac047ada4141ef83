package lock

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"iter"
	"time"

	"github.com/pghad/pghad/dcs"
)

// TryHold is like Hold but does not wait. If the lock cannot be acquired, it returns the error from
// TryAcquire, usually a *HeldError, without starting work.
func (l *Locker) TryHold(ctx context.Context, key string, value []byte, work func(context.Context, *Lease) error) error {
	return l.hold(ctx, key, value, work, func(ctx context.Context, key string, value []byte) (*Lease, error) {
		lease, err := l.TryAcquire(ctx, key, value)
		(&waitReporter{locker: l, key: key}).report(ctx, lease, err)
		return lease, err
	}, l.cfg.ReleaseTimeout)
}

// Run runs work on one lock holder at a time, for example a job that only one instance of a service
// should run. It calls Hold in a loop: when the lease is lost, the work's context is canceled, and
// the work restarts once this Locker has reacquired the lock.
//
// Run returns the error from Hold when ctx is done or the work returns on its own. It then waits at
// most LockerConfig.ReleaseTimeout (default 2 s) for the release, and then lets the lock expire.
//
// When the work returns, the next instance waiting in Run starts its own. Work that must run only
// once should therefore record its completion in the store, and check for that record first.
func (l *Locker) Run(ctx context.Context, key string, value []byte, work func(context.Context, *Lease) error) error {
	release := cmp.Or(l.cfg.ReleaseTimeout, 2*time.Second)
	for {
		err := l.hold(ctx, key, value, work, l.Acquire, release)
		if !lost(err) || ctx.Err() != nil || l.closing.Err() != nil {
			return err
		}
		l.log.WarnContext(ctx, "lock was lost; the work will restart when the lock is reacquired", "lock", key, "error", err)
	}
}

// Observe yields the current holder of the lock and then each subsequent one. It yields the zero KV
// while the lock is free. If the store becomes unreadable, it yields one error and keeps retrying.
// The sequence ends when ctx is done or the loop exits.
func (l *Locker) Observe(ctx context.Context, key string) iter.Seq2[dcs.KV, error] {
	return func(yield func(dcs.KV, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var last dcs.KV
		known := false
		failing := false
		for update := range l.cfg.Store.Watch(ctx, key) {
			if update.Err != nil {
				if !failing && !yield(dcs.KV{}, update.Err) {
					return
				}
				failing = true
				continue
			}
			now := holderIn(update.KVs, key)
			if same := now.Created == last.Created && bytes.Equal(now.Value, last.Value); known && same && !failing {
				continue
			}
			last = now
			known = true
			failing = false
			if !yield(now, nil) {
				return
			}
		}
	}
}

// holderIn returns the lock key from kvs, or else its companion key, or else the zero KV.
func holderIn(kvs []dcs.KV, key string) dcs.KV {
	var twin dcs.KV
	for _, kv := range kvs {
		switch kv.Key {
		case key:
			return kv
		case key + twinSuffix:
			twin = kv
		}
	}
	return twin
}

// lost reports whether err means that the lease ended before its work did.
func lost(err error) bool {
	return errors.Is(err, ErrExpired) ||
		errors.Is(err, ErrLockLost) ||
		errors.Is(err, ErrUnhealthy) ||
		errors.Is(err, dcs.ErrSessionLost) ||
		errors.Is(err, ErrOverrun)
}

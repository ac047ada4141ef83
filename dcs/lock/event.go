package lock

import (
	"context"
	"errors"

	"github.com/pghad/pghad/dcs"
)

// Event reports a change in the state of a lock.
type Event struct {
	// Kind is one of these values, which are stable:
	//
	//	waiting     another holder has the lock
	//	acquired    the lock was acquired
	//	ended       the lock is no longer held
	//	store-away  the store became unavailable while waiting for the lock
	//	store-back  the store is available again
	Kind  string
	Key   string
	Lease *Lease // set for "acquired" and "ended"
	// Holder is the current holder of the lock. It is set for "waiting".
	Holder dcs.KV
	// Err is the store error for "store-away". For "ended" it is the reason why the lease ended
	// before its work did, or nil if the lease was released.
	Err error
}

// The values of Event.Kind.
const (
	eventWaiting   = "waiting"
	eventAcquired  = "acquired"
	eventEnded     = "ended"
	eventStoreAway = "store-away"
	eventStoreBack = "store-back"
)

func (l *Locker) emit(e Event) {
	if l.cfg.OnEvent != nil {
		l.cfg.OnEvent(e)
	}
}

// waitReporter logs and emits events while waiting for a lock. It reports each condition only once,
// when it starts.
type waitReporter struct {
	locker      *Locker
	key         string
	unavailable bool   // the store is unavailable
	holder      dcs.KV // the last holder that was reported
}

// report processes the result of an acquisition attempt.
func (w *waitReporter) report(ctx context.Context, lease *Lease, err error) {
	l := w.locker
	canceled := err != nil && ctx.Err() != nil
	var held *HeldError
	switch taken := errors.As(err, &held); {
	case permanent(err) || canceled || errors.Is(err, ErrUnhealthy):
		return
	case err == nil || taken:
		if w.unavailable {
			w.unavailable = false
			l.log.InfoContext(ctx, "store is available again", "lock", w.key)
			l.emit(Event{Kind: eventStoreBack, Key: w.key})
		}
	case !w.unavailable:
		w.unavailable = true
		l.log.WarnContext(ctx, "store is unavailable while waiting for lock", "lock", w.key, "error", err)
		l.emit(Event{Kind: eventStoreAway, Key: w.key, Err: err})
	}
	switch {
	case err == nil:
		l.emit(Event{Kind: eventAcquired, Key: w.key, Lease: lease})
	case held != nil && (w.holder.Created != held.Holder.Created || w.holder.Revision == 0):
		w.holder = held.Holder
		l.emit(Event{Kind: eventWaiting, Key: w.key, Holder: held.Holder})
	}
}

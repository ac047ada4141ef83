package writelease

import (
	"errors"
	"fmt"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
)

// ErrWaived indicates that the lock's lease does not count because the leader has waived it.
var ErrWaived = errors.New("the lease of the leader lock is waived")

// errPromisesExpired is the cause when a write lease ends while the lock's lease is waived.
var errPromisesExpired = fmt.Errorf("%w: too few members renewed their promise not to vote", lock.ErrExpired)

// waiver tracks whether the leader has waived the lease of its lock. Once the waiver is recorded in
// `quorum`, members that suspect the leader can depose it before that lease expires.
type waiver struct {
	on    bool
	nonce string    // the nonce for the record that revokes the waiver
	asked bool      // revocation has been requested and is retried until it succeeds
	ended time.Time // when the last waiver ended
}

func (r *waiver) end() { *r = waiver{ended: r.ended} }

// Waive stops counting the lock's lease toward the write lease if enough promises are in effect,
// and reports whether it did. It must be called before the waiver is written to the store, because
// that write can take effect at any time afterward. The waiver ends when Reclaimed is called. The
// nonce argument is used for the quorum record that revokes the waiver.
func (w *Lease) Waive(nonce string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.canRelyOnPromises() {
		return false
	}
	w.waiver = waiver{on: true, nonce: nonce}
	w.Notify()
	return true
}

// canRelyOnPromises reports whether the members' promises can take the place of the lock's lease.
// The caller holds mu.
func (w *Lease) canRelyOnPromises() bool {
	left, alone := w.byPromises()
	switch {
	case w.ended != nil:
		return false
	case w.brief == 0:
		return false // No heartbeats would renew the promises.
	case w.maintenance, alone:
		return false // The write lease is unlimited, so no promise would bound it.
	case len(w.claims) != 1:
		return false // A write of the quorum record has an unknown outcome.
	default:
		return left > w.brief/2 // With less, the revocation would be due at once.
	}
}

// Reclaimed makes the lock's lease count again. The caller has written a record without the waiver,
// and no earlier write can still be applied. The nonce is the one that RequestReclaim returned.
func (w *Lease) Reclaimed(nonce string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	// Two revocations can run at once. The response to the slower one may arrive after the next waiver,
	// which is then still in the store.
	if w.waiver.on && w.waiver.nonce == nonce {
		w.waiver = waiver{ended: w.clocks.Clock.Now()}
		signal(w.wake) // a suspended server may resume
	}
}

// SkipPause permits the next waiver at once. The caller has revoked the last one for a change of the
// quorum, and not because of a problem that may persist.
func (w *Lease) SkipPause() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.waiver.ended = time.Time{}
}

// RequestReclaim marks the waiver for revocation, which is then retried until it succeeds. It
// returns the nonce for the revoking record and reports whether the lease is waived.
func (w *Lease) RequestReclaim() (nonce string, waived bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.waiver.asked = w.waiver.on
	return w.waiver.nonce, w.waiver.on && w.ended == nil
}

// Waived reports whether the lease is waived.
func (w *Lease) Waived() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.waiver.on
}

// ReclaimDue returns the time until the waiver must be revoked, and reports whether that is due
// now. It is due when less than half of a promise's length remains, or after RequestReclaim.
func (w *Lease) ReclaimDue() (left time.Duration, now bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.waiver.on || w.ended != nil {
		return w.brief, false
	}
	if w.waiver.asked { // timely heartbeats must not postpone the revocation
		return 0, true
	}
	promised, _ := w.byPromises()
	left = promised - w.brief/2
	return max(left, 0), left <= 0
}

// noteLatency postpones the next waiver if heartbeats are answered so late that it would soon have to
// be revoked. On a slow network the primary therefore relies on its lease.
func (w *Lease) noteLatency() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if left, _ := w.byPromises(); !w.waiver.on && left > 0 && left <= w.brief/2 {
		w.waiver.ended = w.clocks.Clock.Now()
	}
}

// LeaderLock returns the leader's permission to change the quorum. Its Check returns ErrWaived while
// the lock is held but its lease is waived. Only a change that needs no further promises is then allowed.
func (w *Lease) LeaderLock() *LeaderLock { return &LeaderLock{w} }

// LeaderLock implements ha.LeaderLock.
type LeaderLock struct{ owner *Lease }

// Guard implements ha.LeaderLock.
func (r *LeaderLock) Guard() dcs.Guard {
	r.owner.mu.Lock()
	defer r.owner.mu.Unlock()
	return r.owner.lease.Guard()
}

// Check implements ha.LeaderLock.
func (r *LeaderLock) Check() error {
	r.owner.mu.Lock()
	defer r.owner.mu.Unlock()
	if err := r.owner.lease.Check(); err != nil || !r.owner.waiver.on {
		return err
	}
	return ErrWaived
}

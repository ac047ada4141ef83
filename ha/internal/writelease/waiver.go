package writelease

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/ha/leadership"
)

// ErrWaived says that the lease does not count, because the leader has waived it.
var ErrWaived = errors.New("the lease of `leader` is waived")

// errSilence is why a write lease ends while the lease of `leader` is waived.
var errSilence = fmt.Errorf("%w: too few members have renewed their promise not to vote", lock.ErrExpired)

// waiver says whether a leader relies on its lease. A leader that has waived it, and has written so into
// `quorum`, can be deposed by members that miss it, before its lease ends.
type waiver struct {
	on    bool
	nonce string    // for the record that ends it
	asked bool      // to end it, since when that is tried
	ended time.Time // when the last one ended
}

func (r *waiver) end() { *r = waiver{ended: r.ended} }

// Waive has the lease count no more, and reports whether that may be: enough promises are in force. It comes before
// the record that says so is written, which may take effect at any time from then on. It ends with Reclaimed; nonce is for
// the record that this follows.
func (w *Warrant) Waive(nonce string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	left, alone := w.byPromises()
	if w.brief == 0 || w.ended != nil || w.maintenance || alone || len(w.claims) != 1 || left <= w.brief/2 {
		return false
	}
	w.waiver = waiver{on: true, nonce: nonce}
	w.Poke()
	return true
}

// Reclaimed has the lease count again: a record that does not waive it is in force, and no earlier one can land.
func (w *Warrant) Reclaimed() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.waiver.on {
		w.waiver = waiver{ended: w.clocks.Clock.Now()}
		awake(w.wake) // a suspended server may resume
	}
}

// Reclaims notes that the lease is to be reclaimed, and reports whether it is waived. From then on that is tried until it is done.
// nonce is for the record.
func (w *Warrant) Reclaims() (nonce string, waived bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.waiver.asked = w.waiver.on
	return w.waiver.nonce, w.waiver.on && w.ended == nil
}

// Waived reports whether the lease is waived.
func (w *Warrant) Waived() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.waiver.on
}

// Falters is for how long the leader can go without its lease, and whether it is to be reclaimed now: less than half of the time of
// its promises is left.
func (w *Warrant) Falters() (left time.Duration, now bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.waiver.on || w.ended != nil {
		return w.brief, false
	}
	promised, _ := w.byPromises()
	left = promised - w.brief/2
	return max(left, 0), left <= 0 || w.waiver.asked
}

// noteLatency postpones the next waiver if heartbeats are answered so late that it would soon have to
// be revoked. On a slow network the primary therefore relies on its lease.
func (w *Warrant) noteLatency() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if left, _ := w.byPromises(); !w.waiver.on && left > 0 && left <= w.brief/2 {
		w.waiver.ended = w.clocks.Clock.Now()
	}
}

// Right is the right to write what only the leader writes, for as long as its lease is not waived: a change of the quorum under a
// waived lease could ask for promises that no member has given.
func (w *Warrant) Right() *Right { return &Right{w} }

// Right is a syncrep.LeaderLock.
type Right struct{ warrant *Warrant }

// Guard implements syncrep.LeaderLock.
func (r *Right) Guard() dcs.Guard {
	r.warrant.mu.Lock()
	defer r.warrant.mu.Unlock()
	return r.warrant.lease.Guard()
}

// Check implements syncrep.LeaderLock.
func (r *Right) Check() error {
	r.warrant.mu.Lock()
	defer r.warrant.mu.Unlock()
	if r.warrant.waiver.on {
		return ErrWaived
	}
	return r.warrant.lease.Check()
}

func (w *Warrant) tellEnded(ctx context.Context, peers leadership.Peers) {
	w.mu.Lock()
	questions := w.toMembers()
	w.mu.Unlock()
	var wait sync.WaitGroup
	for _, q := range questions {
		q.ask.For, q.ask.Ended = 1, true
		wait.Go(func() {
			if _, err := peers.AskPromise(ctx, q.peer, q.ask); err != nil {
				w.log.DebugContext(ctx, "member not told that the term has ended", "member", q.ask.Member.String(), "error", err)
			}
		})
	}
	wait.Wait()
}

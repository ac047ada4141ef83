package writelease

import (
	"context"
	"fmt"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/peer"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/internal/timing"
)

// Heartbeat maintains a write lease while fast failover is enabled. It continuously asks the
// members for short promises not to vote. When those promises are about to expire, it revokes the
// waiver (see Lease.Waive), so that the lock's lease counts again. It is safe for concurrent use.
type Heartbeat struct {
	Lease *Lease
	Peers peer.Peers // if nil, no heartbeats are sent and the lease is never waived
	Store dcs.Store
	Key   string       // the key of the quorum record
	Hangs func() error // returns an error if the node's loop is hung; heartbeats then stop
	// OnBeat, if not nil, is called with every heartbeat, and must not block. It saves the caller a timer.
	OnBeat func()
	Timing timing.Timing
	Clock  clock.Clock
}

// Enabled reports whether heartbeats are sent at all.
func (k *Heartbeat) Enabled() bool { return k.Peers != nil && k.Timing.Promise() > 0 }

// Ask sends heartbeats, which are requests for short promises, until ctx is done. The heartbeats
// tell the members that the primary is alive. Ask does not wait for a response before sending the
// next heartbeat. When the promises are about to expire, it sends heartbeats more often, because
// little time remains once a network interruption ends. It does the same at the start of a term, which
// has no fast failover until the first promises arrive.
//
// Ask also wakes Watch shortly before the promises run low, so that Watch does not need a timer of
// its own. Wakeups are the main cost of an idle process.
func (k *Heartbeat) Ask(ctx context.Context, run func(func())) {
	began := k.Clock.Now()
	for k.Enabled() && ctx.Err() == nil {
		// The network may only be slow. A late response still extends the promise, whereas a timeout
		// closes the connection, and opening another takes several round trips.
		pause := k.Timing.AskEvery()
		timeout := max(k.Timing.Silence, 2*k.Timing.Request)
		left, reclaimDue := k.Lease.ReclaimDue()
		awaitsFirstPromises := k.Clock.Since(began) < 2*k.Timing.Promise() && !k.Lease.ValidWithoutLock()
		if awaitsFirstPromises || reclaimDue && !k.Lease.Suspended() {
			pause /= 4
		}
		k.Lease.noteLatency()
		if left <= pause {
			signal(k.Lease.reclaimDue)
		}
		if k.Hangs() == nil {
			k.Lease.AskBriefly(ctx, k.Peers, timeout, run)
		}
		if k.OnBeat != nil {
			k.OnBeat()
		}
		if timectx.Sleep(ctx, k.Clock, pause) != nil {
			return
		}
	}
}

// Watch revokes the waiver of the lock's lease as soon as the members' promises are about to
// expire.
func (k *Heartbeat) Watch(ctx context.Context) {
	for k.Enabled() && ctx.Err() == nil {
		pause, now := k.Lease.ReclaimDue()
		if now && k.Reclaim(ctx) == nil {
			continue
		}
		if pause > k.Timing.AskEvery() { // Ask will wake this goroutine in time
			select {
			case <-k.Lease.reclaimDue:
				continue
			case <-ctx.Done():
				return
			}
		}
		if timectx.Sleep(ctx, k.Clock, max(pause, k.Timing.AskEvery()/2)) != nil {
			return
		}
	}
}

// Reclaim revokes the waiver by rewriting the quorum record, so that the lock's lease counts again.
// Merely reading the record would prove nothing, because the write of the waiver may still be in
// flight.
func (k *Heartbeat) Reclaim(ctx context.Context) error {
	nonce, waived := k.Lease.RequestReclaim()
	if !waived {
		return nil
	}
	// A request that gets no response must leave time for a retry before the promises expire. After
	// the promises have expired, both requests get their full timeouts, which a slow network needs.
	timeout := min(k.Timing.Request, k.Timing.Silence/2)
	if k.Lease.Suspended() {
		timeout = 2 * k.Timing.Request
	}
	ctx, cancel := timectx.With(ctx, k.Clock, timeout, "revoking the lease waiver")
	defer cancel()
	kv, err := k.Store.Get(ctx, k.Key)
	var recorded stored.Quorum
	if err == nil {
		recorded, err = stored.Decode[stored.Quorum](k.Key, kv.Value)
	}
	if err == nil {
		_, err = k.Store.Commit(ctx, dcs.Txn{
			If:   []dcs.Guard{dcs.At(k.Key, kv.Revision), k.Lease.LeaderLock().Guard()},
			Then: []dcs.Op{{Key: k.Key, Value: stored.Encode(recorded.Next(nonce, recorded.Config))}},
		})
	}
	if err != nil {
		return fmt.Errorf("could not revoke the lease waiver: %w", err)
	}
	k.Lease.Reclaimed(nonce)
	return nil
}

// NotifyEnded releases the members from their promises. No server of the term may be running.
func (k *Heartbeat) NotifyEnded(ctx context.Context) {
	if !k.Enabled() {
		return
	}
	ctx, cancel := timectx.With(ctx, k.Clock, k.Timing.AskEvery(), "notifying the members that the term has ended")
	defer cancel()
	k.Lease.broadcast(ctx, k.Peers, func(q *peer.PromiseRequest) { q.Ended = true })
}

// MayWaive reports whether the lease may be waived. It returns false for a while after a
// revocation.
func (k *Heartbeat) MayWaive() bool {
	w := k.Lease
	w.mu.Lock()
	defer w.mu.Unlock()
	return k.Enabled() && !w.waiver.on && w.clocks.Clock.Since(w.waiver.ended) >= k.Timing.RenewEvery
}

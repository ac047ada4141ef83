package writelease

import (
	"context"
	"fmt"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/leadership"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/timing"
	"github.com/pghad/pghad/internal/timectx"
)

// Keeper keeps a Warrant whose lease is waived from time to time: it asks the members for brief promises, and takes the lease
// back when these falter. Its methods may be called by several goroutines at once.
type Keeper struct {
	Warrant *Warrant
	Peers   leadership.Peers // nil: nobody is asked, and the lease is never waived
	Store   dcs.Store
	Key     string       // of the record of the quorum
	Hangs   func() error // why the node's loop does not go on: then the write lease is not to last
	Timing  timing.Timing
	Clock   clock.Clock
}

// Works reports whether members are asked at all.
func (k *Keeper) Works() bool { return k.Peers != nil && k.Timing.Promise() > 0 }

// Ask asks the members all the time to promise not to vote: it is by these questions that they know the primary to be there. An
// answer may be late: the next question does not wait for it. When the promises falter there is little time left after a cut has ended,
// so they are asked more often. Ask also tells Watch when that is near: for a process at rest, each time that it is woken costs more than
// what it then does.
func (k *Keeper) Ask(ctx context.Context, run func(func())) {
	for k.Works() && ctx.Err() == nil {
		pause, patience := k.Timing.AskEvery(), k.Timing.Silence
		left, falters := k.Warrant.Falters()
		if k.Warrant.Suspended() {
			patience = max(patience, k.Timing.Request) // the network may only be slow
		} else if falters {
			pause, patience = pause/4, pause
		}
		k.Warrant.noteLatency()
		if left <= pause {
			awake(k.Warrant.falters)
		}
		if k.Hangs() == nil {
			k.Warrant.AskBriefly(ctx, k.Peers, patience, run)
		}
		if timectx.Sleep(ctx, k.Clock, pause) != nil {
			return
		}
	}
}

// Watch takes the lease back as soon as the promises falter.
func (k *Keeper) Watch(ctx context.Context) {
	for k.Works() && ctx.Err() == nil {
		pause, now := k.Warrant.Falters()
		if now && k.Reclaim(ctx) == nil {
			continue
		}
		if pause > k.Timing.AskEvery() { // Ask looks before
			select {
			case <-k.Warrant.falters:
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

// Reclaim has the lease count again that was waived. What the store shows proves nothing, since the record of the waiver may still
// be on its way: so the record is written anew.
func (k *Keeper) Reclaim(ctx context.Context) error {
	nonce, waived := k.Warrant.Reclaims()
	if !waived {
		return nil
	}
	// A request that gets no response must leave time for a retry before the promises expire. Once
	// they have, the two requests get their full timeouts, which a slow network needs.
	timeout := min(k.Timing.Request, k.Timing.Silence/2)
	if k.Warrant.Suspended() {
		timeout = 2 * k.Timing.Request
	}
	ctx, cancel := timectx.With(ctx, k.Clock, timeout, "taking the lease back")
	defer cancel()
	kv, err := k.Store.Get(ctx, k.Key)
	var recorded record.Quorum
	if err == nil {
		recorded, err = record.Decode[record.Quorum](k.Key, kv.Value)
	}
	if err == nil {
		_, err = k.Store.Commit(ctx, dcs.Txn{
			If:   []dcs.Guard{dcs.At(k.Key, kv.Revision), k.Warrant.Right().Guard()},
			Then: []dcs.Op{{Key: k.Key, Value: record.Encode(recorded.Next(nonce, recorded.Config))}},
		})
	}
	if err != nil {
		return fmt.Errorf("take the lease back: %w", err)
	}
	k.Warrant.Reclaimed()
	return nil
}

// TellEnded frees the members of their promises: no server of the term is left.
func (k *Keeper) TellEnded(ctx context.Context) {
	if !k.Works() {
		return
	}
	ctx, cancel := timectx.With(ctx, k.Clock, k.Timing.AskEvery(), "telling the members that the term has ended")
	defer cancel()
	k.Warrant.tellEnded(ctx, k.Peers)
}

// MayWaive reports whether the lease may be waived again: not at once after it was taken back.
func (k *Keeper) MayWaive() bool {
	w := k.Warrant
	w.mu.Lock()
	defer w.mu.Unlock()
	return k.Works() && !w.waiver.on && w.clocks.Clock.Since(w.waiver.ended) >= k.Timing.RenewEvery
}

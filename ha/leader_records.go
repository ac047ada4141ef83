package ha

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/injected"
	"github.com/pghad/pghad/internal/leasing"
)

// lost are the names of the records that only the leader writes, and that were deleted, corrupted or set back while this node is
// the leader.
func (l *leader) lost(v observation) []string {
	if v.storeErr != nil || v.records.Follows() || !l.leads(v) {
		return nil
	}
	return l.knows().DamagedRecords(v.records)
}

// knows is what this node knows of the records as their leader.
func (l *leader) knows() clusterstate.LeaderState {
	o := l.office
	recorded, _ := o.warrant.Settled()
	return clusterstate.LeaderState{Self: l.self(), Term: o.Term, Nonce: o.Nonce, Timeline: o.Timeline, Quorum: recorded, Local: l.memory.State()}
}

// mendRecords writes again what is lost.
func (l *leader) mendRecords(ctx context.Context, v observation) error {
	nonce, err := injected.Nonce(l.cfg.Rand)
	if err != nil {
		return err
	}
	names := l.lost(v)
	txn, err := l.knows().Repair(v.records, names, nonce)
	if err != nil {
		return err
	}
	if err := l.commitAsLeader(ctx, "records/mend", txn); err != nil {
		return err
	}
	l.cfg.Logger.WarnContext(ctx, "rewriting deleted or corrupt records", "records", names)
	return nil
}

// rebuildable are the records that this node may write anew by itself: the store was emptied or
// restored, and by what the nodes remember this life is the recorded primary. See
// clusterstate.Rebuild.heard for why the newest quorum is among that. As long as all nodes ignore
// the stale store, no other node can be elected.
//
// Otherwise it says what keeps it from that. An operator can do more: say that nodes are
// gone, and have the records of a primary written that is not there.
func (l *leader) rebuildable(v observation) (clusterstate.Rebuild, error) {
	leader := v.records.Leader
	switch {
	case l.memory.State().Maintenance:
		return clusterstate.Rebuild{}, errors.New("maintenance is on, and only an operator has the records written anew (pghad rebuild-records)")
	case leader.Held() && leader.Holder != l.cfg.Name:
		return clusterstate.Rebuild{}, fmt.Errorf("%s holds `leader` by an older copy of the store: if it does not release it, stop its agent; then the records can be written anew", leader.Holder)
	case l.office != nil && !l.mayRegain():
		return clusterstate.Rebuild{}, errors.New("the records are written anew when members have promised to go on with this primary meanwhile")
	}
	p, err := clusterstate.ProposeRebuild(v.records, nil)
	switch {
	case err != nil:
		return p, fmt.Errorf("the records cannot be written anew: %w", err)
	case p.Quorum.Primary != l.self():
		return p, fmt.Errorf("%s, the recorded primary, writes the records anew, or an operator has that done (pghad rebuild-records)", p.Quorum.Primary.Node)
	default:
		return p, nil
	}
}

// mayRegain reports whether the write lease lasts without that of `leader` for as long as
// it takes to write the records and to take `leader` with them: members that see a new
// election in the store promise nothing more.
func (l *leader) mayRegain() bool {
	left, _ := l.office.warrant.Lasts()
	needed := min(3*l.cfg.Timing.Request, leasing.LockerOf(l.locker).Timing().Window(l.cfg.Timing.TTL)*3/4)
	return l.office.warrant.StandsAlone() && left >= needed
}

// rebuildRecords writes them. With them this node resumes leadership, or another one is elected.
func (l *leader) rebuildRecords(ctx context.Context, v observation) error {
	p, err := l.rebuildable(v)
	if err != nil {
		return fmt.Errorf("rebuild the records: %w", err)
	}
	nonce, err := injected.Nonce(l.cfg.Rand)
	if err != nil {
		return err
	}
	p.Sign(l.cfg.Name, nonce, l.cfg.Wall().UTC().Format(time.RFC3339))
	asked, cancel := l.request(ctx, "rebuilding the records")
	defer cancel()
	err = l.cfg.Effects.Run("records/rebuild", func() error {
		_, err := l.cfg.Store.Commit(asked, p.Txn(l.keys))
		return err
	})
	if err != nil {
		return fmt.Errorf("rebuild the records: %w", err)
	}
	l.cfg.Logger.WarnContext(ctx, "store was emptied or restored, records recovered from the nodes",
		"quorum", p.Quorum.String(), "version", p.Quorum.Version, "election", p.Failover.ID, "heard", p.Said)
	return nil
}

// disclaim gives up what this node has made of a term that it has by an older copy of the
// store, and in which no client was admitted: others remember what really was.
func (l *leader) disclaim(ctx context.Context, v observation) error {
	if err := l.withdrawQuorum(ctx, v); err != nil {
		return err
	}
	begun, ok := v.records.History.Value.Promotion(l.office.Timeline)
	if ok && begun.ID == l.office.Term {
		if err := l.beginNewLife(ctx, v, begun.Timeline, fmt.Errorf("it has begun timeline %d by an older copy of the store", begun.Timeline)); err != nil {
			return err
		}
	}
	return l.memory.Update(func(s *LocalState) { s.Remembered = "" })
}

// withdrawQuorum deletes the record of the quorum that this node has written by an older copy
// of the store. Nothing was acknowledged by it, and it could not be told from one that is newer
// than all that the nodes remember.
func (l *leader) withdrawQuorum(ctx context.Context, v observation) error {
	written := v.records.Quorum
	if written.Value.Primary != l.self() {
		return nil
	}
	return l.commitAsLeader(ctx, "office/withdraw-quorum", dcs.Txn{
		If:   []dcs.Guard{written.Guard(l.keys.Quorum())},
		Then: []dcs.Op{{Key: l.keys.Quorum(), Delete: true}},
	})
}

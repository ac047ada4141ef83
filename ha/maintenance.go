package ha

import (
	"context"
	"fmt"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/internal/follow"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// This file keeps a node in maintenance mode, and confirms the end of that mode.

// maintenanceStep is the reconcile step of a non-leader in maintenance mode. It leaves the server
// alone and continues to publish the node's state.
func (f *follower) maintenanceStep(ctx context.Context, v observation) (outcome, error) {
	out := f.later()
	primary := v.recorded().Primary.Node
	hasOtherPrimary := primary != "" && primary != f.cfg.Name
	if !v.storeIsCurrent() || !hasOtherPrimary {
		return out, nil // the observer reports an unavailable store
	}
	// Having no leader or no upstream is not an error in maintenance mode.
	term, noLeader := currentTerm(v.records)
	var to follow.Target
	if noLeader == nil {
		to, _, _ = f.chooseUpstream(v.records, term, v.server.Streams())
	}
	to.Upstream.Name = f.streamName()
	published, present := v.records.Member(primary)
	state := follow.Maintenance{
		PrimaryCrashed: !present || published.State == string(pg.ProcessCrashed),
		Detached:       f.memory.State().Detached,
	}
	watch := func(v follow.View) follow.Plan { return f.replica.Watch(v, state) }
	plan, _, err := f.decide(ctx, term.system, f.view(v, term, to), watch)
	if err == nil && plan.Action != follow.Keep {
		var executed outcome
		executed, err = f.execute(ctx, term, plan)
		out.why = executed.why
	}
	if err == nil && noLeader == nil {
		err = f.noteCommitted(ctx, v, term)
	}
	if err != nil || noLeader != nil {
		return out, err
	}
	if f.server.following.Term == term.ID {
		f.keepWAL(ctx, v.records)
	}
	if f.replicaState(v).Eligible() {
		f.publisher.takeMemberLock(ctx)
		f.slots.update(ctx, v.records, v.server, f.server.following.Node)
	} else {
		f.publisher.releaseMemberLock(ctx)
	}
	return out, nil
}

// confirmationObstacle returns an addition to the node's reason for waiting if the node is supposed to
// confirm the end of maintenance mode but cannot. Otherwise it returns "".
func (f *follower) confirmationObstacle(v observation) string {
	m := v.records.Maintenance
	askedToConfirm := m.Mode.Value == record.MaintenanceLeaving && m.Master.Value == f.cfg.Name
	if v.storeErr != nil || !askedToConfirm || f.mayConfirmForPrimary(v.data, v.recorded()) {
		return ""
	}
	return "; this node cannot confirm the end of maintenance mode because it has no data, and the primary with its name may be on another host. " +
		"Make sure that this primary is not running, stop this agent, and run pghad maintenance disable --force"
}

// confirmsMaintenance reports whether maintenance mode is ending and this node is responsible for
// confirming that. The records must come from a store that is not stale.
func (n *Node) confirmsMaintenance(records Records, data role.Data) bool {
	m := records.Maintenance
	if m.Mode.Value != record.MaintenanceLeaving {
		return false
	}
	if n.duplicate.who != "" { // the name belongs to another agent
		return false
	}
	hasPrimaryName := m.Master.Value == n.cfg.Name
	if hasPrimaryName && n.mayConfirmForPrimary(data, records.Quorum.Value.Config) {
		return true
	}
	return n.leader.leads(records.Leader)
}

// mayConfirmForPrimary reports whether this agent may confirm the end of maintenance mode for the
// primary that had this node's name when maintenance mode began. No data is cloned in maintenance
// mode, so an unrecorded node without data cannot have been that primary. The primary may then be
// running on another host without an agent, which is harmless only if its commits wait for
// standbys.
func (e *env) mayConfirmForPrimary(data role.Data, recorded quorum.Config) bool {
	return data != role.DataNone || e.isRecordedIn(recorded) || recorded.K > 0
}

// mayLeaveMaintenance reports whether this node should now confirm the end of maintenance mode. The
// node that was the primary when maintenance mode began is responsible for this, unless another
// node has become the leader since. The confirming node must already have left maintenance mode
// locally, and its server must either be running within a term or not be a primary. No other node
// acts before the confirmation, because a primary in maintenance mode has no deadline at which it
// would be stopped.
func (n *Node) mayLeaveMaintenance(v observation) bool {
	if v.storeIsStale() || !n.confirmsMaintenance(v.records, v.data) {
		return false
	}
	if n.memory.State().Maintenance { // the node leaves the mode first; see saveMaintenance
		return false
	}
	if _, published := v.records.Member(n.cfg.Name); !published {
		return false // the name may belong to another agent
	}
	if n.leader.leads(v.records.Leader) {
		return true
	}
	// A server that has not reported its role may be a primary too.
	stoppedOrStandby := v.server.Ended() || v.server.IsStandby()
	return stoppedOrStandby && !v.server.IsPrimary()
}

// leaveMaintenance confirms the end of maintenance mode by clearing its records.
func (n *Node) leaveMaintenance(ctx context.Context, m stored.Maintenance) error {
	bounded, cancel := n.request(ctx, "confirming the end of maintenance mode")
	defer cancel()
	if n.leader.active() {
		// The guard has no deadline in maintenance mode, so it must receive one first.
		if err := n.leader.guard.setDeadline(bounded, n.leader.activeTerm.writeLease); err != nil {
			return err
		}
	}
	keys := n.keys
	err := n.cfg.Effects.run("maintenance/confirm", func() error {
		_, err := n.cfg.Store.Commit(bounded, dcs.Txn{
			If: []dcs.Guard{
				m.Mode.Guard(keys.Maintenance()), m.Since.Guard(keys.MaintenanceTS()), m.Master.Guard(keys.MaintenanceMaster()),
			},
			Then: []dcs.Op{{Key: keys.Maintenance()}, {Key: keys.MaintenanceTS()}, {Key: keys.MaintenanceMaster()}},
		})
		return err
	})
	if err != nil {
		return fmt.Errorf("clear the maintenance records: %w", err)
	}
	n.cfg.Logger.InfoContext(ctx, "maintenance mode ended")
	n.notify()
	return nil
}

// saveMaintenance stores on disk whether maintenance mode is on.
func (n *Node) saveMaintenance(records Records, data role.Data) {
	// The node that confirms the end of maintenance mode leaves it first, because no other node may
	// act before that.
	on := records.Maintenance.On() && !n.confirmsMaintenance(records, data)
	// If a record is unreadable, the maintenance state is unknown and the saved value is kept.
	if len(records.Errs) == 0 && on != n.memory.State().Maintenance {
		n.logSaveError(n.memory.Update(func(s *LocalState) { s.Maintenance = on }))
	}
}

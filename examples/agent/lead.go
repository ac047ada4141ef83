package agent

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/ha/leadership"
	"github.com/pghad/pghad/ha/localstate"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/syncrep"
	"github.com/pghad/pghad/pg"
)

// office holds the state of this node's term as the leader.
type office struct {
	leadership.Office
	tracker           *syncrep.QuorumTracker
	generation        uint64            // the server start that tracker and barrier refer to
	barrier           pg.LSN            // WAL position that the quorum members must flush before client access opens
	fresh             bool              // the cluster was just created, and its server has never been started
	unresponsiveSince time.Time         // when the server stopped confirming that it is the primary; zero while it does
	statusAt          time.Time         // time at which the status was last published
	spares            leadership.Spares // answers members that request permission to discard their data
	admitted          bool              // client access has been opened in this term
	stopped           chan struct{}     // closed when the goroutine that stops the server has exited
	stopErr           error             // valid after stopped is closed
}

// startTerm starts a term as the leader. A dedicated goroutine stops the server when the lease
// expires, even if the loop is blocked, because another node may become the leader after Margin.
func (a *Agent) startTerm(ctx context.Context, won *leadership.Office) {
	a.releaseMemberLock(ctx)
	a.following, a.writable = following{}, true
	o := &office{Office: *won, stopped: make(chan struct{})}
	o.spares = leadership.Spares{Clock: a.cfg.Clock, Patience: a.cfg.Timing.RemovalDelay + a.cfg.Timing.ElectionTimeout}
	a.office = o
	lease := won.Lease
	go func() {
		defer close(o.stopped)
		<-lease.Context().Done()
		if !errors.Is(context.Cause(lease.Context()), lock.ErrReleased) {
			o.stopErr = a.cfg.Postgres.Stop(context.WithoutCancel(ctx), pg.StopImmediate)
		}
		a.wakeLoop()
	}()
}

// endTerm releases the leader lock. All server processes must have exited.
func (a *Agent) endTerm(ctx context.Context) {
	o := a.office
	a.office = nil
	bounded, cancel := a.within(context.WithoutCancel(ctx), a.cfg.Timing.Request)
	defer cancel()
	if err := o.Lease.Release(bounded); err != nil {
		a.cfg.Logger.WarnContext(ctx, "could not release the leader lock; it will expire", "error", err)
	}
	<-o.stopped
	if o.tracker != nil {
		o.tracker.Close()
	}
	a.coordinator.Close()
	a.cfg.Logger.InfoContext(ctx, "stepped down", "term", o.Term)
}

// resign stops the server and then releases the leader lock.
func (a *Agent) resign(ctx context.Context, cause error) error {
	a.cfg.Logger.WarnContext(ctx, "stepping down", "term", a.office.Term, "cause", cause)
	if err := a.stop(ctx, pg.StopImmediate); err != nil {
		return errors.Join(cause, err)
	}
	a.endTerm(ctx)
	return cause
}

// lead performs the leader's next action. Any operation in progress is canceled when the lease
// expires.
func (a *Agent) lead(ctx context.Context, v observation) (time.Duration, error) {
	o := a.office
	if err := o.Lease.Check(); err != nil {
		<-o.stopped
		if o.stopErr != nil {
			return 0, a.resign(ctx, o.stopErr)
		}
		a.endTerm(ctx)
		return 0, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(o.Lease.Context(), func() { cancel(context.Cause(o.Lease.Context())) })()
	state, recorded := v.records.Failover.Value, v.records.Quorum.Value
	switch {
	case v.storeErr != nil:
		return a.cfg.Timing.Observe, nil // keep serving until the lease expires
	case a.coordinator.Pledged(o.Office):
		return 0, a.resolve(ctx, v)
	case v.records.Leader.Created != o.Lease.Token() || state.ID != o.Term || state.Nonce != o.Nonce || recorded.Primary != a.self():
		return 0, a.resign(ctx, fmt.Errorf("%w: the records belong to another term", lock.ErrLockLost))
	case v.stopped() && o.fresh:
		return 0, a.cfg.Postgres.StartPrimary(ctx, o.Lease, recorded.Setting())
	case v.stopped():
		return 0, a.resign(ctx, fmt.Errorf("the server is %s", v.server.Process))
	case v.is(pg.RoleStandby):
		return 0, a.promote(ctx, v)
	case v.is(pg.RolePrimary) && v.server.Timeline == o.Timeline:
		o.unresponsiveSince = time.Time{}
		return a.serve(ctx, v)
	}
	// An unresponsive server may still be accepting writes. Wait one TTL for it to respond, which
	// is as long as the store waits for a failed node.
	now := a.cfg.Clock.Now()
	if o.unresponsiveSince.IsZero() {
		o.unresponsiveSince = now
	}
	if now.Sub(o.unresponsiveSince) < a.cfg.Timing.TTL {
		return short, nil
	}
	return 0, a.resign(ctx, fmt.Errorf("unexpected server state: process %s, role %s, timeline %d", v.server.Process, v.server.Role, v.server.Timeline))
}

// promote promotes the isolated standby to the timeline that is reserved for the term. It first
// applies the term's synchronous_standby_names and terminates the walsenders of cascading standbys,
// because those walsenders may still use an older value of the setting.
func (a *Agent) promote(ctx context.Context, v observation) error {
	recorded := v.records.Quorum.Value
	setting := recorded.Setting()
	if setting.Empty() && len(recorded.Members) > 0 {
		setting = quorum.Config{K: 1, Members: recorded.Members}.Setting()
	}
	if a.cfg.Hurry {
		setting = pg.SyncSetting{}
	}
	if err := a.cfg.Postgres.SetSync(ctx, setting); err != nil {
		return err
	}
	if err := a.cfg.Postgres.DropSenders(ctx); err != nil {
		return err
	}
	if _, err := a.cfg.Postgres.Promote(ctx, a.office.Lease, a.office.Timeline, pg.Position{}); err != nil {
		return a.resign(ctx, err)
	}
	return nil // serve records the promotion
}

// serve runs one step for a primary. It records the promotion, opens client access, advances a
// switchover, and maintains the slots and the quorum.
func (a *Agent) serve(ctx context.Context, v observation) (time.Duration, error) {
	o := a.office
	o.fresh = false
	if term, ok := v.records.History.Value.Promotion(o.Timeline); ok && term.SwitchAt == 0 {
		return 0, a.recordSwitch(ctx, v)
	}
	if o.tracker == nil || o.generation != v.server.Generation {
		if err := a.begin(v); err != nil {
			return short, err
		}
	}
	if !v.server.GateOpen {
		if opened, err := a.openGate(ctx, v); opened || err != nil {
			return 0, err
		}
	}
	if over, again, err := a.switchOver(ctx, v); over || again || err != nil {
		return 0, err
	}
	if err := a.cfg.Postgres.EnsureSlots(ctx, a.slots(v)); err != nil {
		return short, err
	}
	if err := a.publishStatus(ctx, v); err != nil {
		return short, err
	}
	seen := syncrep.QuorumSeen{Record: v.records.Quorum.Value, Revision: v.records.Quorum.Revision}
	for _, m := range v.records.QuorumMembers {
		seen.Replicas = append(seen.Replicas, syncrep.Replica{Member: m})
	}
	report, err := o.tracker.Step(ctx, o.Lease, seen)
	if err != nil || report.Step.Kind != quorum.None || !v.server.GateOpen {
		return short, err
	}
	if err := a.cfg.Postgres.SelfCheck(ctx); err != nil {
		return short, a.resign(ctx, err)
	}
	return a.cfg.Timing.Observe, nil
}

// publishStatus publishes the replication status about once per Observe interval. Operators and
// commands use it to determine whether a switchover is possible.
func (a *Agent) publishStatus(ctx context.Context, v observation) error {
	o, now := a.office, a.cfg.Clock.Now()
	if now.Sub(o.statusAt) < a.cfg.Timing.Observe {
		return nil
	}
	status := record.Status{Format: record.Format, Term: o.Term, Leader: a.cfg.Name, Flushed: v.server.Flushed, Gate: "closed"}
	if v.server.GateOpen {
		status.Gate = "open"
	}
	o.admitted = o.admitted || v.server.GateOpen
	status.Spared, status.Beside, _ = o.spares.Answer(leadership.SparesSeen{Office: o.Office, Records: v.records, Server: v.server, Admitted: o.admitted})
	senders := record.ReplicsInfo{Format: record.Format, Sampled: a.cfg.Wall().UTC(), Senders: v.server.Senders, Seen: v.records.SeenBy(o.Timeline, v.server.Flushed, v.server.Senders)}
	err := a.commit(ctx, dcs.Txn{
		If: []dcs.Guard{v.records.Status.Guard(a.keys.Status()), v.records.Replics.Guard(a.keys.ReplicsInfo()), o.Lease.Guard()},
		Then: []dcs.Op{
			{Key: a.keys.Status(), Value: record.Encode(status)},
			{Key: a.keys.ReplicsInfo(), Value: record.Encode(senders)},
		},
	})
	if err == nil {
		o.statusAt = now
	}
	return err
}

// begin initializes the state for a newly started or promoted primary. It replaces the quorum
// tracker, whose view of the walsenders is out of date. It also sets a new barrier, the WAL
// position that the quorum must flush before client access opens.
func (a *Agent) begin(v observation) (err error) {
	o := a.office
	if o.tracker != nil {
		o.tracker.Close()
	}
	o.generation, o.barrier = v.server.Generation, v.server.Flushed
	o.tracker, err = syncrep.NewQuorumTracker(syncrep.QuorumTrackerConfig{
		Store: a.cfg.Store, Keys: a.keys, Postgres: a.cfg.Postgres, Self: a.self(), Strict: true,
		RemovalDelay: a.cfg.Timing.RemovalDelay, Request: a.cfg.Timing.Request,
		Clock: a.cfg.Clock, Rand: a.cfg.Rand, Logger: a.cfg.Logger,
	})
	return err
}

// openGate opens client access once the required number of synchronous standbys have flushed all
// WAL that clients could see.
func (a *Agent) openGate(ctx context.Context, v observation) (bool, error) {
	sync := pg.SyncView{Setting: v.server.Sync, Flush: v.server.Flushed, Senders: v.server.Senders}
	if passed, missing := quorum.Passed(sync, v.records.Quorum.Value.Config, a.office.barrier); !passed && !a.cfg.Hurry {
		a.why = fmt.Sprintf("client access stays closed until %v have flushed %s", missing, a.office.barrier)
		return false, nil
	}
	if err := a.office.Lease.Check(); err != nil {
		return false, err
	}
	return true, a.cfg.Postgres.OpenGate(ctx)
}

// recordSwitch records the position at which the term's timeline starts. Promote is idempotent and
// returns that position when it is called again.
func (a *Agent) recordSwitch(ctx context.Context, v observation) error {
	o := a.office
	done, err := a.cfg.Postgres.Promote(ctx, o.Lease, o.Timeline, pg.Position{})
	if err != nil {
		return err
	}
	history := slices.Clone(v.records.History.Value)
	for i := range history {
		if history[i].Timeline == o.Timeline && history[i].Parent != 0 {
			history[i].SwitchAt = done.SwitchAt
		}
	}
	return a.commit(ctx, dcs.Txn{
		If: []dcs.Guard{v.records.History.Guard(a.keys.History()), v.records.Timeline.Guard(a.keys.Timeline()), o.Lease.Guard()},
		Then: []dcs.Op{
			{Key: a.keys.History(), Value: record.Encode(history)},
			{Key: a.keys.Timeline(), Value: []byte(o.Timeline.String())},
		},
	})
}

func (a *Agent) commit(ctx context.Context, txn dcs.Txn) error {
	ctx, cancel := a.within(ctx, a.cfg.Timing.Request)
	defer cancel()
	_, err := a.cfg.Store.Commit(ctx, txn)
	return err
}

// switchOver advances a pending switchover, if there is one.
func (a *Agent) switchOver(ctx context.Context, v observation) (over, again bool, err error) {
	if a.coordinator.Idle(v.records) {
		return false, false, nil
	}
	out, err := a.coordinator.Step(ctx, a.seen(v))
	if err == nil && out.HandedOver {
		a.writable = false
		a.endTerm(ctx)
	}
	return out.HandedOver, out.Again, err
}

// resolve determines the outcome of a handover whose result is unknown.
func (a *Agent) resolve(ctx context.Context, v observation) error {
	out, err := a.coordinator.Resolve(ctx, a.seen(v))
	switch {
	case err != nil:
		return err
	case out.HandedOver:
		a.writable = false
		a.endTerm(ctx)
	case out.Office != nil: // rolled back to a new term; the next step resigns, because the server is stopped
		a.office.Office = *out.Office
	}
	return nil
}

func (a *Agent) seen(v observation) leadership.SwitchoverSeen {
	seen := leadership.SwitchoverSeen{
		Office: a.office.Office, Records: v.records, Server: v.server,
		Upstream: func(host string) (pg.Upstream, error) { return a.upstream(v, host) },
	}
	if !v.server.GateOpen || a.office.tracker == nil || !a.office.tracker.Settled() {
		seen.Busy = "client access is not open yet, or a quorum change has an unknown outcome"
	}
	return seen
}

// create initializes the data directory. It then creates the cluster's records and acquires the
// leader lock in one transaction.
func (a *Agent) create(ctx context.Context, v observation) error {
	nonce, err := a.nonce()
	if err != nil {
		return err
	}
	if !v.stopped() {
		return a.stop(ctx, pg.StopFast)
	}
	if v.disk.SystemID == "" {
		// Before creating the data directory, record in the local state that it holds no user data.
		err := a.memory.Update(func(s *localstate.LocalState) { s.Creating, s.Incarnation = true, nonce[:8] })
		if err != nil {
			return err
		}
		return a.cfg.Postgres.Init(ctx)
	}
	self, timeline := a.self(), max(1, v.disk.Timeline)
	recorded := record.Quorum{
		Format: record.Format, Version: 1, Nonce: nonce, Config: quorum.Config{Mode: quorum.ModeQuorum, Primary: self},
	}
	state := record.FailoverState{
		Format: record.Format, ID: 1, Nonce: nonce, Phase: record.PhaseTaken, Manager: a.cfg.Name,
		Electorate: []quorum.Member{self}, Winner: self, Reason: "the cluster was created",
	}
	term := record.Term{ID: 1, Primary: a.cfg.Name, Timeline: timeline, At: a.cfg.Wall().UTC().Format(time.RFC3339)}
	txn := dcs.Txn{Then: []dcs.Op{
		{Key: a.keys.Initialize(), Value: []byte(v.disk.SystemID)},
		{Key: a.keys.Quorum(), Value: record.Encode(recorded)},
		{Key: a.keys.FailoverState(), Value: record.Encode(state)},
		{Key: a.keys.History(), Value: record.Encode(record.History{term})},
		{Key: a.keys.Timeline(), Value: []byte(timeline.String())},
		{Key: a.keys.CurrentPromotingHost(), Value: record.Encode(record.Promoting{Host: a.cfg.Name, Term: 1})},
	}}
	for _, op := range txn.Then {
		txn.If = append(txn.If, dcs.Guard{Key: op.Key, Absent: true})
	}
	bounded, cancel := a.within(ctx, a.cfg.Timing.Request)
	defer cancel()
	lease, err := a.locker.TryAcquireWith(bounded, a.keys.Leader(), []byte(a.cfg.Name), txn)
	if err != nil {
		return fmt.Errorf("create the cluster: %w", err)
	}
	err = a.memory.Update(func(s *localstate.LocalState) { s.SystemID, s.Creating = v.disk.SystemID, false })
	if err == nil {
		err = a.memory.Pledge(1, nonce)
	}
	if err != nil {
		return errors.Join(err, lease.Release(ctx)) // the cluster exists, and an election follows
	}
	a.startTerm(ctx, &leadership.Office{Term: 1, Nonce: nonce, Lease: lease, Timeline: timeline, Recorded: recorded.Config})
	a.office.fresh = true
	return nil
}

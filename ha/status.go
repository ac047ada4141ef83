package ha

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/internal/publish"
	"github.com/pghad/pghad/ha/internal/writelease"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
)

// NodeStatus describes a node as of its last observation, including why it is waiting.
type NodeStatus struct {
	Name     string
	At       time.Time
	Plan     string // the node's current action: lead, follow, elect, ...
	Because  string // the reason for Plan
	Why      string // what the node is waiting for or what failed; "" if nothing
	Server   pg.Status
	Local    LocalState
	StoreErr string
	// StoreDenied is set if the store responds but denies this node access, possibly only for
	// writes. See dcs.ErrDenied.
	StoreDenied string
	// Unsaved is true if StoreErr reports that the node could not save its own state.
	Unsaved  bool
	Leader   string
	Term     uint64 // the term in which this node is the leader, or 0
	Until    time.Time
	Recorded quorum.Config
	Version  uint64 // the version of the recorded quorum
	Election stored.FailoverState
	Upstream pg.Upstream
	Member   bool   // the node holds quorum/members/<host>
	Tracker  string // the quorum tracker's last action or reason for waiting
	// Namesake describes an inactive duplicate agent that was started with this node's name, and
	// explains how to resolve the conflict. It is "" if there is no duplicate.
	Namesake string
	// Warnings lists problems that do not affect service yet, such as nodes that this node could
	// not request promises from or could not replicate from (see AccessKeeper).
	Warnings []string

	// WritableUntil is when the write lease expires unless it is extended by the leader lock, by
	// promises or by maintenance mode. It is zero if the server may not accept writes. Unlike the
	// other fields, WritableUntil and Hangs are computed when Status is called.
	WritableUntil time.Time
	// Hangs is set if the node's loop has made no progress for too long.
	Hangs string
	// Admitted is true once the server has accepted client connections in this term.
	Admitted bool
	// Leaving is true from the notice of a planned stop (see NodeConfig.DrainTimeout) until
	// the stop is complete or canceled. The server may still serve open transactions, but clients
	// should not start new ones. After a restart, it stays true until the server accepts clients.
	Leaving bool
	// CannotCommit is the reason why the primary has been unable to commit for half a TTL, or "".
	CannotCommit string
	// Outage is set while clients cannot commit, if this node is the primary or made the last known write.
	Outage Outage
	// Unobserved is true if the primary does not answer the status query, but keeps its role because
	// it is only slow or a failover would not help.
	Unobserved bool
	// Diverged is true if the node is preserved or a stray, so that its data may differ from the
	// cluster's. See docs/runbooks.md.
	Diverged bool
	// ReplayStopped is the reason why a standby has stopped replaying WAL, or "".
	ReplayStopped string
	// CollationProblem is set if queries can miss rows, because the collation version has changed.
	CollationProblem string
	// Witness is true if the node stores only WAL, so that its server accepts no clients.
	Witness bool

	Cluster      string
	AgentVersion string   // NodeConfig.Version
	Settings     Settings // currently in effect
	Timing       Timing
	// Records contains the cluster's records as of ReadAt. ReadAt is the time, by the node's clock,
	// at which the store last returned or confirmed them. Responses from a stale store are ignored,
	// so Records is nil until the node has read a current store. The caller must not modify it.
	Records *Records
	ReadAt  time.Time
}

// Status returns the node's state as of its last observation. It does not block and is safe for
// concurrent use.
func (n *Node) Status() NodeStatus {
	n.mu.Lock()
	status := n.status
	lease := n.writeLease
	n.mu.Unlock()
	if lease != nil && lease.Check() == nil && !lease.Suspended() {
		status.WritableUntil = lease.Until()
	}
	if err := n.watchdog.check(); err != nil {
		status.Hangs = err.Error()
	}
	status.Witness = n.isWitness()
	return status
}

// announce updates the status after a step. If the plan or the reason for waiting has changed, it
// also logs the plan and calls Events.Plan.
func (n *Node) announce(ctx context.Context, plan role.Plan, v observation, why string) {
	_, warnings := n.warnings()
	status := NodeStatus{
		Name:         n.cfg.Name,
		At:           n.cfg.Wall(),
		Plan:         string(plan.Action),
		Because:      plan.Why,
		Why:          why,
		Server:       v.server,
		Local:        n.memory.State(),
		Leader:       v.records.Leader.Holder,
		Recorded:     v.recorded(),
		Version:      v.records.Quorum.Value.Version,
		Election:     v.records.Failover.Value,
		Upstream:     n.server.following.Upstream,
		Member:       n.publisher.memberLock != nil,
		Namesake:     n.duplicate.idle,
		Warnings:     warnings,
		StoreDenied:  n.publisher.denied,
		Cluster:      n.cfg.Cluster,
		AgentVersion: n.cfg.Version,
		Settings:     n.settings,
		Timing:       n.cfg.Timing,
		Records:      n.status.Records,
		ReadAt:       n.status.ReadAt,
		Witness:      n.isWitness(),
	}
	if v.storeIsCurrent() {
		records := v.records
		status.Records = &records
		status.ReadAt = n.observer.recordsAsOf()
	}
	if v.storeErr != nil {
		status.StoreErr = v.storeErr.Error()
		status.Unsaved = errors.Is(v.storeErr, localstate.ErrNotSaved)
		if errors.Is(v.storeErr, dcs.ErrDenied) {
			status.StoreDenied = status.StoreErr
		}
	}
	if status.Why == "" && (plan.Action == role.Wait || plan.Action == role.Stand) {
		status.Why = plan.Why
	}
	lease := n.leader.describe(&status)
	status.Leaving = status.Leaving || n.requests.restarting()
	status.Diverged = v.stray || n.follower.preservedReason() != ""
	if !status.Witness {
		status.CollationProblem = n.fitness.evidence.Record(n.cfg.Clock.Now()).CollationProblem
		status.ReplayStopped = n.follower.replica.Replay.Observe(n.cfg.Name, v.server, n.cfg.Clock.Now())
	}
	before := n.status
	if full := v.server.DiskFull; full != "" {
		if status.Why != "" && status.Why != full {
			full += "; " + status.Why
		}
		status.Why = full
	}
	was := before.Server.DiskFull
	is := v.server.DiskFull
	switch {
	case is != "" && was == "":
		n.cfg.Logger.ErrorContext(ctx, "disk is full; the server cannot write", "reason", is)
	case is == "" && was != "":
		n.cfg.Logger.InfoContext(ctx, "disk space is available again")
	}
	n.setStatus(status, lease)
	if plan != n.plan || before.Why != status.Why {
		level := slog.LevelDebug // the reason for waiting changes often; see noteProblem
		if plan.Action != n.plan.Action || publish.WithoutNumbers(plan.Why) != publish.WithoutNumbers(n.plan.Why) {
			level = slog.LevelInfo
		}
		n.plan = plan
		facts := []any{"action", string(plan.Action), "because", plan.Why}
		if status.Why != "" && status.Why != plan.Why {
			facts = append(facts, "waits", status.Why)
		}
		n.cfg.Logger.Log(ctx, level, "plan", facts...)
		if n.cfg.Events.Plan != nil {
			n.cfg.Events.Plan(PlanInfo{Action: string(plan.Action), Why: status.Why})
		}
	}
}

// setStatus replaces the node's status and calls Events.Status.
func (n *Node) setStatus(status NodeStatus, lease *writelease.Lease) {
	n.mu.Lock()
	n.status = status
	n.writeLease = lease
	n.mu.Unlock()
	if n.cfg.Events.Status != nil {
		n.cfg.Events.Status(n.Status())
	}
}

// warnings returns the problems that do not affect service yet.
func (n *Node) warnings() (codes, texts []string) {
	all := slices.Concat(
		warn.APIUnreachable.Each(n.peers.Warnings()...),
		warn.ReplicationAccess.Each(n.access.Warnings()...),
		warn.Unguarded.Each(n.leader.warnings()...),
		warn.ConsumersStalled.Each(n.consumers.warnings()...))
	if n.exposure != nil {
		all = append(all, warn.UnprotectedStore.Newf("%v", n.exposure))
	}
	if failed := n.follower.replica.Copies.Reclone.Failed; failed != "" {
		all = append(all, warn.RecloneFailed.Newf("the requested re-clone failed and will be retried: %s", failed))
	}
	if state := n.configState(); state != nil && state.Problem != "" {
		all = append(all, warn.ConfigRejected.Newf("could not apply the cluster configuration on this node: %s", state.Problem))
	}
	if failure := n.status.Server.SessionFailure; !failure.IsZero() {
		all = append(all, warn.NoSessions.Newf("pghad cannot use a new session on this node's server: %s", failure.Message))
	} else if n.status.Server.NoSessions {
		all = append(all, warn.NoSessions.Newf("PostgreSQL replicates and can take part in a failover, but accepts no connections "+
			"until a transaction with more than 64 subtransactions has ended on the primary"))
	}
	if n.cfg.Warnings != nil {
		all = append(all, n.cfg.Warnings()...)
	}
	return warn.Split(all)
}

// Intervals for publishing and logging the progress of a copy, as multiples of Timing.Observe.
const (
	publishProgress = 3
	logProgress     = 60
)

// reportCopy publishes that a rewind or clone is starting, and then publishes and logs its progress
// in a goroutine until the returned end function is called. The copy blocks the reconcile loop in
// the meantime, possibly for hours, so the goroutine has exclusive use of the loop's state.
func (n *Node) reportCopy(ctx context.Context, records Records, server pg.Status, data role.Data, why string) (end func()) {
	v := observation{records: records, server: server, data: data}
	show := func(ctx context.Context) {
		if err := n.publishMember(ctx, v, true); err != nil {
			n.cfg.Logger.DebugContext(ctx, "could not publish the member record", "error", err)
		}
	}
	n.problem = problem{} // time spent copying does not count toward a problem
	n.announce(ctx, role.Plan{Action: role.Follow, Why: n.plan.Why}, v, why)
	show(ctx)
	if !n.cfg.Postgres.Supports(pg.FeatureCopyProgress) {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for i := 1; timectx.Sleep(ctx, n.cfg.Clock, publishProgress*n.cfg.Timing.Observe) == nil; i++ {
			copying, is := n.cfg.Postgres.Copying()
			if !is || copying.Done == 0 {
				continue
			}
			now := progressOf(copying, n.cfg.Clock.Now())
			if i%(logProgress/publishProgress) == 0 {
				n.cfg.Logger.InfoContext(ctx, "copying data", "how", now.How, "from", now.From, "done_mb", now.Done>>20, "total_mb", now.Total>>20,
					"percent", now.Percent(), "left", time.Duration(now.Left).String())
			}
			if records, err := n.rereadRecords(ctx); err == nil {
				v.records = records
				n.copying = now
				show(ctx)
			}
		}
	}()
	return func() {
		cancel()
		<-ended
		n.copying = nil
	}
}

// reportRecovery logs the progress of a server that is replaying WAL before it accepts connections,
// and saves it for the node's record.
func (n *Node) reportRecovery(ctx context.Context, recovery pg.Copying) {
	now := n.cfg.Clock.Now()
	if recovery.Total == 0 {
		n.recovery = nil
		n.recoveryLogged = time.Time{}
		return
	}
	n.recovery = progressOf(recovery, now)
	if n.recoveryLogged.IsZero() {
		n.recoveryLogged = recovery.Since
	}
	if now.Sub(n.recoveryLogged) >= logProgress*n.cfg.Timing.Observe {
		n.recoveryLogged = now
		reported := n.recovery
		n.cfg.Logger.InfoContext(ctx, "replaying WAL before accepting connections", "done_mb", reported.Done>>20, "total_mb", reported.Total>>20,
			"percent", reported.Percent(), "left", time.Duration(reported.Left).String())
	}
}

// progressOf converts c to a progress record, and estimates the remaining time from the average
// speed so far.
func progressOf(c pg.Copying, now time.Time) *record.Progress {
	p := &record.Progress{How: c.How, From: c.From, Done: c.Done, Total: max(c.Total, c.Done)}
	if took := now.Sub(c.Since); c.Total > c.Done && p.Percent() > 0 && took > 0 { // an estimate below 1% is meaningless
		p.Left = record.Duration(time.Duration(float64(took) * float64(c.Total-c.Done) / float64(c.Done)).Round(time.Second))
	}
	return p
}

// problem is a condition that blocks commits or prevents this node from working. It is logged once
// after it has lasted for three observation intervals, and once when it is resolved. Conditions
// that clear up during a normal failover are therefore not logged.
type problem struct {
	kind   *problemKind // nil if there is no problem
	since  time.Time
	logged *problemKind // the kind that was logged, which may differ from the current one
	begun  time.Time    // when the logged problem began
}

// problemKind holds the log messages for the start and the end of a problem.
type problemKind struct {
	level       slog.Level
	begins, end string
}

var (
	commitsWait   = &problemKind{slog.LevelError, "commits are blocked: too few replicas are streaming", "commits are no longer blocked"}
	clientsWait   = &problemKind{slog.LevelError, "the primary is not accepting connections", "the primary is accepting connections again"}
	noLeader      = &problemKind{slog.LevelWarn, "the cluster has no leader", "the cluster has a leader again"}
	noReplication = &problemKind{slog.LevelWarn, "replication is not running", "replication is running again"}
	noReplay      = &problemKind{slog.LevelWarn, "WAL replay has stopped", "WAL replay is running again"}
	stepsFail     = &problemKind{slog.LevelWarn, "this node's reconcile steps are failing", "this node's reconcile steps are succeeding again"}
)

// noteProblem determines the most severe problem after a reconcile step. The failed argument is the
// step's error. The current problem is kept while the store is unavailable, in maintenance mode,
// and while rewinds or clones are failing, because those conditions are logged separately.
func (n *Node) noteProblem(ctx context.Context, plan role.Plan, v observation, why string, failed error) {
	_, logged := errors.AsType[loggedError](failed)
	loggedByFollower := logged || n.follower.replica.Copies.Failed > 0
	leads := plan.Action == role.Lead
	recorded := v.recorded()
	var kind *problemKind
	var facts []any
	switch {
	case leads && !n.leader.active():
		n.problem = problem{} // stepping down is logged separately
		return
	case v.storeErr != nil || v.records.Maintenance.On() || loggedByFollower:
		return
	case leads && v.server.Health == pg.HealthUnknown && !n.leader.restarting():
		kind = stepsFail // the server's state is unknown
	case leads && !v.server.GateOpen:
		kind = clientsWait
	case leads && len(streamingOf(recorded, v.server.Senders)) < recorded.K:
		kind = commitsWait
		facts = []any{"needed", recorded.K, "streaming", streamingOf(recorded, v.server.Senders), "members", recorded.Members}
	case plan.Action == role.Elect:
		kind = noLeader
	case plan.Action == role.Follow && !v.server.Streams():
		kind = noReplication
	case n.status.ReplayStopped != "":
		kind = noReplay
		why = n.status.ReplayStopped
	case failed != nil:
		kind = stepsFail
	case !leads && n.problem.logged == noReplication && !v.server.Streams(),
		!leads && n.problem.logged == noLeader && !v.records.Leader.Held():
		return // the node has stopped following or voting, but the problem is not resolved
	}
	n.logProblem(ctx, kind, leads, why, facts)
}

// streamingOf returns the recorded members that are streaming through the given walsenders.
func streamingOf(recorded quorum.Config, senders []pg.Walsender) []quorum.Member {
	streaming := []quorum.Member{}
	for _, m := range recorded.Members {
		if quorum.Streams(pg.SyncView{Senders: senders}, m) {
			streaming = append(streaming, m)
		}
	}
	return streaming
}

// logProblem updates the current problem, which is nil if there is none, and logs its start or end.
func (n *Node) logProblem(ctx context.Context, kind *problemKind, leads bool, why string, facts []any) {
	now := n.cfg.Clock.Now()
	p := &n.problem
	if kind != p.kind {
		p.kind = kind
		p.since = now
	}
	if kind == nil {
		// Becoming the leader and stepping down are logged separately.
		ofLeader := p.logged == clientsWait || p.logged == commitsWait
		if p.logged != nil && (p.logged == stepsFail || ofLeader == leads) {
			n.cfg.Logger.InfoContext(ctx, p.logged.end, "after", now.Sub(p.begun).Round(time.Second).String()) //nolint:sloglint // a constant problemKind message
		}
		*p = problem{}
		return
	}
	if kind == p.logged || now.Sub(p.since) < 3*n.cfg.Timing.Observe {
		return
	}
	p.logged = kind
	p.begun = p.since
	if why != "" {
		facts = append(facts, "reason", why)
	}
	n.cfg.Logger.Log(ctx, kind.level, kind.begins, facts...) //nolint:sloglint // a constant problemKind message
}

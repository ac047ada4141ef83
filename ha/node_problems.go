package ha

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/role"
	"github.com/pghad/pghad/pg"
)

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
	stepsFail     = &problemKind{slog.LevelWarn, "this node's reconcile steps are failing", "this node's reconcile steps are succeeding again"}
)

// noteProblem updates and logs the current problem after a reconcile step. The failed argument is
// the step's error.
func (n *Node) noteProblem(ctx context.Context, plan role.Plan, v observation, why string, failed error) {
	now, p := n.cfg.Clock.Now(), &n.problem
	if plan.Action == role.Lead && n.leader.activeTerm == nil {
		*p = problem{} // stepping down is logged separately
		return
	}
	kind, known := n.problemOf(plan, v, failed)
	if !known {
		return // keep the current state
	}
	if kind != p.kind {
		p.kind, p.since = kind, now
	}
	if kind == nil {
		// Becoming the leader and stepping down are logged separately.
		ofLeader := p.logged == clientsWait || p.logged == commitsWait
		if p.logged != nil && (p.logged == stepsFail || ofLeader == (plan.Action == role.Lead)) {
			n.cfg.Logger.InfoContext(ctx, p.logged.end, "after", now.Sub(p.begun).Round(time.Second).String()) //nolint:sloglint // a constant problemKind message
		}
		*p = problem{}
		return
	}
	if kind == p.logged || now.Sub(p.since) < 3*n.cfg.Timing.Observe {
		return
	}
	p.logged, p.begun = kind, p.since
	var facts []any
	if kind == commitsWait {
		facts = append(facts, "needed", v.recorded().K, "streaming", streamingOf(v), "members", v.recorded().Members)
	}
	if why != "" {
		facts = append(facts, "reason", why)
	}
	n.cfg.Logger.Log(ctx, kind.level, kind.begins, facts...) //nolint:sloglint // a constant problemKind message
}

// problemOf returns the most severe current problem, or nil. Its second result is false while the
// store is unavailable, in maintenance mode, and while rewinds or clones are failing, because those
// conditions are logged separately.
func (n *Node) problemOf(plan role.Plan, v observation, failed error) (kind *problemKind, known bool) {
	_, logged := errors.AsType[loggedError](failed)
	switch {
	case v.storeErr != nil || v.records.Maintenance.On() || logged || n.follower.replica.Copies.Failed > 0:
		return nil, false
	case plan.Action == role.Lead && v.server.Health == pg.HealthUnknown && n.leader.activeTerm.start == nil:
		return stepsFail, true // the server's state is unknown
	case plan.Action == role.Lead && !v.server.GateOpen:
		return clientsWait, true
	case plan.Action == role.Lead && len(streamingOf(v)) < v.recorded().K:
		return commitsWait, true
	case plan.Action == role.Elect:
		return noLeader, true
	case plan.Action == role.Follow && !v.server.Streams():
		return noReplication, true
	case failed != nil:
		return stepsFail, true
	}
	return nil, true
}

// streamingOf returns the recorded members that are streaming from this node.
func streamingOf(v observation) []quorum.Member {
	streaming := []quorum.Member{}
	for _, m := range v.recorded().Members {
		if quorum.Streams(pg.SyncView{Senders: v.server.Senders}, m) {
			streaming = append(streaming, m)
		}
	}
	return streaming
}

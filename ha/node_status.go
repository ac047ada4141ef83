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
	"github.com/pghad/pghad/ha/role"
	"github.com/pghad/pghad/pg"
)

// NodeStatus is everything that a node knows at its last look, and why it waits.
type NodeStatus struct {
	Name     string
	At       time.Time
	Plan     string // what the node is to be: lead, follow, elect, ...
	Because  string // why that
	Why      string // what it waits for, or what went wrong, "" if nothing
	Server   pg.Status
	Local    LocalState
	StoreErr string
	// StoreDenied says that the store answers and refuses this node, perhaps only what it
	// writes: dcs.ErrDenied.
	StoreDenied string

	Leader   string
	Term     uint64 // of this node's leadership, 0 if it does not lead
	Until    time.Time
	Recorded quorum.Config
	Version  uint64 // of the recorded quorum
	Election record.FailoverState
	Upstream pg.Upstream
	Member   bool   // holds quorum/members/<host>
	Tracker  string // what the quorum tracker did or waits for
	// Namesake says that another agent was started under this node's name and keeps
	// still, and what to do about it; "" if there is none.
	Namesake string
	// Warnings say what is wrong and stops nothing yet: other nodes that this one could
	// not ask for promises, see PeerProber, or could not follow, see AccessKeeper.
	Warnings []string

	// WritableUntil is until when the server of this node may be written to if nothing renews
	// that right: the leader lock, the promises of members, or maintenance. Zero: it may not.
	// It and Hangs are as of the call of Status, all else is as of the last look.
	WritableUntil time.Time
	// Hangs says that nothing was heard of the node's loop for too long; "" while it goes on.
	Hangs string
	// Admitted says that clients have been admitted in this term.
	Admitted bool
	// Leaving says that this node is about to stop its server for a switchover: it still serves its clients, and no new ones should
	// be led to it.
	Leaving bool
	// CannotCommit is the reason why the primary has been unable to commit for half a TTL, or "".
	CannotCommit string

	Cluster      string
	AgentVersion string   // NodeConfig.Version
	Settings     Settings // in force
	Timing       Timing
	// Records are what the store held of the cluster at ReadAt, by the node's clock: when it
	// last answered and its records could be believed. nil: never yet. They must not be changed.
	Records *record.Cluster
	ReadAt  time.Time
}

// Status returns the node's last look. Safe for use at any time: it waits for nothing.
func (n *Node) Status() NodeStatus {
	n.mu.Lock()
	status, right := n.status, n.right
	n.mu.Unlock()
	if right != nil && right.Check() == nil && !right.Suspended() {
		status.WritableUntil = right.Until()
	}
	if err := n.progress.check(); err != nil {
		status.Hangs = err.Error()
	}
	return status
}

// announce makes the turn visible: in Status, in the log and by an event when
// the plan or the reason for waiting has changed.
func (n *Node) announce(ctx context.Context, plan role.Plan, v observation) {
	status := NodeStatus{
		Name: n.cfg.Name, At: n.cfg.Wall(), Plan: string(plan.Action), Because: plan.Why, Why: n.why,
		Server: v.server, Local: n.memory.State(), Leader: v.records.Leader.Holder,
		Recorded: v.recorded(), Version: v.records.Quorum.Value.Version, Election: v.records.Failover.Value,
		Upstream: n.server.following.Upstream, Member: n.publisher.memberLock != nil, Namesake: n.namesake.idle,
		Warnings: n.warnings(), StoreDenied: n.publisher.denied,
		Cluster: n.cfg.Cluster, AgentVersion: n.cfg.Version, Settings: n.settings, Timing: n.cfg.Timing,
		Records: n.status.Records, ReadAt: n.status.ReadAt,
	}
	if v.storeErr == nil && v.forgotten == "" {
		records := v.records
		status.Records, status.ReadAt = &records, n.observer.resting.sure
	}
	if v.storeErr != nil {
		status.StoreErr = v.storeErr.Error()
		if errors.Is(v.storeErr, dcs.ErrDenied) {
			status.StoreDenied = status.StoreErr
		}
	}
	if status.Why == "" && (plan.Action == role.Wait || plan.Action == role.Stand) {
		status.Why = plan.Why
	}
	var right *writelease.Warrant
	if n.leader.office != nil {
		status.Term, status.Until, status.Tracker = n.leader.office.Term, n.leader.office.Lease.Until(), n.leader.office.tracking
		status.Admitted, status.Leaving, right = n.leader.office.state.Admitted, n.leader.office.leaving, n.leader.office.warrant
		status.CannotCommit = n.leader.office.cannotCommit
	}
	before := n.status
	if full := v.server.DiskFull; full != "" {
		if status.Why != "" && status.Why != full {
			full += "; " + status.Why
		}
		status.Why = full
	}
	switch was, is := before.Server.DiskFull, v.server.DiskFull; {
	case is != "" && was == "":
		n.cfg.Logger.ErrorContext(ctx, "disk full, PostgreSQL cannot write", "reason", is)
	case is == "" && was != "":
		n.cfg.Logger.InfoContext(ctx, "disk space available again")
	}
	n.mu.Lock()
	n.status, n.right = status, right
	n.mu.Unlock()
	if n.cfg.Events.Status != nil {
		n.cfg.Events.Status(n.Status())
	}
	if plan != n.plan || before.Why != status.Why {
		level := slog.LevelDebug // what it waits for changes all the time, see noteProblem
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

// warnings are what is wrong and stops nothing yet, nil if there is nothing.
func (n *Node) warnings() []string {
	var own []string
	if failed := n.follower.replica.Copies.Renewal.Failed; failed != "" {
		own = append(own, "the new copy of the data that was asked for has failed, and is tried again: "+failed)
	}
	if state := n.settings.Config; state != nil && state.Problem != "" {
		own = append(own, "the configuration of the cluster is not taken here: "+state.Problem)
	}
	if n.cfg.Warnings != nil {
		own = append(own, n.cfg.Warnings()...)
	}
	return slices.Concat(n.peers.Warnings(), n.access.Warnings(), n.leader.warnings(), own)
}

// showCopying makes visible why the loop will not come to say anything for a while.
func (n *Node) showCopying(ctx context.Context, v observation, why string) {
	n.problem = problem{} // the time of the copy does not count
	n.why = why
	n.announce(ctx, role.Plan{Action: role.Follow, Why: n.plan.Why}, v)
	if err := n.publisher.publishMember(ctx, v, true); err != nil {
		n.cfg.Logger.DebugContext(ctx, "own record not published", "error", err)
	}
}

// showProgress publishes how far a copy is.
func (n *Node) showProgress(ctx context.Context, v observation, now *record.Progress) {
	n.publisher.progress = now
	if now == nil {
		return
	}
	if err := n.publisher.publishMember(ctx, v, true); err != nil {
		n.cfg.Logger.DebugContext(ctx, "own record not published", "error", err)
	}
}

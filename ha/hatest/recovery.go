package hatest

import (
	"context"
	"slices"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

// blocker is a state in which the cluster must wait for an operator by design.
type blocker struct {
	// reason describes the state, or returns "" if the cluster is not in that state. It inspects
	// the model rather than the status that the agents report.
	reason func(*simulation) string
	// resolve performs the documented manual procedure.
	resolve func(*simulation)
}

var blockers = []blocker{
	{(*simulation).blockedByRestoredStore, (*simulation).rebuildWithoutStaleNodes},
	{(*simulation).blockedInMaintenance, (*simulation).forceMaintenanceOff},
	{(*simulation).blockedByLostCopies, (*simulation).forceFailover},
	{(*simulation).blockedByMaxLag, (*simulation).forceFailover},
	{(*simulation).blockedByNoFailover, (*simulation).forceFailover},
	{(*simulation).blockedByDamage, (*simulation).forceFailover},
	{(*simulation).blockedByLostHistory, (*simulation).recloneWithoutHistory},
}

const (
	// checkBlockedEvery is the interval between checks for a blocker. The operator intervenes when
	// two consecutive checks find the same one.
	checkBlockedEvery = 30 * time.Second
	// maxInterventions bounds the run if the manual procedures do not help.
	maxInterventions = 4
)

// recovers runs the healed cluster until it is healthy, and reports whether it became so. If the
// cluster is blocked, an operator intervenes and the time limit starts again.
func (s *simulation) recovers(healthy func() bool) bool {
	previous, interventions := "", 0
	for left := s.recoveryTimeout(); left > 0; {
		if s.world.RunUntil(min(left, checkBlockedEvery), healthy) {
			return true
		}
		left -= checkBlockedEvery
		reason, resolve := s.blocked()
		if reason != "" && reason == previous && interventions < maxInterventions {
			s.world.Printf("=== operator intervenes: %s", reason)
			s.world.Reach(markUnblocked)
			resolve(s)
			s.world.Settle()
			left, reason, interventions = s.recoveryTimeout(), "", interventions+1
		}
		previous = reason
	}
	s.violatef(ruleLiveness, "%s after the end of all trouble and %d interventions: %s", s.recoveryTimeout(), interventions, s.healthProblem())
	return false
}

// blocked returns the first blocker that applies, or "" if the cluster must recover unaided.
func (s *simulation) blocked() (reason string, resolve func(*simulation)) {
	for _, b := range blockers {
		if reason := b.reason(s); reason != "" {
			return reason, b.resolve
		}
	}
	return "", nil
}

// forceFailover runs the equivalent of "pghad failover --allow-data-loss --to NODE". It chooses the
// remaining node with the most WAL among those whose timeline belongs to the cluster. A node whose
// server cannot start counts as down.
func (s *simulation) forceFailover() {
	best, held := "", pg.Position{}
	for _, name := range s.core() {
		server := s.servers.cluster.Server(name)
		local := s.world.host(name).disk
		usable := server.Data && !s.damaged[s.member(name)] && !local.BelowFloor() && local.Strayed == 0
		if usable && server.Held.Compare(held) > 0 {
			best, held = name, server.Held
		}
	}
	down := func(m quorum.Member) bool { return s.isOff(m) || s.damaged[m] }
	s.operate(func(ctx context.Context, d *console) error { return d.failover(ctx, best, true, down) })
}

func (s *simulation) forceMaintenanceOff() {
	s.operate(func(ctx context.Context, d *console) error { return d.retry(ctx, d.cmd.ForceMaintenanceOff) })
}

// rebuildWithoutStaleNodes powers off the nodes that trust the restored store, deletes the
// records, rebuilds them from the other nodes, and powers the stale nodes on again.
func (s *simulation) rebuildWithoutStaleNodes() {
	stale := slices.DeleteFunc(s.core(), func(name string) bool { return !s.trustsStore(name) })
	for _, name := range stale {
		if s.oracle.staleLeader[name] {
			s.destroyed[s.member(name)] = true // the operator discards what this node wrote as the leader
		}
		if boot := s.world.host(name).Crash(); boot != nil {
			s.world.After(checkBlockedEvery, newDigest().Str("boot").Str(name), nil, boot)
		}
	}
	s.replaceStore(nil)
	s.operate(func(ctx context.Context, d *console) error {
		return d.rebuild(ctx, func(node string) bool { return s.world.host(node).Down })
	})
}

// recloneWithoutHistory re-clones the replicas that cannot fetch a timeline history file.
func (s *simulation) recloneWithoutHistory() {
	for _, name := range s.core() {
		if name != s.leader() && s.servers.cluster.Server(name).Receiver == "" {
			s.order(Incident{Verb: "reinit"}, s.world.host(name))
		}
	}
}

package hatest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/stored"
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
	{(*simulation).blockedByFormerCluster, (*simulation).forgetFormerCluster},
	{(*simulation).blockedByUnknownTimeline, (*simulation).rebuildWithoutPromotedNodes},
	{(*simulation).blockedInMaintenance, (*simulation).forceMaintenanceOff},
	{(*simulation).blockedByNoData, (*simulation).startLostHosts},
	{(*simulation).blockedByLostCopies, (*simulation).forceFailover},
	{(*simulation).blockedByMaxLag, (*simulation).forceFailover},
	{(*simulation).blockedByNoFailover, (*simulation).forceFailover},
	{(*simulation).blockedByDamage, (*simulation).forceFailover},
	{(*simulation).blockedByDoubt, (*simulation).forceFailover},
	{(*simulation).blockedByLostHistory, (*simulation).repairLostHistory},
	{(*simulation).blockedByPreservedData, (*simulation).discardPreservedData},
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
	previous, resolved := "", []string(nil)
	for left := s.recoveryTimeout(); left > 0; {
		if s.world.RunUntil(min(left, checkBlockedEvery), healthy) {
			return true
		}
		left -= checkBlockedEvery
		reason, resolve := s.blocked()
		intervenes := reason != "" && reason == previous && len(resolved) < maxInterventions
		// A lease that cannot outlast a lost renewal is not stable on a lossy network (see
		// docs/failover.md), and its expiry could undo an intervention. Any other lease can
		// expire too, because an object store sends one request of each kind at a time, so that a lost
		// one delays those behind it. Packet loss therefore also stops when an intervention is repeated.
		if !s.plan.retriesRenewals() && (intervenes || left < s.recoveryTimeout()/2) || intervenes && slices.Contains(resolved, reason) {
			s.world.Calm()
		}
		if intervenes {
			s.intervene(reason)
			s.world.Reach(markUnblocked)
			resolve(s)
			s.world.Settle()
			left, reason, resolved = s.recoveryTimeout(), "", append(resolved, reason)
		}
		previous = reason
	}
	s.violatef(ruleLiveness, "%s after the end of all trouble and %d interventions: %s", s.recoveryTimeout(), len(resolved), s.healthProblem())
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
// electable node with the most WAL. A node whose server cannot start counts as down.
func (s *simulation) forceFailover() {
	best, held := "", pg.Position{}
	for _, name := range s.core() {
		if server := s.servers.cluster.Server(name); s.isElectable(name) && server.Held.Compare(held) > 0 {
			best, held = name, server.Held
		}
	}
	down := func(m quorum.Member) bool { return s.isOff(m) || s.isCorrupt(m) }
	s.operate(func(ctx context.Context, d *console) error { return d.failover(ctx, best, true, down) })
}

func (s *simulation) forceMaintenanceOff() {
	s.operate(func(ctx context.Context, d *console) error { return d.retry(ctx, d.cmd.ForceMaintenanceOff) })
}

// rebuildWithoutStaleNodes powers off the nodes that trust the restored store, deletes the
// records, rebuilds them from the other nodes, and powers the stale nodes on again.
func (s *simulation) rebuildWithoutStaleNodes() {
	strays := slices.DeleteFunc(s.core(), func(name string) bool { return !s.isStray(name) })
	stale := slices.DeleteFunc(s.core(), func(name string) bool { return !s.trustsStore(name) || slices.Contains(strays, name) })
	for _, name := range stale {
		if s.oracle.staleLeader[name] {
			s.destroyed[s.member(name)] = true // the operator discards what this node wrote as the leader
		}
		if boot := s.world.host(name).Crash(); boot != nil {
			s.world.After(checkBlockedEvery, newDigest().Str("boot").Str(name), nil, boot)
		}
	}
	s.replaceStore(nil)
	for _, name := range strays { // they ignore an empty store until they restart
		if boot := s.world.host(name).Crash(); boot != nil {
			boot()
		}
	}
	s.operate(func(ctx context.Context, d *console) error {
		return d.rebuild(ctx, func(node string) bool { return s.world.host(node).Down })
	})
}

// blockedByFormerCluster detects that the store was wiped before the bootstrap node had learned that
// its first records were stored, so that it created the cluster again. The nodes that had read those
// records are strays; see docs/runbooks.md.
func (s *simulation) blockedByFormerCluster() string {
	if !slices.ContainsFunc(s.core(), s.awaitsFormerCluster) {
		return ""
	}
	return "the store was wiped while the cluster was being created"
}

// awaitsFormerCluster reports whether a node has no data, and has seen only a first term that is not
// the one in the store.
func (s *simulation) awaitsFormerCluster(name string) bool {
	known := s.world.host(name).disk
	first, found := s.records.History.Value.Find(1)
	return s.plan.hasIncident("dcs-wipe") && !s.servers.cluster.Server(name).Data &&
		found && known.SeenTerm == first.ID && known.SeenTermNonce != first.Nonce
}

// forgetFormerCluster removes the state of those nodes and restarts them.
func (s *simulation) forgetFormerCluster() {
	for _, name := range s.core() {
		if h := s.world.host(name); s.awaitsFormerCluster(name) {
			boot := h.Crash()
			h.disk = localstate.LocalState{}
			if boot != nil {
				boot()
			}
		}
	}
}

// blockedByUnknownTimeline detects that the records cannot be rebuilt because a server was promoted by
// hand. Its timeline could also belong to a term that the other nodes have missed.
func (s *simulation) blockedByUnknownTimeline() string {
	promoted := func(name string) bool { return s.world.host(name).disk.Strayed != 0 }
	if !s.staleStore || !slices.ContainsFunc(s.core(), promoted) {
		return ""
	}
	return "the store has lost records, and a server was promoted by hand"
}

// rebuildWithoutPromotedNodes powers off the promoted nodes and those that followed them, rebuilds
// the records from the other nodes, and powers them on again.
func (s *simulation) rebuildWithoutPromotedNodes() {
	followed := func(h *host) bool {
		kept, _ := stored.Decode[stored.Remembered]("remembered", []byte(h.disk.Remembered)) // empty if there is no copy
		// A node that was catching up from a promoted one has streamed its timeline.
		timeline := s.servers.cluster.Server(h.name).Held.Timeline
		promoted := func(name string) bool { return s.world.host(name).disk.Strayed == timeline }
		if h.disk.Strayed == 0 && timeline > kept.History.Newest() && slices.ContainsFunc(s.core(), promoted) {
			return true
		}
		return slices.ContainsFunc(kept.History, func(t stored.Term) bool {
			return s.oracle.staleLeader[t.Primary] && t.Timeline == s.world.host(t.Primary).disk.Strayed
		})
	}
	for _, name := range s.core() {
		if h := s.world.host(name); h.disk.Strayed != 0 || followed(h) {
			if followed(h) {
				s.destroyed[s.member(name)] = true // the operator has excluded this copy
			}
			if boot := h.Crash(); boot != nil {
				s.world.After(checkBlockedEvery, newDigest().Str("boot").Str(name), nil, boot)
			}
		}
	}
	s.operate(func(ctx context.Context, d *console) error {
		return d.rebuild(ctx, func(node string) bool { return s.world.host(node).Down })
	})
}

// blockedByNoData detects that the faults have destroyed the data on all remaining hosts, so that
// the only copy is on a host that the plan leaves powered off.
func (s *simulation) blockedByNoData() string {
	if slices.ContainsFunc(s.core(), s.isElectable) {
		return ""
	}
	return "no running host has usable data"
}

// isElectable reports whether a node has data from which a server can start and become consistent,
// on a timeline that belongs to the cluster.
func (s *simulation) isElectable(name string) bool {
	server, local := s.servers.cluster.Server(name), s.world.host(name).disk
	return name != s.plan.witness && server.Data && !server.Corrupt && !local.BelowFloor() && local.Strayed == 0
}

// startLostHosts powers on the hosts that the plan leaves off. They must then recover as well.
func (s *simulation) startLostHosts() {
	s.plan.Core, s.plan.Leaves, s.gone = nil, "", ""
	for _, h := range s.world.machines() {
		h.Down = false
		h.Start()
	}
}

// blockedByLostHistory detects that a standby cannot switch to the primary's timeline because a
// timeline history file was deleted.
func (s *simulation) blockedByLostHistory() string {
	if len(s.lostHistories) == 0 {
		return ""
	}
	if timeline := s.historyLostByLeader(); timeline != 0 && len(s.notStreaming()) > 0 {
		return fmt.Sprintf("timeline history file lost: %s has no history file for timeline %d", s.leader(), timeline)
	}
	for _, name := range s.core() {
		if refusal := s.servers.cluster.Server(name).Refusal; strings.Contains(refusal, "no history file") {
			return "timeline history file lost: " + refusal
		}
	}
	return ""
}

// historyLostByLeader returns the leader's timeline if the leader lacks its history file, or else 0.
func (s *simulation) historyLostByLeader() pg.Timeline {
	timeline := s.servers.cluster.Server(s.leader()).Held.Timeline
	if s.lostHistories[timeline] == nil || s.servers.cluster.History(s.leader(), timeline) != nil {
		return 0
	}
	return timeline
}

// notStreaming returns the replicas that have no running walreceiver.
func (s *simulation) notStreaming() []string {
	return slices.DeleteFunc(s.core(), func(name string) bool { return name == s.leader() || s.servers.cluster.Server(name).Receiver != "" })
}

// repairLostHistory re-clones the replicas that cannot fetch a timeline history file. If the file
// is missing on the primary, a clone would lack it too, so the operator switches over instead, or
// restores the file if no streaming replica may become the primary.
func (s *simulation) repairLostHistory() {
	stuck := s.notStreaming()
	eligible := func(name string) bool {
		return name != s.leader() && !slices.Contains(stuck, name) && !slices.Contains(s.plan.NoFailover, name)
	}
	switch timeline := s.historyLostByLeader(); {
	case timeline == 0:
		for _, name := range stuck {
			s.order(Incident{Verb: "reinit"}, s.world.host(name))
		}
	case slices.ContainsFunc(s.core(), eligible):
		s.operate(func(ctx context.Context, d *console) error { return d.switchover(ctx, "") })
	default:
		_ = s.servers.cluster.WriteHistory(s.leader(), timeline, s.lostHistories[timeline]) // fails only without data
	}
}

package hatest

import (
	"context"
	"fmt"
	"slices"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/pg"
)

const (
	ruleWitness = "witness counted as a data directory"
	ruleZone    = "commit in one zone"
)

// needsData lists the incidents that cannot happen to a witness.
var needsData = []string{"promote-by-hand", "pause-replay", "hold-replay"}

// witnessController is the controller of Plan.Witness.
type witnessController struct{ *controller }

func (c witnessController) Supports(feature pg.Feature) bool {
	return feature == pg.FeatureWitness || c.controller.Supports(feature)
}

func (c witnessController) KeepWAL(ctx context.Context, from pg.LSN) {
	trimmed := &c.agent.host.trimmed
	if before := c.cluster.Server(c.agent.host.name).OldestWAL; before != trimmed.to {
		trimmed.from = before // the WAL was replaced
	}
	pgmodel.WitnessController{Controller: c.Controller}.KeepWAL(ctx, from)
	trimmed.to = c.cluster.Server(c.agent.host.name).OldestWAL
}

// walRange is the WAL that a witness has removed since its last clone.
type walRange struct{ from, to pg.LSN }

// stopOrphanedWitness stops the witness when its agent has exited, because they are one process.
func (s *simulation) stopOrphanedWitness() {
	if h := s.world.host(s.plan.witness); !h.Alive() && s.servers.cluster.KillBackend(h.name) == nil {
		s.servers.touch()
	}
}

// checkWitnessRecord requires that commits never depend on the witness alone to have a second copy.
func (o *oracle) checkWitnessRecord(recorded quorum.Config) {
	if m := recorded.Members; recorded.K > 0 && len(m) == 1 && m[0].Node == o.sim.plan.witness || recorded.Primary.Node == o.sim.plan.witness {
		o.sim.violatef(ruleWitness, "the quorum record is %s", recorded)
	}
}

// checkWitnessRewind requires that k other members with data files exist when a member is rewound.
func (o *oracle) checkWitnessRewind(h *host) {
	s, recorded := o.sim, o.recorded
	others := slices.DeleteFunc(slices.Clone(recorded.Members), func(m quorum.Member) bool { return m.Node == h.name || m.Node == s.plan.witness })
	if before := o.fewReplicas[h.name]; before && recorded.InD(s.member(h.name)) && len(others) < recorded.K {
		s.violatef(ruleWitness, "%s is being rewound, but the quorum record is %s", h.name, recorded)
	}
}

// trackReplicas notes the members that could not have been allowed to discard their data at any
// time since the primary changed. The permission stays valid when the quorum shrinks afterward.
func (o *oracle) trackReplicas(before, now quorum.Config) {
	witness := func(m quorum.Member) bool { return m.Node == o.sim.plan.witness }
	few := slices.ContainsFunc(now.Members, witness) && len(slices.DeleteFunc(slices.Clone(now.Members), witness))-1 < now.K
	for _, name := range o.sim.plan.nodeNames() {
		recorded := slices.ContainsFunc(now.Members, func(m quorum.Member) bool { return m == o.sim.member(name) })
		o.fewReplicas[name] = few && recorded && (o.fewReplicas[name] || before.Primary != now.Primary)
	}
}

// checkZones requires that a standby in another zone has confirmed a commit. That applies from the
// time at which the cluster has first been complete.
func (o *oracle) checkZones(row pgmodel.Commit) {
	s := o.sim
	if o.zoned = o.zoned || s.healthProblem() == ""; !o.zoned {
		return
	}
	row, err := s.servers.cluster.Commit(row.ID) // reload the commit to see which standbys have it
	elsewhere := func(name string) bool {
		return s.plan.zoneOf(name) != s.plan.zoneOf(row.Node) && (s.servers.cluster.Contains(name, row) || len(o.erased[row.Record]) > 0)
	}
	if err == nil && !slices.ContainsFunc(s.plan.nodeNames(), elsewhere) {
		s.violatef(ruleZone, "%s acknowledged %s, which no node outside zone %s has; the quorum record is %s", row.Node, row.ID, s.plan.zoneOf(row.Node), o.recorded)
	}
}

// zoneProblem is the equivalent of quorumProblem for a plan with zones. Every zone must have fewer
// than half of the votes, and no running node may be left out unless its zone would otherwise reach
// half.
func (s *simulation) zoneProblem() string {
	recorded := s.records.Quorum.Value.Config
	votes, total := map[string]int{}, len(recorded.D())
	for _, m := range recorded.D() {
		if votes[s.plan.zoneOf(m.Node)]++; 2*votes[s.plan.zoneOf(m.Node)] >= total {
			return fmt.Sprintf("zone %s has half of the votes: %v", s.plan.zoneOf(m.Node), recorded)
		}
		if slices.Contains(s.core(), m.Node) && s.member(m.Node) != m {
			return fmt.Sprintf("%s has been replaced: %v", m, recorded)
		}
	}
	for _, name := range s.core() {
		if !recorded.InD(s.member(name)) && 2*(votes[s.plan.zoneOf(name)]+1) < total+1 {
			return fmt.Sprintf("%s is not a quorum member: %v", name, recorded)
		}
	}
	if actual := s.servers.cluster.Server(recorded.Primary.Node).Setting; recorded.K != total/2 || actual.String() != recorded.Setting().String() {
		return fmt.Sprintf("synchronous_standby_names is '%s', and the quorum record is %v", actual, recorded)
	}
	return ""
}

// lacksWALFor reports whether the witness lacks WAL that a node needs, for a reason that
// docs/witnesses.md excuses. Any other gap counts as a violation when it blocks an election.
func (s *simulation) lacksWALFor(voter, candidate string) bool {
	oldest, held := s.servers.cluster.Server(voter).OldestWAL, s.servers.cluster.Server(candidate).Held.LSN
	if voter != s.plan.witness || oldest <= held {
		return false
	}
	// The witness never had the WAL, because its source had removed it before the clone.
	trimmed := s.world.host(voter).trimmed
	if neverHad := oldest != trimmed.to || held < trimmed.from; neverHad && (s.plan.hasIncident("recycle") || s.plan.hasIncident("load")) {
		return true
	}
	// The node's data is not intact, because a disk fault has taken WAL that it had received.
	for _, members := range s.oracle.erased {
		if slices.ContainsFunc(members, func(m quorum.Member) bool { return m.Node == candidate }) {
			return true
		}
	}
	return s.oracle.recorded.Mode == quorum.ModeAsync // the guarantee does not apply
}

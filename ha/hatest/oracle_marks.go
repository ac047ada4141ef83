package hatest

import (
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// markRecordChanges records the coverage marks for a change of the records.
func (s *simulation) markRecordChanges(before, now stored.Cluster) {
	w := s.world
	if before.Quorum.Value.Version == 0 {
		return
	}
	s.markElectionChanges(before, now)
	if phase, was := now.SwitchoverState.Value, before.SwitchoverState.Value; phase != was {
		w.ReachIf(phase == record.SwitchoverDone, markSwitchDone)
		w.ReachIf(phase == record.SwitchoverFailed, markSwitchFailed+string(was))
	}
	if was, is := before.Quorum.Value, now.Quorum.Value; was.Version != is.Version {
		w.ReachIf(len(is.Members) > len(was.Members), markGrows)
		w.ReachIf(len(is.Members) < len(was.Members), markShrinks)
		w.ReachIf(is.K > was.K, markMoreAcks)
		w.ReachIf(is.K < was.K, markFewerAcks)
		w.ReachIf(is.Mode != was.Mode, markModeChange)
	}
	if mode := now.Maintenance.Mode.Value; mode != before.Maintenance.Mode.Value {
		w.ReachIf(mode == record.MaintenanceOn, markMaintenance)
		w.ReachIf(mode == record.MaintenanceLeaving, markLeaving)
	}
}

func (s *simulation) markElectionChanges(before, now stored.Cluster) {
	w := s.world
	if before.Leader.Held() && !now.Leader.Held() {
		server := s.servers.cluster.Server(before.Leader.Holder)
		w.ReachIf(serves(server), markLeaderExpired)
		w.ReachIf(!server.Writable && before.Failover.Value.Phase == stored.PhaseTaken &&
			server.Role == pg.RoleStandby, markTakenNotServed)
	}
	was, is := before.Failover.Value, now.Failover.Value
	if is.ID == was.ID && is.Phase == was.Phase {
		return
	}
	opened := is.ID > was.ID && is.Phase == stored.PhaseFencing
	w.ReachIf(opened, markElection)
	w.ReachIf(opened && was.Phase == stored.PhaseFencing, markElectionAgain)
	w.ReachIf(opened && was.Phase == stored.PhaseWon, markWinnerGone)
	w.ReachIf(opened && now.SwitchoverState.Value.Open(), markSwitchElection)
	w.ReachIf(is.Phase == stored.PhaseWon && is.Handover == nil, markWinner)
}

// markPromotion records the coverage marks for a promotion.
func (s *simulation) markPromotion(node string, t pg.Timeline) {
	w, o := s.world, &s.oracle
	w.ReachIf(o.promotedAt > 0 && w.Now()-o.promotedAt < s.timing.TTL, markSecondTerm)
	o.promotedAt = w.Now()
	term, ok := s.records.History.Value.Promotion(t)
	if !ok {
		return
	}
	own := s.servers.cluster.Log(node)
	for _, h := range w.machines() {
		if h.name == node {
			continue
		}
		other := s.servers.cluster.Log(h.name)
		shared := min(len(own), len(other))
		w.ReachIf(s.servers.cluster.Server(h.name).Held.Timeline == term.Parent && len(other) > 0 && !slices.Equal(own[:shared], other[:shared]), markStandbyAhead)
	}
}

// markIncident records the phase in which an incident occurs and the state that it causes.
func (s *simulation) markIncident(i Incident) {
	w := s.world
	kind, _, _ := strings.Cut(i.Verb, " ")
	s.result.Matrix[s.phase()+" x "+kind]++
	if phase := s.records.SwitchoverState.Value; phase.Open() && !i.isManual() {
		w.Reach(markSwitchStruck + string(phase))
	}
	runs, up := 0, 0
	for _, h := range w.machines() {
		if server := s.servers.cluster.Server(h.name); server.Process == pg.ProcessRunning || server.Process == pg.ProcessStarting {
			runs++
		}
		if !h.Down {
			up++
		}
	}
	w.ReachIf(runs == 0, markNoServer)
	w.ReachIf(up == 0, markNoMachine)
	switch i.Verb {
	case "cancel-switchover":
		w.ReachIf(s.records.SwitchoverState.Value.Open(), markSwitchCancelled)
	case "lose-disk":
		w.Reach(markDestroyed)
	case "wall":
		by, _ := time.ParseDuration(i.Args[1])
		w.ReachIf(by.Abs() > s.timing.TTL, markStep)
	case "pause-host", "suspend":
		w.ReachIf(i.For > s.timing.TTL, markLongPause)
	}
}

// phase returns the name of the cluster's current activity, for Result.Matrix.
func (s *simulation) phase() string {
	r := &s.records
	switch state := r.Failover.Value; {
	case r.Maintenance.On():
		return "maintenance"
	case r.SwitchoverState.Value.Open():
		return "switchover " + string(r.SwitchoverState.Value)
	case state.Phase == stored.PhaseFencing:
		return "election"
	case state.Phase == stored.PhaseWon:
		return "won"
	case !r.Leader.Held():
		return "no leader"
	case !s.servers.cluster.Server(r.Leader.Holder).Writable:
		return "promotion"
	case s.world.StoreDown > 0 || s.world.Now() < s.world.StoreStalledUntil:
		return "store unavailable"
	default:
		return "rest"
	}
}

// markStepFault records that a step of an operation failed or hung.
func (w *world) markStepFault(how, effect string) {
	operation, _, _ := strings.Cut(effect, "/")
	if slices.Contains(operations, operation) {
		w.Reach(how + operation)
	}
}

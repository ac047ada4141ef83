package hatest

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/test/simworld"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// isManual reports whether the incident is an operator action.
func (i Incident) isManual() bool { return kinds[i.Verb].manual }

// successor converts a plan's switchover target to a node name. For "best" it returns "", which
// lets the primary choose.
func successor(word string) string {
	if word == "best" {
		return ""
	}
	return word
}

func requestSwitchover(ctx context.Context, _ *simulation, d *console, args []string) error {
	return d.switchover(ctx, successor(args[0]))
}

func scheduleSwitchover(ctx context.Context, _ *simulation, d *console, args []string) error {
	in, _ := time.ParseDuration(args[1])
	tolerance, _ := time.ParseDuration(args[2])
	return d.schedule(ctx, successor(args[0]), in, tolerance)
}

func cancelSwitchover(ctx context.Context, _ *simulation, d *console, _ []string) error {
	return d.cancel(ctx)
}

func requestFailover(ctx context.Context, s *simulation, d *console, args []string) error {
	return d.failover(ctx, successor(args[0]), args[1] == "lossy", s.isOff)
}

// failoverAbove implements "failover-above NODE TIMELINE|unknown", a failover that may lose data.
// The second argument is the highest timeline that the operator has found in the WAL archive.
func (s *simulation) failoverAbove(i Incident, h *host) (undo func()) {
	req := admin.FailoverRequest{Candidate: h.name, AllowLoss: true, SkipTimelines: i.Args[1] == "unknown"}
	if !req.SkipTimelines {
		timeline, err := strconv.ParseUint(i.Args[1], 10, 32)
		if err != nil {
			return nil
		}
		req.AboveTimeline = pg.Timeline(timeline)
	}
	s.oracle.knowsOfLostTerms = true
	s.operate(func(ctx context.Context, d *console) error { return d.failoverWith(ctx, req, s.isOff) })
	return func() {}
}

// setFailoverMode implements "failover-mode manual|automatic". Simulated agents do not apply this
// setting, so it takes effect only through the configuration record.
func setFailoverMode(ctx context.Context, _ *simulation, d *console, args []string) error {
	return d.configure(ctx, "failover", args[0])
}

// recordDeparture implements "depart NODE". A departure ends the cluster for good, so a plan can
// only check that it is refused.
func recordDeparture(ctx context.Context, s *simulation, d *console, args []string) error {
	return d.retry(ctx, func(ctx context.Context) error { return d.ops.RecordDeparture(ctx, s.member(args[0])) })
}

func deposeLeader(ctx context.Context, _ *simulation, d *console, _ []string) error {
	req := admin.FailoverRequest{By: d.agent.Name, Depose: true}
	shown, err := d.cmd.PreviewFailover(ctx, req)
	if err == nil && shown.Deposes != "" {
		_, err = d.cmd.OpenElection(ctx, shown, req.By)
	}
	return err
}

func rebuilds(ctx context.Context, s *simulation, d *console, _ []string) error {
	return d.rebuild(ctx, s.isPermanentlyOff)
}

func writeGarbage(ctx context.Context, _ *simulation, d *console, args []string) error {
	return d.garbage(ctx, args[0])
}

func (s *simulation) deleteLock(i Incident, _ *host) (undo func()) {
	s.world.Reach(markLockDeleted)
	s.operate(func(ctx context.Context, d *console) error { return d.deleteLock(ctx, i.Args[0]) })
	return func() {}
}

func setMode(ctx context.Context, _ *simulation, d *console, args []string) error {
	return d.configure(ctx, configMode, args[0])
}

func setStrict(ctx context.Context, _ *simulation, d *console, args []string) error {
	return d.configure(ctx, configStrict, args[0] == "on")
}

func setCloneSource(ctx context.Context, _ *simulation, d *console, args []string) error {
	return d.configure(ctx, configCopies, map[string]string{args[0]: "yes"})
}

func setSlot(ctx context.Context, _ *simulation, d *console, args []string) error {
	return d.configure(ctx, configSlots, map[string]string{args[0]: "physical"})
}

func removeNode(ctx context.Context, _ *simulation, d *console, args []string) error {
	return d.retry(ctx, func(ctx context.Context) error { return d.cmd.RemoveNode(ctx, args[0], d.agent.Name) })
}

func setSource(ctx context.Context, _ *simulation, d *console, args []string) error {
	return d.cascade(ctx, args[0], args[1])
}

func (s *simulation) copyStore() (undo func()) {
	s.copied, s.backup = s.kept(), s.world.DCS.Snapshot()
	return func() {}
}

func (s *simulation) beginMaintenance() (undo func()) {
	s.operate(func(ctx context.Context, d *console) error { return d.maintenance(ctx, true) })
	return s.endMaintenance
}

// operate runs an operator command asynchronously.
func (s *simulation) operate(do func(context.Context, *console) error) {
	s.world.operateAs(func(ctx context.Context, a *agent, env Env) error {
		d, err := newConsole(a, env, s.keys, s.plan.Timing)
		if err == nil {
			err = do(ctx, d)
		}
		if err != nil {
			env.Logger.Info("command failed", "error", err)
		}
		return err
	})
}

// isOff reports whether an incarnation is certainly not running, because its host is down or has a
// different incarnation.
func (s *simulation) isOff(m quorum.Member) bool {
	h := s.world.host(m.Node)
	return h == nil || h.Down || h.disk.Member(m.Node) != m
}

// isPermanentlyOff reports whether a node is down and will not return.
func (s *simulation) isPermanentlyOff(node string) bool {
	h := s.world.host(node)
	return h != nil && h.Down && !slices.Contains(s.core(), node)
}

func (s *simulation) endMaintenance() {
	s.lastResume = s.world.Now()
	s.operate(func(ctx context.Context, d *console) error { return d.maintenance(ctx, false) })
}

// intervene records that the simulated operator acts on the healed cluster. The reason starts with
// a constant text, which a colon separates from any details.
func (s *simulation) intervene(reason string) {
	s.world.Printf("=== operator intervenes: %s", reason)
	s.result.Interventions = append(s.result.Interventions, reason)
}

// cleanUp performs routine operator actions after the faults are healed. It first gives the nodes
// checkBlockedEvery to recover by themselves. Actions that can lose data belong in blockers.
//
//   - It cancels a switchover that is still scheduled, for example because of a wrong clock.
//   - It rebuilds the records of a wiped or restored store.
//   - It ends maintenance mode. That can still be on if the store applied a request after the
//     operator gave up, or if the node that must confirm the end was lost.
func (s *simulation) cleanUp() {
	now := s.world.Now()
	if !s.Healed || now < s.plan.Length+checkBlockedEvery {
		return
	}
	scheduled := s.records.SwitchoverState.Value == record.SwitchoverScheduled && !s.records.Switchover.Value.Due.IsZero()
	if scheduled && now-s.lastCancel >= 2*operatorTimeout {
		s.lastCancel = now
		s.intervene("a switchover is still scheduled")
		s.operate(func(ctx context.Context, d *console) error { return d.cancel(ctx) })
	}
	if s.staleStore && s.rebuilt == 0 {
		s.rebuilt = now
		s.intervene("the nodes have not rebuilt the records")
		s.operate(func(ctx context.Context, d *console) error { return d.rebuild(ctx, s.isPermanentlyOff) })
	}
	m := s.records.Maintenance
	if !m.On() || now-s.lastResume < 2*operatorTimeout {
		return
	}
	if m.Mode.Value == record.MaintenanceOn {
		s.intervene("maintenance mode is still on")
		s.endMaintenance()
	} else if !slices.Contains(s.core(), m.Master.Value) {
		s.lastResume = now
		s.intervene("the primary cannot confirm the end of maintenance mode")
		s.forceMaintenanceOff()
	}
}

// storm simulates several uncoordinated operators who request, cancel and corrupt switchovers.
func (s *simulation) storm(i Incident, _ *host) (undo func()) {
	w := s.world
	kinds := slices.Sorted(maps.Keys(invalidSwitchovers))
	id := newDigest().Str("storm").Num(uint64(w.Now())) //nolint:gosec // not negative
	for at := time.Duration(0); at < i.For; {
		id = id.Num(uint64(at))
		roll := func(what string, n int) int { return int(s.workload.Of(what, id).Unit() * float64(n)) }
		do := Incident{Verb: "switchover", Args: []string{"best"}}
		switch roll("what", 6) {
		case 0:
			do = Incident{Verb: "garbage", Args: []string{kinds[roll("kind", len(kinds))]}}
		case 1, 2:
			do = Incident{Verb: "cancel-switchover"}
		case 3, 4:
			do.Args[0] = "replica" + strconv.Itoa(1+roll("to", s.plan.Nodes-1))
		}
		w.After(at, id, nil, func() { s.Strike(simworld.Incident(do)) })
		at += s.workload.Of("gap", id).Spread(50*time.Millisecond, 4*time.Second)
	}
	return func() {}
}

// manualStop simulates an operator who stops a server in maintenance mode and later restarts it in
// its previous role.
func (s *simulation) manualStop(h *host) (undo func()) {
	if s.records.Maintenance.Mode.Value != record.MaintenanceOn || h.Down {
		return nil
	}
	server, begun := s.servers.cluster.Server(h.name), s.records.Maintenance.Since.Revision
	if server.Process != pg.ProcessRunning {
		return nil
	}
	upstream := pg.Upstream{}
	if server.Receiver != "" {
		upstream = pg.Upstream{
			Host: server.Receiver, Port: 5432, Name: h.disk.Member(h.name).String(), Slot: record.SlotName(h.name),
		}
	}
	s.operate(func(ctx context.Context, d *console) error {
		return d.onServer(ctx, s.servers, h.name, func(ctx context.Context, k *controller) error {
			return k.Stop(ctx, pg.StopFast)
		})
	})
	return func() {
		if m := s.records.Maintenance; !m.On() || m.Since.Revision != begun {
			return // the agents manage the servers again, and roles may have changed
		}
		s.operate(func(ctx context.Context, d *console) error {
			return d.onServer(ctx, s.servers, h.name, func(ctx context.Context, k *controller) error {
				if s.servers.cluster.Server(h.name).Process == pg.ProcessRunning {
					return nil // an agent has already started it
				}
				if server.Role != pg.RolePrimary {
					return k.StartStandby(ctx, upstream)
				}
				if err := k.StartPrimary(ctx, unlimitedLease{}, server.Setting); err != nil {
					return err
				}
				s.oracle.gateOpenedManually(h.name)
				return k.OpenGate(ctx)
			})
		})
	}
}

// onServer runs a manual operation on a server with a timeout of one minute.
func (d *console) onServer(ctx context.Context, all *servers, name string, do func(context.Context, *controller) error) error {
	ctx, cancel := timectx.With(ctx, d.env.Clock, time.Minute, "work by hand")
	defer cancel()
	if err := do(ctx, all.controller(d.agent, name)); err != nil {
		return fmt.Errorf("manual operation on %s: %w", name, err)
	}
	return nil
}

// unlimitedLease is the write lease of a server that an operator starts with pg_ctl. It never
// expires.
type unlimitedLease struct{}

var _ pg.Warrant = unlimitedLease{}

func (unlimitedLease) Check() error     { return nil }
func (unlimitedLease) Until() time.Time { return simworld.Epoch.Add(simworld.Never) }

// blockedByDoubt detects an election that no timeout will decide. All remaining votes that could
// decide it are doubtful, which means that the voter's disk may have lost WAL, and a missing voter
// is permanently down. The nodes must finish the election by themselves if a quorum of at least two
// voters remains, or if commits waited for no standby.
func (s *simulation) blockedByDoubt() string {
	recorded := s.records.Quorum.Value
	if s.records.Leader.Held() || recorded.K == 0 {
		return ""
	}
	voters, doubtful, down := 0, "", ""
	for _, m := range recorded.D() {
		switch {
		case s.isPermanentlyOff(m.Node):
			down = m.Node
		case s.isOff(m) || s.isCorrupt(m):
		case s.world.host(m.Node).disk.Doubt != "":
			voters, doubtful = voters+1, m.Node
		case m == recorded.Primary:
			return "" // its vote decides the election
		default:
			voters++
		}
	}
	if doubtful == "" || down == "" || voters >= max(len(recorded.D())-recorded.K, 2) {
		return ""
	}
	return fmt.Sprintf("too few reliable votes: %s may have lost WAL, and %s is permanently down", doubtful, down)
}

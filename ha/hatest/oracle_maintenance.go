package hatest

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// trackMaintenance records which nodes have confirmed maintenance mode.
func (o *oracle) trackMaintenance(changed []string) {
	s := o.sim
	if s.records.Maintenance.Mode.Value != record.MaintenanceOn {
		return
	}
	for _, h := range s.world.machines() {
		key := s.keys.Member(h.name)
		if o.confirmed[h.name] || !slices.Contains(changed, key) {
			continue
		}
		kv, err := s.world.Store().Get(context.Background(), key)
		if err != nil {
			continue
		}
		if published, err := stored.Decode[stored.Member](key, kv.Value); err == nil && published.Maintenance && cmp.Or(published.Place, h.name) == h.name {
			o.confirmed[h.name] = true
		}
	}
}

// maintenanceConfirmed reports whether maintenance mode is on and all nodes have confirmed it.
func (o *oracle) maintenanceConfirmed() bool {
	return o.sim.records.Maintenance.Mode.Value == record.MaintenanceOn && len(o.confirmed) == len(o.sim.world.machines())
}

// forbidInMaintenance reports an action as a violation if all nodes are in maintenance mode.
func (o *oracle) forbidInMaintenance(host, what string) {
	if o.maintenanceConfirmed() {
		o.sim.violatef(ruleMaintenance, "%s %s", host, what)
	}
}

// checkEffect is called before each operation on a server. In maintenance mode an agent must not
// start or stop a server, except to stop a deposed primary.
func (o *oracle) checkEffect(a *agent, h *host, effect string) {
	if strings.HasPrefix(effect, "beside/") {
		o.checkSideBySide(h, effect)
	}
	if effect == "rewind/begin" {
		o.checkWitnessRewind(h)
	}
	starts := strings.HasPrefix(effect, "start/launch") || strings.HasPrefix(effect, "promote/signal")
	if effect == "start/launch" {
		o.counts[tally{"start", h.name}]++
		if o.sim.servers.cluster.Server(h.name).Unclean {
			o.counts[tally{"recovery", ""}]++
		}
		delete(o.byHand, h.name)
		if a.host.name == operatorHost {
			o.startedByHand = h.name
		} else if o.startedByHand == h.name {
			o.startedByHand = ""
		}
	}
	if effect == "gate/open" && a.host.name == operatorHost {
		o.gates[h.name] = o.sim.servers.cluster.Server(h.name).Generation // the operator is responsible for what becomes visible
	}
	stops := strings.HasPrefix(effect, "stop/signal") || strings.HasPrefix(effect, "stop/kill") || strings.HasPrefix(effect, "yield/signal")
	if !starts && !stops || a.host.name == operatorHost || h.name == o.sim.plan.witness { // a witness is part of its agent
		return
	}
	s := o.sim
	server := s.servers.cluster.Server(h.name)
	if effect != "start/launch" && (server.Process == pg.ProcessStopped || server.Process == pg.ProcessCrashed) {
		return // the server had already exited
	}
	deposed := s.records.Quorum.Value.Primary != s.member(h.name) && (server.Writable || server.Process == pg.ProcessStopping)
	if stops && deposed {
		return
	}
	o.forbidInMaintenance(h.name, "performed "+effect)
}

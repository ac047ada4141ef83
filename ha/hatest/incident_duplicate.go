package hatest

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/test/simworld"
)

// spareHost is the host on which a duplicate node runs. It has a copy of another node's
// configuration, including the node name.
const spareHost = "spare"

// startDuplicate starts a second agent with the name of host h.
func (s *simulation) startDuplicate(h *host) (undo func()) {
	spare := s.world.host(spareHost)
	if spare == nil || spare.Alive() {
		return nil
	}
	spare.alias = h.name
	spare.Start()
	return s.stopDuplicate
}

// exitDuplicate makes the agent of the duplicate node exit in an orderly way. It is not restarted.
func (s *simulation) exitDuplicate() (undo func()) {
	spare := s.world.host(spareHost)
	if spare == nil || spare.StopAgent(ha.ExitStop.Cause()) == nil {
		return nil
	}
	return func() {}
}

// stopDuplicate stops the duplicate node and erases its data and state.
func (s *simulation) stopDuplicate() {
	spare := s.world.host(spareHost)
	if spare.Crash() == nil {
		return
	}
	_ = s.servers.cluster.LoseDisk(spareHost) // fails only for an unknown node
	spare.disk, spare.Down = localstate.LocalState{}, false
}

// skipDuplicate wraps a hook so that it ignores the crash points of the duplicate node.
func skipDuplicate(hook func(*simworld.Agent, string)) func(*simworld.Agent, string) {
	return func(a *simworld.Agent, point string) {
		if a.Host.Name != spareHost {
			hook(a, point)
		}
	}
}

// trackMemberRecords records when each member record appears and disappears. It ignores a record
// that existed so briefly that a duplicate node may have missed it between two polls.
func (o *oracle) trackMemberRecords(changed []string) {
	for _, key := range changed {
		name, ok := strings.CutPrefix(key, o.sim.keys.Member(""))
		if !ok {
			continue
		}
		kvs, err := o.sim.world.Store().List(context.Background(), key)
		if err != nil {
			continue
		}
		now := o.sim.world.Now()
		appeared, there := o.appeared[name]
		switch {
		case len(kvs) == 0:
			if there && now-appeared >= o.sim.timing.Observe+2*o.sim.timing.Request {
				o.left[name] = now
			}
			delete(o.appeared, name)
		case !there:
			o.appeared[name] = now
		}
	}
}

// checkDuplicateWrite checks a transaction of the duplicate node. The duplicate may write only its
// own duplicate record until it has seen the name unused for some time. It may then take over the
// name, and the simulator removes it, because the other oracles assume one server per name.
func (o *oracle) checkDuplicateWrite(txn dcs.Txn) {
	s := o.sim
	spare := s.world.host(spareHost)
	name, lastPoll := spare.alias, time.Duration(spare.agent.Looked.Load())
	for _, op := range txn.Then {
		if strings.HasPrefix(op.Key, s.keys.Namesake("")) {
			s.world.ReachIf(!op.Delete, markDuplicate)
			continue
		}
		free := slices.Contains(txn.If, dcs.Guard{Key: s.keys.Member(name), Absent: true})
		left := o.left[name]
		// The duplicate may never have seen an agent that disappeared before its second poll
		// completed.
		seen := lastPoll + s.timing.Observe + 2*s.timing.Request
		early := !free || left > seen && s.world.Now()-left < s.plan.shortestTTL()/2
		tookName := o.tookName[name] // an earlier duplicate on this host held the name, so this duplicate may reuse it
		if !tookName && (early || op.Key != s.keys.Member(name)) {
			s.violatef(ruleDuplicate, "duplicate of node %s wrote %s without owning the name (write required an absent member record: %t; original node left at %s)", name, op.Key, free, left)
			return
		}
		o.tookName[name] = true
		s.world.Reach(markNameTaken)
		s.world.After(time.Microsecond, newDigest().Str("heir").Str(name), nil, s.stopDuplicate)
		return
	}
}

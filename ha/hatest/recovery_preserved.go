package hatest

import (
	"context"
	"slices"

	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// blockedByPreservedData detects a node that must keep its data until an operator decides.
func (s *simulation) blockedByPreservedData() string {
	if nodes := s.preservedNodes(); len(nodes) > 0 {
		return nodes[0] + " may hold commits that the primary lacks"
	}
	return ""
}

// preservedNodes returns the nodes that do not stream and have a documented reason to keep their
// data. A node that waits for an operator without such a reason violates ruleLiveness.
func (s *simulation) preservedNodes() []string {
	if !s.records.Leader.Held() || s.staleStore {
		return nil
	}
	cluster, leader := s.servers.cluster, s.leader()
	primary := cluster.Log(leader)
	// An election can lose commits, or an operator can discard them without knowing of them.
	inDoubt := slices.ContainsFunc(s.records.History.Value, func(t stored.Term) bool {
		return t.Loss != nil && (len(t.Loss.Doubtful) > 0 || t.Cause == stored.CauseOperator)
	})
	return slices.DeleteFunc(s.core(), func(name string) bool {
		if server := cluster.Server(name); name == leader || server.Receiver != "" || !server.Data {
			return true
		}
		own := cluster.Log(name)
		// Nobody can tell where the WAL of a server ends if it does not start.
		diverged := s.isCorrupt(s.member(name)) || cluster.Server(name).Process == pg.ProcessCrashed || len(own) > len(primary) || !slices.Equal(own, primary[:len(own)])
		holdsLost := slices.ContainsFunc(s.oracle.missing, func(row pgmodel.Commit) bool { return cluster.Contains(name, row) })
		return !s.stateLost[name] && (!diverged || !inDoubt && !holdsLost && !s.dataSwapped[name] && len(s.oracle.staleLeader) == 0 && !s.oracle.unchecked)
	})
}

// discardPreservedData runs "pghad reinit" for each preserved node. If the node refuses the cluster's
// records, or its agent accepts no such request, the operator moves its data and its state away, as
// "pghad reset" does.
func (s *simulation) discardPreservedData() {
	for _, name := range s.preservedNodes() {
		h := s.world.host(name)
		s.destroyed[s.member(name)] = true
		lacksReinit := h.Alive() && h.agent.obeys == nil
		if !s.isStray(name) && !lacksReinit {
			s.order(Incident{Verb: "reinit"}, h)
		} else if boot := h.Crash(); boot != nil {
			h.disk = localstate.LocalState{}
			_ = s.servers.cluster.LoseDisk(name) // fails only for an unknown node
			boot()
		}
	}
}

// isStray reports whether "pghad list" shows a node as a stray.
func (s *simulation) isStray(name string) bool {
	_, err := s.world.Store().Get(context.Background(), s.keys.Stray(name))
	return err == nil
}

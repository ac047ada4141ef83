// Package standby decides how a standby cluster follows its source cluster: which node streams from
// the source ([State.Step]), from which server ([Choose]), and how an ordinary cluster is demoted
// ([State.Demote]). It performs no I/O: the same state and view always give the same plan. Package
// follow decides what each node does with its server.
//
// Some plans request information. The caller adds the result to the view and decides again.
//
// A standby cluster has no commits of its own. Two simultaneous standby leaders are therefore
// harmless, and a standby leader that is behind fetches the missing WAL from the source.
package standby

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// View is the decision input for a node of a standby cluster.
type View struct {
	Now    time.Time
	Timing timing.Timing

	Name   string
	Server pg.Status
	Barred string // why this node may not be the standby leader, or ""
	Peers  []Peer // the other nodes

	Holder     string // the holder of the `standby_leader` lock, or ""
	Mine       bool   // this node holds the lock with a valid lease
	Switchover Switchover

	// These fields hold the results that plans have requested in this step. They are zero until
	// then.
	Refused bool         // Take failed; if it succeeds, Mine is set
	Looked  bool         // Position has run
	End     *pg.Position // the end of the local WAL; nil if the server is not isolated
}

// Peer is another node.
type Peer struct {
	Name   string
	Runs   bool
	Barred bool // the node may not be the standby leader
	Holds  pg.Position
}

// Action identifies what the node should do.
type Action string

const (
	Lead   Action = "lead"   // stream from the source cluster
	Follow Action = "follow" // stream from the standby leader
	Wait   Action = "wait"   // there is nothing to follow
	Resign Action = "resign" // release the lock so that another node can take it

	// Actions during a switchover of the standby leader.
	Isolate  Action = "isolate"               // stop receiving WAL from the source cluster
	HandOver Action = "hand over"             // release the lock for the target, which has all local WAL
	Finish   Action = "switchover is done"    // record the success
	Fail     Action = "switchover has failed" // record the failure and continue

	// Requests for information. See View.
	Take     Action = "take the lock"
	Position Action = "read the isolated position"
)

// Plan is an action and its reason. Why is "" for routine actions.
type Plan struct {
	Action Action
	Why    string
}

// String formats the plan for logs and tests.
func (p Plan) String() string {
	if p.Why == "" {
		return string(p.Action)
	}
	return string(p.Action) + ": " + p.Why
}

// State is what a node remembers between steps. It is lost when the agent restarts.
type State struct {
	vacant   time.Time // since when the lock has been free; zero while it is held
	handing  handing
	demotion demotion
}

// Step decides where a node of a standby cluster streams from. Among the eligible nodes, the most
// advanced one is preferred as the standby leader, because the others cannot stream from a node
// that is behind them.
func (s *State) Step(v View) Plan {
	if v.Holder != "" {
		s.vacant = time.Time{}
	} else if s.vacant.IsZero() {
		s.vacant = v.Now
	}
	// The target of a committed switchover has priority over all other nodes.
	next := ""
	patience := 2 * v.Timing.Observe
	if to := v.Switchover.To.Node; v.Switchover.Committed && v.runs(to) {
		next = to
		patience = v.Timing.ElectionTimeout
	}
	waits := v.Now.Sub(s.vacant) < patience
	other := slices.ContainsFunc(v.Peers, Peer.mayLead)
	better := slices.IndexFunc(v.Peers, func(p Peer) bool {
		return p.mayLead() && cmp.Or(v.Server.Held().Compare(p.Holds), cmp.Compare(p.Name, v.Name)) < 0
	})
	switch {
	case v.Mine && v.Barred != "" && other:
		return Plan{Resign, v.Barred}
	case v.Mine && v.Switchover.Open:
		return s.switchOver(v)
	case v.Mine:
		return Plan{Lead, ""}
	case v.Holder == v.Name && v.Refused: // the lock could not be reacquired yet
		return Plan{Lead, ""}
	case v.Holder == v.Name: // the lock is left over from a previous agent or an expired lease
		return Plan{Take, ""}
	case v.Holder != "" && !v.runs(v.Holder):
		return Plan{Wait, "waiting for the server of the standby leader " + v.Holder + " to start"}
	case v.Holder != "":
		return Plan{Follow, ""}

	// There is no standby leader.
	case v.Refused: // another node was faster
		return Plan{Wait, ""}
	case next == v.Name && v.Barred == "":
		return Plan{Take, ""}
	case next != "" && waits:
		return Plan{Wait, next + " is taking over as the standby leader"}
	case v.Barred != "":
		return Plan{Wait, "there is no standby leader, and this node is not eligible: " + v.Barred}
	case better >= 0 && waits:
		return Plan{Wait, fmt.Sprintf("waiting for %s, which is preferred as the standby leader", v.Peers[better].Name)}
	default:
		return Plan{Take, ""}
	}
}

func (p Peer) mayLead() bool { return p.Runs && !p.Barred }

// runs reports whether the named node's server is running.
func (v View) runs(name string) bool {
	if name == v.Name && v.Server.Health == pg.HealthAlive {
		return true
	}
	return slices.ContainsFunc(v.Peers, func(p Peer) bool { return p.Name == name && p.Runs })
}

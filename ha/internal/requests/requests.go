// Package requests decides how a node executes an operator's request to restart its server
// or to re-clone its data. It performs no I/O: the same request and view always give the same plan.
// ha.Node executes that plan before its regular work.
//
// A restart only stops the server, which the node then starts like any server that has exited. Only
// one server in a cluster restarts this way at a time, so the plan first requests a lock. The
// caller adds the result to the view and calls Step again.
package requests

import (
	"cmp"
	"fmt"
	"time"

	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/internal/decide/switchover"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// Request is an operator's request and its progress. A restart can have conditions.
type Request struct {
	Copy      bool   // re-clone the data instead of restarting the server
	Role      string // "primary" or "replica"; "" matches any role
	OlderThan int    // the server version must be lower, e.g. 150018; 0 matches any
	Pending   bool   // a setting must be pending a restart

	deadline   time.Time // the deadline for completion; zero until started
	generation uint64    // the generation of the server that was stopped
	wasPrimary bool      // that server was the primary
	stopped    bool      // that server has exited
	work       uint64    // the last View.Work
}

// View is the input of the decision.
type View struct {
	Now    time.Time
	Timing timing.Timing

	Plan        role.Plan // the node's regular plan
	Why         string    // what that plan is waiting for
	StoreErr    error
	Maintenance string // the state of maintenance mode; "" if it is off
	Switchover  string // the phase of the switchover in progress, or ""
	Leader      string // the holder of the leader lock, or ""
	Server      pg.Status
	Work        uint64 // changes while the server is getting ahead with its startup
	Incomplete  bool   // the data has not reached its minimum recovery point
	Needed      bool   // commits are waiting for this node

	// The result of TakeLock, if the plan has requested it in this step.
	Asked bool  // TakeLock has run
	Busy  error // why the lock was not acquired, e.g. another node is restarting
	// Draining is true if the lock is held, but clients are still finishing their transactions.
	Draining bool
}

// Action identifies what the node should do.
type Action string

const (
	Wait       Action = "wait"
	Refuse     Action = "refuse"
	Stop       Action = "stop the server"
	Copy       Action = "re-clone" // once the primary confirms that the old data is not needed
	Done       Action = "done"
	Failed     Action = "failed" // the server is running again, but has lost its role
	Unfinished Action = "unfinished"

	// Actions for a scheduled restart. See Due.
	Begin Action = "restart now"
	Drop  Action = "drop"

	TakeLock Action = "take the restart lock" // see View.Asked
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

// Due decides what to do now about a restart that is scheduled for the given time.
func Due(at, now time.Time) Action {
	switch late := now.Sub(at); {
	case late < 0:
		return Wait
	case late > switchover.DefaultTolerance:
		return Drop
	default:
		return Begin
	}
}

// Step returns the next action for the request.
func (r *Request) Step(v View) Plan {
	if r.Copy {
		return r.reclone(v)
	}
	return r.restart(v)
}

func (r *Request) restart(v View) Plan {
	begun := !r.deadline.IsZero()
	s := v.Server
	// A former primary runs as a standby during an election, which it may still win.
	backAsStandby := s.IsStandby() && !r.wasPrimary
	acceptsWrites := s.IsPrimary() && s.GateOpen
	runs := s.Generation != r.generation && (acceptsWrites || backAsStandby)
	why := r.refusal(v)
	// The end of the shutdown and the work of the startup are progress. Further exits are not.
	hasExited := begun && s.Generation != r.generation
	startupAdvanced := v.Work != 0 && v.Work != r.work
	if hasExited && (!r.stopped || startupAdvanced) {
		r.stopped = true
		r.work = v.Work
		r.deadline = v.Now.Add(4 * v.Timing.ElectionTimeout)
	}
	switch {
	case begun && runs:
		return Plan{Done, ""}
	case begun && r.wasPrimary && v.follows():
		return Plan{Failed, "the restart ended in a failover; the primary is now " + cmp.Or(v.Leader, "in another cluster")}
	case begun && v.Now.Before(r.deadline):
		return Plan{Wait, ""}
	case begun && s.IsPrimary():
		return Plan{Unfinished, "PostgreSQL was restarted but does not serve clients yet: " + v.Why}
	case begun:
		return Plan{Unfinished, "PostgreSQL was stopped and is not running again yet; the node keeps trying: " + v.Why}
	case why != "":
		return Plan{Refuse, why}
	case !v.Asked:
		return Plan{TakeLock, ""}
	case v.Busy != nil:
		return Plan{Wait, fmt.Sprintf("waiting for another server in the cluster to finish its restart (%v)", v.Busy)}
	case v.Draining:
		return Plan{Wait, "waiting for clients to finish their transactions before the restart"}
	default:
		r.deadline = v.Now.Add(4 * v.Timing.ElectionTimeout)
		r.generation = s.Generation
		r.wasPrimary = s.IsPrimary()
		return Plan{Stop, ""}
	}
}

// refusal returns the reason why the server cannot be restarted now, or "" if it can.
func (r *Request) refusal(v View) string {
	s := v.Server
	is := "replica"
	if s.Role == pg.RolePrimary {
		is = "primary"
	}
	leads := v.Plan.Action == role.Lead && s.IsPrimary()
	follows := v.follows() && s.IsStandby()
	switch {
	case v.StoreErr != nil:
		return fmt.Sprintf("the store is unavailable: %v", v.StoreErr)
	case v.Maintenance != "":
		return fmt.Sprintf("cannot restart in maintenance mode (%s)", v.Maintenance)
	case leads && !s.GateOpen:
		return "the primary is not accepting connections yet"
	case !leads && !follows:
		return fmt.Sprintf("PostgreSQL is %s and the node's current action is %s: %s", s.Process, v.Plan.Action, v.Plan.Why)
	case v.Switchover != "":
		return "a switchover is in progress: " + v.Switchover
	case v.Incomplete:
		return "the clone is not consistent yet"
	case r.Role != "" && r.Role != is:
		return "restart conditions are not satisfied: the server is a " + is
	case r.OlderThan != 0 && s.Version >= r.OlderThan:
		return fmt.Sprintf("restart conditions are not satisfied: the server has version %d", s.Version)
	case r.Pending && len(s.Pending) == 0:
		return "restart conditions are not satisfied: no setting is pending a restart"
	default:
		return ""
	}
}

// reclone starts a re-clone if the node is following a leader and its data is not needed.
func (r *Request) reclone(v View) Plan {
	switch {
	case v.StoreErr != nil:
		return Plan{Refuse, fmt.Sprintf("the store is unavailable: %v", v.StoreErr)}
	case v.Maintenance != "":
		return Plan{Refuse, fmt.Sprintf("cannot re-clone in maintenance mode (%s)", v.Maintenance)}
	case v.Plan.Action == role.Lead:
		return Plan{Refuse, "cannot re-clone the leader; perform a switchover first"}
	case !v.follows():
		return Plan{Refuse, fmt.Sprintf("there is no leader to clone from; the node's current action is %s: %s", v.Plan.Action, v.Plan.Why)}
	case v.Incomplete:
		return Plan{Refuse, "a clone is already in progress"}
	case v.Needed:
		return Plan{Refuse, "this node's data is needed: without it, too few nodes would have the acknowledged commits; " +
			"try again when more replicas are streaming"}
	case r.deadline.IsZero():
		r.deadline = v.Now.Add(2 * v.Timing.ElectionTimeout)
		return Plan{Copy, ""}
	case v.Now.Before(r.deadline):
		return Plan{Wait, ""}
	default:
		return Plan{Refuse, "timed out waiting for the primary to confirm that this node's data is not needed"}
	}
}

func (v View) follows() bool {
	return v.Plan.Action == role.Follow || v.Plan.Action == role.FollowCluster
}

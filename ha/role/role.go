// Package role decides what a node is to be right now: lead, follow, take part
// in an election, bootstrap, stop, or wait. It is pure: the same view gives
// the same plan, whatever came before; ha.Node looks, decides and acts again
// and again.
//
// The order of the rules is the order of their weight. The first one is the
// safety rule of the daemon: a server that accepts writes without a write lease
// is stopped at once, unless the store gives it one in the same moment.
//
// # The caller's duties
//
// The server is asked before the store, so that what is decided never rests on records
// older than its state. Whatever may be writable and does not say so is told as Silent and
// RolePrimary. Maintenance is what the store said last, also while it does not answer. The
// action is carried out once; then the caller looks again.
package role

import (
	"fmt"

	"github.com/pghad/pghad/pg"
)

// Data is what lies in the data directory.
type Data string

const (
	DataNone       Data = "none"
	DataIncomplete Data = "incomplete" // an interrupted copy: never to be started
	DataPresent    Data = "present"
)

// View is what a node knows when it decides.
type View struct {
	Name string

	// The store.
	StoreErr    string // "" if it was read
	Unsaved     bool   // it was read, and StoreErr says why this node cannot save what it must remember of it
	Initialized string // the cluster's system identifier, "" if there is none
	Records     bool   // quorum and failover_state exist
	RecordsErr  string // a record that cannot be read (newer, corrupt), or records that disagree
	Leader      string // holder of `leader`, "" if none
	Mine        bool   // `leader` is the very holding that this node remembers, by token and nonce
	Missed      bool   // enough members miss the holder of `leader`, and may depose it
	MayReturn   bool   // `leader` is not held, no node is about to take it, and this incarnation on its timeline is the recorded primary
	InD         bool   // this incarnation of the node is a recorded member or the recorded primary
	Deposed     bool   // another node, or another incarnation of this one, is the recorded primary
	Standby     bool   // the cluster follows another one
	Maintenance bool   // it is on, or was when the store was last read

	Namesake string // which other agent runs under this node's name, "" if none

	// This node.
	Office    bool   // it has a term, and a write lease for it: a lease, promises, or maintenance
	Served    bool   // clients have been admitted in that term
	Memory    string // the system identifier that it remembers, "" if it has never belonged to a cluster
	Forgotten string // why the store shows less than a node remembers, "" if it does not
	Misled    bool   // other nodes have read newer records than the store now shows, and this node has not
	Unrelated bool   // the records belong to a different cluster, and Forgotten explains that
	// MayRebuild: by what enough nodes remember, this life is the recorded primary.
	MayRebuild bool
	NoRebuild  string // why not, where the store has lost what this node remembers
	Mends      bool   // it leads, and records are lost that only the leader writes
	Bootstrap  bool   // it may create the cluster
	Existing   bool   // of the data that it has
	Creating   bool   // it was creating the cluster when it was interrupted
	Data       Data
	SystemID   string // of the data
	Process    pg.Process
	Role       pg.Role
	Silent     bool // it runs and does not say what it is
	Serving    bool // it has said just now that it is a primary, on the timeline of the recorded term
}

// Action is what to do.
type Action string

const (
	Stop      Action = "stop"      // at once: the server could be written to and must not
	TakeUp    Action = "take-up"   // the term that its running primary belongs to
	Vacate    Action = "vacate"    // delete its own `leader`: no server of that term is left
	Keep      Action = "keep"      // maintenance: leave every server as it is
	Bootstrap Action = "bootstrap" // create the cluster
	Mend      Action = "mend"      // write records again that were deleted or overwritten
	Rebuild   Action = "rebuild"   // write all records anew: the store was emptied or restored
	Lead      Action = "lead"
	Follow    Action = "follow" // the holder of `leader`
	// FollowCluster is the part of each node of a standby cluster: to stream from the other cluster,
	// or from the node that does. No node is promoted.
	FollowCluster Action = "follow-cluster"
	Elect         Action = "elect"
	Resign        Action = "resign"     // give up the term
	Stand         Action = "stand"      // run as a fenced standby and wait
	StepAside     Action = "step-aside" // another agent has this node's name: stop the server, and leave the cluster alone
	Foreign       Action = "foreign"
	Wait          Action = "wait" // leave everything as it is
)

// Plan is the action and why.
type Plan struct {
	Action Action
	Why    string
}

// String is for people and tests.
func (p Plan) String() string { return string(p.Action) + ": " + p.Why }

func (v View) stopped() bool { return v.Process == pg.ProcessStopped || v.Process == pg.ProcessCrashed }

// trouble says why the node goes by nothing that the store says.
func (v View) trouble() string {
	if v.Unsaved {
		return v.StoreErr
	}
	return "the store does not answer (" + v.StoreErr + ")"
}

// Decide says what the node is to be.
func Decide(v View) Plan {
	if v.Role == pg.RolePrimary && !v.Office {
		return unwarranted(v)
	}
	if v.StoreErr != "" {
		if v.Office {
			return Plan{Lead, v.trouble() + ", and the write lease of this node's term is valid"}
		}
		if !v.Maintenance && v.Memory != "" && v.Data == DataPresent && !v.Creating && v.stopped() {
			return Plan{Stand, v.trouble() + ": reads can be served meanwhile"}
		}
		return Plan{Wait, v.trouble() + ": nothing is changed here until that is over"}
	}
	if v.Office && v.Mends {
		return Plan{Mend, "this node leads, and records that only the leader writes were deleted or damaged"}
	}
	if v.MayRebuild {
		return Plan{Rebuild, "the store has lost records, and by what the nodes remember this node is the recorded primary"}
	}
	if v.RecordsErr != "" {
		return Plan{Wait, v.RecordsErr}
	}
	if v.Namesake != "" && !v.Office {
		return Plan{StepAside, v.Namesake}
	}
	if v.Initialized == "" {
		return uninitialized(v)
	}
	if v.Memory != "" && v.Memory != v.Initialized && !v.Creating && v.SystemID == v.Memory {
		return Plan{Wait, fmt.Sprintf(
			"`initialize` says %.40q and this node belongs to system %s: the store is that of another cluster, or the record was overwritten; "+
				"point the node at its own store, or write %s back there", v.Initialized, v.Memory, v.Memory)}
	}
	if v.Data == DataPresent && v.SystemID != "" && v.SystemID != v.Initialized && !v.Creating {
		return Plan{Foreign, v.foreign()}
	}
	if v.Unrelated {
		return Plan{Wait, v.Forgotten}
	}
	if v.Forgotten != "" {
		if v.Leader == v.Name && !v.Office && (v.stopped() || v.Role == pg.RoleStandby) {
			// The copy came back within the time of a session that it knows, and which this
			// node goes on renewing.
			return Plan{Vacate, "`leader` is this node's in an older copy of the store, and no server of that term is left"}
		}
		if v.Office && v.Misled && !v.Served && !v.Maintenance {
			// It was away, and has become leader by a copy that named it the primary before the
			// others were there to say so.
			return Plan{Resign, "no client was admitted yet, and the store is stale: " + v.Forgotten}
		}
		return Plan{Wait, v.rebuilt(v.Forgotten)}
	}
	if !v.Records {
		return Plan{Wait, "the cluster's quorum and failover_state records are missing; nothing is done until they are restored"}
	}
	if v.Standby && (v.Office || !v.Maintenance) {
		return Plan{FollowCluster, "this is a standby cluster: it follows another one, and promotes no server"}
	}
	return member(v)
}

// rebuilt adds what keeps the records from being written anew.
func (v View) rebuilt(why string) string {
	if v.NoRebuild == "" {
		return why
	}
	return why + "; " + v.NoRebuild
}

// foreign says what a person can do with data that is not the cluster's.
func (v View) foreign() string {
	text := fmt.Sprintf("the data directory belongs to system %s, the cluster is system %s", v.SystemID, v.Initialized)
	if v.Memory == "" && v.Bootstrap && v.Existing {
		text = "another node has created the cluster: " + text
	}
	return text + "; to have this node join with a copy of the cluster's data, move the directory away; to keep the data in use, give it a cluster name of its own"
}

// unwarranted: the server accepts writes, and this node has no write lease for
// that. Only the store can give it one back.
func unwarranted(v View) Plan {
	trusted := v.StoreErr == "" && v.RecordsErr == "" && v.Records && v.Forgotten == "" &&
		v.SystemID != "" && v.SystemID == v.Initialized
	switch {
	case trusted && v.Mine && v.Serving:
		return Plan{TakeUp, "`leader` is this node's own holding, and its server runs as the primary of that term"}
	case trusted && v.MayReturn && v.Serving:
		return Plan{TakeUp, "there is no leader, and this node runs as the recorded primary"}
	case trusted && v.Mine && v.Silent:
		return Plan{Wait, "`leader` is this node's own holding, and its server does not say what it is: no other node leads until that expires"}
	case v.Maintenance && (!v.Deposed || v.Unrelated):
		return Plan{Keep, "maintenance is on: no server is started or stopped"}
	default:
		return Plan{Stop, "the server accepts writes and this node has no write lease"}
	}
}

func uninitialized(v View) Plan {
	switch {
	case v.Memory != "" && !v.Creating:
		return Plan{Wait, v.rebuilt(fmt.Sprintf("the store has no `initialize` record and this node belongs to system %s: "+
			"it was emptied, or is another one, and then the node is to be pointed at its own", v.Memory))}
	case v.Forgotten != "" && !v.Creating:
		return Plan{Wait, v.Forgotten}
	case v.Data == DataPresent && v.Bootstrap && v.Existing:
		return Plan{Bootstrap, "the cluster does not exist yet and this node may create it of the data that it has"}
	case v.Data == DataPresent && !v.Creating:
		return Plan{Wait, "there is no cluster yet, and the data directory is not empty: set bootstrap: true and bootstrap_from: existing to make the cluster of that data"}
	case v.Bootstrap || v.Creating:
		return Plan{Bootstrap, "the cluster does not exist yet and this node may create it"}
	default:
		return Plan{Wait, "the cluster does not exist yet; set bootstrap: true on the node that is to create it"}
	}
}

func member(v View) Plan {
	switch {
	case v.Office:
		return Plan{Lead, "this node holds the leader lock"}
	case v.Maintenance:
		return Plan{Keep, "maintenance is on: no server is started, stopped or turned"}
	case v.Mine && (v.stopped() || v.Role == pg.RoleStandby):
		return Plan{Vacate, "`leader` is this node's own holding, and no server of that term is left"}
	case v.Mine:
		return Plan{Wait, "`leader` is this node's own holding, and its server does not say what it is: no other node leads until that expires"}
	case v.Leader == v.Name:
		return Plan{Stand, "`leader` bears this node's name but not its session: waiting for it to expire"}
	case v.Leader != "" && v.Missed && v.InD:
		return Plan{Elect, v.Leader + " is the leader, and does not answer enough members"}
	case v.Leader != "":
		return Plan{Follow, v.Leader + " is the leader"}
	case v.InD:
		return Plan{Elect, "there is no leader"}
	case v.Data == DataPresent && !v.Creating:
		return Plan{Stand, "there is no leader, and this node is not a recorded member: it has no vote; bring back a node of the recorded quorum"}
	default:
		return Plan{Wait, "there is no leader to copy the data from"}
	}
}

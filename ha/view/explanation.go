package view

import (
	"github.com/pghad/pghad/pg"
)

// Explanation describes why a cluster is in its current state, for an operator who needs to
// understand it quickly. The JSON format is stable, like that of View.
type Explanation struct {
	Namespace string  `json:"namespace"`
	Cluster   string  `json:"cluster"`
	Verdict   Verdict `json:"verdict"`
	Health    Health  `json:"health"`
	// Locks lists the locks leader, epoch_manager and switchover/lock, whether or not they are
	// held.
	Locks []Lock `json:"locks"`
	// Term is the leader's term, or null if there is no leader.
	Term *Term `json:"term"`
	// Gate is "open" if the leader accepts client connections, and otherwise the reason why it does
	// not. It is "" if the leader has not reported yet.
	Gate string `json:"gate"`
	// Quorum is null before the cluster has been created.
	Quorum       *QuorumDetail   `json:"quorum"`
	Election     *ElectionDetail `json:"election"` // null if there has been none
	Switchover   *Switchover     `json:"switchover"`
	Maintenance  *Maintenance    `json:"maintenance"`
	Data         *Data           `json:"data,omitempty"` // see View
	Nodes        []NodeStatus    `json:"nodes"`          // every node in any record, sorted by name
	LogicalSlots []LogicalSlot   `json:"logical_slots"`  // see View
	Problems     []string        `json:"problems"`
	// CodedProblems has the same entries as Problems, with their codes.
	CodedProblems []pg.Warning `json:"coded_problems"`
}

// Lock describes a lock. Holder is "" if the lock is free.
type Lock struct {
	Name    string `json:"name"`
	Holder  string `json:"holder"`
	Session string `json:"session"`
	Token   uint64 `json:"token"` // the fencing token
}

// Term is the period in which one node is the leader.
type Term struct {
	ID       uint64      `json:"id"`
	Primary  string      `json:"primary"`
	Timeline pg.Timeline `json:"timeline"`
	Since    string      `json:"since"` // RFC 3339, on the primary's clock
}

// QuorumDetail extends Quorum with the numbers that determine the required votes.
type QuorumDetail struct {
	Quorum
	Nodes  int `json:"nodes"`  // the members plus the primary
	Copies int `json:"copies"` // copies of each acknowledged commit
	// Streaming lists the members that are streaming from the leader.
	Streaming []string `json:"streaming"`
}

// ElectionDetail extends Election with the status of the nodes that have not voted.
type ElectionDetail struct {
	Election
	Needed  int          `json:"votes_needed"` // does not apply if the recorded primary votes
	Why     string       `json:"why"`          // the result of the votes so far
	Waiting []NodeStatus `json:"waiting"`      // nodes that have yet to vote
	Report  *Report      `json:"report"`       // how the winner was chosen; null without a winner
}

// NodeStatus is the status that a node reports.
type NodeStatus struct {
	Node        string `json:"node"`
	Present     bool   `json:"present"` // the agent is publishing its status
	Alive       bool   `json:"alive"`   // PostgreSQL is running
	Leader      bool   `json:"leader"`  // holds the leader lock
	Role        string `json:"role"`
	State       string `json:"state"`
	Quorum      string `json:"quorum"` // see Node.Quorum
	Pledge      uint64 `json:"pledge"`
	NoFailover  bool   `json:"nofailover"`
	NoSync      bool   `json:"nosync"`
	Maintenance bool   `json:"maintenance"` // has confirmed maintenance mode
	Why         string `json:"why"`
	Since       string `json:"since"` // see Node.Since
	// Away describes the absence of a node whose agent is not publishing its status. It is "" for
	// other nodes.
	Away    string `json:"away"`
	Zone    string `json:"zone,omitempty"`
	Surplus bool   `json:"surplus,omitempty"` // see Node.Surplus
}

// Report describes how the winner of an election was chosen.
type Report struct {
	Opened  string   `json:"opened"`
	Manager string   `json:"manager"` // the node that started the election
	Cause   string   `json:"cause"`   // a stable code, such as "no-leader", "missed" or "operator"
	Why     string   `json:"why"`
	Choice  string   `json:"choice"` // a stable code, such as "most-advanced"
	Because string   `json:"because"`
	Needed  int      `json:"votes_needed"`
	By      string   `json:"by"` // the operator who forced the result
	Ballots []Ballot `json:"ballots"`
}

// Ballot is the election result for one node.
type Ballot struct {
	Node     string      `json:"node"`
	Timeline pg.Timeline `json:"timeline"`
	LSN      pg.LSN      `json:"lsn"`
	Priority int         `json:"priority"`
	Verdict  string      `json:"verdict"` // a stable code, such as "chosen", "behind" or "priority"
}

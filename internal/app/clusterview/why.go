package clusterview

import (
	"slices"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/pg"
)

// Explanation describes why a cluster is in its current state, for an operator who needs to
// understand it quickly. The JSON format is stable, like that of View.
type Explanation struct {
	Namespace string               `json:"namespace"`
	Cluster   string               `json:"cluster"`
	Verdict   clusterstate.Verdict `json:"verdict"`
	Health    clusterstate.Health  `json:"health"`
	// Locks lists the locks leader, epoch_manager and switchover/lock, whether or not they are
	// held.
	Locks []Lock `json:"locks"`
	// Term is the leader's term, or null if there is no leader.
	Term *Term `json:"term"`
	// Gate is "open" if the leader accepts client connections, and otherwise the reason why it does
	// not. It is "" if the leader has not reported yet.
	Gate string `json:"gate"`
	// Quorum is null before the cluster has been created.
	Quorum       *QuorumDetail              `json:"quorum"`
	Election     *ElectionDetail            `json:"election"` // null if there has been none
	Switchover   *Switchover                `json:"switchover"`
	Maintenance  *Maintenance               `json:"maintenance"`
	Data         *Data                      `json:"data,omitempty"` // see View
	Nodes        []NodeStatus               `json:"nodes"`          // every node in any record, sorted by name
	LogicalSlots []clusterstate.LogicalSlot `json:"logical_slots"`  // see View
	Problems     []string                   `json:"problems"`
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

// Explain creates an Explanation from the records.
func Explain(namespace, cluster string, reading clusterstate.Reading) Explanation {
	reading.Cluster = withConfigKeys(reading.Cluster)
	records := reading.Cluster
	e := Explanation{
		Namespace: namespace,
		Cluster:   cluster,
		Locks: []Lock{
			buildLock("leader", records.Leader),
			buildLock("epoch_manager", records.EpochManager),
			buildLock("switchover/lock", records.SwitchoverLock),
		},
		Quorum:       buildQuorumDetail(records),
		Switchover:   buildSwitchover(records),
		Maintenance:  buildMaintenance(records),
		Data:         buildData(records),
		Nodes:        []NodeStatus{},
		LogicalSlots: clusterstate.LogicalSlots(records),
		Verdict:      reading.Judge(),
		Health:       reading.Health(),
	}
	e.Problems, e.CodedProblems = problems(records, reading.Problems...)
	for _, name := range clusterstate.Nodes(records) {
		e.Nodes = append(e.Nodes, buildNodeStatus(reading, name, e.Verdict))
	}
	e.Election = buildElectionDetail(reading, e.Nodes)
	if term, err := clusterstate.CurrentTerm(records); err == nil {
		e.Term = &Term{ID: term.ID, Primary: term.Primary, Timeline: term.Timeline, Since: term.At}
		if report, ok := clusterstate.LeaderReport(records); ok {
			e.Gate = report.Gate
		}
	}
	return e
}

func buildLock(name string, lock record.Lock) Lock {
	return Lock{Name: name, Holder: lock.Holder, Session: string(lock.Session), Token: token(lock.Created)}
}

func token(r dcs.Revision) uint64 { return uint64(r) }

func buildQuorumDetail(records record.Cluster) *QuorumDetail {
	q := buildQuorum(records)
	if q == nil {
		return nil
	}
	recorded := records.Quorum.Value.Config
	a := &QuorumDetail{Quorum: *q, Nodes: len(recorded.D()), Copies: recorded.W(), Streaming: []string{}}
	if report, ok := clusterstate.LeaderReport(records); ok {
		a.Tracker = report.Tracker
	}
	for _, m := range clusterstate.Streaming(records) {
		a.Streaming = append(a.Streaming, m.Node)
	}
	return a
}

func buildNodeStatus(reading clusterstate.Reading, name string, verdict clusterstate.Verdict) NodeStatus {
	n := buildNode(reading, name, verdict)
	return NodeStatus{
		Node: n.Name, Present: n.Present, Alive: n.Alive, Leader: n.Leader, Role: n.Role, State: n.State,
		Quorum: n.Quorum, Pledge: n.Pledge, NoFailover: n.NoFailover, NoSync: n.NoSync, Maintenance: n.Maintenance, Why: n.Why,
		Since: n.Since, Away: n.Away, Zone: n.Zone, Surplus: n.Surplus,
	}
}

func buildElectionDetail(reading clusterstate.Reading, nodes []NodeStatus) *ElectionDetail {
	built := buildElection(reading.Cluster)
	if built == nil {
		return nil
	}
	recorded := reading.Quorum.Value
	a := &ElectionDetail{Election: *built, Waiting: []NodeStatus{}, Report: buildReport(reading.Failover.Value.Report), Why: reading.Outcome()}
	if recorded.Version > 0 {
		a.Needed = recorded.R()
	}
	for _, name := range a.Missing {
		if i := slices.IndexFunc(nodes, func(w NodeStatus) bool { return w.Node == name }); i >= 0 {
			a.Waiting = append(a.Waiting, nodes[i])
		} else {
			a.Waiting = append(a.Waiting, NodeStatus{Node: name, Role: "unknown", State: "absent"})
		}
	}
	return a
}

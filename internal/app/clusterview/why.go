package clusterview

import (
	"slices"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
)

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
	}
	e.Verdict, e.Health = assess(reading)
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

func buildLock(name string, lock stored.Lock) Lock {
	return Lock{Name: name, Holder: lock.Holder, Session: string(lock.Session), Token: token(lock.Created)}
}

func token(r dcs.Revision) uint64 { return uint64(r) }

func buildQuorumDetail(records stored.Cluster) *QuorumDetail {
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
	a := &ElectionDetail{
		Election: *built,
		Waiting:  []NodeStatus{},
		Report:   buildReport(reading.Failover.Value.Report),
		Why:      reading.Outcome(),
	}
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

package inspect

import (
	"slices"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
)

// Explain creates the result of pghad why from the records.
func Explain(namespace, cluster string, reading clusterstate.Reading) view.Explanation {
	reading.Cluster = withConfigKeys(reading.Cluster)
	records := reading.Cluster
	e := view.Explanation{
		Namespace: namespace,
		Cluster:   cluster,
		Locks: []view.Lock{
			buildLock("leader", records.Leader),
			buildLock("epoch_manager", records.EpochManager),
			buildLock("switchover/lock", records.SwitchoverLock),
		},
		Quorum:       buildQuorumDetail(records),
		Switchover:   buildSwitchover(records),
		Maintenance:  buildMaintenance(records),
		Data:         buildData(records),
		Nodes:        []view.NodeStatus{},
		LogicalSlots: clusterstate.LogicalSlots(records),
	}
	e.Verdict, e.Health = Assess(reading)
	e.Problems, e.CodedProblems = Problems(records, reading.Problems...)
	for _, name := range clusterstate.Nodes(records) {
		e.Nodes = append(e.Nodes, buildNodeStatus(reading, name, e.Verdict))
	}
	e.Election = buildElectionDetail(reading, e.Nodes)
	if term, err := clusterstate.CurrentTerm(records); err == nil {
		e.Term = &view.Term{ID: term.ID, Primary: term.Primary, Timeline: term.Timeline, Since: term.At}
		if report, ok := clusterstate.LeaderReport(records); ok {
			e.Gate = report.Gate
		}
	}
	return e
}

func buildLock(name string, lock stored.Lock) view.Lock {
	return view.Lock{Name: name, Holder: lock.Holder, Session: string(lock.Session), Token: token(lock.Created)}
}

func token(r dcs.Revision) uint64 { return uint64(r) }

func buildQuorumDetail(records stored.Cluster) *view.QuorumDetail {
	q := buildQuorum(records)
	if q == nil {
		return nil
	}
	recorded := records.Quorum.Value.Config
	a := &view.QuorumDetail{Quorum: *q, Nodes: len(recorded.D()), Copies: recorded.W(), Streaming: []string{}}
	if report, ok := clusterstate.LeaderReport(records); ok {
		a.Tracker = report.Tracker
	}
	for _, m := range clusterstate.Streaming(records) {
		a.Streaming = append(a.Streaming, m.Node)
	}
	return a
}

func buildNodeStatus(reading clusterstate.Reading, name string, verdict clusterstate.Verdict) view.NodeStatus {
	n := buildNode(reading, name, verdict)
	return view.NodeStatus{
		Node: n.Name, Present: n.Present, Alive: n.Alive, Leader: n.Leader, Role: n.Role, State: n.State,
		Quorum: n.Quorum, Pledge: n.Pledge, NoFailover: n.NoFailover, NoSync: n.NoSync, Maintenance: n.Maintenance, Why: n.Why,
		Since: n.Since, Away: n.Away, Zone: n.Zone, Surplus: n.Surplus,
	}
}

func buildElectionDetail(reading clusterstate.Reading, nodes []view.NodeStatus) *view.ElectionDetail {
	built := buildElection(reading.Cluster)
	if built == nil {
		return nil
	}
	recorded := reading.Quorum.Value
	a := &view.ElectionDetail{
		Election: *built,
		Waiting:  []view.NodeStatus{},
		Report:   Report(reading.Failover.Value.Report),
		Why:      reading.Outcome(),
	}
	if recorded.Version > 0 {
		a.Needed = recorded.R()
	}
	for _, name := range a.Missing {
		if i := slices.IndexFunc(nodes, func(w view.NodeStatus) bool { return w.Node == name }); i >= 0 {
			a.Waiting = append(a.Waiting, nodes[i])
		} else {
			a.Waiting = append(a.Waiting, view.NodeStatus{Node: name, Role: "unknown", State: "absent"})
		}
	}
	return a
}

// Report converts the report of an election. It returns nil for nil.
func Report(r *record.Report) *view.Report {
	if r == nil {
		return nil
	}
	built := &view.Report{
		Opened: r.Opened, Manager: r.Manager, Cause: r.Cause, Why: r.Why, Choice: r.Choice, Because: r.Because,
		Needed: r.Needed, By: r.By, Ballots: []view.Ballot{},
	}
	for _, b := range r.Ballots {
		built.Ballots = append(built.Ballots, view.Ballot{
			Node: b.Member.Node, Timeline: b.Position.Timeline, LSN: b.Position.LSN, Priority: b.Priority, Verdict: b.Verdict,
		})
	}
	return built
}

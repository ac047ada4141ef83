package inspect

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/configkey"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
)

// StandbyLeader is the role of the node in a standby cluster that streams from the source cluster.
const StandbyLeader = "standby_leader"

// Witness is the role of a node that stores only WAL. It has that role even while it is down.
const Witness = "witness"

// Values of Node.Quorum.
const (
	InQuorumPrimary = "primary" // the recorded primary
	InQuorumMember  = "member"
	// OldIncarnation means that the quorum contains an earlier incarnation of the node. The current
	// incarnation does not count.
	OldIncarnation = "former life"
	NotCounted     = ""
)

// View creates the result of pghad list from the records.
func View(namespace, cluster string, reading clusterstate.Reading) view.View {
	reading.Cluster = withConfigKeys(reading.Cluster)
	records := reading.Cluster
	v := view.View{
		Namespace:    namespace,
		Cluster:      cluster,
		SystemID:     records.Initialize.Value,
		Leader:       records.Leader.Holder,
		Timeline:     records.Timeline.Value,
		Quorum:       buildQuorum(records),
		Election:     buildElection(records),
		Switchover:   buildSwitchover(records),
		Maintenance:  buildMaintenance(records),
		Data:         buildData(records),
		Nodes:        []view.Node{},
		LogicalSlots: clusterstate.LogicalSlots(records),
	}
	v.Verdict, v.Health = Assess(reading)
	v.Problems, v.CodedProblems = Problems(records, reading.Problems...)
	if term, err := clusterstate.CurrentTerm(records); err == nil {
		v.Term = term.ID
		v.Timeline = term.Timeline
	} else {
		v.Why = why(records, err)
	}
	if report, ok := clusterstate.LeaderReport(records); ok {
		v.Gate = report.Gate
		if v.Quorum != nil {
			v.Quorum.Tracker = report.Tracker
		}
	}
	if records.Follows() {
		v.Source = records.Status.Value.Source
	}
	for _, name := range clusterstate.Nodes(records) {
		v.Nodes = append(v.Nodes, buildNode(reading, name, v.Verdict))
	}
	return v
}

// withConfigKeys replaces library field names in the nodes' messages with the corresponding
// configuration keys.
func withConfigKeys(records stored.Cluster) stored.Cluster {
	records.Members = slices.Clone(records.Members)
	for i := range records.Members {
		info := &records.Members[i].Value
		info.Why = configkey.InKeys(info.Why)
		info.Warnings = slices.Clone(info.Warnings)
		for k, warning := range info.Warnings {
			info.Warnings[k] = configkey.InKeys(warning)
		}
	}
	return records
}

// Problems lists unreadable records, agents that need an operator's attention, the nodes' warnings,
// and the reader's own findings. The results are never nil.
func Problems(records stored.Cluster, own ...pg.Warning) (texts []string, coded []pg.Warning) {
	if records.Departed != "" { // The nodes' warnings would be about the missing primary.
		advice := adviceAfterLeave(records)
		return []string{advice}, warn.UnreadableRecord.Each(advice)
	}
	coded = []pg.Warning{}
	for _, err := range slices.Concat(records.Errs, records.Ignored, []error{records.SwitchoverErr}) {
		if err != nil {
			coded = append(coded, warn.UnreadableRecord.Newf("%v", err))
		}
	}
	for _, duplicate := range records.Namesakes {
		coded = append(coded, warn.DuplicateNode.Newf("%s", duplicate))
	}
	for _, h := range records.Members {
		for i, text := range h.Value.Warnings {
			code := warn.Other
			if i < len(h.Value.WarningCodes) {
				code = cmp.Or(warn.Code(h.Value.WarningCodes[i]), code)
			}
			failsToArchive := code == warn.Archive && h.Name == records.Leader.Holder && h.Value.ArchiveProblem != ""
			if inHealth := failsToArchive || code == warn.CannotStart; !inHealth {
				coded = append(coded, code.Newf("%s: %s", h.Name, text))
			}
		}
	}
	coded = append(append(coded, warn.NodeDown.Each(missingAgents(records)...)...), own...)
	_, texts = warn.Split(coded)
	return append([]string{}, texts...), coded
}

// missingAgents lists the nodes whose servers are streaming from the leader but whose agents are
// not publishing to the store.
func missingAgents(records stored.Cluster) (texts []string) {
	status, ok := clusterstate.LeaderReport(records)
	if !ok {
		return nil
	}
	nodes := append(clusterstate.Nodes(records), records.Removed()...)
	for _, s := range records.Replics.Value.Senders {
		// Any name with a dot parses as a member, such as that of a systemd unit for pg_receivewal.
		m, err := quorum.ParseMember(s.Name)
		if err != nil || !slices.Contains(nodes, m.Node) {
			continue
		}
		if _, reports := records.Member(m.Node); !reports {
			texts = append(texts, fmt.Sprintf("%s: PostgreSQL is streaming from %s, but the agent is not reporting to the store: "+
				"it is stopped, cannot reach the store, or is denied access; run pghad check on that host", m.Node, status.Leader))
		}
	}
	return texts
}

func why(records stored.Cluster, err error) string {
	switch {
	case records.Departed != "":
		return "the cluster has ended"
	case len(records.Errs) > 0:
		return "some records are unreadable"
	case clusterstate.PrimaryAheadOfStore(records) != "":
		return clusterstate.PrimaryAheadOfStore(records) + " is still the primary, but the store is stale; see pghad rebuild-records"
	case len(clusterstate.NodesAheadOfStore(records)) > 0:
		return "the store is stale (nodes have seen newer records); see pghad rebuild-records"
	case records.Follows():
		return "this is a standby cluster"
	case !records.Initialize.Exists() && !records.Quorum.Exists():
		return "the cluster has not been created or restored yet"
	}
	return err.Error()
}

func buildQuorum(records stored.Cluster) *view.Quorum {
	recorded := records.Quorum.Value
	if recorded.Version == 0 || records.Follows() {
		return nil
	}
	q := &view.Quorum{
		Version: recorded.Version,
		Mode:    string(recorded.Mode),
		Primary: view.Member(recorded.Primary),
		Members: []view.Member{},
		K:       recorded.K,
		Votes:   recorded.R(),

		Inherited:     recorded.Inherited,
		AwaitsReplica: recorded.AwaitReplica && records.Status.Value.LacksStandbys,
	}
	for _, m := range recorded.Members {
		q.Members = append(q.Members, view.Member(m))
	}
	q.ManualFailover = clusterstate.ManualFailover(records)
	if info, there := records.Member(recorded.Primary.Node); there && recorded.Deposable {
		q.Silence = time.Duration(info.Silence).String()
	}
	return q
}

func buildElection(records stored.Cluster) *view.Election {
	state := records.Failover.Value
	if state.ID == 0 {
		return nil
	}
	e := &view.Election{
		ID:      state.ID,
		Phase:   string(state.Phase),
		Open:    state.Open(),
		Manager: state.Manager,
		Winner:  state.Winner.Node,
		Reason:  state.Reason,
		Votes:   []view.Vote{},
		Missing: []string{},
	}
	if h := state.Handover; h != nil {
		e.Handover = &view.Handover{From: h.From.Node, Timeline: h.Position.Timeline, LSN: h.Position.LSN}
	}
	for _, vote := range records.ValidVotes() {
		e.Votes = append(e.Votes, view.Vote{
			Node:        vote.Member.Node,
			Timeline:    vote.Position.Timeline,
			LSN:         vote.Position.LSN,
			HasPosition: vote.HasPosition,
			Priority:    vote.Priority,
			MayWin:      vote.MayWin,
		})
	}
	for _, m := range clusterstate.MissingVotes(records) {
		e.Missing = append(e.Missing, m.Node)
	}
	return e
}

func buildSwitchover(records stored.Cluster) *view.Switchover {
	phase := records.SwitchoverState.Value
	request := records.Switchover.Value
	if phase == record.SwitchoverNone {
		return nil
	}
	s := &view.Switchover{
		ID:     request.ID,
		Phase:  string(phase),
		Open:   phase.Open(),
		From:   request.Hostname,
		To:     request.Destination,
		Target: request.Target.Node,
		By:     request.By,
		At:     request.At,
		Term:   request.Term,
		Next:   request.Next,
		Reason: request.Reason,
	}
	s.Outdated = phase == record.SwitchoverFailed && termBeganAfter(records.History.Value, request)
	if !request.Due.IsZero() {
		s.Due = request.Due.UTC().Format(time.RFC3339)
		s.Tolerance = clusterstate.SwitchoverTolerance(request).String()
	}
	return s
}

// termBeganAfter reports whether a term began after a switchover, other than to roll it back.
func termBeganAfter(history stored.History, request stored.Switchover) bool {
	if len(history) == 0 {
		return false
	}
	last := history[len(history)-1]
	if request.Term > 0 {
		return last.ID > max(request.Term, request.Next) && last.Cause != stored.CauseRolledBack
	}
	// The switchover never started, so it belongs to no term.
	started, err := time.Parse(time.RFC3339, last.At)
	if err != nil {
		return false
	}
	requested, err := time.Parse(time.RFC3339, request.At)
	if err != nil {
		return false
	}
	return started.After(requested) && started.After(request.Due)
}

func buildMaintenance(records stored.Cluster) *view.Maintenance {
	m := records.Maintenance
	if !m.On() {
		return nil
	}
	built := &view.Maintenance{
		Mode:    string(m.Mode.Value),
		Leaving: m.Mode.Value == record.MaintenanceLeaving,
		Since:   m.Since.Value,
		Primary: m.Master.Value,
		Waiting: []string{},
	}
	for _, h := range records.Members {
		if !h.Value.Maintenance {
			built.Waiting = append(built.Waiting, h.Name)
		}
	}
	return built
}

func buildNode(reading clusterstate.Reading, name string, verdict clusterstate.Verdict) view.Node {
	records := reading.Cluster
	info, present := records.Member(name)
	n := view.Node{
		Name:            name,
		Present:         present,
		Leader:          records.Leader.Held() && records.Leader.Holder == name,
		Role:            "unknown",
		State:           "absent",
		Alive:           slices.Contains(records.Alive, name),
		Timeline:        info.Timeline,
		Received:        info.Received,
		Replayed:        info.Replayed,
		Quorum:          membership(records.Quorum.Value, name, info.Incarnation),
		Incarnation:     info.Incarnation,
		Pledge:          info.Pledge,
		Why:             info.Why,
		Since:           clusterstate.Time(info.Since),
		Maintenance:     info.Maintenance,
		ConnURL:         info.ConnURL,
		APIURL:          info.APIURL,
		Upstream:        info.Upstream,
		Priority:        info.Priority,
		NoFailover:      info.NoFailover,
		NoSync:          info.NoSync,
		Tags:            info.Tags.Map(),
		Progress:        info.Progress,
		Restart:         info.ScheduledRestart,
		Pending:         append([]string{}, info.Pending...),
		ProtectsCommits: info.ProtectsCommits,
		Warm:            info.Warm,
		ServerVersion:   info.Server,
		Version:         info.Version,
	}
	if present {
		n.Role = cmp.Or(info.Role, "unknown")
		n.State = cmp.Or(info.State, "unknown")
	}
	if records.Follows() && records.StandbyLeader.Holder == name {
		n.Role = StandbyLeader
	}
	if clusterstate.IsWitness(records, name) {
		n.Role = Witness
	}
	n.Zone = clusterstate.Zones(records)[name]
	mayBeMember := n.State == "streaming" && !n.NoSync && info.Tags.ReplicateFrom == ""
	n.Surplus = n.Quorum == NotCounted && mayBeMember && isZoneFull(records, n.Zone)
	if host, port, err := info.Address(); err == nil {
		n.Host = net.JoinHostPort(host, strconv.Itoa(port))
	}
	if info.Role == "primary" {
		n.Flushed = pg.LSN(info.XlogLSN)
	}
	addReport(&n, records)
	probeErr := reading.ProbeError(name)
	unreachable := (n.State == "streaming" || n.State == "running") && probeErr != ""
	// The record of a failed primary outlasts the election that replaces it.
	if isReplaced := info.Pledge < records.Failover.Value.ID && !n.Leader; isReplaced && info.Role == "primary" {
		n.State = "unknown"
	}
	if n.Leader { // The verdict decides for the leader.
		unreachable = verdict.Code == clusterstate.Unreachable
	}
	if unreachable {
		n.State = "unreachable"
		if n.Why == "" && probeErr != "" {
			server := "PostgreSQL"
			if clusterstate.IsWitness(records, name) {
				server = "the witness"
			}
			n.Why = server + " is not reachable from this host: " + probeErr
			n.Since = ""
		}
	}
	return n
}

// isZoneFull reports whether the quorum has as many nodes of a zone as the layout allows.
func isZoneFull(records stored.Cluster, zone string) bool {
	layout := clusterstate.Layout(records)
	recorded := records.Quorum.Value
	members := slices.DeleteFunc(recorded.D(), func(m quorum.Member) bool {
		return !slices.Contains(layout.In(zone), m.Node)
	})
	return recorded.Mode == quorum.ModeQuorum && !records.Follows() && len(members) >= layout.Limit(zone)
}

// addReport adds the leader's information about a node.
func addReport(n *view.Node, records stored.Cluster) {
	if report, ok := clusterstate.LeaderReport(records); ok && !n.Leader {
		status := report.Nodes[n.Name]
		n.Sync = status.Sync
		n.LagSeconds = int(time.Duration(status.LagTime).Seconds())
	}
	if lag, known := clusterstate.Lag(records, n.Name); known {
		n.Lag = &lag
	}
	if away, ok := clusterstate.AbsenceOf(records, n.Name); ok {
		n.LastSeen = clusterstate.Time(away.Seen)
		n.Away = away.String()
		n.HeldWAL = away.HeldWAL
		n.SlotLost = clusterstate.Time(away.SlotLost)
	}
}

// membership returns the quorum membership of the given incarnation of a node.
func membership(recorded stored.Quorum, name, incarnation string) string {
	if recorded.Version == 0 {
		return NotCounted
	}
	result := NotCounted
	for _, m := range recorded.D() {
		switch {
		case m.Node != name:
		case incarnation != "" && m.Incarnation != incarnation:
			if result == NotCounted {
				result = OldIncarnation
			}
		case m == recorded.Primary:
			return InQuorumPrimary
		default:
			result = InQuorumMember
		}
	}
	return result
}

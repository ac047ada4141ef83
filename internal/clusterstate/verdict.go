package clusterstate

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/decide/election"
	"github.com/pghad/pghad/internal/decide/switchover"
	"github.com/pghad/pghad/internal/stored"
)

//nolint:revive // Package view documents these types.
type (
	Verdict     = view.Verdict
	Health      = view.Health
	LogicalSlot = view.LogicalSlot
)

// Verdict codes; see package view.
const (
	Accepting   = view.Accepting
	Stalled     = "stalled"
	Full        = "full"
	Refusing    = "refusing"
	Unreachable = "unreachable"
	Closed      = "closed"
	Unreported  = "unreported"
	Switching   = "switching"
	Won         = "won"
	Electing    = "electing"
	Leaderless  = "nobody"
	Restored    = "restored"
	Disagree    = "disagree"
	Unreadable  = "unreadable"
	Missing     = "missing"
)

// recovery is the record.Progress.How value of a server in crash recovery.
const recovery = "recovery"

// Judge returns the verdict on whether clients can write.
func (r Reading) Judge() Verdict {
	if !r.Stale.IsZero() {
		return r.withoutStore()
	}
	if r.Abandoned {
		return Verdict{
			Code: Unreported, Text: "Write status unknown: no agent was seen renewing its session in the store, so the records may be out of date.",
			Details: []string{r.lastReport(r.Quorum.Value.Primary.Node), "Check that the hosts are running and can reach the store."},
		}
	}
	if r.Follows() {
		v := StandbyClusterVerdict(r.Cluster)
		v.Details = append(v.Details, r.extraDetails(v, true)...)
		return v
	}
	term, err := CurrentTerm(r.Cluster)
	var v Verdict
	if err == nil {
		v = r.withLeader(term)
	} else {
		v = r.withoutLeader(err)
		v.Details = append(v.Details, r.noDataHint()...)
	}
	if outage := r.LastingOutage(); outage.Lasts() && v.Code != Accepting && v.Code != Switching {
		v.Since = Time(outage.From)
		v.Details = append(v.Details, sentence(strings.TrimSuffix("Writes stopped at "+v.Since+": "+outage.Why, ": ")))
	}
	if v.Code == Stalled && r.Status.Value.ProtectsCommits {
		v.Details = append(v.Details, "Waiting commits cannot be canceled or terminated, so they can fill every connection slot. "+
			"They finish when a standby confirms them, or with a single copy after sudo pghad edit-config --set strict=false.")
	}
	v.Details = append(v.Details, r.extraDetails(v, err == nil)...)
	if v.Details == nil {
		v.Details = []string{}
	}
	names := ShortNames(r.Cluster)
	for i, detail := range v.Details {
		v.Details[i] = names.Replace(detail)
	}
	return v
}

// withoutStore returns the verdict of a node that cannot reach the store. In that case only the
// primary itself knows whether it accepts writes.
func (r Reading) withoutStore() Verdict {
	v := Verdict{
		Code: Unreported, Since: Time(r.Stale), Text: "Write status unknown: this node cannot reach the store.",
		Details: []string{fmt.Sprintf("This node last read the store at %s.", Time(r.Stale))},
	}
	switch {
	case r.ServingPrimary != "" && r.WritesRefused != "":
		refusing := refusingVerdict(r.ServingPrimary, r.WritesRefused)
		v.Code = refusing.Code
		v.Since = ""
		v.Text = refusing.Text
		v.Details = append(refusing.Details, v.Details...)
	case r.Outage.Lasts():
		v.Code = Closed
		v.Since = Time(r.Outage.From)
		v.Text = fmt.Sprintf("Not accepting writes: they stopped at %s on %s, the last known primary, which cannot reach the store.", v.Since, r.Quorum.Value.Primary.Node)
		v.Details = slices.Concat(reasonOf(r.Outage), v.Details, []string{"Only a node that can reach the store can have taken over."})
	case r.ServingPrimary != "":
		v.Code = Accepting
		v.Text = fmt.Sprintf("Accepting writes. Primary: %s, which is running without the store.", r.ServingPrimary)
	}
	return v
}

func reasonOf(outage stored.Outage) []string {
	if outage.Why == "" {
		return nil
	}
	return []string{"Reason: " + sentence(outage.Why)}
}

// withLeader returns the verdict for a cluster that has a leader.
func (r Reading) withLeader(term stored.Term) Verdict {
	primaryText := fmt.Sprintf("primary %s (timeline %s)", term.Primary, term.Timeline)
	recorded := r.Quorum.Value
	asked := r.Switchover.Value
	report, reported := LeaderReport(r.Cluster)
	leader, present := r.Member(term.Primary)
	lost, since := DisconnectedReplicas(r.Cluster)
	streaming := Streaming(r.Cluster)
	reportsRecovery := leader.Progress != nil && leader.Progress.How == recovery
	switch {
	case r.SwitchoverState.Value == record.SwitchoverStopping && asked.Term == term.ID:
		return Verdict{Code: Switching, Text: fmt.Sprintf(
			"Writes are paused for a switchover from %s to %s. If the switchover fails, the old primary resumes.", asked.Hostname, cmp.Or(asked.Target.Node, "another node"))}
	case present && leader.State != stateRunning && reportsRecovery:
		return Verdict{
			Code: Closed, Since: Time(leader.Since), Text: "Not accepting writes yet: " + primaryText + " is in crash recovery.",
			Details: []string{r.nodeStatus(term.Primary)},
		}
	case len(lost) > 0:
		v := Verdict{
			Code: Unreachable, Since: Time(since), Text: fmt.Sprintf("Probably not accepting writes: %s has stopped sending WAL to %s.", primaryText, strings.Join(lost, ", ")),
			Details: []string{r.lastReport(term.Primary)},
		}
		if !r.Maintenance.On() {
			v.Details = append(v.Details, "Unless "+term.Primary+" returns, another node will be elected when its leader lock expires.")
		}
		return v
	case !reported || report.Gate == "":
		return Verdict{Code: Unreported, Since: term.At, Text: "Write status unknown: " + primaryText + " has not published its status yet."}
	case present && leader.State == stateUnknown:
		return Verdict{
			Code: Unreachable, Since: Time(leader.Since), Text: "Write status unknown: PostgreSQL on " + primaryText + " is not responding to its agent.",
			Details: []string{r.nodeStatus(term.Primary)},
		}
	case report.Gate != "open", present && leader.State != "" && leader.State != stateRunning:
		v := Verdict{Code: Closed, Since: cmp.Or(Time(leader.Since), term.At), Text: "Not accepting writes yet: " + primaryText + " has not opened client access."}
		if report.Gate == "open" {
			v.Text = fmt.Sprintf("Not accepting writes: PostgreSQL on %s is %s.", primaryText, leader.State)
			v.Details = []string{r.nodeStatus(term.Primary)}
		} else {
			v.Details = []string{"Reason: " + sentence(strings.TrimPrefix(report.Gate, "closed: "))}
			v.Details = append(v.Details, r.startReplicaHint()...)
		}
		return v
	case r.Probes.failure(term.Primary) != "" && !r.Probes.Inconclusive():
		return Verdict{
			Code: Unreachable, Text: fmt.Sprintf("Write status unknown: PostgreSQL on %s is not reachable from %s.", primaryText, cmp.Or(r.Probes.By, "this host")),
			Details: []string{sentence(r.Probes.failure(term.Primary)), r.lastReport(term.Primary)},
		}
	case recorded.Version == 0:
		return Verdict{Code: Disagree, Text: "Probably accepting writes on " + primaryText + ", but the quorum record is missing."}
	case report.LacksStandbys:
		return Verdict{
			Code: Stalled, Text: "Commits are blocked: " + primaryText + " has too few synchronous standbys.",
			Details: append([]string{"Commits wait for " + cmp.Or(formerStandbys(recorded.Config), FirstReplica) + ". Reads still work."}, r.startReplicaHint()...),
		}
	case len(streaming) < recorded.K:
		return Verdict{
			Code: Stalled, Since: r.stalledSince(streaming), Text: "Commits are blocked: " + primaryText + " has too few synchronous standbys.",
			Details: append([]string{
				fmt.Sprintf("Commits wait for %s; currently streaming: %s. Reads still work.", anyOf(recorded.K, recorded.Members), cmp.Or(Names(streaming), "none")),
			}, r.startReplicaHint()...),
		}
	}
	if reachable := r.reachable(streaming); len(reachable) < recorded.K {
		return Verdict{
			Code: Stalled, Text: "Commits are probably blocked: " + primaryText + " cannot reach enough synchronous standbys.",
			Details: []string{fmt.Sprintf("Commits wait for %s; currently reachable: %s.", anyOf(recorded.K, recorded.Members), cmp.Or(Names(reachable), "none"))},
		}
	}
	// A fault of the primary's own comes first, because it may still cause a failover.
	if report.WritesRefused != "" && report.CannotCommit == report.WritesRefused && !leader.NoRoom {
		return refusingVerdict(term.Primary, report.WritesRefused)
	}
	if report.CannotCommit != "" && !leader.NoRoom {
		return Verdict{
			Code: Stalled, Text: "Commits are blocked: " + primaryText + " cannot commit.",
			Details: []string{"Reason: " + sentence(report.CannotCommit)},
		}
	}
	if leader.NoRoom {
		return Verdict{
			Code: Full, Since: Time(leader.Since), Text: "Writes that need disk space are failing: the disk of " + primaryText + " is full.",
			Details: []string{r.nodeStatus(term.Primary)},
		}
	}
	if leader.CommitBlocked {
		return Verdict{
			Code: Stalled, Text: "Commits are blocked: " + primaryText + " is waiting for " + WaitsFor(recorded.Config) + ".",
			Details: []string{"With synchronous_commit = remote_apply, commits wait for replay. Check the standbys for paused replay, conflicting queries and a slow disk."},
		}
	}
	v := Verdict{
		Code:  Accepting,
		Since: term.At,
		Text: fmt.Sprintf("Accepting writes. Primary: %s (timeline %s). Commits wait for %s.",
			term.Primary, term.Timeline, WaitsFor(recorded.Config)),
	}
	if r.Probes.Inconclusive() {
		v.Text = fmt.Sprintf("Accepting writes according to %s, but no PostgreSQL server is reachable from this host.", term.Primary)
	}
	if leader.Why != "" && !r.SwitchoverState.Value.Open() {
		v.Details = append(v.Details, r.nodeStatus(term.Primary))
	}
	return v
}

// startReplicaHint returns advice for a primary that is waiting for replicas that are down.
// Replicas whose agents are running need none: they reconnect automatically, for example shortly
// after a failover.
func (r Reading) startReplicaHint() []string {
	present := 0
	recorded := r.Quorum.Value
	for _, m := range recorded.Members {
		if _, runs := r.Member(m.Node); runs {
			present++
		}
	}
	if present >= recorded.K && (present > 0 || !r.Status.Value.LacksStandbys) {
		return nil
	}
	return []string{"Start a replica. If none can be started soon, pghad edit-config --set strict=false lets the primary commit alone; those commits are lost if the primary is lost."}
}

// lastReport describes when the leader last published its status.
func (r Reading) lastReport(leader string) string {
	info, _ := r.Member(leader)
	last := r.Replics.Value.Sampled
	if info.Sampled.After(last) {
		last = info.Sampled
	}
	if last.IsZero() {
		return leader + " has not published its status."
	}
	text := fmt.Sprintf("%s last reported at %s", leader, Time(last))
	if age := r.At.Sub(last); age > 0 {
		text += fmt.Sprintf(", %s ago", age.Round(time.Second))
	}
	return text + "."
}

// stalledSince returns the time at which commits began to block, which is when the last of the
// missing members stopped streaming.
func (r Reading) stalledSince(streaming []quorum.Member) string {
	var last time.Time
	for _, m := range r.Quorum.Value.Members {
		if slices.Contains(streaming, m) {
			continue
		}
		gone := r.Status.Value.Nodes[m.Node].Seen
		if info, present := r.Member(m.Node); present {
			gone = info.Since
		}
		if gone.After(last) {
			last = gone
		}
	}
	return Time(last)
}

// withoutLeader returns the verdict for a cluster without a leader. The reason is the error from
// CurrentTerm.
func (r Reading) withoutLeader(reason error) Verdict {
	state := r.Failover.Value
	switch {
	case r.Departed != "":
		return Verdict{Code: Unreadable, Text: "This cluster has ended: its primary " + r.Departed + " has left pghad."}
	case len(r.Errs) > 0:
		return Verdict{
			Code: Unreadable, Text: "Write status unknown: some records in the store are unreadable.",
			Details: []string{"See the problems below. Nodes take no action while they cannot read the records."},
		}
	case len(NodesAheadOfStore(r.Cluster)) > 0:
		return r.restored()
	case !r.Initialize.Exists() && !r.Quorum.Exists():
		return Verdict{
			Code: Missing, Text: fmt.Sprintf("Cluster not found: the store has no records under %s.", r.Keys.Prefix()),
			Details: []string{"Check the namespace and the cluster name. If the cluster has lost its data, see Disaster recovery in /usr/share/doc/pghad/docs/restore.md. For a new cluster, see Bootstrapping a cluster in manual-setup.md."},
		}
	case r.Leader.Held():
		return Verdict{Code: Disagree, Text: "Write status unknown: the records in the store are inconsistent.", Details: []string{sentence(reason.Error())}}
	case state.Phase == stored.PhaseWon:
		return r.awaitingWinner()
	case state.Phase == stored.PhaseFencing:
		return r.awaitingVotes()
	}
	return r.awaitingElection()
}

// restored returns the verdict for a stale store, that is, when nodes have seen newer records. The
// primary may still be running without the store.
func (r Reading) restored() Verdict {
	v := Verdict{
		Code: Restored, Text: "No leader: the store is stale. Nodes have seen newer records, so it was emptied, restored from a backup, or replaced.",
		Details: []string{"The nodes ignore the store until the last primary rebuilds the records, which it does automatically. If that node is gone or maintenance mode is on, run pghad rebuild-records."},
	}
	if name := PrimaryAheadOfStore(r.Cluster); name != "" {
		v.Text = name + " is still the primary, but the store is stale. Nodes have seen newer records, so it was emptied, restored from a backup, or replaced."
		v.Details = append(v.Details, fmt.Sprintf("Until then, %s accepts writes as long as enough standbys promise not to elect another node.", name))
	}
	return v
}

// PrimaryAheadOfStore returns the node that reports that it is the primary although it has seen
// newer records than the store contains, or "" if there is no such node.
func PrimaryAheadOfStore(now stored.Cluster) string {
	for _, name := range NodesAheadOfStore(now) {
		if info, _ := now.Member(name); info.Role == rolePrimary {
			return name
		}
	}
	return ""
}

func (r Reading) awaitingWinner() Verdict {
	state := r.Failover.Value
	winner := state.Winner.Node
	v := Verdict{Code: Won, Since: state.Opened, Text: fmt.Sprintf("Not accepting writes yet: %s won the election and is about to be promoted.", winner)}
	if state.Handover != nil {
		v.Code = Switching
		v.Text = fmt.Sprintf("Writes are paused for a switchover: %s has handed over to %s, which is being promoted.", state.Handover.From.Node, winner)
	}
	v.Details = []string{r.nodeStatus(winner)}
	if state.Deadline > 0 {
		v.Details = append(v.Details, fmt.Sprintf("If the promotion does not finish within %s plus the TTL, a new election starts.", time.Duration(state.Deadline)))
	}
	return v
}

func (r Reading) awaitingVotes() Verdict {
	state := r.Failover.Value
	v := Verdict{Code: Electing, Since: state.Opened, Text: "Not accepting writes: there is no leader, and an election is in progress."}
	if why := r.Outcome(); why != "" {
		v.Details = append(v.Details, sentence(why))
	}
	missing := MissingVotes(r.Cluster)
	for _, m := range missing {
		v.Details = append(v.Details, r.nodeStatus(m.Node))
	}
	away := slices.ContainsFunc(missing, func(m quorum.Member) bool { _, present := r.Member(m.Node); return !present })
	undecided := r.Quorum.Value.Version > 0 && election.Choose(r.Election()).Action == election.Wait
	if away && undecided {
		v.Details = append(v.Details, "Start the missing nodes. If they are permanently lost, run pghad failover to see what a forced failover would lose.")
	}
	hints := r.noVotersHint()
	if hints == nil && r.Quorum.Value.Version > 0 {
		hints = r.forcedFailoverHints()
	}
	v.Details = append(v.Details, hints...)
	return v
}

// forcedFailoverHints names the running nodes that block an election, and the command that ends the
// wait. These are the nodes that have data but no valid vote, and the source of a catch-up that
// refuses connections.
func (r Reading) forcedFailoverHints() (hints []string) {
	const command = "pghad failover --allow-data-loss --to "
	plan := election.Choose(r.Election())
	if source, _ := r.Member(plan.Source.Node); plan.Action == election.CatchUp && source.NoSessions {
		return []string{fmt.Sprintf("%s cannot send its WAL because its server accepts no connections. To promote it instead, run %s%[1]s.", plan.Source.Node, command)}
	}
	if plan.Action != election.Wait {
		return nil
	}
	for _, h := range NonVoters(r.Cluster) {
		var reason string
		switch info, _ := r.Member(h.Member.Node); {
		case !isRecorded(r.Cluster, h.Member):
			reason = "cannot vote because its data is not in the quorum record"
		case isBelowMinRecoveryPoint(info):
			reason = "has no valid vote because its clone or rewind has not caught up"
		case info.Why != "": // nodeStatus shows the reason
			reason = "has not voted"
		default:
			continue
		}
		hints = append(hints, fmt.Sprintf("%s %s. As a last resort, promote it with %s%[1]s.", h.Member.Node, reason, command))
	}
	return hints
}

// noVotersHint returns advice for a cluster in which no node can vote anymore.
func (r Reading) noVotersHint() []string {
	present := Unrecorded(r.Cluster)
	if !NoRecordedDataLeft(r.Cluster) || len(present) == 0 {
		return nil
	}
	var held []string
	for _, h := range present {
		held = append(held, fmt.Sprintf("%s up to %s", h.Member.Node, h.Position))
	}
	return []string{fmt.Sprintf("No node has the recorded data anymore; it was lost or rolled back. Nodes with a complete data directory: %s. Restore a disk with more recent data, "+
		"or promote a node with pghad failover --allow-data-loss --to %s.", strings.Join(held, ", "), present[0].Member.Node)}
}

// Outcome describes the result of the votes cast so far, or returns "" if no election is collecting
// votes.
func (r Reading) Outcome() string {
	if r.Failover.Value.Phase != stored.PhaseFencing || r.Quorum.Value.Version == 0 {
		return ""
	}
	return election.Choose(r.Election()).Why
}

// MissingVotes returns the eligible voters that have not voted in the election in progress.
func MissingVotes(now stored.Cluster) []quorum.Member {
	state := now.Failover.Value
	if !state.Open() || state.Handover != nil {
		return nil
	}
	votes := now.ValidVotes()
	return slices.DeleteFunc(slices.Clone(state.Electorate), func(m quorum.Member) bool {
		return slices.ContainsFunc(votes, func(v stored.Vote) bool { return v.Member == m })
	})
}

func (r Reading) awaitingElection() Verdict {
	v := Verdict{Code: Leaderless, Text: "Not accepting writes: there is no leader, and no election has started yet."}
	recorded := r.Quorum.Value
	switch {
	case recorded.Version == 0:
		v.Details = append(v.Details, "No node can start an election because the quorum record is missing.")
		return v
	case r.Maintenance.On():
		v.Text = "There is no leader, and elections are disabled because maintenance mode is on."
	case r.LeaderTwin.Held():
		v.Details = append(v.Details, fmt.Sprintf("The leader key was deleted manually. No election starts until the former holder, %s, releases the lock or its session expires.", r.LeaderTwin.Holder))
	case r.EpochManager.Held():
		v.Details = append(v.Details, fmt.Sprintf("%s holds the election lock (epoch_manager) and is about to start the election.", r.EpochManager.Holder))
	case len(r.streamingFromPrimary()) >= max(recorded.K, 1):
		primary := recorded.Primary.Node
		return Verdict{
			Code: Unreported, Text: fmt.Sprintf("Probably accepting writes: primary %s cannot reach the store, but is still sending WAL to %s.", primary, Names(r.streamingFromPrimary())),
			Details: []string{
				fmt.Sprintf("%s accepts writes as long as enough standbys promise not to elect another node. If it stops, they fail over automatically.", primary),
				"Restore the connection from " + primary + " to the store.", r.nodeStatus(primary),
			},
		}
	case r.Election().Manual:
		v.Text = "Not accepting writes: there is no leader, and failover is manual."
		v.Details = append(v.Details, fmt.Sprintf("pghad would have failed over. Run pghad failover, or wait for %s to return.", recorded.Primary.Node))
	default:
		v.Details = append(v.Details, fmt.Sprintf("Any of these nodes can start the election: %s.", Names(recorded.D())))
	}
	var since time.Time // the replicas disconnected when the primary failed
	for _, m := range recorded.D() {
		v.Details = append(v.Details, r.nodeStatus(m.Node))
		info, _ := r.Member(m.Node)
		isWaiting := info.Why != "" && !info.Since.IsZero()
		if isWaiting && (since.IsZero() || info.Since.Before(since)) {
			since = info.Since
		}
	}
	v.Since = Time(since)
	v.Details = append(v.Details, r.noVotersHint()...)
	return v
}

// streamingFromPrimary returns the quorum members that report that they are streaming from the
// recorded primary.
func (r Reading) streamingFromPrimary() []quorum.Member {
	recorded := r.Quorum.Value
	return slices.DeleteFunc(slices.Clone(recorded.Members), func(m quorum.Member) bool {
		info, _ := r.Member(m.Node)
		return info.Incarnation != m.Incarnation || info.State != stateStreaming || info.Follows != recorded.Primary.Node
	})
}

// nodeStatus returns a sentence with the status that a node reports.
func (r Reading) nodeStatus(node string) string {
	if node == "" {
		return "The node that must confirm is not recorded."
	}
	info, present := r.Member(node)
	if !present {
		away, _ := AbsenceOf(r.Cluster, node)
		last := "."
		if !away.Seen.IsZero() {
			last = fmt.Sprintf(", last seen at %s.", Time(away.Seen))
		}
		if slices.Contains(r.Alive, node) {
			return "The agent on " + node + " is not responding; PostgreSQL was running at its last report."
		}
		return node + " is offline" + last
	}
	if info.Why == "" {
		return fmt.Sprintf("%s is online (%s) and reports no problem.", node, cmp.Or(info.State, stateUnknown))
	}
	since := ""
	if !info.Since.IsZero() {
		since = ", since " + Time(info.Since)
	}
	return fmt.Sprintf("%s reports%s: %s", node, since, sentence(info.Why))
}

// extraDetails returns details that apply whether or not there is a leader.
func (r Reading) extraDetails(v Verdict, hasLeader bool) (texts []string) {
	add := func(format string, args ...any) { texts = append(texts, fmt.Sprintf(format, args...)) }
	texts = append(replacementDetails(r.Generation.Value), progressDetails(r.Cluster)...)
	if m := r.Maintenance; m.On() {
		leaving := m.Mode.Value == record.MaintenanceLeaving
		text := "Maintenance mode is on"
		if leaving {
			text = fmt.Sprintf("Maintenance mode stays on until %s confirms its end", cmp.Or(m.Master.Value, "the primary"))
		}
		add("%s: pghad does not start, stop or promote PostgreSQL, and automatic failover is disabled.", text)
		if words := r.nodeStatus(m.Master.Value); leaving && !slices.Contains(v.Details, words) {
			add("%s", words)
		}
	}
	if r.SwitchoverState.Value.Open() && v.Code != Switching {
		add("%s", describeSwitchover(r.SwitchoverState.Value, r.Switchover.Value, v.Code == Accepting))
	}
	if nodes := promisedLaterTerm(r.Cluster); len(nodes) > 0 && v.Code != Missing {
		add("These nodes have voted in a later election than the last one in the store (%d): %s.", r.Failover.Value.ID, strings.Join(nodes, ", "))
	}
	if nodes := NodesAheadOfStore(r.Cluster); len(nodes) > 0 && hasLeader {
		add("The store is stale (restored from a backup): %s saw newer records. The last primary rebuilds them automatically, or run pghad rebuild-records.", strings.Join(nodes, ", "))
	}
	for _, a := range Absent(r.Cluster) {
		if text := a.String(); text != "" {
			add("%s is %s.", a.Node, text)
		}
	}
	return texts
}

// promisedLaterTerm returns the nodes whose promised term (the highest term that they have
// committed to) is higher than the term in the store. It omits a primary that is stopping for a
// switchover, because a higher term is normal in that case.
func promisedLaterTerm(now stored.Cluster) []string {
	var nodes []string
	for _, h := range now.Members {
		handsOver := now.SwitchoverState.Value == record.SwitchoverStopping && h.Name == now.Switchover.Value.Hostname
		if promisedTerm(h.Value) > now.Failover.Value.ID && !handsOver {
			nodes = append(nodes, h.Name)
		}
	}
	return nodes
}

// describeSwitchover describes a pending or running switchover.
func describeSwitchover(phase record.SwitchoverPhase, s stored.Switchover, accepting bool) string {
	to := cmp.Or(cmp.Or(s.Target.Node, s.Destination), "the best candidate")
	from := SwitchoverFrom(s.Hostname, !s.Due.IsZero())
	var text string
	switch {
	case phase == record.SwitchoverScheduled && !s.Due.IsZero():
		text = fmt.Sprintf("A switchover to %s is scheduled for %s; %s will start it at most %s late", to, Time(s.Due), from, SwitchoverTolerance(s))
	case phase == record.SwitchoverScheduled:
		text = fmt.Sprintf("A switchover from %s to %s was requested, but %s has not started it yet", from, to, from)
	case phase == record.SwitchoverPreparing:
		text = fmt.Sprintf("A switchover from %s to %s is being prepared", from, to)
		if accepting {
			text += " while writes continue"
		}
	default:
		text = fmt.Sprintf("A switchover from %s to %s is in phase %s", from, to, phase)
	}
	if s.Reason != "" {
		text += ": " + strings.TrimRight(OneLine(s.Reason), ".")
	}
	return text + "."
}

// SwitchoverFrom describes the node that hands over. A scheduled switchover may leave that node
// unspecified until it is due.
func SwitchoverFrom(host string, due bool) string {
	if host == "" && due {
		return "the leader at that time"
	}
	return cmp.Or(host, "an unspecified node")
}

// SwitchoverTolerance returns how long after its scheduled time a switchover may still start.
func SwitchoverTolerance(s stored.Switchover) time.Duration {
	return cmp.Or(time.Duration(s.Tolerance), switchover.DefaultTolerance)
}

// anyOf formats a requirement such as "1 of b, c". If k equals the number of members, it returns
// only their names.
func anyOf(k int, members []quorum.Member) string {
	if k == len(members) {
		return Names(members)
	}
	return fmt.Sprintf("%d of %s", k, Names(members))
}

// WaitsFor describes the standbys that must acknowledge each commit.
func WaitsFor(c quorum.Config) string {
	if c.K == 0 {
		return cmp.Or(formerStandbys(c), "no standby")
	}
	return anyOf(c.K, c.Members)
}

// FirstReplica describes what the commits of a strict primary wait for while k is 0.
const FirstReplica = "the first replica"

// formerStandbys describes the standbys that an adopted server still waits for, or returns "".
func formerStandbys(c quorum.Config) string {
	if c.Inherited == "" || c.Mode == quorum.ModeAsync {
		return ""
	}
	return "the server's former standbys, " + c.Inherited
}

// ShortNames returns a Replacer that removes the incarnation suffix from the member names in a
// message. It keeps the suffix if a node is known under more than one incarnation.
func ShortNames(now stored.Cluster) *strings.Replacer {
	recorded := now.Quorum.Value.D()
	var pairs []string
	for _, m := range recorded {
		info, present := now.Member(m.Node)
		twice := slices.ContainsFunc(recorded, func(other quorum.Member) bool { return other != m && other.Node == m.Node })
		replaced := present && info.Incarnation != "" && info.Incarnation != m.Incarnation
		if m.Incarnation != "" && !twice && !replaced {
			pairs = append(pairs, m.String(), m.Node)
		}
	}
	return strings.NewReplacer(pairs...)
}

// Copies describes the nodes that hold each acknowledged commit.
func Copies(c quorum.Config) string {
	switch {
	case c.K == 0:
		return c.Primary.Node + " only"
	case len(c.Members) == 1:
		return c.Primary.Node + " and " + Names(c.Members)
	}
	return fmt.Sprintf("%s and any %d of %s", c.Primary.Node, c.K, Names(c.Members))
}

// Names returns the members' node names as a list. It adds the incarnation only if a node appears
// twice.
func Names(members []quorum.Member) string {
	names := make([]string, len(members))
	for i, m := range members {
		names[i] = m.Node
		if slices.ContainsFunc(members, func(other quorum.Member) bool { return other != m && other.Node == m.Node }) {
			names[i] = m.String()
		}
	}
	return strings.Join(names, ", ")
}

// noDataHint returns advice for a cluster whose running nodes all have empty data directories.
func (r Reading) noDataHint() []string {
	hasData := func(name string) bool {
		info, present := r.Member(name)
		return present && hasDataDirectory(info)
	}
	if len(r.Members) == 0 || !r.Initialize.Exists() || slices.ContainsFunc(Nodes(r.Cluster), hasData) {
		return nil
	}
	absent := slices.DeleteFunc(Absent(r.Cluster), func(a Absence) bool { return IsWitness(r.Cluster, a.Node) })
	if len(absent) > 0 {
		return []string{"No running node has data, but " + absent[0].Node + " is down and may have some. Start the nodes that are down. For the loss of all data, see /usr/share/doc/pghad/docs/restore.md."}
	}
	return []string{"No running node has data. If all data is lost, stop pghad on every node, run pghad restore --latest on one of them, and start pghad again."}
}

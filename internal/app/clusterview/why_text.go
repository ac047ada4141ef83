package clusterview

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/inspect"
)

// WriteExplanation writes the explanation as text, starting with the verdict.
func WriteExplanation(w io.Writer, e view.Explanation) error {
	var text strings.Builder
	fmt.Fprintln(&text, e.Verdict.Text)
	if e.Verdict.Since != "" && e.Verdict.Code != clusterstate.Accepting {
		fmt.Fprintln(&text, "  Since "+e.Verdict.Since+".")
	}
	for _, detail := range e.Verdict.Details {
		fmt.Fprintln(&text, "  "+detail)
	}
	if e.Data != nil && e.Data.Kept { // The verdict covers pending and void replacements.
		fmt.Fprintln(&text, "  Data: "+oneLine(retainedLine(e.Data))+".")
	}
	writeLocks(&text, e)
	if e.Quorum != nil {
		writeQuorumDetail(&text, e)
	}
	if e.Election != nil {
		writeElectionDetail(&text, e)
	}
	writeSwitchover(&text, e.Switchover)
	writeMaintenance(&text, e)
	writeNodeStatuses(&text, e)
	writeLogicalSlots(&text, e.LogicalSlots)
	heading(&text, "health")
	fmt.Fprintln(&text, "  "+healthLine(e.Health))
	if e.Health.SurvivesZone != nil {
		fmt.Fprintln(&text, "  "+zonesLine(*e.Health.SurvivesZone))
	}
	for _, warning := range grouped(e.Health.Warnings) {
		fmt.Fprintln(&text, "  warning "+oneLine(withCode(warning)))
	}
	if problems := grouped(otherProblems(e.CodedProblems, e.Health.Warnings)); len(problems) > 0 {
		heading(&text, "problems")
		for _, problem := range problems {
			fmt.Fprintln(&text, "  problem "+oneLine(withCode(problem)))
		}
	}
	if _, err := io.WriteString(w, clusterstate.Printable(text.String())); err != nil {
		return fmt.Errorf("could not write the explanation for cluster %s: %w", e.Cluster, err)
	}
	return nil
}

func heading(text *strings.Builder, title string) { fmt.Fprintf(text, "\n%s\n", title) }

// columns writes rows with aligned columns. The last column may be of any length.
func columns(text *strings.Builder, rows [][]string) {
	var table bytes.Buffer
	tw := tabwriter.NewWriter(&table, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		fmt.Fprintln(tw, "  "+strings.Join(row, "\t"))
	}
	_ = tw.Flush() // writing to a buffer cannot fail
	for line := range strings.Lines(table.String()) {
		text.WriteString(strings.TrimRight(line, " \n") + "\n")
	}
}

func writeLocks(text *strings.Builder, e view.Explanation) {
	heading(text, "locks")
	var rows [][]string
	for _, lock := range e.Locks {
		holder := "free"
		if lock.Token != 0 {
			holder = fmt.Sprintf("%s, fencing token %d", cmp.Or(lock.Holder, "unknown holder"), lock.Token)
			if lock.Session != "" {
				holder += ", session " + lock.Session
			}
		}
		if lock.Name == "leader" && e.Term != nil {
			holder += fmt.Sprintf(", term %d, timeline %s", e.Term.ID, e.Term.Timeline)
			if e.Term.Since != "" {
				holder += ", since " + e.Term.Since
			}
		}
		rows = append(rows, []string{lock.Name, holder})
	}
	if e.Term != nil {
		rows = append(rows, []string{"client access", cmp.Or(oneLine(e.Gate), "not reported yet")})
	}
	columns(text, rows)
}

func writeQuorumDetail(text *strings.Builder, e view.Explanation) {
	q := e.Quorum
	heading(text, "quorum")
	d := []string{q.Primary.Node + "." + q.Primary.Incarnation + " (primary)"}
	for _, m := range q.Members {
		d = append(d, m.Node+"."+m.Incarnation)
	}
	copiesOf := "1 copy"
	if q.Copies > 1 {
		copiesOf = fmt.Sprintf("%d copies", q.Copies)
	}
	rows := [][]string{
		{"record", fmt.Sprintf("%s mode, version %d, nodes %s", q.Mode, q.Version, strings.Join(d, ", "))},
		{"commits", fmt.Sprintf("wait for %s; stored on %s (%s)", count(q.K, "standby"), clusterstate.Copies(quorumConfig(&q.Quorum)), copiesOf)},
		{"elections", fmt.Sprintf("require %s (%s - %s + 1), or only the vote of %s", count(q.Votes, "vote"), count(q.Nodes, "node"), copiesOf, q.Primary.Node)},
	}
	if e.Term != nil {
		after := "when the primary's leader lock expires (timing.ttl)"
		if quorum.Mode(q.Mode) == quorum.ModeAsync {
			after += ", because " + describeSlowFailover(q.Mode)
		}
		if q.Silence != "" {
			after = "when the primary has not responded for " + q.Silence + " (timing.silence)"
		}
		if q.ManualFailover {
			after = "only when you run pghad failover (failover: manual)"
		}
		rows = append(rows,
			[]string{"failover", "starts " + after},
			[]string{"streaming", cmp.Or(strings.Join(q.Streaming, ", "), "none")},
			[]string{"changes", cmp.Or(oneLine(q.Tracker), "not reported yet")})
	}
	columns(text, rows)
}

func count(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}

func writeElectionDetail(text *strings.Builder, e view.Explanation) {
	a := e.Election
	title := fmt.Sprintf("election %d: %s", a.ID, electionStatus(&a.Election))
	if a.Manager != "" {
		title += ", started by " + a.Manager
	}
	if a.Reason != "" {
		title += " (" + oneLine(a.Reason) + ")"
	}
	heading(text, title)
	var rows [][]string
	if h := a.Handover; h != nil {
		rows = append(rows, []string{h.From, fmt.Sprintf("handed over at %s on timeline %s (end of its WAL); no votes needed", h.LSN, h.Timeline)})
	}
	for _, vote := range a.Votes {
		if a.Report != nil {
			break // the report below includes the votes
		}
		info := "voted without a WAL position; the vote counts, but the node is not eligible for promotion"
		if vote.HasPosition {
			info = fmt.Sprintf("voted: %s on timeline %s, priority %d", vote.LSN, vote.Timeline, vote.Priority)
			if !vote.MayWin {
				info += ", not eligible for promotion"
			}
		}
		rows = append(rows, []string{vote.Node, info})
	}
	for _, w := range a.Waiting {
		rows = append(rows, []string{w.Node, "no vote; " + statusClause(w)})
	}
	columns(text, rows)
	if a.Report != nil {
		writeReport(text, *a.Report)
	}
	if a.Why != "" {
		fmt.Fprintln(text, "  "+a.Why)
	}
}

// statusClause returns a node's status as a clause that can follow a semicolon.
func statusClause(w view.NodeStatus) string {
	switch {
	case !w.Present && !w.Alive:
		return "node is offline"
	case !w.Present:
		return "agent is not responding"
	case w.Why == "":
		return "no problem reported"
	}
	return "status: " + oneLine(w.Why)
}

func writeSwitchover(text *strings.Builder, s *view.Switchover) {
	if s == nil {
		heading(text, "switchover: none")
		return
	}
	heading(text, "switchover: "+s.Phase)
	rows := [][]string{{"requested", fmt.Sprintf("from %s to %s", switchoverFrom(s), cmp.Or(s.To, "the best candidate"))}}
	if s.By != "" {
		rows[0][1] += ", by " + s.By
	}
	if s.At != "" {
		rows[0][1] += ", at " + s.At
	}
	if s.Due != "" {
		rows = append(rows, []string{"scheduled", fmt.Sprintf("%s, at most %s late", s.Due, s.Tolerance)})
	}
	if s.Target != "" {
		rows = append(rows, []string{"target", s.Target})
	}
	switch {
	case s.Next != 0:
		rows = append(rows, []string{"terms", fmt.Sprintf("%d to %d", s.Term, s.Next)})
	case s.Term != 0:
		rows = append(rows, []string{"term", fmt.Sprint(s.Term)})
	}
	meaning := phaseDescriptions[record.SwitchoverPhase(s.Phase)]
	if s.Due != "" && s.Phase == string(record.SwitchoverScheduled) {
		meaning = "waiting for the scheduled time; can still be canceled"
	}
	if meaning != "" {
		rows = append(rows, []string{"status", meaning})
	}
	if s.Reason != "" {
		rows = append(rows, []string{"reason", oneLine(s.Reason)})
	}
	columns(text, rows)
}

// phaseDescriptions explains each phase of a switchover in progress.
var phaseDescriptions = map[record.SwitchoverPhase]string{
	record.SwitchoverScheduled: "waiting for the primary to start it; can still be canceled",
	record.SwitchoverPreparing: "waiting for the target to catch up; writes continue",
	record.SwitchoverStopping:  "stopping PostgreSQL on the primary; can still be rolled back",
	record.SwitchoverCommitted: "promoting the target; can no longer be rolled back (if the promotion fails, an election follows)",
}

func writeMaintenance(text *strings.Builder, e view.Explanation) {
	m := e.Maintenance
	if m == nil {
		heading(text, "maintenance: off")
		return
	}
	title := "maintenance: on"
	if m.Leaving {
		title = "maintenance: ending"
	}
	heading(text, title)
	rows := [][]string{{"since", cmp.Or(m.Since, "not recorded")}, {"primary", cmp.Or(m.Primary, "not recorded")}}
	var confirmed []string
	for _, w := range e.Nodes {
		if w.Maintenance {
			confirmed = append(confirmed, w.Node)
		}
	}
	rows = append(rows, []string{"confirmed", cmp.Or(strings.Join(confirmed, ", "), "none")})
	if len(m.Waiting) > 0 {
		rows = append(rows, []string{"unconfirmed", strings.Join(m.Waiting, ", ")})
	}
	columns(text, rows)
}

func writeNodeStatuses(text *strings.Builder, e view.Explanation) {
	if len(e.Nodes) == 0 {
		return
	}
	heading(text, "nodes")
	rows := make([][]string, 0, len(e.Nodes))
	for _, w := range e.Nodes {
		what := []string{w.Role, w.State}
		if w.Leader {
			what[0] = "leader"
		}
		if w.Zone != "" {
			what = append(what, "zone "+w.Zone)
		}
		switch {
		case e.Verdict.Code == clusterstate.StandbyCluster: // a standby cluster has no quorum
		case w.Surplus:
			what = append(what, "not in the quorum (its zone has enough members)")
		case w.Quorum == inspect.NotCounted:
			what = append(what, "not in the quorum")
		case w.Quorum == inspect.OldIncarnation:
			what = append(what, "not in the quorum yet (data was replaced)")
		}
		if w.NoFailover && w.Role != inspect.Witness {
			what = append(what, "nofailover")
		}
		if w.NoSync {
			what = append(what, "nosync")
		}
		if w.Pledge != 0 {
			what = append(what, fmt.Sprintf("promised term %d", w.Pledge))
		}
		if !w.Present {
			what = slices.DeleteFunc(what, func(s string) bool { return s == "unknown" })
		}
		rows = append(rows, []string{w.Node, strings.Join(what, ", "), cmp.Or(whyText(w.Why, w.Since, w.Away), "-")})
	}
	columns(text, rows)
}

package clusterview

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/inspect"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
)

// WriteTable writes the view as text.
func WriteTable(w io.Writer, v View) error {
	var text strings.Builder
	writeHead(&text, v)
	if len(v.Nodes) > 0 {
		text.WriteByte('\n')
		writeNodes(&text, v)
	}
	if len(v.Problems)+len(v.Health.Warnings) > 0 {
		text.WriteByte('\n')
	}
	for _, warning := range grouped(v.Health.Warnings) {
		writeLine(&text, "warning ", withCode(warning))
	}
	for _, problem := range grouped(otherProblems(v.CodedProblems, v.Health.Warnings)) {
		writeLine(&text, "problem ", withCode(problem))
	}
	if _, err := io.WriteString(w, clusterstate.Printable(text.String())); err != nil {
		return fmt.Errorf("could not write the status of cluster %s: %w", v.Cluster, err)
	}
	return nil
}

// otherProblems omits the problems that are also health warnings, as those of the store are.
func otherProblems(problems, warnings []pg.Warning) []pg.Warning {
	return slices.DeleteFunc(slices.Clone(problems), func(problem pg.Warning) bool {
		return slices.ContainsFunc(warnings, func(warning pg.Warning) bool { return warning.Text == problem.Text })
	})
}

// describeSlowFailover states that fast failover is off, and names the mode if that is the reason.
func describeSlowFailover(mode string) string {
	if quorum.Mode(mode) == quorum.ModeAsync {
		return "fast failover is off in async mode"
	}
	return "fast failover is off"
}

// withCode prefixes a warning with the code that identifies its runbook.
func withCode(w pg.Warning) string { return "(" + w.Code + "): " + w.Text }

// writeHead writes the summary lines above the node table.
func writeHead(text *strings.Builder, v View) {
	line := func(name, format string, args ...any) {
		writeLine(text, fmt.Sprintf("%-13s", name), v.shorten(fmt.Sprintf(format, args...)))
	}
	line("cluster", "%s", v.Cluster)
	line("writes", "%s", writesLine(v.Verdict, v.unverified))
	line("health", "%s", healthLine(v.Health))
	if v.Health.SurvivesZone != nil {
		line("zones", "%s", zonesLine(*v.Health.SurvivesZone))
	}
	switch {
	case v.Term > 0 && v.Gate != "" && v.Gate != "open":
		line("leader", "%s, timeline %s, client access %s", v.Leader, v.Timeline, v.Gate)
	case v.Term > 0:
		line("leader", "%s, timeline %s", v.Leader, v.Timeline)
	default:
		line("leader", "none: %s", v.Why)
	}
	if v.Quorum != nil {
		line("quorum", "%s", quorumLine(v.Quorum))
		if protection := protectionLine(v.Nodes); protection != "" && v.Quorum.K > 0 {
			line("durability", "%s", protection)
		}
		switch {
		case v.Quorum.ManualFailover:
			line("failover", "manual: after the loss of the primary, writes resume only when you run pghad failover")
		case v.Maintenance != nil: // No failover starts.
		case v.Quorum.Silence != "":
			line("failover", "starts when the primary has not responded for %s", v.Quorum.Silence)
		case v.Verdict.Code == clusterstate.Accepting && len(v.Nodes) > 1:
			line("failover", "warning (%s): %s, so a failover waits for up to timing.ttl", warn.SlowFailover, describeSlowFailover(v.Quorum.Mode))
		}
	}
	if warm := warmLine(v.Nodes); warm != "" {
		line("warm", "%s of the primary's shared buffers", warm)
	}
	if v.Election != nil {
		line("election", "%s", electionLine(v.Election))
	}
	if v.Switchover != nil && !v.Switchover.Outdated {
		line("switchover", "%s", switchoverLine(v.Switchover))
	}
	if v.Maintenance != nil {
		line("maintenance", "%s", maintenanceLine(v.Maintenance))
	}
	for _, data := range dataLines(v.Data) {
		line("data", "%s", data)
	}
	slots, others := groupedSlots(v.LogicalSlots)
	for _, slot := range slots {
		line("logical slot", "%s %s", slot.Name, slotFate(slot))
	}
	if others != "" {
		line("logical slot", "%s", others)
	}
}

func warmLine(nodes []view.Node) string {
	var parts []string
	for _, n := range nodes {
		if n.Warm != nil {
			parts = append(parts, fmt.Sprintf("%s has %d%%", n.Name, *n.Warm))
		}
	}
	return strings.Join(parts, ", ")
}

// protectionLine states whether the running servers protect canceled commits. It returns "" if none runs.
func protectionLine(nodes []view.Node) string {
	running := false
	unprotected := []string(nil)
	for _, n := range nodes {
		if n.Present && n.ServerVersion != 0 && n.Role != inspect.Witness {
			running = true
			if !n.ProtectsCommits {
				unprotected = append(unprotected, n.Name)
			}
		}
	}
	switch {
	case len(unprotected) > 0:
		return "canceled commits are not protected on " + strings.Join(unprotected, ", ") + "; see pghad check"
	case running:
		return "canceled commits are protected"
	}
	return ""
}

// shorten removes incarnation suffixes from the member names in a message.
func (v View) shorten(message string) string {
	if v.shortNames == nil {
		return message
	}
	return v.shortNames.Replace(message)
}

// writesLine returns a short statement of whether the cluster accepts writes. It includes the
// reason if clients cannot write.
func writesLine(v clusterstate.Verdict, unverified bool) string {
	text := strings.TrimRight(v.Text, ".")
	if v.Code == clusterstate.Accepting {
		if unverified {
			return "accepted according to the leader, but no PostgreSQL server is reachable from this host"
		}
		return "accepted" // the following lines show the primary and its standbys
	}
	if v.Since != "" {
		text += " (since " + v.Since + ")"
	}
	return text
}

func healthLine(h clusterstate.Health) string {
	switch {
	case h.Tolerated == 0:
		return "degraded: the loss of one host can stop writes"
	case !h.Healthy:
		return "degraded: see the warnings"
	case h.Tolerated == 1:
		return "healthy: survives the loss of any one host"
	}
	return fmt.Sprintf("healthy: survives the loss of any %d hosts", h.Tolerated)
}

func zonesLine(survives bool) string {
	if survives {
		return "healthy: survives the loss of any one zone"
	}
	return "degraded: the loss of one zone can stop writes or lose commits"
}

func quorumLine(q *view.Quorum) string {
	standbys := clusterstate.WaitsFor(quorumConfig(q))
	if q.AwaitsReplica {
		standbys = clusterstate.FirstReplica
	}
	text := fmt.Sprintf("commits wait for %s (%s mode)", standbys, q.Mode)
	if q.Tracker != "" {
		text += "; changes: " + q.Tracker
	}
	return text
}

func electionLine(e *view.Election) string {
	text := electionStatus(e)
	if e.Reason != "" {
		text += " (" + e.Reason + ")"
	}
	switch {
	case e.Open && e.Handover != nil:
		text += "; handed over by " + e.Handover.From
	case e.Open:
		text += fmt.Sprintf("; votes: %s; missing: %s", votes(e.Votes), cmp.Or(strings.Join(e.Missing, ", "), "none"))
	}
	return text
}

// electionStatus describes the phase of the election and names its winner.
func electionStatus(e *view.Election) string {
	switch stored.Phase(e.Phase) {
	case stored.PhaseFencing:
		return "collecting votes"
	case stored.PhaseWon:
		return "won by " + e.Winner + ", promotion pending"
	case stored.PhaseTaken:
		if e.Winner == "" { // A re-clone of a standby cluster starts a term without an election.
			return "none"
		}
		return "finished, won by " + e.Winner
	}
	return e.Phase
}

func switchoverLine(s *view.Switchover) string {
	text := fmt.Sprintf("%s, from %s to %s", s.Phase, switchoverFrom(s), cmp.Or(cmp.Or(s.Target, s.To), "the best candidate"))
	if s.Due != "" {
		text += ", at " + s.Due
	}
	if s.By != "" || s.At != "" {
		text += ", requested"
	}
	if s.At != "" {
		text += " at " + s.At
	}
	if s.By != "" {
		text += " by " + s.By
	}
	if s.Reason != "" {
		text += ": " + oneLine(s.Reason)
	}
	return text
}

// from describes the node that gives up the leadership in the switchover.
func switchoverFrom(s *view.Switchover) string {
	return clusterstate.SwitchoverFrom(s.From, s.Due != "")
}

func maintenanceLine(m *view.Maintenance) string {
	if m.Leaving {
		return fmt.Sprintf("ending; waiting for %s to confirm", cmp.Or(m.Primary, "the primary"))
	}
	text := "on"
	if m.Since != "" {
		text += " since " + m.Since
	}
	if len(m.Waiting) > 0 {
		text += "; not yet confirmed by " + strings.Join(m.Waiting, ", ")
	}
	return text
}

func quorumConfig(q *view.Quorum) quorum.Config {
	c := quorum.Config{Primary: quorum.Member(q.Primary), K: q.K, Mode: quorum.Mode(q.Mode), Inherited: q.Inherited}
	for _, m := range q.Members {
		c.Members = append(c.Members, quorum.Member(m))
	}
	return c
}

func votes(cast []view.Vote) string {
	if len(cast) == 0 {
		return "none"
	}
	texts := make([]string, len(cast))
	for i, vote := range cast {
		texts[i] = vote.Node + " (no WAL position)"
		if vote.HasPosition {
			texts[i] = fmt.Sprintf("%s (%s on timeline %s)", vote.Node, vote.LSN, vote.Timeline)
		}
	}
	return strings.Join(texts, ", ")
}

// lineWidth is the column at which the output of "pghad list" wraps. Longer words are not split.
const lineWidth = 100

// writeLine writes a title followed by its content. Wrapped lines are indented to align with the
// content if the title is short.
func writeLine(text *strings.Builder, title, content string) {
	indent := strings.Repeat(" ", min(len(title), 13))
	line := strings.TrimRight(title, " ")
	rest := strings.Repeat(" ", len(title)-len(line))
	for word := range strings.FieldsSeq(content) {
		if len(line)+len(rest)+len(word) > lineWidth && strings.TrimSpace(line) != "" && rest == " " {
			text.WriteString(line + "\n")
			line = indent[1:]
			rest = " "
		}
		line += rest + word
		rest = " "
	}
	text.WriteString(line + "\n")
}

func oneLine(text string) string { return clusterstate.OneLine(text) }

func number(n uint64) string {
	if n == 0 {
		return ""
	}
	return strconv.FormatUint(n, 10)
}

package clusterview

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/inspect"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// History lists the terms of a cluster, oldest first. The JSON format is stable, like that of View.
type History struct {
	Namespace string        `json:"namespace"`
	Cluster   string        `json:"cluster"`
	Terms     []HistoryTerm `json:"terms"`
	Problems  []string      `json:"problems"`
}

// HistoryTerm describes one term, with its primary and its cause.
type HistoryTerm struct {
	ID       uint64      `json:"id"`
	Since    string      `json:"since"` // RFC 3339, on the primary's clock
	Primary  string      `json:"primary"`
	Timeline pg.Timeline `json:"timeline"`
	// Parent and SwitchLSN give the point where the timeline branches off. Both are zero if the
	// term continued on the existing timeline. SwitchLSN is also zero until the promotion has
	// finished.
	Parent    pg.Timeline  `json:"parent_timeline"`
	SwitchLSN pg.LSN       `json:"switch_lsn"`
	Cause     string       `json:"cause"`  // a stored.Cause; "" if an older version wrote the entry
	Loss      *HistoryLoss `json:"loss"`   // null if no acknowledged commit can have been lost
	Report    *view.Report `json:"report"` // null if there was no election or its report has been dropped
	// Replacement is the record.GenerationCause of a term that started with a data replacement, if
	// it is still known.
	Replacement string `json:"replacement,omitempty"`
	// LostSlots lists the former primary's logical replication slots that this term's primary lacked.
	LostSlots []string `json:"lost_slots,omitempty"`
	// Unprotected is true if Loss does not cover canceled commits, because the primary that this term
	// replaced in a failover did not protect them.
	Unprotected bool `json:"canceled_commits_unprotected,omitempty"`
	// Outages lists those that ended in this term. Only recent terms keep them.
	Outages []HistoryOutage `json:"outages,omitempty"`
}

// HistoryOutage describes a period in which clients could not commit.
type HistoryOutage struct {
	From    time.Time `json:"from"` // the last known write
	To      time.Time `json:"to"`
	Seconds float64   `json:"seconds"`
	Reason  string    `json:"reason"` // "" if the primary failed without giving one
}

// HistoryLoss describes the commits that may have been lost when a term started.
type HistoryLoss struct {
	Of       string      `json:"of"`       // the node that had the data
	Timeline pg.Timeline `json:"timeline"` // with LSN, that node's last published position
	LSN      pg.LSN      `json:"lsn"`
	Bytes    uint64      `json:"bytes"`   // WAL up to that position that the winner lacked
	Unknown  bool        `json:"unknown"` // the amount is unknown
	Missing  []string    `json:"missing"` // the nodes that did not vote
	// Doubtful lists the voters whose disks may have lost WAL. If the list is not empty, commits
	// were lost only if one of those disks really lost WAL.
	Doubtful []string `json:"doubtful,omitempty"`
	// Discarded is true if an operator discarded the data by a restore or an undo.
	Discarded bool `json:"discarded,omitempty"`
	// OfSource is true if the commits are those that a promoted standby cluster may not have received.
	OfSource bool `json:"of_source,omitempty"`
}

// BuildHistory creates a History from the records.
func BuildHistory(namespace, cluster string, records stored.Cluster) History {
	history := History{Namespace: namespace, Cluster: cluster, Terms: []HistoryTerm{}}
	history.Problems, _ = inspect.Problems(records)
	replacements := map[uint64]record.GenerationCause{}
	for _, g := range records.Generation.Value.Chain() {
		replacements[g.Term] = g.Cause
	}
	terms := records.AllTerms()
	for i, t := range terms {
		term := HistoryTerm{
			ID: t.ID, Since: t.At, Primary: t.Primary, Timeline: t.Timeline, Parent: t.Parent, SwitchLSN: t.SwitchAt,
			Cause: string(t.Cause), Loss: buildLoss(t.Loss), Report: inspect.Report(t.Report),
			LostSlots: strings.Fields(strings.ReplaceAll(t.LostSlots, ",", "")),
		}
		for _, o := range t.Outages {
			term.Outages = append(term.Outages, HistoryOutage{From: o.From, To: o.To, Seconds: o.To.Sub(o.From).Seconds(), Reason: o.Why})
		}
		if t.Cause == stored.CauseFailover || t.Cause == stored.CauseOperator {
			term.Unprotected = !t.Protected && (i == 0 || terms[i-1].Primary != t.Primary)
		}
		if t.SourceMayHaveMore && term.Loss == nil {
			term.Loss = &HistoryLoss{Unknown: true, Missing: []string{}, OfSource: true}
		}
		if t.Cause == stored.CauseReplaced {
			cause := replacements[t.ID]
			term.Replacement = string(cause)
			// An upgrade discards no data. If the cause is no longer recorded, only timeline 1
			// proves an upgrade, because a restore always starts a later one.
			if cause != record.GenerationUpgraded && (cause != "" || t.Timeline > 1) {
				term.Loss = &HistoryLoss{
					Of:        terms[max(i-1, 0)].Primary,
					Unknown:   true,
					Missing:   []string{},
					Discarded: true,
				}
			}
		}
		history.Terms = append(history.Terms, term)
	}
	return history
}

func buildLoss(l *record.Loss) *HistoryLoss {
	if l == nil {
		return nil
	}
	built := &HistoryLoss{
		Of:       l.Of.Node,
		Timeline: l.Published.Timeline,
		LSN:      l.Published.LSN,
		Bytes:    l.Bytes,
		Unknown:  l.Unknown,
		Missing:  []string{},
	}
	for _, m := range l.Missing {
		built.Missing = append(built.Missing, m.Node)
	}
	for _, m := range l.Doubtful {
		built.Doubtful = append(built.Doubtful, m.Node)
	}
	return built
}

// WriteHistory writes the history as text: a table of terms, the outages, and the election reports.
func WriteHistory(w io.Writer, p History) error {
	var text strings.Builder
	rows := [][]string{{"TERM", "SINCE", "PRIMARY", "TIMELINE", "SWITCH POINT", "CAUSE", "LOSS"}}
	outages := [][]string{{"LAST WRITE", "WRITES RESUMED", "DURATION", "TERM", "REASON"}}
	for i, t := range p.Terms {
		cause := cmp.Or(t.Replacement, cmp.Or(t.Cause, "unknown"))
		isElection := t.Cause == string(stored.CauseFailover) && i > 0
		switch {
		case isElection && p.Terms[i-1].Cause == string(stored.CausePromoted):
			cause = "first election"
		case isElection && p.Terms[i-1].Primary == t.Primary:
			cause = "restart" // The same node won the election again.
		}
		for k, o := range t.Outages {
			reason := oneLine(o.Reason)
			if reason == "" && k == 0 && t.Cause != string(stored.CauseCreated) { // The term began with this outage.
				reason = cause
			}
			outages = append(outages, []string{
				clusterstate.Time(o.From), clusterstate.Time(o.To), fmt.Sprintf("%.1fs", o.Seconds), fmt.Sprint(t.ID), cmp.Or(reason, "-"),
			})
		}
		begins := "-"
		switch {
		case t.SwitchLSN != 0:
			begins = fmt.Sprintf("%s on timeline %s", t.SwitchLSN, t.Parent)
		case t.Parent != 0:
			begins = "not promoted"
		}
		loss := "none"
		if t.Loss != nil {
			loss = lossText(*t.Loss)
		}
		if t.Unprotected {
			loss += "; canceled commits not covered"
		}
		if len(t.LostSlots) > 0 {
			loss += "; logical slots lost: " + strings.Join(t.LostSlots, ", ")
		}
		primary, timeline := t.Primary, t.Timeline.String()
		if t.Cause == string(stored.CausePromoted) { // The entry only starts the election of the first primary.
			primary, timeline = "-", "-"
		}
		rows = append(rows, []string{fmt.Sprint(t.ID), cmp.Or(t.Since, "-"), primary, timeline, begins, cause, loss})
	}
	columns(&text, rows)
	if len(outages) > 1 {
		heading(&text, "outages")
		columns(&text, outages)
	}
	for _, t := range p.Terms {
		if t.Report != nil {
			heading(&text, fmt.Sprintf("term %d", t.ID))
			writeReport(&text, *t.Report)
		}
	}
	for _, problem := range p.Problems {
		fmt.Fprintf(&text, "\nproblem: %s\n", oneLine(problem))
	}
	if _, err := io.WriteString(w, clusterstate.Printable(text.String())); err != nil {
		return fmt.Errorf("could not write the history of cluster %s: %w", p.Cluster, err)
	}
	return nil
}

func lossText(l HistoryLoss) string {
	if l.Discarded {
		return "all changes after the restored data were discarded"
	}
	if l.OfSource {
		return "possible: commits of the source cluster that had not arrived"
	}
	if len(l.Doubtful) > 0 {
		text := "possible, if flushed WAL was lost on " + strings.Join(l.Doubtful, ", ")
		if l.Bytes > 0 {
			text += fmt.Sprintf("; the new primary was %d bytes behind %s", l.Bytes, l.Of)
		}
		if len(l.Missing) > 0 {
			text += "; did not vote: " + strings.Join(l.Missing, ", ")
		}
		return text
	}
	text := fmt.Sprintf("possible: %s was %d bytes ahead (%s on timeline %s), plus anything it wrote later", l.Of, l.Bytes, l.LSN, l.Timeline)
	if l.LSN == 0 || l.Unknown {
		text = fmt.Sprintf("possible: unknown amount from %s", l.Of)
	}
	if len(l.Missing) > 0 {
		text += "; declared down: " + strings.Join(l.Missing, ", ")
	}
	return text
}

// writeReport writes the report of an election that had a winner.
func writeReport(text *strings.Builder, r view.Report) {
	rows := [][]string{
		{"started", fmt.Sprintf("%s by %s", cmp.Or(r.Opened, "at an unknown time"), cmp.Or(r.Manager, "an unknown node"))},
		{"reason", fmt.Sprintf("%s (%s)", cmp.Or(oneLine(r.Why), "not recorded"), cmp.Or(r.Cause, "unknown"))},
	}
	required := count(r.Needed, "vote") + " required"
	if votes := slices.DeleteFunc(slices.Clone(r.Ballots), func(b view.Ballot) bool { return b.Verdict == "missing" }); len(votes) < r.Needed {
		required += " unless the former primary votes, which has every commit"
	}
	rows = append(rows, []string{"result", fmt.Sprintf("%s (%s; %s)", oneLine(r.Because), r.Choice, required)})
	if r.By != "" {
		rows = append(rows, []string{"operator", r.By})
	}
	for _, b := range r.Ballots {
		held := "no vote"
		switch {
		case b.LSN != 0:
			held = fmt.Sprintf("%s on timeline %s, priority %d", b.LSN, b.Timeline, b.Priority)
		case b.Verdict != "missing":
			held = "no WAL position"
		}
		rows = append(rows, []string{b.Node, held + ": " + verdictText(b.Verdict)})
	}
	columns(text, rows)
}

// verdictText returns a ballot's verdict code followed by an explanation.
func verdictText(code string) string {
	meaning := map[string]string{
		"behind": "less WAL than the winner", "ahead": "more WAL than the winner", "priority": "lower failover priority", "name": "same position and priority, but its name sorts later",
		"nofailover": "not eligible for promotion", "no-position": "vote counted, but not eligible for promotion",
	}[code]
	if meaning == "" {
		return code
	}
	return code + " (" + meaning + ")"
}

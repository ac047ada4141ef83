package clusterview

import (
	"fmt"
	"io"
	"strings"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/pg"
)

// Past is the history of a cluster: every term that it has had, the newest last.
// Its JSON is stable as that of View.
type Past struct {
	Namespace string     `json:"namespace"`
	Cluster   string     `json:"cluster"`
	Terms     []PastTerm `json:"terms"`
	Problems  []string   `json:"problems"`
}

// PastTerm is one term, with its primary and its cause.
type PastTerm struct {
	ID       uint64      `json:"id"`
	Since    string      `json:"since"` // RFC 3339, by the primary's clock
	Primary  string      `json:"primary"`
	Timeline pg.Timeline `json:"timeline"`
	// Parent and SwitchLSN say where the timeline begins; both are zero where the term
	// went on with the timeline that there was, the LSN also until the promotion is done.
	Parent    pg.Timeline `json:"parent_timeline"`
	SwitchLSN pg.LSN      `json:"switch_lsn"`
	Cause     string      `json:"cause"`  // a record.Cause; "" if the entry was written by an older version
	Loss      *PastLoss   `json:"loss"`   // null if nothing that was acknowledged may have been lost
	Report    *Report     `json:"report"` // of its election; null if there was none, or not any more
}

// PastLoss is what may have been lost where a term begins.
type PastLoss struct {
	Of       string      `json:"of"`       // the node that held it
	Timeline pg.Timeline `json:"timeline"` // of what it had published
	LSN      pg.LSN      `json:"lsn"`
	Bytes    uint64      `json:"bytes"`   // of WAL up to there that the winner did not hold
	Unknown  bool        `json:"unknown"` // how much it was is not known at all
	Missing  []string    `json:"missing"` // the nodes that did not vote
	// Doubtful lists the voters whose disks may have lost WAL. If it is set, commits were lost only
	// if one of those disks really lost WAL.
	Doubtful []string `json:"doubtful,omitempty"`
}

// Report says how the winner of an election was chosen.
type Report struct {
	Opened  string   `json:"opened"`
	Manager string   `json:"manager"` // the node that opened it
	Cause   string   `json:"cause"`   // a code
	Why     string   `json:"why"`
	Choice  string   `json:"choice"` // a code
	Because string   `json:"because"`
	Needed  int      `json:"votes_needed"`
	By      string   `json:"by"` // the operator that has decided it
	Ballots []Ballot `json:"ballots"`
}

// Ballot is the outcome for one node.
type Ballot struct {
	Node     string      `json:"node"`
	Timeline pg.Timeline `json:"timeline"`
	LSN      pg.LSN      `json:"lsn"`
	Priority int         `json:"priority"`
	Verdict  string      `json:"verdict"` // a code
}

// Tell makes the history from the records alone.
func Tell(namespace, cluster string, records record.Cluster) Past {
	past := Past{Namespace: namespace, Cluster: cluster, Terms: []PastTerm{}, Problems: problems(records)}
	for _, t := range records.History.Value {
		past.Terms = append(past.Terms, PastTerm{
			ID: t.ID, Since: t.At, Primary: t.Primary, Timeline: t.Timeline, Parent: t.Parent, SwitchLSN: t.SwitchAt,
			Cause: string(t.Cause), Loss: buildLoss(t.Loss), Report: buildReport(t.Report),
		})
	}
	return past
}

func buildLoss(l *record.Loss) *PastLoss {
	if l == nil {
		return nil
	}
	built := &PastLoss{
		Of: l.Of.Node, Timeline: l.Published.Timeline, LSN: l.Published.LSN, Bytes: l.Bytes, Unknown: l.Unknown, Missing: []string{},
	}
	for _, m := range l.Missing {
		built.Missing = append(built.Missing, m.Node)
	}
	for _, m := range l.Doubtful {
		built.Doubtful = append(built.Doubtful, m.Node)
	}
	return built
}

func buildReport(r *record.Report) *Report {
	if r == nil {
		return nil
	}
	built := &Report{
		Opened: r.Opened, Manager: r.Manager, Cause: r.Cause, Why: r.Why, Choice: r.Choice, Because: r.Because,
		Needed: r.Needed, By: r.By, Ballots: []Ballot{},
	}
	for _, b := range r.Ballots {
		built.Ballots = append(built.Ballots, Ballot{
			Node: b.Member.Node, Timeline: b.Position.Timeline, LSN: b.Position.LSN, Priority: b.Priority, Verdict: b.Verdict,
		})
	}
	return built
}

// WritePast writes the history for people: a line for each term, and under it how
// its election went.
func WritePast(w io.Writer, p Past) error {
	var text strings.Builder
	rows := [][]string{{"TERM", "SINCE", "PRIMARY", "TIMELINE", "BEGINS AT", "CAUSE", "LOSS"}}
	for _, t := range p.Terms {
		begins := "-"
		switch {
		case t.SwitchLSN != 0:
			begins = fmt.Sprintf("%s of %s", t.SwitchLSN, t.Parent)
		case t.Parent != 0:
			begins = "not promoted"
		}
		loss := "none"
		if t.Loss != nil {
			loss = lossText(*t.Loss)
		}
		rows = append(rows, []string{
			fmt.Sprint(t.ID), or(t.Since, "-"), t.Primary, t.Timeline.String(), begins, or(t.Cause, "not recorded"), loss,
		})
	}
	columns(&text, rows)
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
		return fmt.Errorf("write the history of cluster %s: %w", p.Cluster, err)
	}
	return nil
}

func lossText(l PastLoss) string {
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
	text := fmt.Sprintf("possible, of %s: %d bytes up to %s on timeline %s, and everything that it wrote after that", l.Of, l.Bytes, l.LSN, l.Timeline)
	if l.LSN == 0 || l.Unknown {
		text = fmt.Sprintf("possible, of %s, amount not known", l.Of)
	}
	if len(l.Missing) > 0 {
		text += "; off: " + strings.Join(l.Missing, ", ")
	}
	return text
}

// writeReport describes an election that has had a winner.
func writeReport(text *strings.Builder, r Report) {
	rows := [][]string{{"opened", or(r.Cause, "no reason recorded")}}
	for _, part := range []struct{ before, text string }{{": ", oneLine(r.Why)}, {", by ", r.Manager}, {", at ", r.Opened}} {
		if part.text != "" {
			rows[0][1] += part.before + part.text
		}
	}
	rows = append(rows, []string{"decided", fmt.Sprintf("%s: %s; %s needed", r.Choice, oneLine(r.Because), count(r.Needed, "vote"))})
	if r.By != "" {
		rows = append(rows, []string{"operator", r.By})
	}
	for _, b := range r.Ballots {
		held := "no vote"
		switch {
		case b.LSN != 0:
			held = fmt.Sprintf("%s on timeline %s, priority %d", b.LSN, b.Timeline, b.Priority)
		case b.Verdict != "missing":
			held = "without a position"
		}
		rows = append(rows, []string{b.Node, held + ": " + verdictText(b.Verdict)})
	}
	columns(text, rows)
}

// verdictText says what a verdict means, beside its code.
func verdictText(code string) string {
	meaning := map[string]string{
		"behind": "it held less WAL", "ahead": "it held more WAL", "priority": "a lower priority", "name": "same position and priority, sorted later by name",
		"nofailover": "it may not win", "no-position": "its vote counted, it could not win",
	}[code]
	if meaning == "" {
		return code
	}
	return code + ", " + meaning
}

package record

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/pghad/pghad/pg"
)

// Term is one entry of `history`: which node led the term, on which timeline.
// Timeline is reserved before the promotion; SwitchAt is added after it and
// says where Timeline begins, on which parent.
type Term struct {
	ID       uint64
	Primary  string
	Timeline pg.Timeline
	Parent   pg.Timeline // 0 where the term goes on with the timeline it had
	SwitchAt pg.LSN      // 0 until the promotion is done
	Begins   pg.LSN      // where the promotion is to begin Timeline; 0 in entries of older versions
	At       string      // RFC 3339, for people
	Loss     *Loss       // what may have been lost where the term began
	Cause    Cause       // how the term came to be; "" in entries of older versions
	Report   *Report     // of the election, where there was one and it is not long ago
	// Origin identifies the cluster. Only the first entry of a history has it: see [Origin].
	Origin string
}

// Cause says how a term came to be. Stable.
type Cause string

const (
	CauseCreated    Cause = "created"     // with the cluster
	CauseFailover   Cause = "failover"    // by an election that the nodes decided
	CauseOperator   Cause = "operator"    // by an election that an operator decided
	CauseSwitchover Cause = "switchover"  // handed over
	CauseReturned   Cause = "returned"    // the recorded primary had never stopped
	CauseRolledBack Cause = "rolled-back" // a switchover was taken back
	CausePromoted   Cause = "promoted"    // the cluster had followed another one, and an operator has promoted it
	CauseRebuilt    Cause = "rebuilt"     // the records were written anew, from what the nodes remembered
	CauseReplaced   Cause = "replaced"    // other data has taken the place of the cluster's: see Generation
)

const (
	// keptTerms is how many terms a history keeps: it must fit into one value of the store, and
	// is written with each change of the primary.
	keptTerms = 250
	// keptReports is how many of the newest ones keep the report of their election.
	keptReports = 10
)

// History is the value of `history`: one entry a term, oldest first. Entries are added, and the
// oldest ones dropped where there are many: see Cluster.Began. Its JSON is an array of arrays whose first five elements are Patroni's
// (timeline that ended, LSN, reason, time, new leader), followed by an object
// with what only this software knows.
type History []Term

// With returns the history with one more entry; h itself is not touched. Entries
// that are old by now lose their report.
func (h History) With(term Term) History {
	next := append(slices.Clone(h), term)
	for i := range max(0, len(next)-keptReports) {
		next[i].Report = nil
	}
	return next
}

// Began is the history with one more entry. It keeps the newest 250, once every node of the
// cluster says that it can read a history without its beginning (Member.ShortHistory): others
// would take what is missing for lost.
func (c Cluster) Began(term Term) History {
	next := c.History.Value.With(term)
	able := func(node string) bool {
		said, ok := c.Member(node)
		return ok && said.ShortHistory
	}
	for _, m := range c.Quorum.Value.D() {
		if !able(m.Node) {
			return next
		}
	}
	for _, h := range c.Members {
		if !able(h.Name) {
			return next
		}
	}
	if len(next) > keptTerms {
		origin := Origin(next, Quorum{})
		next = next[len(next)-keptTerms:]
		next[0].Origin = origin
	}
	return next
}

// Origin returns the value that distinguishes a cluster from other clusters with the same name and
// system identifier. It is chosen at bootstrap and survives data replacements, demotions and
// promotions. For records that an earlier release wrote, it is derived from the oldest record
// available. Origin returns "" if the records that hold it are missing.
func Origin(history History, recorded Quorum) string {
	switch {
	case recorded.Standby != nil:
		return cmp.Or(recorded.Standby.Origin, recorded.Nonce)
	case len(history) == 0:
		return ""
	case history[0].Origin != "":
		return history[0].Origin
	default:
		return fmt.Sprintf("%d/%s/%d/%s", history[0].ID, history[0].Primary, history[0].Timeline, history[0].At)
	}
}

// Reused is the history of a cluster whose data gives way to other data on a timeline. The terms stay, and those
// whose numbers the other data may use again do not say any more where their timelines began.
func (h History) Reused(timeline pg.Timeline) History {
	h = slices.Clone(h)
	for i := range h {
		if h[i].Timeline >= timeline {
			h[i].Parent, h[i].SwitchAt, h[i].Begins = 0, 0, 0
		}
	}
	return h
}

type termExtra struct {
	Term     uint64      `json:"term"`
	Timeline pg.Timeline `json:"timeline"`
	Begins   uint64      `json:"begins,omitempty"`
	Loss     *Loss       `json:"loss,omitempty"`
	Cause    Cause       `json:"cause,omitempty"`
	Report   *Report     `json:"report,omitempty"`
	Origin   string      `json:"origin,omitempty"`
}

// MarshalJSON writes the entry as described at History.
func (t Term) MarshalJSON() ([]byte, error) {
	reason := "failover"
	switch {
	case t.Parent == 0:
		reason = "same timeline"
	case t.SwitchAt == 0:
		reason = "reserved"
	case t.Cause == CauseSwitchover:
		reason = string(t.Cause)
	}
	return json.Marshal([]any{t.Parent, uint64(t.SwitchAt), reason, t.At, t.Primary, termExtra{t.ID, t.Timeline, uint64(t.Begins), t.Loss, t.Cause, t.Report, t.Origin}})
}

// UnmarshalJSON reads what MarshalJSON writes.
func (t *Term) UnmarshalJSON(data []byte) error {
	var fields []json.RawMessage
	if err := json.Unmarshal(data, &fields); err != nil {
		return err
	}
	if len(fields) < 6 {
		return fmt.Errorf("history entry %s: want 6 elements, the last one an object with term and timeline", data)
	}
	var (
		extra  termExtra
		reason string
		lsn    uint64
	)
	for i, target := range []any{&t.Parent, &lsn, &reason, &t.At, &t.Primary, &extra} {
		if err := json.Unmarshal(fields[i], target); err != nil {
			return fmt.Errorf("history entry %s, element %d: %w", data, i+1, err)
		}
	}
	t.SwitchAt, t.ID, t.Timeline, t.Loss = pg.LSN(lsn), extra.Term, extra.Timeline, extra.Loss
	t.Begins, t.Cause, t.Report, t.Origin = pg.LSN(extra.Begins), extra.Cause, extra.Report, extra.Origin
	return nil
}

// Find returns the entry of a term.
func (h History) Find(id uint64) (Term, bool) {
	for _, t := range h {
		if t.ID == id {
			return t, true
		}
	}
	return Term{}, false
}

// Lost returns the first timeline that was begun by h and not by now, a later state of the
// same history; 0 if there is none. Entries that now has dropped with its beginning are not
// lost. Others are only where the records were written anew without the nodes that had gone by
// an older copy of the store.
func (h History) Lost(now History) pg.Timeline {
	for _, t := range h {
		if len(now) == 0 || t.ID > now[len(now)-1].ID {
			break
		}
		if t.ID < now[0].ID {
			continue
		}
		is, ok := now.Find(t.ID)
		if t.Parent != 0 && (!ok || is.Primary != t.Primary || is.Timeline != t.Timeline) {
			return t.Timeline
		}
	}
	return 0
}

// Forked returns the first timeline that h has begun and now does not tell of, although its
// records were not written anew since: a node has gone on by an older copy of the store, as
// far as to numbers that look newer. 0 if there is none.
func (h History) Forked(now History) pg.Timeline {
	lost := h.Lost(now)
	if lost == 0 || slices.ContainsFunc(now, func(t Term) bool { return t.Cause == CauseRebuilt && t.ID > h[len(h)-1].ID }) {
		return 0
	}
	return lost
}

// Promotion returns the entry of the term that has begun a timeline; later terms
// may have gone on with it.
func (h History) Promotion(timeline pg.Timeline) (Term, bool) {
	for _, t := range h {
		if t.Timeline == timeline && t.Parent != 0 {
			return t, true
		}
	}
	return Term{}, false
}

// reservedAt is where a timeline begins by a history file that only reserves its number, which a
// promotion to a later one has left and replicas have fetched. No WAL lies there.
const reservedAt pg.LSN = 1

// Unrecorded says why the newest timeline of a server's data is none that the cluster has
// begun, "" if it is one: no term has that number, or the cluster's timeline of that number
// begins elsewhere. Such data comes from a promotion that no election has decided. h must have
// been read after the server was asked.
func (h History) Unrecorded(data pg.Lineage) string {
	if len(h) == 0 || data.Timeline <= h[0].Timeline { // what is older was there before the cluster
		return ""
	}
	term, known := h.Promotion(data.Timeline)
	if !known {
		return fmt.Sprintf("no term of the cluster has begun timeline %d", data.Timeline)
	}
	at, recorded := data.Begin(data.Timeline), cmp.Or(term.SwitchAt, term.Begins)
	if at <= reservedAt || recorded == 0 || at == recorded {
		return ""
	}
	return fmt.Sprintf("its timeline %d begins at %s, and that of the cluster at %s", data.Timeline, at, recorded)
}

// Led reports whether a node has led the cluster on a timeline.
func (h History) Led(node string, timeline pg.Timeline) bool {
	return slices.ContainsFunc(h, func(t Term) bool { return t.Primary == node && t.Timeline == timeline })
}

// Switched is h with the switch LSNs that a promotion tells: its own, and those of ancestors
// whose promotion was cut off before it was recorded.
func (h History) Switched(done pg.Promotion) History {
	h = slices.Clone(h)
	for i := range h {
		if h[i].Timeline == done.Timeline && h[i].Parent != 0 {
			h[i].SwitchAt = done.SwitchAt
		}
		for n, ancestor := range done.History[:max(len(done.History)-1, 0)] {
			if h[i].SwitchAt == 0 && h[i].Parent == ancestor.Timeline && h[i].Timeline == done.History[n+1].Timeline {
				h[i].SwitchAt = ancestor.At
			}
		}
	}
	return h
}

// Lineage is how a timeline came to be, as far as it is recorded: it ends at a
// promotion whose switch was not recorded.
func (h History) Lineage(timeline pg.Timeline) pg.Lineage {
	lineage := pg.Lineage{Timeline: timeline}
	for _, t := range slices.Backward(h) {
		if t.Timeline == timeline && t.Parent != 0 && t.SwitchAt != 0 {
			lineage.History = append(pg.History{{Timeline: t.Parent, At: t.SwitchAt}}, lineage.History...)
			timeline = t.Parent
		}
	}
	return lineage
}

// Unpromoted are the newest terms, back to the last one that began without a promotion or
// whose promotion was seen to end.
func (h History) Unpromoted() []Term {
	n := len(h)
	for n > 0 && h[n-1].Parent != 0 && h[n-1].SwitchAt == 0 {
		n--
	}
	return h[n:]
}

// Newest is the highest timeline number that was ever reserved.
func (h History) Newest() pg.Timeline {
	var newest pg.Timeline
	for _, t := range h {
		newest = max(newest, t.Timeline)
	}
	return newest
}

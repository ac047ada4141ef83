package stored

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/pg"
)

// Term is an entry in `history`. It records which node was the leader in a term, and on which
// timeline. Timeline is reserved before the promotion. SwitchAt is added afterward and gives the
// point at which Timeline branches off from Parent.
type Term struct {
	ID       uint64
	Primary  string
	Timeline pg.Timeline
	Parent   pg.Timeline    // 0 if the term continued on the existing timeline
	SwitchAt pg.LSN         // 0 until the promotion has finished
	Begins   pg.LSN         // expected switch point; 0 in entries from older versions
	At       string         // RFC 3339, for display
	Loss     *record.Loss   // data that may have been lost at the start of the term
	Cause    Cause          // "" in entries from older versions
	Report   *record.Report // election report; kept only for recent terms
	// Origin identifies the cluster. Only the first entry of a history has it: see [Origin].
	Origin string
	// Nonce distinguishes terms with the same number in two copies of a cluster. It is "" in entries
	// from older versions.
	Nonce string
	// Covers is the cluster's committed position when the term began, if the term's data may lack
	// it. Otherwise it is zero. A node with a higher committed position has commits that the records
	// never knew about.
	Covers pg.Position
	// LostSlots is the comma-separated list of the former primary's logical replication slots that this
	// term's primary did not have.
	LostSlots string
	// Protected is true if the former primary is known to have kept canceled commits waiting. Otherwise
	// a failover may have lost such commits even if Loss is nil.
	Protected bool
	// SourceMayHaveMore is true if a standby cluster was promoted without a confirmation that it had all
	// commits of its source. It is only for display.
	SourceMayHaveMore bool
	// Outages lists those that ended in this term. Like Report, it is kept only for recent terms. See
	// Cluster.HistoryWithOutages.
	Outages Outages
}

// Cause is the reason why a term began. The values are stable.
type Cause string

const (
	CauseCreated    Cause = "created"     // the cluster was bootstrapped
	CauseFailover   Cause = "failover"    // the nodes decided an election
	CauseOperator   Cause = "operator"    // an operator decided an election
	CauseSwitchover Cause = "switchover"  // the previous primary handed over
	CauseReturned   Cause = "returned"    // the recorded primary resumed without an election
	CauseRolledBack Cause = "rolled-back" // a switchover was rolled back
	CausePromoted   Cause = "promoted"    // an operator promoted a standby cluster
	CauseRebuilt    Cause = "rebuilt"     // the records were rebuilt from the nodes' cached copies
	CauseReplaced   Cause = "replaced"    // the data was replaced; see Generation
)

const (
	// keptTerms is the number of terms that a history retains. The history must fit in one store
	// value and is rewritten whenever the primary changes.
	keptTerms = 250
	// keptReports is the number of recent terms that retain their election report and outages.
	keptReports = 10
)

// History is the value of `history`, with one entry per term, oldest first. New entries are
// appended, and the oldest are eventually dropped; see Cluster.Began. In JSON, each entry is an
// array with Patroni's five elements (previous timeline, switch LSN, reason, time, new leader),
// followed by an object with pghad's own fields.
type History []Term

// With returns a copy of h with term appended. Entries that are no longer recent lose their
// election report and outages.
func (h History) With(term Term) History {
	next := append(slices.Clone(h), term)
	for i := range max(0, len(next)-keptReports) {
		next[i].Report = nil
		next[i].Outages = nil
	}
	return next
}

// Began returns the history with term appended. It drops all but the newest 250 entries.
func (c Cluster) Began(term Term) History {
	committed := c.Status.Value.Committed.Position
	start := pg.Position{Timeline: term.Parent, LSN: term.Begins}
	// A term on the existing timeline keeps all WAL, unless it records a loss.
	mayDropWAL := term.Parent != 0 || term.Loss != nil
	if mayDropWAL && start.Compare(committed) < 0 {
		term.Covers = committed
	}
	next := c.HistoryWithOutages().With(term)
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

// Reused returns the history to use after the cluster's data has been replaced by data on the given
// timeline. All terms are kept, but the switch point is cleared in each term whose timeline number
// the new data may reuse.
func (h History) Reused(timeline pg.Timeline) History {
	h = slices.Clone(h)
	for i := range h {
		if h[i].Timeline >= timeline {
			start := pg.Position{Timeline: h[i].Parent, LSN: cmp.Or(h[i].SwitchAt, h[i].Begins)}
			if start.Compare(h[i].Covers) > 0 {
				h[i].Covers = start // the term still shows which older WAL the cluster has had
			}
			h[i].Parent = 0
			h[i].SwitchAt = 0
			h[i].Begins = 0
		}
	}
	return h
}

type termExtra struct {
	Term      uint64         `json:"term"`
	Timeline  pg.Timeline    `json:"timeline"`
	Begins    uint64         `json:"begins,omitempty"`
	Loss      *record.Loss   `json:"loss,omitempty"`
	Cause     Cause          `json:"cause,omitempty"`
	Report    *record.Report `json:"report,omitempty"`
	Origin    string         `json:"origin,omitempty"`
	Nonce     string         `json:"nonce,omitempty"`
	Covers    pg.Position    `json:"covers,omitzero"`
	LostSlots string         `json:"lost_slots,omitempty"`
	Protected bool           `json:"protected,omitempty"`
	Outages   Outages        `json:"outages,omitempty"`

	SourceMayHaveMore bool `json:"source_may_have_more,omitempty"`
}

// MarshalJSON encodes the entry in the format described for History.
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
	extra := termExtra{
		Term:      t.ID,
		Timeline:  t.Timeline,
		Begins:    uint64(t.Begins),
		Loss:      t.Loss,
		Cause:     t.Cause,
		Report:    t.Report,
		Origin:    t.Origin,
		Nonce:     t.Nonce,
		Covers:    t.Covers,
		LostSlots: t.LostSlots,
		Protected: t.Protected,
		Outages:   t.Outages,

		SourceMayHaveMore: t.SourceMayHaveMore,
	}
	return json.Marshal([]any{t.Parent, uint64(t.SwitchAt), reason, t.At, t.Primary, extra})
}

// UnmarshalJSON decodes the format that MarshalJSON writes.
func (t *Term) UnmarshalJSON(data []byte) error {
	var fields []json.RawMessage
	if err := json.Unmarshal(data, &fields); err != nil {
		return err
	}
	if len(fields) < 6 {
		return fmt.Errorf("invalid history entry %s: expected 6 elements, ending with an object that contains term and timeline", data)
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
	t.SwitchAt = pg.LSN(lsn)
	t.ID = extra.Term
	t.Timeline = extra.Timeline
	t.Loss = extra.Loss
	t.Begins = pg.LSN(extra.Begins)
	t.Cause = extra.Cause
	t.Report = extra.Report
	t.Origin = extra.Origin
	t.Nonce = extra.Nonce
	t.Covers = extra.Covers
	t.LostSlots = extra.LostSlots
	t.Protected = extra.Protected
	t.Outages = extra.Outages
	t.SourceMayHaveMore = extra.SourceMayHaveMore
	return nil
}

// Find returns the entry for a term.
func (h History) Find(id uint64) (Term, bool) {
	for _, t := range h {
		if t.ID == id {
			return t, true
		}
	}
	return Term{}, false
}

// endsWithSwitchover reports whether the last term began with a switchover from the given term to
// the given node.
func (h History) endsWithSwitchover(from uint64, to string) bool {
	if len(h) < 2 {
		return false
	}
	previous := h[len(h)-2]
	last := h[len(h)-1]
	return last.Cause == CauseSwitchover && last.Primary == to && previous.ID == from
}

// Lost compares h with a later version of the same history, which is passed as the now argument. It
// returns the first timeline whose start is recorded in h but missing from the later version, or 0
// if there is none. Entries that were dropped by truncation do not count. A timeline can be lost
// only if the records were rebuilt without the nodes that had acted on an outdated copy of the
// store.
func (h History) Lost(now History) pg.Timeline {
	for _, t := range h {
		if len(now) == 0 || t.ID > now[len(now)-1].ID {
			break
		}
		if t.ID < now[0].ID {
			continue
		}
		at, ok := slices.BinarySearchFunc(now, t.ID, func(t Term, id uint64) int { return cmp.Compare(t.ID, id) })
		isKept := ok && now[at].Primary == t.Primary && now[at].Timeline == t.Timeline
		if t.Parent != 0 && !isKept {
			return t.Timeline
		}
	}
	return 0
}

// Forked is like Lost, but returns 0 if the records have been rebuilt since the last entry in h. A
// nonzero result means that a node has kept running on an outdated copy of the store for so long
// that its term numbers appear to be the newer ones.
func (h History) Forked(now History) pg.Timeline {
	lost := h.Lost(now)
	rebuiltSince := func(t Term) bool { return t.Cause == CauseRebuilt && t.ID > h[len(h)-1].ID }
	if lost == 0 || slices.ContainsFunc(now, rebuiltSince) {
		return 0
	}
	return lost
}

// Promotion returns the entry of the term that started a timeline. Later terms may have continued
// on that timeline.
func (h History) Promotion(timeline pg.Timeline) (Term, bool) {
	for _, t := range h {
		if t.Timeline == timeline && t.Parent != 0 {
			return t, true
		}
	}
	return Term{}, false
}

// reservedAt is the switch point in a timeline history file that only reserves a timeline number. A
// promotion to a later timeline leaves such files, and replicas fetch them. There is no WAL at this
// position.
const reservedAt pg.LSN = 1

// Unrecorded checks whether the cluster started the newest timeline of a server's data. It returns
// "" if so, and otherwise describes the mismatch: either no term has that timeline number, or the
// cluster's timeline with that number has a different switch point. Such data comes from a
// promotion without an election. The caller must read h after querying the server.
func (h History) Unrecorded(data pg.Lineage) string {
	if len(h) == 0 || data.Timeline <= h[0].Timeline { // older timelines predate the cluster
		return ""
	}
	term, known := h.Promotion(data.Timeline)
	if !known {
		return fmt.Sprintf("timeline %d is not in the cluster's history", data.Timeline)
	}
	at := data.Begin(data.Timeline)
	recorded := cmp.Or(term.SwitchAt, term.Begins)
	if at <= reservedAt || recorded == 0 || at == recorded {
		return ""
	}
	return fmt.Sprintf("its timeline %d starts at %s, but the cluster's starts at %s", data.Timeline, at, recorded)
}

// Led reports whether a node has been the leader on a timeline.
func (h History) Led(node string, timeline pg.Timeline) bool {
	return slices.ContainsFunc(h, func(t Term) bool { return t.Primary == node && t.Timeline == timeline })
}

// Switched returns h updated with the switch points from a finished promotion. These are the switch
// point of the new timeline, and those of ancestor timelines whose promotions were interrupted
// before they were recorded.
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

// Lineage returns the recorded ancestry of a timeline. It stops at the first promotion whose switch
// point was not recorded.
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

// Unpromoted returns the most recent consecutive terms whose promotions were not seen to finish.
func (h History) Unpromoted() []Term {
	n := len(h)
	for n > 0 && h[n-1].Parent != 0 && h[n-1].SwitchAt == 0 {
		n--
	}
	return h[n:]
}

// Newest returns the highest timeline number that has been reserved.
func (h History) Newest() pg.Timeline {
	var newest pg.Timeline
	for _, t := range h {
		newest = max(newest, t.Timeline)
	}
	return newest
}

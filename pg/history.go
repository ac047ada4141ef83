package pg

import (
	"fmt"
	"slices"
	"strings"
)

// Switch is one line of a timeline history file. It records that Timeline ended at the LSN At,
// where the next timeline begins.
type Switch struct {
	Timeline Timeline
	At       LSN
	Reason   string
}

// History is the content of a timeline history file: the ancestors of a
// timeline, oldest first.
type History []Switch

// ParseHistory parses a timeline history file. Each line has a decimal timeline ID, an LSN and a
// reason, separated by white space. Empty lines and lines that start with # are ignored.
//
// Timeline IDs must increase. LSNs usually increase too, but an LSN can be lower than the previous
// one if a server was promoted when it had the files of a timeline but had not yet replayed up to
// that timeline's start.
func ParseHistory(text string) (History, error) {
	var history History
	for number, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		fields := strings.Fields(line)
		if len(fields) < 2 {
			return nil, fmt.Errorf("invalid history line %d %q: expected a timeline, an LSN and a reason", number+1, line)
		}
		timeline, err := ParseTimeline(fields[0])
		if err != nil {
			return nil, fmt.Errorf("history line %d: %w", number+1, err)
		}
		at, err := ParseLSN(fields[1])
		if err != nil {
			return nil, fmt.Errorf("history line %d: %w", number+1, err)
		}
		if n := len(history); n > 0 && history[n-1].Timeline >= timeline {
			return nil, fmt.Errorf("invalid history line %d: timeline %d must be greater than the preceding timeline %d", number+1, timeline, history[n-1].Timeline)
		}
		history = append(history, Switch{Timeline: timeline, At: at, Reason: strings.Join(fields[2:], " ")})
	}
	return history, nil
}

// String returns h in the format of a timeline history file.
func (h History) String() string {
	var b strings.Builder
	for _, s := range h {
		fmt.Fprintf(&b, "%d\t%s\t%s\n", s.Timeline, s.At, s.Reason)
	}
	return b.String()
}

// Has reports whether a timeline is one of the ancestors.
func (h History) Has(timeline Timeline) bool {
	return slices.ContainsFunc(h, func(s Switch) bool { return s.Timeline == timeline })
}

// Lineage is a timeline together with its history. It determines whether one server can follow
// another.
type Lineage struct {
	Timeline Timeline
	History  History
}

// Contains reports whether WAL that ends at p is part of this lineage. That is the case if p is on
// the lineage's own timeline, or on an ancestor at or before the point where the lineage branched
// off. Contains assumes that timeline IDs are never reused.
func (l Lineage) Contains(p Position) bool {
	if p.Timeline == l.Timeline {
		return true
	}
	for i, s := range l.History {
		if s.Timeline == p.Timeline {
			return p.LSN <= l.History.endOf(i)
		}
	}
	return false
}

// Begin returns the LSN at which a timeline of this lineage begins. It returns zero for the first
// timeline and for timelines that are not part of the lineage.
func (l Lineage) Begin(timeline Timeline) LSN {
	for i, s := range l.History {
		next := l.Timeline
		if i+1 < len(l.History) {
			next = l.History[i+1].Timeline
		}
		if next == timeline {
			return s.At
		}
	}
	return 0
}

// End returns the LSN at which this lineage leaves an ancestor timeline, or zero if the timeline is
// not an ancestor.
func (l Lineage) End(timeline Timeline) LSN {
	if i := slices.IndexFunc(l.History, func(s Switch) bool { return s.Timeline == timeline }); i >= 0 {
		return l.History.endOf(i)
	}
	return 0
}

// Owner returns the timeline of this lineage that wrote the last byte before the given LSN. That is
// the oldest ancestor whose switch point is at or after the LSN, or the lineage's own timeline if
// there is no such ancestor.
func (l Lineage) Owner(end LSN) Timeline {
	for i, s := range l.History {
		if end <= l.History.endOf(i) {
			return s.Timeline
		}
	}
	return l.Timeline
}

// endOf returns the end of the WAL that ancestor i contributes to the lineage. That is its switch
// point, or the switch point of a later ancestor if that is lower.
func (h History) endOf(i int) LSN {
	at := h[i].At
	for _, later := range h[i+1:] {
		at = min(at, later.At)
	}
	return at
}

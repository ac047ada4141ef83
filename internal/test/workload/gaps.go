package workload

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

// GapFloor is the shortest interval between two acknowledgments that counts as an outage. Shorter
// intervals are normal on a busy host.
const GapFloor = 100 * time.Millisecond

// Gap is an interval between two consecutive acknowledgments, in ledger time.
type Gap struct {
	From, To time.Duration
}

// Length returns the duration of the gap.
func (g Gap) Length() time.Duration { return g.To - g.From }

// Gaps collects the gaps between the acknowledgments of all writers, starting with the first
// acknowledgment. It is safe for concurrent use.
type Gaps struct {
	mu      sync.Mutex
	started bool
	ended   bool
	last    time.Duration
	gaps    []Gap
}

// Acknowledged records an acknowledgment at the given time. Times may arrive slightly out of order.
func (g *Gaps) Acknowledged(at time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.ended {
		g.record(at)
	}
}

// End stops measuring and closes any open gap at the given time.
func (g *Gaps) End(at time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.started && !g.ended {
		g.record(at)
	}
	g.ended = true
}

func (g *Gaps) record(at time.Duration) {
	if g.started && at-g.last >= GapFloor {
		g.gaps = append(g.gaps, Gap{From: g.last, To: at})
	}
	if !g.started || at > g.last {
		g.last = at
	}
	g.started = true
}

// All returns the gaps of at least GapFloor, in chronological order.
func (g *Gaps) All() []Gap {
	g.mu.Lock()
	defer g.mu.Unlock()
	return append([]Gap(nil), g.gaps...)
}

// Longest returns the longest gap that ended after the given time, or the zero Gap if there is
// none. Given the time of a fault, it returns the resulting outage, measured from the last
// acknowledgment before the outage.
func (g *Gaps) Longest(since time.Duration) Gap {
	g.mu.Lock()
	defer g.mu.Unlock()
	var longest Gap
	for _, gap := range g.gaps {
		if gap.To > since && gap.Length() > longest.Length() {
			longest = gap
		}
	}
	return longest
}

// Between returns the gaps that overlap an interval, in chronological order and without clipping
// them.
func (g *Gaps) Between(from, to time.Duration) []Gap {
	var found []Gap
	for _, gap := range g.All() {
		if gap.To > from && gap.From < to {
			found = append(found, gap)
		}
	}
	return found
}

// Open returns the length of the ongoing gap at the given time. It returns 0 if the gap is shorter
// than GapFloor, before the first acknowledgment, and after End.
func (g *Gaps) Open(now time.Duration) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.started || g.ended || now-g.last < GapFloor {
		return 0
	}
	return now - g.last
}

// Last returns the time of the last acknowledgment and whether there has been one.
func (g *Gaps) Last() (time.Duration, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.last, g.started
}

// Comparison is the length of an outage as clients saw it and as pghad has reported it.
type Comparison struct {
	From           time.Duration
	Seen, Reported time.Duration
}

// Agrees reports whether the lengths differ by at most 3 s or 10%, whichever is more.
func (c Comparison) Agrees() bool {
	return (c.Seen - c.Reported).Abs() <= max(3*time.Second, c.Seen/10)
}

// CompareOutages pairs the gaps that clients saw with the reported outages. Those that overlap count as
// one, because either side may have seen a single write in between.
func CompareOutages(seen, reported []Gap) (all []Comparison) {
	type entry struct {
		Gap

		isSeen bool
	}
	var entries []entry
	for _, gap := range seen {
		entries = append(entries, entry{gap, true})
	}
	for _, gap := range reported {
		entries = append(entries, entry{gap, false})
	}
	slices.SortFunc(entries, func(a, b entry) int { return cmp.Compare(a.From, b.From) })
	var end time.Duration
	for i, e := range entries {
		if i == 0 || e.From >= end {
			all = append(all, Comparison{From: e.From})
			end = e.To
		}
		end = max(end, e.To)
		if last := &all[len(all)-1]; e.isSeen {
			last.Seen += e.Length()
		} else {
			last.Reported += e.Length()
		}
	}
	return all
}

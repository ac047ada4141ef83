package stored

import (
	"cmp"
	"slices"
	"time"
)

// Outage is a period in which clients could not commit. Its times come from the nodes' wall clocks.
type Outage struct {
	From time.Time `json:"from"`        // the last known write
	To   time.Time `json:"to,omitzero"` // when writes resumed; zero while the outage lasts
	// Why is the reason that the former or current primary gave. It is "" if that node could give none.
	Why string `json:"why,omitempty"`
}

// Lasts reports whether the outage has begun and not ended.
func (o Outage) Lasts() bool { return !o.From.IsZero() && o.To.IsZero() }

// keptOutages limits the outages of one term, because the primary writes them with every status.
const keptOutages = 10

// Outages lists outages, oldest first. Only the last one can still last.
type Outages []Outage

// Last returns the last outage, or the zero value.
func (all Outages) Last() Outage {
	if len(all) == 0 {
		return Outage{}
	}
	return all[len(all)-1]
}

// Ended returns a copy without the outage that still lasts.
func (all Outages) Ended() Outages { return slices.DeleteFunc(slices.Clone(all), Outage.Lasts) }

// With returns the ended outages followed by the given one, unless that is the zero value.
func (all Outages) With(outage Outage) Outages {
	all = all.Ended()
	if !outage.From.IsZero() {
		all = append(all, outage)
	}
	if len(all) > keptOutages { // Short stalls must not displace the outages that matter.
		older := all[:len(all)-1]
		shortest := slices.MinFunc(older, func(a, b Outage) int { return cmp.Compare(a.To.Sub(a.From), b.To.Sub(b.From)) })
		all = slices.DeleteFunc(all, func(o Outage) bool { return o == shortest })
	}
	return all
}

// HistoryWithOutages returns a copy of the history that includes the outages of the last leader. Until
// the next term begins, those are only in `status`.
func (c Cluster) HistoryWithOutages() History {
	history := slices.Clone(c.History.Value)
	status := c.Status.Value
	for i := range history {
		if ended := status.Outages.Ended(); history[i].ID == status.Term && len(ended) > 0 {
			history[i].Outages = ended
		}
	}
	return history
}

// LastingOutage returns the outage that the last leader reports as not ended, or the zero value.
func (c Cluster) LastingOutage() Outage {
	for _, h := range c.Members { // A primary that does not serve writes no status.
		if h.Value.Outage.Lasts() {
			return h.Value.Outage
		}
	}
	if last := c.Status.Value.Outages.Last(); last.Lasts() {
		return last
	}
	return Outage{}
}

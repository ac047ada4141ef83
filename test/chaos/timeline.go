package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// timeline is the data for the report's chart. Times are in seconds since the start of the plan.
type timeline struct {
	End        float64
	Healed     float64 // when all faults were repaired
	Nodes      []lane
	Writes     []mark // write outages
	Reads      []mark
	TermStarts []mark
	Faults     []mark
}

// lane is the row of one node.
type lane struct {
	Name  string
	Marks []mark
}

// mark is an event or an interval on the timeline.
type mark struct {
	From, To float64
	Kind     string // CSS class
	Label    string
	Title    string // tooltip
}

// timeline assembles the observations of the run.
func (r *runner) timeline(end time.Duration, seen []outage) timeline {
	at := func(t time.Duration) float64 { return max((t - r.start).Seconds(), 0) }
	t := timeline{End: at(end), Healed: at(r.repaired)}
	nodes, termStarts := r.observer.seen()
	for _, name := range r.env.cluster.Names() {
		l := lane{Name: name}
		for _, s := range nodes[name] {
			if s.To > r.start && s.From < end {
				l.Marks = append(l.Marks, mark{From: at(s.From), To: at(min(s.To, end)), Kind: s.State, Title: fmt.Sprintf("%s: %s, %s", name, s.State, seconds(s.To-s.From))})
			}
		}
		t.Nodes = append(t.Nodes, l)
	}
	numbers := map[*injection]int{}
	for n, i := range r.injected() {
		numbers[i] = n + 1
		t.Faults = append(t.Faults, mark{
			From: at(i.begun), To: at(i.ended), Kind: "fault", Label: fmt.Sprintf("%d %s", n+1, faultName(i)), Title: fmt.Sprintf("%d: %s", n+1, i),
		})
	}
	for _, o := range seen {
		why := "not explained by any fault"
		if o.cause != nil {
			why = fmt.Sprintf("caused by fault %d: %s", numbers[o.cause], o.cause)
		}
		t.Writes = append(t.Writes, mark{From: at(o.From), To: at(o.To), Kind: "outage", Label: seconds(o.Length()), Title: "no writes for " + seconds(o.Length()) + "; " + why})
	}
	for _, gap := range outagesIn(r.clients.heartbeat.Gaps(), r.start, end) {
		t.Reads = append(t.Reads, mark{From: at(gap.From), To: at(gap.To), Kind: "outage", Label: seconds(gap.Length()), Title: "no reads for " + seconds(gap.Length())})
	}
	for n, o := range termStarts {
		if n > 0 && o.At > r.start {
			label := fmt.Sprintf("%s · %s", o.Node, o.Cause)
			t.TermStarts = append(t.TermStarts, mark{From: at(o.At), To: at(o.At), Kind: "office", Label: label, Title: fmt.Sprintf("term %d: %s is the leader, %s", o.Term, o.Node, o.Cause)})
		}
	}
	return t
}

// faultName returns a short label for the chart.
func faultName(i *injection) string {
	words := slices.DeleteFunc(slices.Clone(i.on), func(on string) bool {
		_, err := strconv.Atoi(on) // omit sizes
		return err == nil
	})
	return strings.Join(append([]string{i.Verb}, words...), " ")
}

func seconds(d time.Duration) string { return strconv.FormatFloat(d.Seconds(), 'f', 1, 64) + " s" }

package main

import (
	"fmt"
	"slices"
)

// wait returns the longest wait of a run, in seconds. A fault that had not ended counts as patience.
func wait(m measured) float64 {
	if m.Capped {
		return patience.Seconds()
	}
	return m.Outage.Seconds()
}

// cappedSeconds formats a result of wait.
func cappedSeconds(value float64) string {
	if value >= patience.Seconds() {
		return fmt.Sprintf("over %g", patience.Seconds())
	}
	return fmt.Sprintf("%.1f", value)
}

func (r *results) writeWorst(text *report) {
	systems := r.measuredIn(sectionWorst)
	if len(systems) == 0 {
		return
	}
	text.heading("## Untidy faults")
	head := []string{"Fault of the primary's host"}
	for _, c := range systems {
		head = append(head, c.product)
	}
	var rows [][]string
	for _, s := range scenariosOf(systems) {
		row := []string{s.title}
		for _, c := range systems {
			values := seriesOf(r.runs(sectionWorst, c.name, s.name), wait)
			cell := values.cell(cappedSeconds)
			if len(values) == 1 {
				cell = cappedSeconds(values[0])
			}
			row = append(row, cell)
		}
		rows = append(rows, row)
	}
	text.table(head, rows)
	r.writeMixedHosts(text, sectionWorst)
	r.writeChecks(text, sectionWorst)
	text.paragraphf(`Each value is the longest wait of the [usual clients](#method) or of one more that connects for each row,
		whichever is longer. A single value is from one run. A fault lasts until both have written for %s without a timeout,
		or for at most %s. Each node has an ext4 file system on a loop device. A failed disk returns I/O errors, and a hung
		disk is a frozen file system. The store outage lasts for %s. Patroni always runs in synchronous mode, and %d of its
		clusters run at once. A cluster is replaced after %d faults, because pghad [backs off](failover.md#hangs) after
		repeated failovers.`, duration(calmLength), duration(patience), duration(lostStore), worstLanes, faultsPerCluster)
	text.paragraphf(`A node [needs an operator](failover.md#other-failures) if it is preserved, or if a deletion has left files
		in its data directory. The benchmark does not repair such a node, and reports that the cluster did not recover.`)
}

// writeWorstHeadlines writes the README's table of the typical and the worst fault of each system.
func (r *results) writeWorstHeadlines(text *report) {
	var rows [][]string
	for _, c := range r.measuredIn(sectionWorst) {
		var medians series
		slowest := ""
		for _, s := range c.scenarios {
			values := seriesOf(r.runs(sectionWorst, c.name, s.name), wait)
			if len(values) == 0 {
				continue
			}
			if len(medians) == 0 || values.median() > slices.Max(medians) {
				slowest = s.title
			}
			medians = append(medians, values.median())
		}
		if slices.Sort(medians); len(medians) > 0 {
			rows = append(rows, []string{c.product, cappedSeconds(medians.median()) + " s", cappedSeconds(slices.Max(medians)) + " s", slowest})
		}
	}
	if len(rows) > 0 {
		text.paragraphf(`Real hosts also fail in [untidy ways](docs/benchmarks.md#untidy-faults), such as with a hung disk or just
			after a switchover:`)
	}
	text.table([]string{"System", "Median fault", "Worst fault", "Which one"}, rows)
}

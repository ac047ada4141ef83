package main

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// witnessResults holds the results of a run with -witness.
type witnessResults struct {
	Began    time.Time         `json:"began"`
	Command  string            `json:"command"`
	Machine  string            `json:"machine"`
	Others   float64           `json:"others"`
	Versions map[string]string `json:"versions"`
	Runs     []measured        `json:"runs"`
	Rates    []commitRates     `json:"rates,omitempty"`
	Memory   int64             `json:"memory,omitempty"` // peak RSS of the witness's processes, in bytes
	Notes    []string          `json:"notes,omitempty"`  // remarks added to the file after the run
}

// commitRates holds the commits per second of two consecutive bursts.
type commitRates struct {
	Witness float64 `json:"witness"` // two database servers and a witness
	Servers float64 `json:"servers"` // three database servers
}

// write adds the section on witnesses and zones to the report. It does nothing if w is nil.
func (w *witnessResults) write(text *strings.Builder) {
	if w == nil {
		return
	}
	text.WriteString("## Witness and zones\n\nValues are seconds without an acknowledged write. [Topologies](topologies.md) describes the layouts.\n\n" +
		"| Layout | Fault | Median | Maximum | Target | Runs | Lost rows | Two writers |\n|---|---|---|---|---|---|---|---|\n")
	for _, l := range layouts() {
		for _, s := range l.scenarios {
			all := &results{Runs: w.Runs}
			if values := all.series(l.name, s.name, outage); len(values) > 0 {
				lost, second := all.violations(l.name, s.name)
				fmt.Fprintf(text, "| %s | %s | %s | %s | %s | %d | %d | %d |\n", l.name, s.title, seconds(values.median()), seconds(values[len(values)-1]),
					bar{target: s.target}.aim(profileDefault, values.median()), len(values), lost, second)
			}
		}
	}
	for _, run := range w.Runs {
		if run.Error != "" || run.Stuck != "" {
			fmt.Fprintf(text, "\n**A run of %s on %s failed, so its rows were not checked.** benchmarks.json contains the error.\n", run.Scenario, run.System)
		}
	}
	w.writeThroughput(text)
	for _, note := range w.Notes {
		fmt.Fprintf(text, "\n%s\n", note)
	}
	fmt.Fprintf(text, `
The clusters come from `+"`pghad init`"+`, with the embedded store, TLS between the nodes and the default timing. The clients
and the checks are those described under [Method](#method). A host that dies resets no connections. A site is destroyed
%s after it was cut off, and clients can reach it until then. The primary changes sites with every failover, so the runs
of 3+2+witness alternate between the larger and the smaller site. Faults other than the death of the primary's host last
at least %s, and the link between the sites is down for %s. All hosts share one disk, and the network adds no delay.

These figures are from a separate run of `+"`%s`"+` on %s, during which other
processes used %.0f%% of the CPU time. The host: %s.
Versions: PostgreSQL %s, pghad %s.

`, faultLength/2, faultLength, linkOutage, w.Command, w.Began.Format(time.DateOnly), 100*w.Others, w.Machine, w.Versions["PostgreSQL"], w.Versions[ours])
}

func (w *witnessResults) writeThroughput(text *strings.Builder) {
	if len(w.Rates) == 0 {
		return
	}
	var witness, servers, ratios []float64
	for _, pair := range w.Rates {
		witness, servers, ratios = append(witness, pair.Witness), append(servers, pair.Servers), append(ratios, pair.Witness/pair.Servers)
	}
	median := func(values []float64) float64 {
		slices.Sort(values)
		return (values[len(values)/2] + values[(len(values)-1)/2]) / 2
	}
	fmt.Fprintf(text, `
With %d clients that insert single rows without a pause, 1+1+witness commits %.0f transactions per second, and three
database servers commit %.0f. The ratio is %.2f (target: at least 0.95; range: %.2f to %.2f). These are the medians of %d
pairs of alternating %s bursts. The witness's peak RSS, including its store member, is %.0f MB (target: under 200 MB).
`, burstClients, median(witness), median(servers), median(ratios), slices.Min(ratios), slices.Max(ratios), len(ratios), burstLength, float64(w.Memory)/(1<<20))
}

package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// page returns the content of docs/benchmarks.md. Every measured figure in it comes from r.
func page(r *results) string {
	var text strings.Builder
	text.WriteString("# Benchmarks\n\n")
	if len(r.Runs) == 0 && (r.Routes != nil || r.Witness != nil) {
		r.Routes.write(&text)
		r.Witness.write(&text)
		return text.String()
	}
	fmt.Fprintf(&text, "This page is generated; do not edit it. The results are from `%s` on %s, which took %s.\n\n", r.Command, r.Began.Format(time.DateOnly), r.Took)
	fmt.Fprintf(&text, "The benchmark measures how long clients cannot write after a failure in a three-node cluster. All systems ran on one host\n"+
		"with the same clients and PostgreSQL settings, and every commit waited for one standby. The host:\n%s.\n\n", r.Machine)
	fmt.Fprintf(&text, "Other processes used %.0f%% of the host's CPU time during the run.\n\n", 100*r.Others)
	if r.Others > quiet {
		text.WriteString("**The host was busy. These figures are too high, the small ones by a large factor. Repeat the run before you rely on them.**\n\n")
	}
	for _, name := range r.Missing {
		fmt.Fprintf(&text, "**%s was not installed and is not included.**\n\n", name)
	}
	r.writeSummary(&text)
	for _, note := range r.Notes {
		fmt.Fprintf(&text, "%s\n\n", note)
	}
	r.Routes.write(&text)
	r.Witness.write(&text)
	r.writeScenarios(&text)
	r.writeMilestones(&text)
	r.writeIdle(&text)
	r.writeFailures(&text)
	r.writeSystems(&text)
	text.WriteString(method)
	return text.String()
}

// quiet is the share of CPU time that other processes may use before the report shows a warning.
const quiet = 0.05

// method is the part of the report that does not depend on the results.
var method = fmt.Sprintf(`## Method

Four clients each insert one row per transaction every %s, or every %s when several clusters run scenarios at the
same time. When a write fails or takes more than 1 s, the client searches all three nodes for the primary, as libpq does
with `+"`target_session_attrs=read-write`"+`. Downtime is the longest interval in which no client receives an
acknowledgment, starting with the last one before the fault. An interval of less than 100 ms counts as zero. Faults are
injected at a random point in the agents' main loop.

The systems of one profile run at the same time, and the baseline runs with the fastest profile. Short scenarios run on
one cluster at a time, in random order, while the other clusters are idle. Long scenarios consist mostly of waiting and
run on several clusters concurrently. The clusters share a disk, so a delay of a few tenths of a second in several
clusters at once is caused by the host.

After each run, every acknowledged row must exist on every node. "Two writers" counts the writes that a node acknowledged
after another node had taken over.

After the store outage has been measured, Patroni's agents are restarted. Otherwise the leader in Patroni 3.0 may never
select a synchronous standby again.

The comparison does not cover slow networks, a store with several members (such as the embedded etcd), or databases that
take long to recover or clone. It kills processes, not hosts. A dead host does not reset connections, so the frozen-node
scenario is closer to a power failure.

`+"```"+`
scripts/install-deps bench       # installs Patroni and pg_auto_failover from Debian's packages
make bench                       # runs everything, with the newest Patroni in Debian, and writes this page
make bench ARGS=-routes          # counts failed requests by route, and updates only that section
make bench ARGS=-witness         # measures witnesses and zones, and updates only that section
make bench ARGS="-systems pghad,patroni -scenarios kill-node -repeats 1"
`+"```"+`
`, everyAlone, everySideBySide)

// seconds formats a duration in seconds with two decimals, or as "0" if there was no downtime.
func seconds(d time.Duration) string {
	if d == 0 {
		return "0"
	}
	return fmt.Sprintf("%.2f", d.Seconds())
}

// outage and rejoin each select one figure from a run.
func outage(m measured) time.Duration { return m.Outage }
func rejoin(m measured) time.Duration { return m.Rejoin }

// bar is a measurement that the report shows, together with pghad's target value for it.
type bar struct {
	scenario, title string
	figure          func(measured) time.Duration
	target          map[string]time.Duration
}

// bars returns the downtime figure of every scenario, and the time that a killed node takes to
// rejoin.
func bars() []bar {
	var all []bar
	for _, s := range scenarios() {
		all = append(all, bar{s.name, s.title, outage, s.target})
		if s.name == "kill-node" {
			target := map[string]time.Duration{profileDefault: rejoinTarget, profileFastest: rejoinTarget}
			all = append(all, bar{s.name, "Rejoin of the killed node, until it streams", rejoin, target})
		}
	}
	return all
}

func (r *results) writeSummary(text *strings.Builder) {
	text.WriteString("## Summary\n\nValues are median seconds. The best alternative is the system with the lowest median in the same profile: `default` uses\n" +
		"each system's default timing, and `fastest` uses the shortest timeouts that it supports. The ratio is the alternative's time\ndivided by pghad's. Many figures are based on only one or two runs; see the [results by scenario](#results-by-scenario).\n\n")
	text.WriteString("| Scenario | Profile | pghad | Target | Best alternative | Ratio |\n|---|---|---|---|---|---|\n")
	for _, b := range bars() {
		for _, profile := range []string{profileDefault, profileFastest} {
			own, found := r.best(b, profile, true)
			if !found {
				continue
			}
			peer, compared := r.best(b, profile, false)
			fmt.Fprintf(text, "| %s | %s | %s | %s | %s | %s |\n", b.title, profile, seconds(own.median), b.aim(profile, own.median),
				peer.text(compared), ratio(own.median, peer.median, compared))
		}
	}
	text.WriteString("\n")
}

// productMedian is a product and its median for one figure.
type productMedian struct {
	product string
	median  time.Duration
}

func (p productMedian) text(found bool) string {
	if !found {
		return "–"
	}
	return seconds(p.median) + " " + p.product
}

// best returns the system with the lowest median. It compares the pghad configurations if the own
// argument is true, and the other products otherwise.
func (r *results) best(b bar, profile string, own bool) (productMedian, bool) {
	var all []productMedian
	for _, s := range r.Systems {
		if s.Profile != profile || s.Beyond || (s.Product == ours) != own {
			continue
		}
		if values := r.series(s.Name, b.scenario, b.figure); len(values) > 0 {
			all = append(all, productMedian{s.Product, values.median()})
		}
	}
	if len(all) == 0 {
		return productMedian{}, false
	}
	return slices.MinFunc(all, func(a, b productMedian) int { return int(a.median - b.median) }), true
}

// aim formats the target and whether it was met.
func (b bar) aim(profile string, median time.Duration) string {
	target, set := b.target[profile]
	switch {
	case !set:
		return "–"
	case median <= target && target == 0:
		return "0, met"
	case median <= target:
		return "≤ " + seconds(target) + ", met"
	case target == 0:
		return "0, **missed**"
	default:
		return "≤ " + seconds(target) + ", **missed**"
	}
}

// ratio formats the alternative's time divided by pghad's.
func ratio(own, peer time.Duration, compared bool) string {
	switch {
	case !compared:
		return "–"
	case own == 0 && peer == 0:
		return "no downtime"
	case own == 0:
		return "only the alternative is down"
	case peer == 0:
		return "**only pghad is down**"
	default:
		return fmt.Sprintf("%.1f", peer.Seconds()/own.Seconds())
	}
}

func (r *results) writeScenarios(text *strings.Builder) {
	text.WriteString("## Results by scenario\n\nValues are seconds without an acknowledged write. The last two columns are totals over all runs.\n")
	for _, b := range bars() {
		var rows strings.Builder
		for _, s := range r.Systems {
			values := r.series(s.Name, b.scenario, b.figure)
			if len(values) == 0 || values[len(values)-1] == 0 && s.Profile == profileFloor {
				continue
			}
			lost, second := r.violations(s.Name, b.scenario)
			fmt.Fprintf(&rows, "| %s | %s | %s | %s | %s | %d | %d | %d |\n", s.Product, s.Profile, seconds(values.median()), seconds(values[0]),
				seconds(values[len(values)-1]), len(values), lost, second)
		}
		if rows.Len() > 0 {
			fmt.Fprintf(text, "\n### %s\n\n| System | Profile | Median | Minimum | Maximum | Runs | Lost rows | Two writers |\n|---|---|---|---|---|---|---|---|\n%s", b.title, &rows)
		}
	}
	text.WriteString("\n")
}

func (r *results) writeIdle(text *strings.Builder) {
	if len(r.Rest) == 0 {
		return
	}
	text.WriteString("## Idle resource usage\n\nThe figures exclude the three PostgreSQL servers. Memory is the proportional set size (PSS), and CPU is a percentage of one\n" +
		"core. The store is etcd, except for pg_auto_failover, where it is the monitor and each transaction counts as a request.\n\n" +
		"| System | Profile | MiB per node | CPU per node | Store MiB | Store CPU | Requests per second |\n|---|---|---|---|---|---|---|\n")
	for _, c := range r.Rest {
		at := slices.IndexFunc(r.Systems, func(s entry) bool { return s.Name == c.System })
		if at < 0 {
			continue
		}
		mib := func(n int64) float64 { return float64(n) / (1 << 20) }
		fmt.Fprintf(text, "| %s | %s | %.1f | %.2f %% | %.1f | %.2f %% | %.1f |\n", r.Systems[at].Product, r.Systems[at].Profile,
			mib(c.NodeMemory), 100*c.NodeCPU, mib(c.StoreMemory), 100*c.StoreCPU, c.Requests)
	}
	text.WriteString("\n")
}

// writeFailures lists the runs that failed and the scenarios that were skipped.
func (r *results) writeFailures(text *strings.Builder) {
	if unplayed := r.unplayed(); len(unplayed) > 0 {
		fmt.Fprintf(text, "## Not measured\n\nThese were skipped because time ran out or the cluster could not be recreated:\n%s.\n\n", strings.Join(unplayed, "; "))
	}
	failed := make(map[string]int)
	for _, run := range r.Runs {
		if run.Error != "" {
			failed[run.System+" in "+run.Scenario+", not counted"]++
		}
		if run.Stuck != "" {
			failed[run.System+" in "+run.Scenario+", did not recover, so its rows were not checked"]++
		}
	}
	if len(failed) == 0 {
		return
	}
	text.WriteString("## Failed runs\n\nThe cluster was recreated after each of these runs. benchmarks.json contains the errors.\n\n")
	for _, what := range slices.Sorted(maps.Keys(failed)) {
		fmt.Fprintf(text, "- %s: %d\n", what, failed[what])
	}
	text.WriteString("\n")
}

// unplayed lists each combination of a system and a scenario that was not run, although other
// systems ran that scenario.
func (r *results) unplayed() []string {
	var all []string
	for _, s := range scenarios() {
		played := func(system string) bool {
			return slices.ContainsFunc(r.Runs, func(run measured) bool { return run.Scenario == s.name && (system == "" || run.System == system) })
		}
		for _, system := range r.Systems {
			if played("") && !played(system.Name) && (system.Profile != profileFloor || !s.agents) {
				all = append(all, system.Name+" in "+s.name)
			}
		}
	}
	return all
}

func (r *results) writeSystems(text *strings.Builder) {
	text.WriteString("## Systems\n\n| System | Profile | Configuration |\n|---|---|---|\n")
	for _, s := range r.Systems {
		fmt.Fprintf(text, "| %s | %s | %s |\n", s.Product, s.Profile, s.About)
	}
	fmt.Fprintf(text, "\nVersions: %s.\n\n", listVersions(r.Versions))
}

func listVersions(versions map[string]string) string {
	var list []string
	for _, name := range slices.Sorted(maps.Keys(versions)) {
		list = append(list, name+" "+versions[name])
	}
	return strings.Join(list, ", ")
}

package main

import (
	_ "embed"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/test/routes"
	"github.com/pghad/pghad/internal/test/workload"
)

// page returns the content of docs/benchmarks.md. Every measured figure in it comes from r, or
// from an embedded file.
func page(r *results) string {
	var text report
	text.heading("# Benchmarks")
	text.paragraphf(`This page is generated from benchmarks.json; do not edit it. It shows how long clients cannot commit after
		a failure. A cell of the form "median (minimum–maximum, runs)" is in seconds, and %s means not measured.`, notMeasured)
	if slices.ContainsFunc(r.Parts, func(p *part) bool { return p.Others != nil && *p.Others > quiet }) {
		text.paragraphf(`**The host was busy during [some measurements](#measurements). Their figures are too high, the small ones by
			a large factor. Repeat them before you rely on them.**`)
	}
	r.writeDowntime(&text)
	r.writeWorst(&text)
	r.writeRoutes(&text)
	writeDrivers(&text)
	r.writeCache(&text)
	r.writeWitness(&text)
	r.writeLarge(&text)
	text.heading("## Upgrades and restores")
	text.WriteString(procedures + "\n")
	r.writeIdle(&text)
	r.writeSetup(&text)
	r.writeParts(&text)
	return strings.TrimSuffix(text.String(), "\n")
}

// driverTable is a copy of .cache/drivers/drivers.txt, which "make prove PART=drivers LONG=1" writes.
//
//go:embed drivers.txt
var driverTable string

// procedures holds the figures that tests of "make prove" print, and their method.
//
//go:embed procedures.txt
var procedures string

func writeDrivers(text *report) {
	text.heading("## Drivers")
	text.WriteString(driverTable + "\n")
	text.paragraphf("This table comes from `make prove PART=drivers LONG=1`, whose [script](../scripts/drivers) has the versions. " +
		`Each value is the longest time in seconds between two commits of one client, which uses its [recipe](drivers.md) and
		pauses for 100 ms between transactions. Through the proxy, it uses the default settings instead, with full
		verification of the server. The proxy's clients run at once, and then all others, on the same machine as the three nodes,
		with the default timing. The dead host is the first in the connection string, which is the slowest case.`)
}

// quiet is the share of CPU time that other processes may use before the report shows a warning.
const quiet = 0.05

// These functions each select one figure from a run, in seconds.
func outage(m measured) float64          { return m.Outage.Seconds() }
func rejoin(m measured) float64          { return m.Rejoin.Seconds() }
func routeOutage(c routes.Count) float64 { return float64(c.OutageMS) / 1000 }

// measuredIn returns the contenders that have runs in a section.
func (r *results) measuredIn(section string) []contender {
	return slices.DeleteFunc(contenders(section), func(c contender) bool {
		return !slices.ContainsFunc(r.section(section), func(m measured) bool { return m.System == c.name })
	})
}

func (r *results) writeDowntime(text *report) {
	all := r.measuredIn(sectionDowntime)
	if len(all) == 0 {
		return
	}
	text.heading("## Downtime")
	for _, profile := range []string{profileDefault, profileTuned} {
		systems := slices.DeleteFunc(slices.Clone(all), func(c contender) bool { return c.profile != profile })
		head := []string{"Profile: " + profile}
		for _, c := range systems {
			head = append(head, c.product)
		}
		var rows [][]string
		addRow := func(title, scenario string, figure func(measured) float64) {
			row := []string{title}
			for _, c := range systems {
				row = append(row, seriesOf(r.runs(sectionDowntime, c.name, scenario), figure).cell(seconds))
			}
			rows = append(rows, row)
		}
		for _, s := range scenariosOf(systems) {
			if s.play != nil {
				addRow(s.title, s.name, outage)
			}
			if s.name == killScenario {
				addRow("That node rejoins (not downtime)", s.name, rejoin)
			}
		}
		text.table(head, rows)
	}
	r.writeMixedHosts(text, sectionDowntime)
	r.writeChecks(text, sectionDowntime)
	text.table([]string{"Scenario", "What the benchmark does"}, [][]string{
		{"Host dies", "It drops all packets of the host and kills all its processes, including pghad's store member. No connection is reset."},
		{"Processes are killed", "It kills the same processes, but the host's kernel resets their connections. The rejoin lasts from the restart of the agent until all replicas stream."},
		{"Processes freeze", "It suspends the same processes. The host's kernel still acknowledges packets."},
		{"Cut off", "It drops the packets between the primary's host and all other nodes and store servers. Clients can still reach the primary."},
		{"Agent restarts", fmt.Sprintf("It kills the agent and starts it after %s, as pghad's systemd unit does. PostgreSQL and pghad's guard keep running, but pghad's store member exits with its agent. With pghad's tuned profile, the lease can expire before the agent is back, which causes a failover.", duration(restartDelay))},
		{"Agent stays down", fmt.Sprintf("The same, but the agent starts %s after another node was promoted, or after %s.", duration(settleTime), duration(outageLength))},
		{"Store is unavailable", fmt.Sprintf("It suspends all three members of pghad's store, Patroni's etcd or the monitor for %s. After the measurement it restarts Patroni's agents, so that the next run does not depend on their recovery.", duration(outageLength))},
		{"Store leader's host dies", fmt.Sprintf("The host of the replica whose member leads pghad's store dies for %s. The other systems have no store on their nodes.", duration(faultLength))},
	})
}

// writeMixedHosts warns if the results of a section come from different hosts.
func (r *results) writeMixedHosts(text *report, section string) {
	var machines []string
	for _, p := range r.Parts {
		hardware, _, _ := strings.Cut(p.Machine, ",")
		if p.Section == section && !slices.Contains(machines, hardware) {
			machines = append(machines, hardware)
		}
	}
	if len(machines) > 1 {
		text.paragraphf("These figures come from different hosts, with %s, so small differences between the systems mean little. "+
			"[Measurements](#measurements) shows which system ran on which host.", strings.Join(machines, " and "))
	}
}

// writeChecks reports the lost rows, second writers and failed runs of a section.
func (r *results) writeChecks(text *report, section string) {
	var problems []string
	checked := 0
	for _, m := range r.section(section) {
		report := func(format string, args ...any) {
			problems = append(problems, fmt.Sprintf("A run of `%s` on `%s` ", m.Scenario, m.System)+fmt.Sprintf(format, args...))
		}
		if m.Lost+m.TwoWriters > 0 {
			report("**lost %d acknowledged rows and had %d commits by a second writer.**", m.Lost, m.TwoWriters)
		}
		switch {
		case m.Error != "":
			report("failed and is not counted. benchmarks.json has the error.")
		case m.Stuck != "":
			report("is counted, but the cluster did not recover within %s, so its rows were not checked.", duration(healTime))
		case m.Acknowledged > 0 && m.Lost+m.TwoWriters == 0:
			checked++
		}
	}
	if checked > 0 {
		text.paragraphf("In %d runs, no acknowledged row was lost and there was no second writer.", checked)
	}
	for _, problem := range problems {
		text.paragraphf("%s", problem)
	}
}

// counts returns the results of one route in all successful runs of a scenario on a system.
func (r *results) counts(system, scenario, route string) []routes.Count {
	var all []routes.Count
	for _, m := range r.runs(sectionRoutes, system, scenario) {
		all = append(all, m.Routes...)
	}
	return slices.DeleteFunc(all, func(c routes.Count) bool { return c.Route != route })
}

func (r *results) writeRoutes(text *report) {
	systems := r.measuredIn(sectionRoutes)
	if len(systems) == 0 {
		return
	}
	table := func(figure func(routes.Count) float64, format func(float64) string) {
		head, events := []string{"System", "Route"}, scenariosOf(systems)
		for _, s := range events {
			head = append(head, s.title)
		}
		var rows [][]string
		for _, c := range systems {
			for _, route := range [][2]string{
				{routes.GoHelper, "`pgxha.Write`"},
				{routes.GoPool, "`pgxha.Follow`"},
				{routes.Proxy, "`pghad proxy`"},
				{routes.PgBouncer, "Driven PgBouncer"},
				{routes.DSN, "`pghad dsn`"},
				{routes.HAProxy, "HAProxy"},
			} {
				row := []string{c.product + ", " + c.profile, route[1]}
				for _, s := range events {
					row = append(row, seriesOf(r.counts(c.name, s.name, route[0]), figure).cell(format))
				}
				if slices.ContainsFunc(row[2:], func(cell string) bool { return cell != notMeasured }) {
					rows = append(rows, row)
				}
			}
		}
		text.table(head, rows)
	}
	text.heading("## Downtime by route")
	table(routeOutage, seconds)
	r.writeMixedHosts(text, sectionRoutes)
	r.writeChecks(text, sectionRoutes)
	text.paragraphf(`On each [route](applications.md), %d clients share a pgx pool. A client runs a transaction that inserts a row
		and stays open for %s, waits %s, and repeats. It does not retry, and a request fails after %s. Downtime is the longest
		time in which no client of the route committed. Rows are not checked afterward. Each route is measured alone, with
		its own failure, switchover or restart.`,
		routes.Clients, duration(routes.Work), duration(routes.Interval), duration(routes.Timeout))
	text.paragraphf("pghad's routes use TLS, except between the clients and PgBouncer. The `pghad dsn` route uses the URL for " +
		"`--driver libpq`, whose keepalives and TCP user timeout the benchmark applies to pgx's sockets. Its pool has room to " +
		"replace failed connections that pgx is still closing, because libpq closes them at once. Such a client cannot detect " +
		"frozen processes, so it depends on its request timeout. When a host dies, some runs wait for the TCP user timeout " +
		"and others do not, so the median of this route varies widely. Both systems use the HAProxy configuration in " +
		"[examples/haproxy](../examples/haproxy).")
	text.heading("## Failed requests by route")
	text.paragraphf("These are numbers of requests in the same runs, counted until every client has committed again.")
	table(func(c routes.Count) float64 { return float64(c.Failed) }, number)
}

func (r *results) writeWitness(text *report) {
	systems := r.measuredIn(sectionWitness)
	if len(systems) == 0 {
		return
	}
	text.heading("## Witness and zones")
	var rows [][]string
	for _, c := range systems {
		for _, s := range c.scenarios {
			if s.play != nil {
				rows = append(rows, []string{c.name, s.title, seriesOf(r.runs(sectionWitness, c.name, s.name), outage).cell(seconds)})
			}
		}
	}
	text.table([]string{"[Layout](topologies.md)", "Fault", "Downtime"}, rows)
	r.writeChecks(text, sectionWitness)
	text.paragraphf(`These clusters use the default timing. A site is destroyed %s after it was cut off, and clients can reach it
		until then. The primary changes sites with every failover, so the runs of 3+2+witness alternate between the larger and
		the smaller site. Faults other than the death of the primary's host last at least %s, and the link between the sites
		is down for %s.`, duration(faultLength/2), duration(faultLength), duration(linkOutage))
	runs := r.runs(sectionWitness, witnessPair, throughputScenario)
	if len(runs) == 0 {
		return
	}
	var pairs []commitRates
	for _, m := range runs {
		pairs = append(pairs, m.Rates...)
	}
	ratios := seriesOf(pairs, func(p commitRates) float64 { return p.Witness / p.Servers })
	text.paragraphf(`With %d clients that insert single rows without a pause, %s commits %.0f transactions per second, and three
		database servers commit %.0f. The ratio is %.2f (%.2f–%.2f). These are the medians of %d pairs of alternating %s bursts.
		All nodes share the host's CPUs and a witness replays no WAL, so the ratio may be lower on separate hosts. The witness's
		peak RSS during the bursts, including its store member, is %.0f MiB.`, burstClients, witnessPair,
		seriesOf(pairs, func(p commitRates) float64 { return p.Witness }).median(), seriesOf(pairs, func(p commitRates) float64 { return p.Servers }).median(),
		ratios.median(), slices.Min(ratios), slices.Max(ratios), len(pairs), duration(burstLength),
		slices.Max(seriesOf(runs, func(m measured) float64 { return float64(m.WitnessMemory) }))/(1<<20))
}

func (r *results) writeIdle(text *report) {
	var rows [][]string
	for _, c := range contenders(sectionDowntime) {
		runs := r.runs(sectionDowntime, c.name, idleScenario)
		if len(runs) == 0 {
			continue
		}
		mean := func(figure func(*cost) float64) float64 {
			return seriesOf(runs, func(m measured) float64 { return figure(m.Idle) }).mean()
		}
		usage := func(memory, cpu float64) string { return fmt.Sprintf("%.0f MiB, %.2f%%", memory/(1<<20), 100*cpu) }
		store := usage(mean(func(c *cost) float64 { return float64(c.StoreMemory) }), mean(func(c *cost) float64 { return c.StoreCPU }))
		if c.product == ours {
			store = "None"
		}
		rows = append(rows, []string{
			c.product + ", " + c.profile,
			usage(mean(func(c *cost) float64 { return float64(c.NodeMemory) }), mean(func(c *cost) float64 { return c.NodeCPU })),
			store,
			fmt.Sprintf("%d of %s", len(runs), duration(runs[0].Idle.Length)),
		})
	}
	if len(rows) == 0 {
		return
	}
	text.heading("## Idle resource usage")
	text.table([]string{"System", "Each node", "Separate store", "Runs"}, rows)
	text.paragraphf(`These are means of the memory and of the share of one core, over consecutive runs on a new cluster. A node
		excludes its PostgreSQL server, and for pghad it includes the guard and the store member. Memory is the proportional set
		size (PSS), which divides an executable's pages among the three nodes, so a node on its own host uses more.`)
}

func (r *results) writeSetup(text *report) {
	text.heading("## Method")
	text.paragraphf("Each node has its own network namespace on one host, with a shared disk and no added network delay. All systems use " +
		"the same PostgreSQL binaries with `wal_keep_size` 256MB and `max_connections` 200. Except in the [large profile](#large-database), " +
		"`shared_buffers` is 64MB and the databases are small, so the figures do not cover a long recovery or re-clone. In a three-node cluster, every commit waits for one standby.")
	text.paragraphf("pghad's clusters come from `pghad init`, so they use TLS between the nodes and run a member of the embedded etcd " +
		"on each node. Patroni uses one etcd server with the default timing, and pg_auto_failover uses its monitor. Each of these has " +
		"its own host, which no node failure affects, and neither system uses TLS.")
	var rows [][]string
	used := systemNames(slices.Concat(r.measuredIn(sectionDowntime), r.measuredIn(sectionRoutes), r.measuredIn(sectionLarge)))
	for _, c := range products() {
		if slices.Contains(used, c.name) {
			rows = append(rows, []string{c.product + ", " + c.profile, c.about})
		}
	}
	text.table([]string{"System", "Configuration"}, rows)
	text.paragraphf("When tuned, Patroni and pg_auto_failover also get `wal_retrieve_retry_interval` 100ms, `recovery_init_sync_method` " +
		"syncfs and `wal_init_zero` off, which pghad sets by itself (the last one for 10 s).")
	text.paragraphf(`Except on the routes, four clients connect without TLS, and each inserts one row per transaction every %s.
		When a write fails or takes more than %s, the client polls all nodes until one accepts writes. Downtime is the longest
		interval in which no client receives an acknowledgment, and less than %s counts as zero. Another client on each node
		writes whenever that node allows it. A second writer is a node that acknowledges a write after another has taken over.
		After each run, every acknowledged row must exist on every database server.`, duration(everyAlone), duration(clientTimeout), duration(workload.GapFloor))
	text.paragraphf(`A fault starts at a random point in the agents' main loop, once the cluster is healthy. For pghad, that means
		that fast failover is available and that the store's leadership has [moved off the primary's host](store.md#embedded-etcd).
		The [untidy faults](#untidy-faults) cover the seconds before that. The
		scenarios run in the order of the table, round after round, on one cluster. After a failure of the store, the
		benchmark also waits until the [promises not to vote](failover.md#store-outages) have expired, because they would delay
		the next failover.`)
	text.paragraphf(`No other cluster runs while a fault of pghad is measured. The same holds for the other systems when the
		postmaster is killed, in a switchover and when the agent restarts. For their remaining scenarios, which consist mostly of
		waiting, and for the routes, their clusters run at the same time, and the four clients write every %s. That can add some
		tenths of a second to their figures.`, duration(everySideBySide))
}

// writeParts lists the invocations that the results come from.
func (r *results) writeParts(text *report) {
	text.heading("## Measurements")
	text.paragraphf(`Compare two figures only if they come from the same command below. The hosts are virtual
		machines whose speed varies from day to day, and pghad's downtime varies with it.`)
	var rows [][]string
	var hosts []string
	for _, p := range r.Parts {
		var versions []string
		for _, name := range slices.Sorted(maps.Keys(p.Versions)) {
			versions = append(versions, name+" "+p.Versions[name])
		}
		host := p.Machine + "; " + strings.Join(versions, ", ")
		if !slices.Contains(hosts, host) {
			hosts = append(hosts, host)
		}
		others := "Unknown"
		if p.Others != nil {
			others = fmt.Sprintf("%.0f%%", 100**p.Others)
		}
		rows = append(rows, []string{
			p.coverage(), "`" + p.Command + "`", p.Began.Format(time.DateOnly), p.Took.String(), p.Commit, strconv.Itoa(slices.Index(hosts, host) + 1), others,
		})
	}
	text.table([]string{"Results", "Command", "Date", "Duration", "Commit", "Host", "CPU used by others"}, rows)
	for i, host := range hosts {
		text.paragraphf("Host %d: %s.", i+1, host)
	}
	text.paragraphf("To measure again, see [Test harnesses and benchmarks](testing.md#benchmarks).")
}

// coverage describes the systems and scenarios that a part has runs of.
func (p *part) coverage() string {
	var lists []string
	systems := map[string][]string{} // by list of scenarios
	for _, c := range contenders(p.Section) {
		var played []string
		for _, s := range c.scenarios {
			if slices.ContainsFunc(p.Runs, func(m measured) bool { return m.System == c.name && m.Scenario == s.name }) {
				played = append(played, s.name)
			}
		}
		list := strings.Join(played, ", ")
		switch len(played) {
		case 0:
			continue
		case len(c.scenarios):
			list = "all scenarios"
		}
		if !slices.Contains(lists, list) {
			lists = append(lists, list)
		}
		systems[list] = append(systems[list], c.name)
	}
	for i, list := range lists {
		lists[i] = list + " on " + strings.Join(systems[list], ", ")
	}
	return strings.ToUpper(p.Section[:1]) + p.Section[1:] + ": " + strings.Join(lists, "; ")
}

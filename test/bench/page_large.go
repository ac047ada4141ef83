package main

import (
	"fmt"
	"slices"
	"time"

	"github.com/pghad/pghad/internal/test/workload"
)

// These functions each select one figure from a run of the large profile, in seconds.
func stalled(m measured) float64       { return m.Large.Stalled.Seconds() }
func crashRecovery(m measured) float64 { return m.Large.Recovery.Seconds() }
func rewindOnly(m measured) float64    { return m.Large.Rewind.Seconds() }
func repairByHand(m measured) float64  { return crashRecovery(m) + rewindOnly(m) }

// large returns one figure from the large profile's runs of a scenario on a system.
func (r *results) large(system, scenario string, figure func(measured) float64) series {
	return seriesOf(r.runs(sectionLarge, system, scenario), figure)
}

// largeSize returns the size at which the large profile was measured, or 0 if it has no runs.
func (r *results) largeSize() mebibytes {
	for _, p := range r.Parts {
		if p.Section == sectionLarge {
			return p.Size
		}
	}
	return 0
}

func (r *results) writeLarge(text *report) {
	text.heading("## Large database")
	size := r.largeSize()
	if size == 0 {
		size = fullSize
		text.paragraphf("This profile has no results yet. `make bench ARGS=-large` measures it.")
	} else {
		if size < fullSize {
			text.paragraphf("**These figures come from a trial with %d MiB, not from the full size of %d MiB.**", size, fullSize)
		}
		r.writeLargeFigures(text)
		r.writeLargeRatios(text)
		r.writeChecks(text, sectionLarge)
		r.writeLargeState(text)
	}
	writeLargeMethod(text, size)
}

func (r *results) writeLargeFigures(text *report) {
	systems := r.measuredIn(sectionLarge)
	head := []string{"Scenario", "Figure"}
	for _, c := range systems {
		head = append(head, c.product)
	}
	var rows [][]string
	for _, s := range scenariosOf(systems) {
		addRow := func(title string, figure func(measured) float64) {
			row := []string{s.title, title}
			for _, c := range systems {
				row = append(row, r.large(c.name, s.name, figure).cell(seconds))
			}
			rows = append(rows, row)
		}
		addRow("Downtime", outage)
		addRow("All interruptions", stalled)
		addRow("Redundant again", rejoin)
	}
	text.table(head, rows)
	if recovery := r.large(byHand, hostScenario, crashRecovery); len(recovery) > 0 {
		text.paragraphf("In the rejoin by hand, crash recovery takes %s and `pg_rewind` takes %s.",
			recovery.cell(seconds), r.large(byHand, hostScenario, rewindOnly).cell(seconds))
	}
}

// writeLargeRatios compares pghad's medians with the steps by hand.
func (r *results) writeLargeRatios(text *report) {
	var rows [][]string
	addRatio := func(title, scenario string, figure, reference func(measured) float64) {
		own, other := r.large(ours, scenario, figure), r.large(byHand, scenario, reference)
		if len(own) > 0 && len(other) > 0 && other.median() > 0 {
			rows = append(rows, []string{title, fmt.Sprintf("%.2f s / %.2f s = **%.2f**", own.median(), other.median(), own.median()/other.median())})
		}
	}
	addRatio("Downtime of a switchover, relative to the steps by hand", switchoverScenario, outage, outage)
	addRatio("Rejoin, relative to crash recovery and `pg_rewind` by hand", hostScenario, rejoin, repairByHand)
	addRatio("Rejoin, relative to the whole rejoin by hand, which includes the standby's replay", hostScenario, rejoin, rejoin)
	text.table([]string{"pghad", "Medians"}, rows)
	text.paragraphf("pghad's rejoin has two more steps than crash recovery and `pg_rewind`, and each reads the WAL since the last checkpoint " +
		"again: a dry run, which checks that the rewound data will be able to start, and the standby's replay.")
}

// writeLargeState reports what the benchmark measured on the servers before the faults.
func (r *results) writeLargeState(text *report) {
	var rows [][]string
	for _, c := range r.measuredIn(sectionLarge) {
		runs := slices.Concat(r.runs(sectionLarge, c.name, hostScenario), r.runs(sectionLarge, c.name, switchoverScenario))
		if len(runs) == 0 {
			continue
		}
		span := func(figure func(*largeRun) int64) string {
			values := seriesOf(runs, func(m measured) float64 { return float64(figure(m.Large) >> 20) })
			return fmt.Sprintf("%.0f–%.0f", slices.Min(values), slices.Max(values))
		}
		rows = append(rows, []string{
			c.product,
			span(func(l *largeRun) int64 { return l.Table }),
			span(func(l *largeRun) int64 { return l.Dirty }),
			span(func(l *largeRun) int64 { return l.WAL }),
			span(func(l *largeRun) int64 { return l.WALDirectory }),
		})
	}
	text.table([]string{"Before the faults, in MiB", "Table", "Dirty buffers", "WAL since the checkpoint", "`pg_wal`"}, rows)
}

func writeLargeMethod(text *report, size mebibytes) {
	settings := size.parameters()
	text.paragraphf("pghad, Patroni and plain PostgreSQL (\"by hand\") run one after the other, with three nodes and the default timing. "+
		"Each cluster holds a table of %d MiB without autovacuum, and uses `shared_buffers` %s, `max_wal_size` %s and `checkpoint_timeout` %s. "+
		"The four clients of the [method](#method) commit up to %d transactions per second throughout a run, and each transaction also "+
		"updates a random row of the table.", size, settings["shared_buffers"], settings["max_wal_size"], settings["checkpoint_timeout"], 4*time.Second/everyAlone)
	text.paragraphf("Before each fault, the benchmark runs a checkpoint on all servers, updates one row on each page of just over a third of the table, "+
		"and waits for the standbys. It injects the fault only when `pg_buffercache` shows at least %d MiB of dirty buffers on every server.", size.dirty())
	text.table([]string{"Scenario", "What the benchmark does", "The steps by hand"}, [][]string{
		{
			"Primary's host dies",
			fmt.Sprintf("It drops the host's packets, commits locally so that the node diverges, and kills its processes. It restarts the node %s after writes resume.", duration(aftermath)),
			"Promote the most advanced standby at once, without failure detection, repoint the other standby, and run a checkpoint. When the host returns, run crash recovery in single-user mode and one `pg_rewind`, and start the server as a standby.",
		},
		{
			"Switchover",
			fmt.Sprintf("It requests a switchover, and observes the clients for at least %s after writes resume.", duration(aftermath)),
			"Run a checkpoint and a fast shutdown, promote a standby, repoint the other standby, and start the former primary as a standby.",
		},
	})
	text.paragraphf(`Downtime is the longest interval without a synchronous commit, up to the restart of a dead host. "All interruptions"
		is the sum of the intervals of at least %s up to the end of the run, so it includes stalls during checkpoints and the rejoin.
		The cluster is redundant again when both standbys stream, lag by at most %d MiB in replay, and as many of them are synchronous as
		before. That time counts from the restart of the dead host, or from the request for the switchover.`, duration(workload.GapFloor), maxLag>>20)
	text.paragraphf("The servers that are operated by hand get the three settings of the tuned systems and use no TLS, whereas pghad encrypts " +
		"replication and rewinds. The nodes share the CPUs and one disk, which exaggerates the cost of a checkpoint. A dead host keeps " +
		"its page cache, which shortens its recovery.")
}

package main

import (
	"bufio"
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// milestone is a log message that marks a phase of an outage in pghad.
type milestone struct{ line, title string }

// milestones returns the milestones of a scenario in order, or nil if the scenario has no
// breakdown.
func milestones(scenario string) []milestone {
	promotion := []milestone{
		{`msg="became leader"`, "new leader has acquired the lock"},
		{`msg="promoting PostgreSQL"`, "promotion has started"},
		{`msg=promoted`, "promotion is complete"},
		{`msg="accepting client connections"`, "client access is open"},
	}
	switch scenario {
	case "kill-postmaster":
		return []milestone{
			{`msg="PostgreSQL exited`, "all server processes have exited"},
			{`msg="restarting the primary in place"`, "agent has read the records and restarts the server"},
			{`msg="started PostgreSQL"`, "postmaster is running"},
			{`msg="accepting client connections"`, "a standby is streaming, and client access is open"},
		}
	case "switchover":
		return append([]milestone{
			{`msg="stopping PostgreSQL"`, "shutdown of the primary has started"},
			{`msg="PostgreSQL exited"`, "all server processes have exited"},
			{`msg=switchover phase=committed`, "handover is committed"},
		}, promotion...)
	case "kill-node", "cut-node", "cut-members", "kill-agent":
		return append([]milestone{
			{`msg="election opened"`, "failure is detected, and an election is open"},
			{`msg="election won"`, "election is decided"},
		}, promotion...)
	}
	return nil
}

// logLine is one line of an agent's log.
type logLine struct {
	at   time.Time
	text string
}

// milestoneTimes returns the time of each milestone relative to the from argument. It uses the
// first occurrence of each milestone after the previous milestone. It returns nil if any milestone
// is missing.
func milestoneTimes(lines []logLine, on []milestone, from, to time.Time) []time.Duration {
	slices.SortStableFunc(lines, func(a, b logLine) int { return a.at.Compare(b.at) })
	var times []time.Duration
	since := from.Add(-time.Millisecond) // log timestamps are truncated to milliseconds
	for _, m := range on {
		i := slices.IndexFunc(lines, func(l logLine) bool {
			return !l.at.Before(since) && !l.at.After(to) && strings.Contains(l.text, m.line)
		})
		if i < 0 {
			return nil
		}
		since = lines[i].at
		times = append(times, max(0, since.Sub(from)))
	}
	return times
}

// agentLogs returns the log lines of all agents in a pghad cluster.
func agentLogs(dir string) []logLine {
	var lines []logLine
	for _, name := range names {
		text, _ := os.ReadFile(filepath.Join(dir, name, "pghad.log")) //nolint:gosec // the file belongs to the benchmark; without it, only the milestones are missing
		for scanner := bufio.NewScanner(bytes.NewReader(text)); scanner.Scan(); {
			stamp, rest, _ := strings.Cut(strings.TrimPrefix(scanner.Text(), "time="), " ")
			if at, err := time.Parse(time.RFC3339Nano, stamp); err == nil {
				lines = append(lines, logLine{at, rest})
			}
		}
	}
	return lines
}

// writeMilestones writes the breakdown of pghad's downtime into phases.
func (r *results) writeMilestones(text *strings.Builder) {
	var tables strings.Builder
	for _, s := range scenarios() {
		on := append(milestones(s.name), milestone{title: "first write is acknowledged"})
		head, rule, rows := "| Phase |", "|---|", make([]string, len(on))
		for _, system := range r.Systems {
			times := r.phases(system.Name, s.name)
			if len(times) != len(on) {
				continue
			}
			head, rule = head+" "+system.Profile+" |", rule+"---|"
			for i, at := range times {
				rows[i] += " " + seconds(at) + " |"
			}
		}
		if rows[0] == "" {
			continue
		}
		fmt.Fprintf(&tables, "\n### %s\n\n%s\n%s\n", s.title, head, rule)
		for i, row := range rows {
			fmt.Fprintf(&tables, "| %s |%s\n", on[i].title, row)
		}
	}
	if tables.Len() > 0 {
		fmt.Fprintf(text, "## Breakdown of pghad's downtime\n\nThe phases are taken from the agents' logs. Values are median seconds since the last acknowledged write.\n%s\n", &tables)
	}
}

// phases returns the median time of each milestone in a scenario, followed by the median downtime.
// It returns nil if no run recorded all milestones.
func (r *results) phases(system, scenario string) []time.Duration {
	on := milestones(scenario)
	whole := results{Runs: slices.DeleteFunc(slices.Clone(r.Runs), func(m measured) bool { return len(m.Milestones) != len(on) })}
	outages := whole.series(system, scenario, outage)
	if len(on) == 0 || len(outages) == 0 {
		return nil
	}
	var times []time.Duration
	for i := range on {
		times = append(times, whole.series(system, scenario, func(m measured) time.Duration { return m.Milestones[i] }).median())
	}
	return append(times, outages.median())
}

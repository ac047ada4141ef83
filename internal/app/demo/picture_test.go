package demo

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/test/workload"
)

func TestPicture(t *testing.T) {
	t.Parallel()
	p := picture{
		View: clusterview.View{View: view.View{
			Leader: "b", Term: 2, Timeline: 2,
			Quorum: &view.Quorum{K: 1, Members: []view.Member{{Node: "a"}, {Node: "c"}}},
			Nodes:  []view.Node{{Name: "a", Quorum: "member"}, {Name: "b", Quorum: "primary"}, {Name: "c", Quorum: "member", Why: "rewinds"}},
		}},
		Looks: []workload.Look{
			{Node: "a", Err: "refused"},
			{Node: "b", Primary: true, LSN: 5000, Counted: 1},
			{Node: "c", Receiving: true, LSN: 4900},
		},
		Down:   map[string]bool{"a": true},
		Counts: workload.Counts{Acknowledged: 1234, Unknown: 2}, Rate: 395.4,
		Open: 120 * time.Millisecond, Longest: 2500 * time.Millisecond,
		Events: []string{"  1.00s  a leads", "  9.00s  b leads"},
	}
	require.Equal(t, strings.TrimPrefix(`
leader b        term 2    timeline 2    commits wait for 1 of a, c

node   role      state             lag  quorum   waits for
a      -         killed                 member
b      primary   running                primary
c      standby   streaming       100 B  member   rewinds

rows: 1234 acknowledged, 2 unknown, 0 failed, 395 per second
outage: 120 ms now, longest 2500 ms

  1.00s  a leads
  9.00s  b leads`, "\n"), strings.Join(p.lines(), "\n"))
	require.Contains(t, strings.Join(picture{}.lines(), "\n"), "leader none")
	p.Stale = true
	require.Contains(t, p.lines()[0], "leader b        term 2    timeline 2    store unavailable")
	p.Down["b"] = true
	require.Contains(t, strings.Join(p.lines(), "\n"), "b      primary   no agent")
}

func TestEventsKeepTheLast(t *testing.T) {
	t.Parallel()
	e := &events{most: 2}
	for _, line := range []string{"1", "2", "3"} {
		e.add(line)
	}
	lines, total := e.last()
	require.Equal(t, []string{"2", "3"}, lines)
	require.Equal(t, 3, total)
}

func TestOptions(t *testing.T) {
	t.Parallel()
	tests := map[string]struct {
		options Options
		err     string
	}{
		"no such script":            {Options{Script: "flood"}, "use one of dcs-freeze, dcs-outage, freeze-agent, freeze-node, hang-agent, kill-agent, kill-node, kill-postmaster, rejoin, restart-agent, routes, stop-each, stop-haproxy, stop-leader, stop-replica, stop-store, switchover"},
		"no such mode":              {Options{Script: "rejoin", Mode: "sync"}, "use quorum or async"},
		"no such sabotage":          {Options{Script: "rejoin", Sabotage: "bribe"}, "use one of fail-write, lose, two-writers"},
		"inapplicable sabotage":     {Options{Script: "rejoin", Sabotage: "fail-write"}, "rejoin allows writes to fail"},
		"sabotage without a script": {Options{Sabotage: "lose"}, "require a script"},
		"JSON without a script":     {Options{JSON: true}, "require a script"},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, err := Run(t.Context(), test.options)
			require.ErrorContains(t, err, test.err)
		})
	}
}

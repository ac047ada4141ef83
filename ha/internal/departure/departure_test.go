package departure_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/internal/departure"
	"github.com/pghad/pghad/ha/quorum"
)

// cluster returns the view of the primary a. Each letter is a node. The store runs on the hosts, and
// all running nodes stream.
func cluster(nodes, running, hosts string) departure.View {
	v := departure.View{
		Sessions:   map[string]dcs.SessionID{},
		StoreHosts: func() []string { return strings.Split(hosts, "") },
		LockValid:  true,
		Quorum:     quorum.Config{Mode: quorum.ModeQuorum, K: 1},
	}
	for node := range strings.SplitSeq(nodes, "") {
		member := quorum.Member{Node: node}
		runs := strings.Contains(running, node)
		if runs {
			v.Sessions[node] = dcs.SessionID("first " + node)
		}
		if node == "a" {
			continue
		}
		v.Quorum.Members = append(v.Quorum.Members, member)
		if runs {
			v.Streaming = append(v.Streaming, member)
		}
	}
	return v
}

// mayLeave announces a departure, and reports whether one observation of a running primary permits it.
func mayLeave(t *testing.T, list *departure.List, v departure.View, node string) bool {
	t.Helper()
	require.True(t, list.Announce(node), "permitted before the primary has decided")
	list.Observe(v, true, false)
	return !list.Announce(node)
}

func TestDepartureWaitsOnlyIfTheLeaseWouldEnd(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		view   departure.View
		change func(*departure.View)
		waits  bool
	}{
		"the store keeps its majority": {view: cluster("abc", "abc", "abc")},
		"the store loses its majority": {view: cluster("abc", "ab", "abc"), waits: true},
		"half of the store remains":    {view: cluster("ab", "ab", "ab"), waits: true},
		"external store":               {view: cluster("ab", "ab", "")},
		"external store is down":       {view: cluster("ab", "ab", ""), change: func(v *departure.View) { v.LockValid = false }, waits: true},
		"another member promises":      {view: cluster("abcde", "abc", "abcde")},
		"a walsender outlives a node":  {view: cluster("abc", "abc", "abc"), change: func(v *departure.View) { delete(v.Sessions, "c") }, waits: true},
		"too few members promise":      {view: cluster("abcde", "abc", "abcde"), change: func(v *departure.View) { v.Quorum.K = 2 }, waits: true},
		"async mode needs all members": {view: cluster("abcde", "abc", "abcde"), change: func(v *departure.View) { v.Quorum.Mode = quorum.ModeAsync }, waits: true},
		"no election without primary":  {view: cluster("ab", "ab", "ab"), change: func(v *departure.View) { v.Quorum.K = 0 }},
		"maintenance mode":             {view: cluster("ab", "ab", "ab"), change: func(v *departure.View) { v.Unlimited = true }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if test.change != nil {
				test.change(&test.view)
			}
			var list departure.List
			require.Equal(t, !test.waits, mayLeave(t, &list, test.view, "b"))
			require.Equal(t, test.waits, list.Deserted())
		})
	}
}

func TestConcurrentDeparturesCountTogether(t *testing.T) {
	t.Parallel()
	var list departure.List
	v := cluster("abc", "abc", "abc")
	require.True(t, mayLeave(t, &list, v, "b"))
	require.False(t, mayLeave(t, &list, v, "c"), "the record of b still exists")

	list.Observe(v, false, false)
	require.False(t, list.Announce("c"), "the server has stopped")
	list.Observe(cluster("abc", "a", "abc"), false, false)
	require.True(t, list.Deserted(), "the server must stay stopped")
	list.Observe(cluster("abc", "ac", "abc"), false, false)
	require.False(t, list.Deserted())
}

func TestRestartedNodeCountsAgain(t *testing.T) {
	t.Parallel()
	var list departure.List
	v := cluster("abc", "abc", "abc")
	require.True(t, mayLeave(t, &list, v, "b"))
	restarted := cluster("abc", "abc", "abc")
	restarted.Sessions["b"] = "second b"
	require.True(t, mayLeave(t, &list, restarted, "c"))
	require.False(t, mayLeave(t, &list, restarted, "b"), "the first permission was used")
}

// TestPermissionIsValidForOneExit covers a node that exits again before the primary has seen its new
// session.
func TestPermissionIsValidForOneExit(t *testing.T) {
	t.Parallel()
	var list departure.List
	require.True(t, mayLeave(t, &list, cluster("abc", "abc", "abc"), "b"))
	require.False(t, mayLeave(t, &list, cluster("abc", "ab", "abc"), "b"))
}

func TestUnannouncedOutageDoesNotStopThePrimary(t *testing.T) {
	t.Parallel()
	var list departure.List
	list.Observe(cluster("abc", "a", "abc"), true, false)
	require.False(t, list.Deserted())
}

func TestExitingPrimaryHoldsDepartures(t *testing.T) {
	t.Parallel()
	var list departure.List
	list.Announce("b")
	list.Observe(cluster("abc", "abc", "abc"), true, true)
	require.True(t, list.Waiting())
}

func TestStrandsSuccessor(t *testing.T) {
	t.Parallel()
	var list departure.List
	onPromises := cluster("abcde", "abc", "abcde")
	list.Observe(onPromises, true, false)
	require.False(t, list.StrandsSuccessor(onPromises, "a"))
	for running, strands := range map[string]bool{"abc": false, "ab": true, "a": false} {
		v := cluster("abc", running, "abc")
		list.Observe(v, true, false)
		require.Equal(t, strands, list.StrandsSuccessor(v, "a"), running)
	}
}

func TestHasSuccessor(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		view    departure.View
		leaving string
		want    bool
	}{
		"all others stay":              {view: cluster("abc", "abc", "abc"), want: true},
		"the winner has no standby":    {view: cluster("abc", "ab", "")},
		"the store loses its majority": {view: cluster("abc", "abc", "ab")},
		"another node is exiting":      {view: cluster("abcde", "abcde", ""), leaving: "e"},
	} {
		var list departure.List
		list.Observe(tc.view, true, false)
		if tc.leaving != "" {
			list.Announce(tc.leaving)
		}
		require.Equal(t, tc.want, list.HasSuccessor(tc.view, "a"), name)
	}
}

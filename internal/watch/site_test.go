package watch

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// twoSites has one node at each site. East was created at second 1, and is the primary site in term 7.
func twoSites(t *testing.T) (east, west *fakeNode) {
	t.Helper()
	east, west = newFakeNode(t, "east"), newFakeNode(t, "west")
	east.isSite(west, 7, 1)
	west.isSite(east, 0, 0)
	return east, west
}

// isSite makes the node report a cluster of its own. With a term of 0, that is a standby cluster.
func (n *fakeNode) isSite(other *fakeNode, term uint64, since int64) {
	site := Site{Other: other.name, OtherAgents: []string{other.agent.URL}, Standby: term == 0}
	report := Report{Cluster: n.name, Server: n.server(term, Open), Role: RoleReplica, Agents: []string{n.agent.URL}, Site: &site}
	if term > 0 {
		site.Since = time.Unix(since, 0)
		report.Role, report.Primary = RolePrimary, report.Server
	}
	report.Version = fmt.Sprint(report.Server, site)
	n.set(report)
}

// awaitSeen waits until the Watcher has processed a node's current report, and returns the view.
func awaitSeen(t *testing.T, w *Watcher, n *fakeNode) (v View) {
	t.Helper()
	want, _ := n.state()
	require.Eventually(t, func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		v = w.View()
		return w.agents[n.agent.URL] != nil && w.agents[n.agent.URL].report.Version == want.Version
	}, time.Minute, time.Millisecond)
	return v
}

func TestSwitchOfSites(t *testing.T) {
	t.Parallel()
	east, west := twoSites(t)
	w := start(t, west.agent.URL)
	require.Empty(t, awaitPrimary(t, w, east.server(7, Open)).Replicas, "the other site's replicas may be far behind")

	east.isSite(west, 0, 0)
	west.isSite(east, 1, 1) // The term is lower, and the clock has not advanced.
	awaitPrimary(t, w, west.server(1, Open))
	west.isSite(east, 0, 0)
	east.isSite(west, 8, 2)
	awaitPrimary(t, w, east.server(8, Open))
}

func TestFormerPrimarySiteIsNotUsed(t *testing.T) {
	t.Parallel()
	east, west := twoSites(t)
	r := &restartable{t: t, cfg: Config{URLs: []string{east.agent.URL}, Servers: []string{east.postgres.Addr().String()}, Login: logIn(east, west)}}
	awaitPrimary(t, r.restart(), east.server(7, Open))
	west.isSite(east, 1, 5)
	awaitPrimary(t, r.w, west.server(1, Open))

	west.setLogin(ErrStandby)
	west.killAgent()
	east.isSite(west, 9, 1)
	for range 2 {
		awaitSeen(t, r.w, east)
		awaitPrimary(t, r.w, west.server(1, Closed))
		r.w.mu.Lock()
		probed := r.w.candidates()
		r.w.mu.Unlock()
		require.NotContains(t, probed, east.postgres.Addr().String())
		r.restart()
	}
}

func TestFirstPrimaryIsFromTheLaterPromotion(t *testing.T) {
	t.Parallel()
	east, west := twoSites(t)
	west.isSite(east, 1, 5)
	v, err := start(t, east.agent.URL).Await(t.Context())
	require.NoError(t, err)
	require.Equal(t, west.server(1, Open), v.Primary)
}

func TestRemovedSiteIsNotFollowed(t *testing.T) {
	t.Parallel()
	east, west := twoSites(t)
	w := start(t, east.agent.URL)
	awaitSeen(t, w, west)
	west.isSite(newFakeNode(t, "north"), 1, 5)
	require.Equal(t, east.server(7, Open), awaitSeen(t, w, west).Primary)
}

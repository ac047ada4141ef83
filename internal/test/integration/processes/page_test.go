package processes_test

import (
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestPage verifies that the web UI shows a failover without a reload, and that its actions ask for
// confirmation and work with the keyboard.
func TestPage(t *testing.T) {
	t.Parallel()
	prove.Only(t, "page")
	// The browser can starve the nodes for longer than the short request timeout of the other tests.
	c := startAs(t, testbed.ClusterConfig{Timing: ha.Timing{}.Defaults(), Parameters: map[string]string{"wal_level": "logical"}}, "etcd", 3)
	b := startBrowser(c)
	b.open(c.AgentURL("c") + "/ui")
	b.await("Primary: a")
	b.await("As seen by c")
	c.superuser("a", "SELECT pg_create_logical_replication_slot('cdc', 'pgoutput')")
	b.await("cdc (database postgres, no consumer) would not survive a failover")
	c.superuser("a", "SELECT pg_drop_replication_slot('cdc')")
	require.NoError(t, b.run("window.loadedOnce = true", nil))

	// Use only the keyboard, more slowly than the page is refreshed. A warning would add a link.
	require.Eventually(t, func() bool { return b.text("#details") == "" && !strings.Contains(b.text("body"), "cdc") }, waitTimeout, ttl/20)
	for _, want := range []string{"a", "b", "Switch over to b"} {
		b.key(keyTab)
		b.awaitRefresh()
		var focused string
		b.must("return document.activeElement.textContent", &focused)
		require.Equal(t, want, focused)
	}
	b.key(keyEnter)
	b.await("Make b the primary?")
	b.await("All sessions on a will be terminated")
	b.key(keyTab) // from Cancel to the action
	b.key(keyEnter)
	b.await("Primary: b")
	b.await("switchover from a to b, took")
	b.await("Close")
	b.picture("switchover")
	b.key(keyEnter) // The focus is on Close.
	require.Eventually(t, func() bool {
		var open bool
		return b.run("return document.querySelector('dialog').open", &open) == nil && !open
	}, waitTimeout, ttl/20)
	for _, change := range []string{"Start maintenance", "End maintenance"} {
		b.press(change)
		b.await(change + " mode?")
		b.press(change)
		b.await("Request accepted")
		b.press("Close")
		if change == "Start maintenance" {
			b.awaitIn("#actions", "End maintenance")
			require.Equal(t, "End maintenance", b.text("#actions"), "the other actions would be refused")
		}
	}
	b.await("maintenance mode: off")
	b.await("Start maintenance")

	require.NoError(t, c.KillNode("b"))
	leader := c.awaitLeader("b")
	b.await("Primary: " + leader)
	b.await("failover from b to " + leader + ", recovered")
	var same bool
	require.NoError(t, b.run("return window.loadedOnce === true", &same))
	require.True(t, same, "the page was reloaded")
	b.picture("")
	require.NoError(t, b.run("document.querySelector('#events details').open = true", nil))
	b.await(leader + " is accepting connections after")
	b.picture("steps")

	// The history fills in only the time before the first event, as it does after a restart.
	var shown, restarted string
	require.NoError(t, b.run("return document.querySelector('#events').textContent", &shown))
	require.NotContains(t, shown, "became the primary")
	require.NoError(t, b.run(`return Promise.all([import("./ui/events.js"), fetch("history").then((r) => r.json()), new Promise((r) => setTimeout(r, 1000))])
		.then(([events, rows]) => { const list = document.createElement("ol"); events.addHistory(list, rows); return list.textContent; })`, &restarted))
	require.Contains(t, restarted, "b became the primary (switchover)")
}

// TestPageOverTLS takes the web UI of a cluster from pghad init through situations in which it could
// mislead an operator. Each step leaves the page of node c open.
func TestPageOverTLS(t *testing.T) {
	prove.Only(t, "page")
	c := startAs(t, testbed.ClusterConfig{Timing: ha.Timing{}.Defaults(), Net: testbed.StartNet(t), Init: true}, testbed.StoreEmbedded, 3)
	b := startBrowser(c)
	b.logIn("c")
	b.await("Primary: a")
	b.checkManyWindows()
	b.checkOutdatedConfirmation()
	b.checkClosedDialog()
	b.checkScheduledOperations()
	b.checkPhone()

	require.NoError(t, c.FreezeNode("c"))
	b.requireUnknown()
	require.NoError(t, c.ThawNode("c"))
	b.await("Accepting writes")
	b.awaitIn("#events", "the leader")
	require.NoError(t, c.KillNode("c"))
	b.requireUnknown()
}

// logIn opens a node's page with the API's password, which the browser then remembers.
func (b *browser) logIn(node string) {
	password, err := os.ReadFile(filepath.Join(filepath.Dir(b.c.CAFile()), "api-password"))
	require.NoError(b.c.t, err)
	address, err := url.Parse(b.c.AgentURL(node) + "/ui")
	require.NoError(b.c.t, err)
	address.User = url.UserPassword("pghad", strings.TrimSpace(string(password)))
	b.open(address.String())
	b.open(b.c.AgentURL(node) + "/ui/")
}

// checkManyWindows switches over to b while more windows are open than a browser has connections to one host.
func (b *browser) checkManyWindows() {
	t := b.c.t
	var first string
	require.NoError(t, b.call(http.MethodGet, "/window", nil, &first))
	use := func(handle string) {
		require.NoError(t, b.call(http.MethodPost, "/window", map[string]string{"handle": handle}, nil))
	}
	var others []string
	for range 6 {
		var created struct{ Handle string }
		require.NoError(t, b.call(http.MethodPost, "/window/new", map[string]string{"type": "window"}, &created))
		use(created.Handle)
		b.open(b.c.AgentURL("c") + "/ui")
		b.await("Primary: a")
		others = append(others, created.Handle)
	}
	b.c.pghadOn("a", "switchover", "--yes", "--to", "b")
	for _, handle := range others {
		use(handle)
		b.await("Primary: b")
		require.NoError(t, b.call(http.MethodDelete, "/window", nil, nil))
	}
	use(first)
	b.await("Primary: b")
}

// checkOutdatedConfirmation confirms the restart of a replica after it has become the primary.
func (b *browser) checkOutdatedConfirmation() {
	b.c.awaitHealthy("b")
	b.press("Restart PostgreSQL on c")
	b.await("Sessions on this replica")
	b.c.pghadOn("a", "switchover", "--yes", "--to", "c")
	b.c.awaitHealthy("c")
	before := b.c.postmaster("c")
	b.press("Restart PostgreSQL on c")
	b.awaitIn("#ask-result[data-kind]", "Refused")
	require.Equal(b.c.t, before, b.c.postmaster("c"))
	b.press("Close")
}

// checkClosedDialog restarts the primary, and opens another confirmation before the result arrives.
func (b *browser) checkClosedDialog() {
	b.await("Primary: c")
	b.press("Restart PostgreSQL on c")
	b.await("This node is the primary")
	b.must(`for (const id of ["#ask-yes", "#ask-no", "#actions button:last-child"]) document.querySelector(id).click()`, nil)
	b.awaitIn("#events", `Your request "Restart PostgreSQL on c": restarted successfully`)
	b.awaitIn("#events", "PostgreSQL on c has restarted")
	require.Equal(b.c.t, "Start maintenance mode?", b.text("#ask-title"))
	require.Empty(b.c.t, b.text("#ask-result"))
	b.press("Cancel")
	b.c.awaitHealthy("c")
}

// checkScheduledOperations schedules and cancels a restart and a switchover.
func (b *browser) checkScheduledOperations() {
	tomorrow := time.Now().Add(24 * time.Hour).Format(time.RFC3339)
	b.c.pghadOn("a", "restart", "--yes", "--at", tomorrow, "a")
	b.awaitIn("#nodes", "restart scheduled for")
	b.c.pghadOn("a", "switchover", "--yes", "--at", tomorrow)
	b.awaitIn("#events > li", "switchover scheduled")
	require.NotContains(b.c.t, b.text("#actions"), "Switch over")
	b.c.pghadOn("a", "switchover", "--yes", "--cancel")
	b.awaitIn("#events > li", "switchover canceled")
	require.NotContains(b.c.t, b.text("#events"), "failed")
}

// checkPhone gives a node five tags. On a narrow screen, each of them must stay on one line.
func (b *browser) checkPhone() {
	t := b.c.t
	b.c.configureAll("tags: {free: {datacenter: frankfurt, environment: production, owner: payments, rack: seventeen, tier: critical}}")
	b.awaitIn("#nodes", "tier: critical")
	screen := map[string]any{"width": 390, "height": 844, "deviceScaleFactor": 1, "mobile": true}
	require.NoError(t, b.call(http.MethodPost, "/goog/cdp/execute", map[string]any{"cmd": "Emulation.setDeviceMetricsOverride", "params": screen}, nil))
	var found struct{ Width, Tallest float64 }
	b.must(`const heights = [...document.querySelectorAll(".tag")].map((tag) => tag.offsetHeight / parseFloat(getComputedStyle(tag).lineHeight));
		return { Width: document.documentElement.scrollWidth, Tallest: Math.max(...heights) }`, &found)
	require.InDelta(t, 390, found.Width, 0, "the width of the page")
	require.InDelta(t, 1, found.Tallest, 0.1, "the lines of the tallest tag")
	b.picture("phone")
}

// requireUnknown waits until the page has noticed that its node does not respond.
func (b *browser) requireUnknown() {
	t := b.c.t
	t.Helper()
	b.awaitIn("#verdict", "Could not query this node")
	var title string
	b.must("return document.title", &title)
	require.Contains(t, title, "unknown")
	require.NotRegexp(t, "Accepting|primary|streaming", b.text("#verdict")+b.text("#nodes"))
	require.Empty(t, b.text("#actions"))
}

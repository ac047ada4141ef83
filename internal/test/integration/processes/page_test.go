package processes_test

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

var picture = flag.String("picture", "", "write a screenshot of the web UI after the failover to this file")

// browser controls Chromium through the WebDriver protocol.
type browser struct {
	c       *cluster
	session string // URL
	ending  bool   // the test's context is already canceled
}

func startBrowser(c *cluster) *browser {
	c.t.Helper()
	t := c.t
	const install = "scripts/install-deps page"
	program, chromium := testbed.Need(t, "chromedriver", install), testbed.Need(t, "chromium", install)
	ports, err := testbed.FreePorts(1)
	require.NoError(t, err)
	child, err := testbed.StartChild(exec.Command(program, "--port="+strconv.Itoa(ports[0])), 9)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, child.Kill()) })
	b := &browser{c: c, session: fmt.Sprintf("http://127.0.0.1:%d", ports[0])}
	dir := t.TempDir()
	var created struct{ SessionID string }
	require.Eventually(t, func() bool {
		return b.call(http.MethodPost, "/session", map[string]any{"capabilities": map[string]any{"alwaysMatch": map[string]any{
			"browserName": "chrome", "goog:chromeOptions": map[string]any{"binary": chromium, "args": []string{
				"--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--window-size=1100,1250", "--user-data-dir=" + filepath.Join(dir, "profile"),
				"--disable-background-networking", "--disable-component-update", "--no-first-run", "--no-proxy-server",
			}},
		}}}, &created) == nil
	}, waitTimeout, ttl/10, "Chromium did not start")
	b.session += "/session/" + created.SessionID
	t.Cleanup(func() { // killing the driver would leave Chromium running
		b.ending = true
		require.NoError(t, b.call(http.MethodDelete, "", nil, nil))
	})
	return b
}

// call sends one WebDriver command.
func (b *browser) call(method, path string, input, output any) error {
	var body []byte
	if input != nil {
		var err error
		if body, err = json.Marshal(input); err != nil {
			return err
		}
	}
	ctx := b.c.waitCtx()
	if b.ending {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.Background(), waitTimeout)
		defer cancel()
	}
	request, err := http.NewRequestWithContext(ctx, method, b.session+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close() //nolint:errcheck // read-only
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %s: %.300s", method, path, response.Status, text)
	}
	if output == nil {
		return nil
	}
	return json.Unmarshal(text, &struct {
		Value any `json:"value"`
	}{output})
}

// run executes a JavaScript function body in the page.
func (b *browser) run(script string, output any) error {
	return b.call(http.MethodPost, "/execute/sync", map[string]any{"script": script, "args": []any{}}, output)
}

// await waits until the page shows the given text, without reloading it.
func (b *browser) await(text string) {
	b.c.t.Helper()
	shown := ""
	require.Eventually(b.c.t, func() bool {
		return b.run("return document.body.innerText", &shown) == nil && strings.Contains(shown, text)
	}, waitTimeout, ttl/20, "the page does not show %q", text)
}

// TestPage verifies that the web UI shows a failover without a reload, and that its actions ask for
// confirmation and work with the keyboard.
func TestPage(t *testing.T) {
	t.Parallel()
	prove.Only(t, "page")
	// The browser can starve the nodes for longer than the short request timeout of the other tests.
	c := startAs(t, testbed.ClusterConfig{Timing: ha.Timing{}.Defaults(), Parameters: map[string]string{"wal_level": "logical"}}, "etcd", 3)
	b := startBrowser(c)
	records, err := c.Records(c.waitCtx())
	require.NoError(t, err)
	for _, m := range records.Members {
		if m.Name == "c" {
			require.NoError(t, b.call(http.MethodPost, "/url", map[string]string{"url": m.Value.APIURL + "/ui"}, nil))
		}
	}
	b.await("Primary: a")
	b.await("As seen by c")
	c.superuser("a", "SELECT pg_create_logical_replication_slot('cdc', 'pgoutput')")
	b.await("cdc (database postgres, no consumer) would not survive a failover")
	c.superuser("a", "SELECT pg_drop_replication_slot('cdc')")
	require.NoError(t, b.run("window.loadedOnce = true", nil))

	// Use only the keyboard. The first action is the switchover to b.
	require.NoError(t, b.run("document.querySelector('#actions button').focus()", nil))
	var focused string
	require.NoError(t, b.run("return document.activeElement.textContent", &focused))
	require.Equal(t, "Switch over to b", focused)
	keys := func(text string) {
		var element map[string]string
		require.NoError(t, b.call(http.MethodGet, "/element/active", nil, &element))
		for _, id := range element {
			require.NoError(t, b.call(http.MethodPost, "/element/"+id+"/value", map[string]string{"text": text}, nil))
		}
	}
	keys("\ue007") // Enter
	b.await("Make b the primary?")
	b.await("All sessions on a will be terminated")
	keys("\ue004") // Tab, from Cancel to the action
	keys("\ue007")
	b.await("Primary: b")
	b.await("switchover from a to b, took")
	b.await("Close")
	b.picture("switchover")
	keys("\ue007") // Enter: the focus is on Close
	require.Eventually(t, func() bool {
		var open bool
		return b.run("return document.querySelector('dialog').open", &open) == nil && !open
	}, waitTimeout, ttl/20)
	press := func(label string) {
		require.NoError(t, b.run("[...document.querySelectorAll('button')].find((b) => b.textContent === '"+label+"' && b.offsetParent).click()", nil), label)
	}
	for _, change := range []string{"Start maintenance", "End maintenance"} {
		b.await(change)
		press(change)
		b.await(change + " mode?")
		require.NoError(t, b.run("document.querySelector('#ask-yes').click()", nil))
		b.await("Close")
		press("Close")
	}
	b.await("maintenance mode: off")
	b.await("Start maintenance")

	require.NoError(t, c.KillNode("b"))
	b.await("no primary is accepting connections")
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

// picture saves a screenshot if -picture is set. A non-empty name is added to the file name as a
// suffix.
func (b *browser) picture(name string) {
	if *picture == "" {
		return
	}
	var encoded string
	require.NoError(b.c.t, b.call(http.MethodGet, "/screenshot", nil, &encoded))
	image, err := base64.StdEncoding.DecodeString(encoded)
	require.NoError(b.c.t, err)
	path := *picture
	if name != "" {
		path = strings.TrimSuffix(path, ".png") + "-" + name + ".png"
	}
	require.NoError(b.c.t, os.WriteFile(path, image, 0o644))
}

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

	"github.com/stretchr/testify/require"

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
			"acceptInsecureCerts": true, // Chromium has no option for a private CA.
			"browserName":         "chrome", "goog:chromeOptions": map[string]any{"binary": chromium, "args": []string{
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

// must is like run, but fails the test after an error.
func (b *browser) must(script string, output any) {
	b.c.t.Helper()
	require.NoError(b.c.t, b.run(script, output), script)
}

// open loads a URL in the current window.
func (b *browser) open(url string) {
	b.c.t.Helper()
	require.NoError(b.c.t, b.call(http.MethodPost, "/url", map[string]string{"url": url}, nil))
}

// text returns the visible text of the first element that matches a selector.
func (b *browser) text(selector string) (shown string) {
	b.c.t.Helper()
	b.must("return document.querySelector('"+selector+"').innerText", &shown)
	return shown
}

// await waits until the page shows the given text, without reloading it.
func (b *browser) await(text string) {
	b.c.t.Helper()
	b.awaitIn("body", text)
}

// awaitIn is like await, but for the first element that matches a selector.
func (b *browser) awaitIn(selector, text string) {
	b.c.t.Helper()
	testbed.Await(b.c.t, waitTimeout, ttl/20, "the text "+text, func(context.Context) error {
		if shown := b.text(selector); !strings.Contains(shown, text) {
			return fmt.Errorf("%s shows: %s", selector, shown)
		}
		return nil
	})
}

// press clicks the visible button with the given label, once the page shows it.
func (b *browser) press(label string) {
	b.c.t.Helper()
	testbed.Await(b.c.t, waitTimeout, ttl/20, "the button "+label, func(context.Context) error {
		return b.run(`const scope = document.querySelector("dialog[open]") ?? document.querySelector("#actions");
			[...scope.querySelectorAll("button")].find((b) => b.textContent === "`+label+`" && b.offsetParent).click()`, nil)
	})
}

// The codes of keys in the WebDriver protocol.
const (
	keyTab   = "\ue004"
	keyEnter = "\ue007"
)

// key presses a key on the element that has the focus.
func (b *browser) key(key string) {
	b.c.t.Helper()
	presses := []map[string]string{{"type": "keyDown", "value": key}, {"type": "keyUp", "value": key}}
	keyboard := map[string]any{"type": "key", "id": "keyboard", "actions": presses}
	require.NoError(b.c.t, b.call(http.MethodPost, "/actions", map[string]any{"actions": []any{keyboard}}, nil))
}

// awaitRefresh waits until the page has been updated with a new response.
func (b *browser) awaitRefresh() {
	b.c.t.Helper()
	before := b.text("#seen")
	require.Eventually(b.c.t, func() bool { return b.text("#seen") != before }, waitTimeout, ttl/20)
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

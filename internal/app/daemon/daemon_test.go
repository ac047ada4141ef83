package daemon

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/localstate"
)

// load returns a minimal node configuration with the overrides in env.
func load(t *testing.T, dir string, env ...string) *config.Config {
	t.Helper()
	values := map[string]string{}
	for _, entry := range append([]string{
		"PGHAD_CLUSTER=orders", "PGHAD_NODE=a", "PGHAD_DCS_ENDPOINTS=http://127.0.0.1:1",
		"PGHAD_POSTGRES_DATA_DIR=" + dir + "/data", "PGHAD_POSTGRES_REPLICATION_PASSWORD=secret",
	}, env...) {
		name, value, _ := strings.Cut(entry, "=")
		values[name] = value
	}
	var all []string
	for name, value := range values {
		all = append(all, name+"="+value)
	}
	cfg, err := config.Load(config.Options{Env: all})
	require.NoError(t, err)
	return cfg
}

// TestStoreWatch verifies that an outage is logged when it begins, once a minute, and when it ends.
func TestStoreWatch(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	handler := slog.NewTextHandler(&out, &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return a
	}})
	watch := &storeWatch{logger: slog.New(handler)}
	start := time.Unix(1000, 0)
	at := func(seconds int, status ha.NodeStatus) {
		watch.check(context.Background(), start.Add(time.Duration(seconds)*time.Second), status)
	}
	at(0, ha.NodeStatus{})
	for second := 1; second <= 130; second++ {
		at(second, ha.NodeStatus{StoreErr: "no route"})
	}
	at(131, ha.NodeStatus{})
	at(132, ha.NodeStatus{})
	at(133, ha.NodeStatus{StoreErr: "again"})
	at(134, storeStatus(fmt.Errorf("commit of members/a: %w", dcs.ErrDenied)))
	at(135, storeStatus(fmt.Errorf("commit of members/a: %w", dcs.ErrDenied)))
	at(136, ha.NodeStatus{StoreErr: localstate.ErrNotSaved.Error() + ": disk full", Unsaved: true})
	at(137, ha.NodeStatus{})
	require.Equal(t, []string{
		`level=ERROR msg="could not reach the store; retrying" error="no route"`,
		`level=ERROR msg="store is still unreachable; retrying" since=1m0s error="no route"`,
		`level=ERROR msg="store is still unreachable; retrying" since=2m0s error="no route"`,
		`level=INFO msg="store is available again" after=2m10s`,
		`level=ERROR msg="could not reach the store; retrying" error=again`,
		`level=ERROR msg="store still denies access to this node; retrying" since=1s error="commit of members/a: store unavailable: access denied"`,
		`level=ERROR msg="still cannot save the node's state; retrying" since=3s error="` + localstate.ErrNotSaved.Error() + `: disk full"`,
		`level=INFO msg="saving the node's state works again" after=4s`,
	}, strings.Split(strings.TrimSpace(out.String()), "\n"))
}

func TestLinkLog(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	state, first, second := dir+"/data.pghad", dir+"/first.log", dir+"/second.log"
	require.NoError(t, os.Mkdir(state, 0o700))
	link := filepath.Join(state, serverLog)
	require.NoError(t, os.WriteFile(link, []byte("old"), 0o600))

	require.NoError(t, linkLog(load(t, dir)))
	require.FileExists(t, link)
	for range 2 { // The second call is a no-op.
		require.NoError(t, linkLog(load(t, dir, "PGHAD_POSTGRES_LOG="+first)))
		target, err := os.Readlink(link)
		require.NoError(t, err)
		require.Equal(t, first, target)
	}
	text, err := os.ReadFile(link + ".old")
	require.NoError(t, err)
	require.Equal(t, "old", string(text), "the old log must be retained")

	require.NoError(t, linkLog(load(t, dir, "PGHAD_POSTGRES_LOG="+second)))
	target, err := os.Readlink(link)
	require.NoError(t, err)
	require.Equal(t, second, target)
	require.NoError(t, linkLog(load(t, dir, "PGHAD_POSTGRES_LOG="+link)))
	require.NoFileExists(t, link, "the file must not link to itself")
	require.NoError(t, linkLog(load(t, dir)))
}

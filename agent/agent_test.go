package agent

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
)

// TestExtensions runs a node with a custom store, logger, route, wrapper and event handlers.
func TestExtensions(t *testing.T) {
	t.Parallel()
	testbed.NeedPostgres(t)
	testbed.ProvideModule(t)
	ports, err := testbed.FreePorts(2)
	require.NoError(t, err)
	address := fmt.Sprintf("127.0.0.1:%d", ports[1])
	stores := memory.New(memory.Config{})
	defer stores.Close()
	store := stores.Client("a")
	var (
		status  atomic.Pointer[ha.NodeStatus]
		version atomic.Uint64
	)
	dataDir := filepath.Join(testbed.Dir(t), "data")
	cfg := Config{
		Env: []string{
			"PGHAD_CLUSTER=orders", "PGHAD_NODE=a", "PGHAD_BOOTSTRAP=true", "PGHAD_MODE=async",
			"PGHAD_POSTGRES_DATA_DIR=" + dataDir, "PGHAD_POSTGRES_REPLICATION_PASSWORD=secret",
			"PGHAD_POSTGRES_LISTEN=127.0.0.1", fmt.Sprint("PGHAD_POSTGRES_PORT=", ports[0]),
			"PGHAD_API_LISTEN=" + address, "PGHAD_API_USERNAME=admin", "PGHAD_API_PASSWORD=a-long-enough-password",
		},
		Store:  store,
		Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
		Events: ha.Events{
			Status: func(now ha.NodeStatus) { status.Store(&now) },
			Config: func(info ha.ConfigInfo) { version.Store(info.Record.Value.Version) },
		},
		Routes: map[string]http.Handler{"GET /app": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) })},
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	var calls sync.Map
	cfg.WrapPostgres = func(c pg.Controller) pg.Controller {
		return pg.Trace(c, func(_ context.Context, method string) func(error) { calls.Store(method, true); return nil })
	}
	done := make(chan struct{})
	var result error
	go func() {
		defer close(done)
		result = Run(ctx, cfg)
	}()
	defer func() {
		cancel()
		<-done
		require.NoError(t, result)
		_, err := store.List(t.Context(), "/")
		require.NoError(t, err, "Run must not close the caller's store")
	}()
	await := func(reached func(*ha.NodeStatus) bool) {
		t.Helper()
		for now := status.Load(); now == nil || !reached(now); now = status.Load() {
			select {
			case <-done:
				t.Fatal("the agent has exited")
			case <-time.After(20 * time.Millisecond):
			}
		}
	}
	call := func(method, path, body string, authorized bool) int {
		t.Helper()
		request, err := http.NewRequestWithContext(ctx, method, "http://"+address+path, strings.NewReader(body))
		require.NoError(t, err)
		request.Header.Set("Content-Type", "application/json")
		if authorized {
			request.SetBasicAuth("admin", "a-long-enough-password")
		}
		response, err := http.DefaultClient.Do(request)
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
		return response.StatusCode
	}

	await(func(now *ha.NodeStatus) bool {
		return now.Admitted && call(http.MethodGet, "/primary", "", false) == http.StatusOK
	})
	for _, method := range []string{"StartPrimary", "SetDeadline"} {
		_, traced := calls.Load(method)
		require.True(t, traced, method)
	}
	await(func(*ha.NodeStatus) bool {
		view, why, err := admin.Inspect(ctx, admin.Target{Store: store, Cluster: "orders"})
		require.NoError(t, err)
		return view.Leader == "a" && why.Verdict.Code == "accepting"
	})
	pid, err := os.ReadFile(dataDir + ".pghad/agent.pid")
	require.NoError(t, err)
	require.Equal(t, fmt.Sprintln(os.Getpid()), string(pid), "pghad join must be able to find a custom agent")
	require.Equal(t, http.StatusTeapot, call(http.MethodGet, "/app", "", true))
	require.Equal(t, http.StatusUnauthorized, call(http.MethodGet, "/app", "", false))
	for _, path := range []string{"/", "/metrics", "/why"} {
		require.Equal(t, http.StatusOK, call(http.MethodGet, path, "", true), path)
	}
	require.Equal(t, http.StatusOK, call(http.MethodPatch, "/config", `{"maximum_lag_on_failover": 12345}`, true))
	await(func(now *ha.NodeStatus) bool { return now.Settings.MaxLag == 12345 && version.Load() > 0 })
}

func TestCommandLine(t *testing.T) {
	t.Parallel()
	missing := filepath.Join(t.TempDir(), "missing.yaml")
	for _, tt := range []struct {
		args []string
		code int
		want string
	}{
		{[]string{"-h"}, 0, "-keep-postgres"},
		{[]string{"run", "-c", missing}, 2, missing},
		{[]string{"--config=" + missing, "--keep-postgres"}, 2, missing},
		{[]string{"-c", ""}, 2, "-c"},
		{[]string{"--unknown"}, 2, "-unknown"},
		{[]string{"list"}, 2, `"list"`},
	} {
		var stderr strings.Builder
		require.Equal(t, tt.code, runCommand(t.Context(), Config{Env: []string{}, LogOutput: io.Discard}, "app", tt.args, &stderr), tt.args)
		require.Contains(t, stderr.String(), tt.want)
	}
}

// TestHelpersReplaceMain verifies that importing this package is enough for a program to act as the
// agent's helper processes instead of running its main function.
func TestHelpersReplaceMain(t *testing.T) {
	t.Parallel()
	self, err := os.Executable()
	require.NoError(t, err)
	for _, helper := range []string{"member", "grow"} {
		output, err := exec.Command(self, embedded.HelperArgument, helper, "--unknown").CombinedOutput()
		require.Error(t, err)
		require.Contains(t, string(output), "pghad "+helper+": ")
	}
}

func TestSecretsAreRemovedFromTheEnvironment(t *testing.T) {
	t.Setenv("PGHAD_API_PASSWORD", "secret")
	require.Contains(t, Config{}.source().Env, "PGHAD_API_PASSWORD=secret")
	require.Empty(t, os.Getenv("PGHAD_API_PASSWORD"))
}

package embedded_test

import (
	"context"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/agent"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/reaper"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
)

// TestPrimaryResumesFirst restarts the primary's agent while its member's port is taken and a
// startup check fails. The agent must keep its server, report the check, and start the member later.
func TestPrimaryResumesFirst(t *testing.T) {
	prove.OnlyExhaustive(t)
	testbed.NeedPostgres(t)
	orphans, err := reaper.Start(reaper.Config{})
	require.NoError(t, err)
	t.Cleanup(orphans.Stop)
	c, primary := testbed.StartCluster(t, testbed.ClusterConfig{
		Dir: testbed.Dir(t), Store: &testbed.Store{Kind: testbed.StoreEmbedded}, Timing: testbed.TolerantTiming(),
		Parameters: map[string]string{"shared_buffers": "32MB"},
	})
	file, err := c.ConfigFile(primary)
	require.NoError(t, err)
	cfg, err := config.Load(config.Options{File: file})
	require.NoError(t, err)
	postmaster, err := c.Postmaster(primary)
	require.NoError(t, err)
	original, err := os.ReadFile(file)
	require.NoError(t, err)

	require.NoError(t, c.KillAgent(primary))
	peer, err := url.Parse(cfg.DCS.Embedded.Members[primary])
	require.NoError(t, err)
	var taken net.Listener
	require.Eventually(t, func() bool {
		taken, err = net.Listen("tcp", peer.Host)
		return err == nil
	}, eventTimeout, 10*time.Millisecond)
	require.NoError(t, os.WriteFile(file, []byte(strings.Replace(string(original), cfg.Postgres.Log, "/nonexistent/server.log", 1)), 0o600))
	require.NoError(t, c.StartNode(primary))

	target, err := agent.Open(t.Context(), file)
	require.NoError(t, err)
	defer target.Store.Close() //nolint:errcheck // cleanup
	require.Eventually(t, func() bool {
		now, _, err := admin.Inspect(t.Context(), target)
		return err == nil && slices.ContainsFunc(now.Health.Warnings, func(w pg.Warning) bool { return w.Code == "cannot_start" })
	}, 2*eventTimeout, time.Second)
	require.NoError(t, taken.Close())
	require.NoError(t, os.WriteFile(file, original, 0o600))
	ctx, cancel := context.WithTimeout(t.Context(), 2*eventTimeout)
	defer cancel()
	healed, err := admin.WaitHealthy(ctx, target)
	require.NoError(t, err)
	require.Equal(t, primary, healed.Leader)
	now, err := c.Postmaster(primary)
	require.NoError(t, err)
	require.Equal(t, postmaster, now)
}

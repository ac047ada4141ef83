package daemon

import (
	"context"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/testlog"
)

// TestBootstrapYieldsToRestore verifies that a hand-written configuration creates no cluster while
// the store has the announcement of a restore, and does so once that is withdrawn.
func TestBootstrapYieldsToRestore(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	testbed.NeedPostgres(t)
	endpoint, store := startedStore(t)
	cfg, _ := nodeConfig(t, endpoint)
	keys, err := record.NewKeys(cfg.Namespace, cfg.Cluster)
	require.NoError(t, err)
	operator, err := operation.NewClient(operation.Config{Store: store, Keys: keys})
	require.NoError(t, err)
	require.NoError(t, operator.Announce(t.Context(), "restorer", "restored to the end of the archive", "jo"))

	var log testlog.Buffer
	running, stop := context.WithCancel(context.WithoutCancel(t.Context()))
	ended := make(chan error, 1)
	go func() {
		ended <- Run(running, cfg, Options{Logger: slog.New(slog.NewTextHandler(&log, nil)), Version: "test"})
	}()
	t.Cleanup(func() {
		stop()
		require.NoError(t, <-ended)
	})
	exists := func() bool {
		now, err := ha.ReadRecords(t.Context(), store, keys)
		return err == nil && now.Initialize.Exists()
	}
	waits := func() bool { return strings.Contains(log.String(), "node=restorer") }
	require.Eventually(t, func() bool { return waits() || exists() }, eventTimeout, 50*time.Millisecond)
	require.False(t, exists())
	require.NoFileExists(t, filepath.Join(cfg.Postgres.DataDir, "PG_VERSION"))

	require.NoError(t, operator.Announce(t.Context(), "restorer", "", ""))
	require.Eventually(t, exists, eventTimeout, 50*time.Millisecond)
}

package pgctl_test

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/pg"
)

// TestSuspend verifies that a suspended server answers no query, that its sessions continue after
// Resume, and that it can be stopped without being resumed.
func TestSuspend(t *testing.T) {
	t.Parallel()
	a := newPrimary(t, "a")
	session, err := a.connect("client")
	require.NoError(t, err)
	defer session.Close(t.Context()) //nolint:errcheck // the server is stopped by then

	require.NoError(t, a.Suspend(a.ctx()))
	answered := make(chan error, 1)
	go func() { answered <- session.Exec(a.ctx(), "SELECT 1").Close() }()
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	require.Error(t, a.Resume(canceled))
	select {
	case err := <-answered:
		t.Fatalf("the suspended server responded: %v", err)
	case <-time.After(500 * time.Millisecond):
	}
	require.NoError(t, a.Resume(a.ctx()))
	require.NoError(t, <-answered)

	require.NoError(t, a.Suspend(a.ctx()))
	require.NoError(t, a.Stop(a.ctx(), pg.StopImmediate))
	require.True(t, a.status().Ended())
}

// TestSelfCheckCoversTheDataDirectory verifies that the self-check fails if the WAL is writable but
// the data directory is not.
func TestSelfCheckCoversTheDataDirectory(t *testing.T) {
	t.Parallel()
	a := newPrimary(t, "a")
	require.NoError(t, a.SelfCheck(a.ctx()))
	require.NoError(t, a.SelfCheck(a.ctx()))
	probe := filepath.Join(a.cfg.DataDir, "base", "pgsql_tmp.pghad")
	require.NoError(t, os.Remove(probe))
	require.NoError(t, os.Mkdir(probe, 0o700))
	require.Error(t, a.SelfCheck(a.ctx()))
}

package pgctl_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

func TestLogsSurviveRejoin(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	for _, how := range []string{"rewind", "alongside", "clone"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			a, b := diverge(t, keepWAL, func(cfg *pgctl.Config) {
				cfg.Parameters["logging_collector"], cfg.Parameters["log_filename"] = "on", "server.log"
			})
			for _, n := range []*node{a, b} {
				n.sql("DO $$BEGIN RAISE LOG 'written by " + n.name + "'; END$$")
				n.await("the message is logged", func() bool {
					return n.sql("SELECT pg_read_file('log/server.log') LIKE '%written by%'") == "t"
				})
			}
			require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
			rejoin := a.Rewind
			switch how {
			case "alongside":
				rejoin = a.RewindBeside
			case "clone":
				rejoin = a.Clone
			}
			_, err := rejoin(a.ctx(), b.up("a"))
			require.NoError(t, err)
			require.NoError(t, a.GiveUp(a.ctx()))
			require.NoError(t, a.StartStandby(a.ctx(), b.up("a")))
			text := a.sql("SELECT pg_read_file('log/server.log')")
			require.Contains(t, text, "written by a")
			require.NotContains(t, text, "written by b")
			require.NoDirExists(t, filepath.Join(a.cfg.StateDir, "own.logs"))
		})
	}
}

// TestDamageWithoutLogFile uses an empty log_destination, which hides the messages as syslog does,
// but leaves the host's log alone.
func TestDamageWithoutLogFile(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a, func(cfg *pgctl.Config) { cfg.Parameters["log_destination"] = "" })
	require.NoError(t, b.Stop(b.ctx(), pg.StopFast))
	require.NoError(t, os.RemoveAll(filepath.Join(b.cfg.DataDir, "pg_twophase")))
	require.ErrorIs(t, b.StartStandby(b.ctx(), a.up("b")), pg.ErrNotStarted)
	for range 2 {
		require.ErrorIs(t, b.StartStandby(b.ctx(), a.up("b")), pg.ErrCorrupt)
	}
	_, err := b.Clone(b.ctx(), a.up("b"))
	require.NoError(t, err)
	require.NoError(t, b.StartStandby(b.ctx(), a.up("b")))
	require.Empty(t, b.sql("SHOW log_destination"))
}

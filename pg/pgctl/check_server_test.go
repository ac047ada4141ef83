package pgctl_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/servercheck"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// TestArchiveIsReloadedAndChecked turns archiving on in a running server, and then breaks each half
// of the round trip.
func TestArchiveIsReloadedAndChecked(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	place, a := newArchive(t), newPrimary(t, "a")
	cfg := a.cfg
	reload := func() {
		require.NoError(t, a.Reconfigure(a.ctx(), pgctl.Settings{Parameters: cfg.Parameters, HBA: cfg.HBA, Archive: &cfg.Archive, Reload: true}))
	}
	check := func() error {
		_, err := pgctl.Inspect(cfg).CheckArchive(a.ctx())
		return err
	}
	place.command(&cfg)
	cfg.Archive.RestoreCommand, cfg.Archive.Timeout = "cp "+string(place)+"/%f %p", time.Hour
	require.ErrorContains(t, check(), "reload")
	reload()
	require.ErrorIs(t, check(), errors.ErrUnsupported)
	require.ErrorContains(t, check(), "restart")
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))
	require.NoError(t, a.OpenGate(a.ctx()))
	require.NoError(t, check())
	require.Equal(t, "1h", a.sql("SHOW archive_timeout"))

	main := filepath.Join(cfg.DataDir, "postgresql.conf")
	text, err := os.ReadFile(main)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(cfg.DataDir, "own.conf"), []byte("archive_timeout = 0\n"), 0o644))
	require.NoError(t, os.WriteFile(main, append([]byte("include 'own.conf'\n"), text...), 0o600))
	reload()
	require.Equal(t, "0", a.sql("SHOW archive_timeout"))

	cfg.Archive.RestoreCommand += " && printf x | dd of=%p bs=1 seek=1 conv=notrunc"
	require.ErrorContains(t, check(), "other content")
	cfg.Archive.Command = "true"
	reload()
	require.ErrorIs(t, check(), pg.ErrRestoreCommand)
	cfg.Archive.Command = "false"
	reload()
	require.ErrorContains(t, check(), "the archive command fails")
}

// TestPasswordIsNormalized also runs with database settings that would break the controller's
// sessions.
func TestPasswordIsNormalized(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	const password = "Gr3y-µ²"
	a := newPrimary(t, "a", func(cfg *pgctl.Config) { cfg.ReplicationPassword = password })
	a.sql("CREATE ROLE nobody; ALTER DATABASE postgres SET role = nobody; ALTER DATABASE postgres SET exit_on_error = on")
	_, err := a.Identify(a.ctx(), pg.Upstream{Host: "127.0.0.1", Port: a.cfg.Port})
	require.NoError(t, err)
	require.NoError(t, pgctl.Inspect(a.cfg).CheckPassword(a.ctx(), "replicator", password))
	require.ErrorIs(t, pgctl.Inspect(a.cfg).CheckPassword(a.ctx(), "replicator", "other"), pg.ErrPassword)
	require.ErrorIs(t, pgctl.Inspect(a.cfg).CheckPassword(a.ctx(), "missing", password), pg.ErrPassword)
}

// TestChecksIgnoreAnotherServer covers a stopped node whose socket another server has taken.
func TestChecksIgnoreAnotherServer(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	other := newPrimary(t, "other")
	a := newPrimary(t, "a")
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	cfg := a.cfg
	cfg.SocketDir = other.cfg.StateDir
	cfg.Port = other.cfg.Port
	require.ErrorIs(t, pgctl.Inspect(cfg).CheckPassword(a.ctx(), "missing", ""), pg.ErrNotRunning)
	_, err := pgctl.Inspect(cfg).CheckArchive(a.ctx())
	require.ErrorIs(t, err, pg.ErrNotRunning)
}

func TestCheckReplicationRules(t *testing.T) {
	t.Parallel()
	cfg := pgctl.Config{HBA: []string{
		"hostssl all postgres all cert", "hostssl shop replicator all scram-sha-256 clientcert=verify-ca", "host shop app,replicator all md5",
		"host all +staff all md5", "host other replicator all md5",
	}}
	open, ignored := pgctl.Inspect(cfg).CheckReplicationRules()
	require.Empty(t, append(open, ignored...))
	cfg.RequireSSL, cfg.SSLCert = true, "node.crt"
	open, ignored = pgctl.Inspect(cfg).CheckReplicationRules()
	require.Equal(t, [][]string{cfg.HBA[2:3], cfg.HBA[4:]}, [][]string{open, ignored})
}

// TestStandbyTestsItsAccessToTheArchive uses a standby whose restore command works only once a file
// exists, as if its host lacked the backup tool's configuration.
func TestStandbyTestsItsAccessToTheArchive(t *testing.T) {
	t.Parallel()
	prove.Only(t, "servers")
	place := newArchive(t)
	a := newPrimary(t, "a", place.strict)
	b := newStandby(t, "b", a, place.strict, func(cfg *pgctl.Config) {
		cfg.Archive.RestoreCommand = "test -e " + place.path("configured") + " && " + cfg.Archive.RestoreCommand
	})
	_, err := pgctl.Inspect(b.cfg).CheckArchive(b.ctx())
	require.ErrorIs(t, err, errors.ErrUnsupported)

	// archive completes a segment, and passes its position to the standby, as a node would.
	archive := func() string {
		tested, err := pgctl.Inspect(a.cfg).CheckArchive(a.ctx())
		require.NoError(t, err)
		require.NoError(t, a.SelfCheck(a.ctx()))
		end := a.status().Flushed
		b.await("replay", func() bool { return b.status().Replayed >= end })
		require.NoError(t, b.EnsureSlots(b.ctx(), []pg.Slot{{Name: pg.ArchiveSlot, Advance: end}}))
		b.status()
		return tested.Segment
	}
	warns := func() bool {
		b.status()
		warnings, err := b.Warnings(b.ctx())
		require.NoError(t, err)
		codes, _ := warn.Split(warnings)
		return slices.Contains(codes, string(warn.Archive))
	}
	archive()
	segment := archive()
	_, err = pgctl.Inspect(b.cfg).CheckArchive(b.ctx())
	require.ErrorIs(t, err, pg.ErrRestoreCommand)
	require.Eventually(t, warns, time.Minute, 100*time.Millisecond)

	require.NoError(t, os.WriteFile(place.path("configured"), nil, 0o644))
	tested, err := pgctl.Inspect(b.cfg).CheckArchive(b.ctx())
	require.NoError(t, err)
	require.Equal(t, servercheck.ArchiveTest{Segment: segment, OnStandby: true}, tested)
	require.Eventually(t, func() bool { return !warns() }, time.Minute, 100*time.Millisecond)
}

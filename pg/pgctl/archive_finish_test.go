package pgctl_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// stopAfterCommit shuts the primary down, and returns the segment with its last commit.
func (n *node) stopAfterCommit() string {
	n.tb.Helper()
	n.sql("INSERT INTO t VALUES (1)")
	segment := n.sql("SELECT pg_walfile_name(pg_current_wal_lsn())")
	require.NoError(n.tb, n.Stop(n.ctx(), pg.StopFast))
	return segment
}

func TestFinishArchiving(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	place := newArchive(t)
	a := newPrimary(t, "a", place.command)
	require.Error(t, a.FinishArchiving(a.ctx(), warrant{}), "the server is running")

	last := a.stopAfterCommit()
	a.place(filepath.Join(a.cfg.DataDir, "pg_wal", "archive_status", "000000010000000000000000.ready"), "") // an orphan
	require.ErrorIs(t, a.FinishArchiving(a.ctx(), nil), pg.ErrNoWarrant)
	require.ErrorIs(t, a.FinishArchiving(a.ctx(), warrant{errors.New("expired")}), pg.ErrNoWarrant)
	require.NotContains(t, place.files(t), last)
	require.NoError(t, a.FinishArchiving(a.ctx(), warrant{}))
	require.Contains(t, place.files(t), last)
	require.FileExists(t, filepath.Join(a.cfg.DataDir, "pg_wal", "archive_status", last+".done"))

	require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))
	last = a.stopAfterCommit()
	require.NoError(t, a.FinishArchiving(a.ctx(), warrant{}))
	require.NotContains(t, place.files(t), last, "client access was closed")

	require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.NoError(t, a.FinishArchiving(a.ctx(), warrant{}))
	require.NotContains(t, place.files(t), last, "the server was a standby")
}

// TestFinishArchivingAfterARefusal verifies that only a former primary's file may be passed over.
func TestFinishArchivingAfterARefusal(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	place := newArchive(t)
	a := newPrimary(t, "a", func(cfg *pgctl.Config) {
		file := string(place) + "/%f"
		cfg.Archive.Command = "test ! -e " + file + " && cp %p " + file + ".tmp && mv " + file + ".tmp " + file
		cfg.Archive.RestoreCommand = "cp " + file + " %p"
	})
	inherited := a.stopAfterCommit()
	require.NoError(t, os.WriteFile(filepath.Join(string(place), inherited), nil, 0o600))
	require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))
	require.NoError(t, a.OpenGate(a.ctx()))
	last := a.stopAfterCommit()
	require.ErrorContains(t, a.FinishArchiving(a.ctx(), warrant{}), inherited)
	require.NotContains(t, place.files(t), last)

	require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
	require.NoError(t, a.Fence(a.ctx()))
	_, err := a.Promote(a.ctx(), warrant{}, 2, pg.Position{})
	require.NoError(t, err)
	require.NoError(t, a.SetSync(a.ctx(), pg.SyncSetting{}))
	require.NoError(t, a.OpenGate(a.ctx()))
	last = a.stopAfterCommit()
	require.ErrorContains(t, a.FinishArchiving(a.ctx(), warrant{}), inherited)
	require.Contains(t, place.files(t), last)

	content, err := os.ReadFile(filepath.Join(a.cfg.DataDir, "pg_wal", inherited))
	require.NoError(t, err)
	require.NoError(t, os.Remove(filepath.Join(string(place), inherited)))
	a.place(filepath.Join(string(place), inherited), string(content))
	require.NoError(t, a.FinishArchiving(a.ctx(), warrant{}), "the archive has the refused file")
}

func TestFinishArchivingIsBounded(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	for name, tc := range map[string]struct {
		seconds string
		want    []string
	}{
		"a slow command is not interrupted": {"10", []string{"begun-1", "ended-1"}},
		"a hung command is killed":          {"600", []string{"begun-1"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			place := newArchive(t)
			a := newPrimary(t, "a", func(cfg *pgctl.Config) {
				// The command fails while the server runs, so that two files are left.
				cfg.Archive.Command = "test ! -e postmaster.pid && cd " + string(place) +
					" && n=$(($(ls | wc -l) + 1)) && touch begun-$n && sleep " + tc.seconds + " && touch ended-$n"
			})
			a.switchSegment()
			a.stopAfterCommit()
			ctx := a.ctx()
			require.Error(t, a.FinishArchiving(ctx, warrant{}))
			require.NoError(t, ctx.Err())
			require.Equal(t, tc.want, place.files(t))
		})
	}
}

// newPrimaryWithHungArchive returns a primary whose archive command is running, and its permit file.
func newPrimaryWithHungArchive(t *testing.T) (_ *node, permit string) {
	t.Helper()
	place := newArchive(t)
	a := newPrimary(t, "a", func(cfg *pgctl.Config) {
		cfg.Archive.Command = "touch " + string(place) + "/begun; sleep 600"
	})
	a.switchSegment()
	place.awaitArchived(a, "begun")
	return a, filepath.Join(a.cfg.StateDir, "archive.permit")
}

// interruptYield cancels a planned stop as soon as it has revoked the permit.
func (n *node) interruptYield(permit string) error {
	n.tb.Helper()
	ctx, cancel := context.WithCancel(n.ctx())
	defer cancel()
	result := make(chan error, 1)
	go func() {
		_, err := n.Yield(ctx, "")
		result <- err
	}()
	require.Eventually(n.tb, func() bool {
		_, err := os.Stat(permit)
		return err != nil
	}, time.Minute, time.Millisecond)
	cancel()
	return <-result
}

func TestPlannedStopWaitsForTheArchiveCommand(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a, permit := newPrimaryWithHungArchive(t)
	require.ErrorIs(t, a.interruptYield(permit), pg.ErrNotStopped, "the shutdown must not have begun")
	require.FileExists(t, permit)

	_, err := a.Yield(a.ctx(), "")
	require.NoError(t, err, "the wait must end")
}

func TestPlannedStopGrantsNoPermitWithoutClientAccess(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a, permit := newPrimaryWithHungArchive(t)
	require.NoError(t, a.CloseGate(a.ctx()))
	require.NotErrorIs(t, a.interruptYield(permit), pg.ErrNotStopped)
	require.NoFileExists(t, permit)
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
}

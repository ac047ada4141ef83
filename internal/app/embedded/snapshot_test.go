package embedded_test

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestRestoreASnapshot verifies that a restored store has the snapshot's records and higher
// revisions, and that an empty member can join it.
func TestRestoreASnapshot(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	all := threeNodes(t, "http")
	a, b, c := all[0], all[1], all[2]
	stops := []func(){run(t, a), run(t, b), run(t, c)}
	ctx, cancel := context.WithTimeout(t.Context(), 3*eventTimeout)
	defer cancel()
	put(ctx, t, a, "in the snapshot")
	file := filepath.Join(t.TempDir(), "store.db")
	require.Positive(t, awaitSnapshot(t, b, file).Keys)
	_, err := embedded.Snapshot(ctx, b, file)
	require.ErrorContains(t, err, "already exists")
	put(ctx, t, a, "later")
	require.ErrorIs(t, embedded.Restore(ctx, a, file), embedded.ErrMajority)

	for _, stop := range stops {
		stop()
	}
	require.NoError(t, os.RemoveAll(b.DCS.Embedded.DataDir))
	restored := make(chan error, 1)
	go func() { restored <- embedded.Restore(ctx, a, file) }()
	require.Eventually(t, func() bool {
		_, err := os.Stat(filepath.Join(a.DCS.Embedded.DataDir, "restored"))
		return err == nil
	}, eventTimeout, 10*time.Millisecond)
	run(t, a)
	require.NoError(t, <-restored)
	kv := get(ctx, t, a)
	require.Equal(t, "in the snapshot", string(kv.Value))

	run(t, b)
	awaitVoters(t, a, 2)
	require.Greater(t, put(ctx, t, a, "after it"), dcs.Revision(1_000_000_000))
}

// TestSnapshotPrefersACurrentMember verifies that a member without a majority provides the snapshot
// only as a last resort, although it is the first endpoint. Two stores stand in for the two sides of
// a partition.
func TestSnapshotPrefersACurrentMember(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	ports, err := testbed.FreePorts(6)
	require.NoError(t, err)
	minority := nodeConfigs(t, "http", ports, []string{"a", "b"})
	isolated, current := minority[0], nodeConfigs(t, "http", ports[4:], []string{"c"})[0]
	run(t, isolated)
	stopPeer, stopCurrent := run(t, minority[1]), run(t, current)
	stale := put(t.Context(), t, isolated, "stale")
	stopPeer()
	var latest dcs.Revision
	for latest <= stale {
		latest = put(t.Context(), t, current, "current")
	}

	both := *isolated
	both.DCS.Embedded = config.Embedded{DataDir: t.TempDir()}
	both.DCS.Endpoints = []string{isolated.DCS.Embedded.Listen, current.DCS.Embedded.Listen}
	require.EqualValues(t, latest, awaitSnapshot(t, &both, filepath.Join(t.TempDir(), "store.db")).Revision)

	stopCurrent()
	content, err := embedded.Snapshot(t.Context(), &both, filepath.Join(t.TempDir(), "store.db"))
	require.NoError(t, err)
	require.True(t, content.MayBeStale)
	require.EqualValues(t, stale, content.Revision)
}

// awaitSnapshot saves a snapshot that a majority has confirmed. On a busy host, the confirmation
// can time out.
func awaitSnapshot(t *testing.T, cfg *config.Config, file string) (content embedded.Content) {
	t.Helper()
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		require.NoError(t, os.RemoveAll(file))
		var err error
		content, err = embedded.Snapshot(context.Background(), cfg, file)
		require.NoError(t, err)
		require.False(t, content.MayBeStale)
	}, eventTimeout, 10*time.Millisecond)
	return content
}

// localOnly returns a copy of cfg whose only endpoint is the node's own member.
func localOnly(cfg *config.Config) *config.Config {
	one := *cfg
	one.DCS.Endpoints = []string{cfg.DCS.Embedded.Listen}
	return &one
}

func put(ctx context.Context, t *testing.T, cfg *config.Config, value string) (written dcs.Revision) {
	t.Helper()
	store, err := stores.Open(ctx, localOnly(cfg), slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	defer store.Close() //nolint:errcheck // the store is no longer needed
	require.Eventually(t, func() bool {
		requestCtx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		written, err = dcs.Put(requestCtx, store, "/k", []byte(value))
		return err == nil
	}, eventTimeout, 10*time.Millisecond)
	return written
}

func get(ctx context.Context, t *testing.T, cfg *config.Config) (kv dcs.KV) {
	t.Helper()
	store, err := stores.Open(ctx, localOnly(cfg), slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	defer store.Close() //nolint:errcheck // the store is no longer needed
	require.Eventually(t, func() bool {
		requestCtx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		kv, err = store.Get(requestCtx, "/k")
		return err == nil
	}, eventTimeout, 10*time.Millisecond)
	return kv
}

func TestReadRejectsInvalidSnapshot(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	text, empty := filepath.Join(dir, "text"), filepath.Join(dir, "empty")
	require.NoError(t, os.WriteFile(text, []byte("records"), 0o600))
	require.NoError(t, os.WriteFile(empty, nil, 0o600))
	for path, want := range map[string]string{
		dir: "is not an etcd snapshot", empty: "is not an etcd snapshot", text: "is damaged or is not an etcd snapshot", dir + "/none": "no such file",
	} {
		_, err := embedded.Read(path)
		require.ErrorContains(t, err, want)
	}
}

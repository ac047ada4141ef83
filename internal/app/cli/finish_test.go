package cli_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/testbed"
)

func TestFinish(t *testing.T) {
	t.Parallel()
	server := testbed.StartEtcd(t)
	restored := stored.Generation{Format: stored.Format, Number: 3, Nonce: "3", Cause: record.GenerationRestored, What: "third"}

	t.Run("deletes the other command's data only with --all", func(t *testing.T) {
		t.Parallel()
		s := newFakeCluster(t, server, "finishall")
		g := restored
		g.Previous = &stored.Generation{Number: 2, Cause: record.GenerationUpgraded, What: "second"}
		g.Previous.Previous = &stored.Generation{Number: 1, Cause: record.GenerationRestored, What: "first", Finished: "2026-05-04T02:00:00Z"}
		s.Put(map[string]any{s.keys.Generation(): g})
		for _, command := range []string{"restore", "upgrade"} {
			got := s.run(t.Context(), command, "--finish", "--yes")
			require.Equal(t, task.ExitRefused, got.code, got.err)
			require.True(t, s.Records().Generation.Value.Keeps())
		}
		got := s.run(t.Context(), "restore", "--finish", "--all", "--yes")
		require.Equal(t, 0, got.code, got.err)
		require.Contains(t, got.err, "(third)")
		require.Contains(t, got.err, "(second)")
		require.NotContains(t, got.err, "(first)")
		require.False(t, s.Records().Generation.Value.Keeps())
	})
	t.Run("deletes its own data", func(t *testing.T) {
		t.Parallel()
		s := newFakeCluster(t, server, "finishown")
		g := restored
		g.Previous = &stored.Generation{Number: 2, Cause: record.GenerationUpgraded, Finished: "2026-05-04T02:00:00Z"}
		s.Put(map[string]any{s.keys.Generation(): g})
		got := s.run(t.Context(), "restore", "--finish", "--yes")
		require.Equal(t, 0, got.code, got.err)
		require.False(t, s.Records().Generation.Value.Keeps())
	})
	t.Run("an announcement in an empty store can be forgotten", func(t *testing.T) {
		t.Parallel()
		keys, err := record.NewKeys("service", "announced")
		require.NoError(t, err)
		s := newFakeCluster(t, server, "other")
		s.Put(map[string]any{keys.Generation(): stored.Generation{Format: stored.Format, Pending: &stored.PendingReplacement{Node: "b"}}})
		got := pghad(t.Context(), "forget", "--yes", "--dcs-endpoints", s.address, "--cluster", "announced")
		require.Equal(t, 0, got.code, got.err)
		left, err := ha.ReadRecords(t.Context(), s.store, keys)
		require.NoError(t, err)
		require.False(t, left.Generation.Exists())
	})
}

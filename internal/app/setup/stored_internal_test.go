package setup

import (
	"bytes"
	"os"
	"path"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/fixtures"
)

// TestStoredDropIns verifies that the drop-ins of every release are recognized and removed.
func TestStoredDropIns(t *testing.T) {
	t.Parallel()
	const unit = "postgresql@15-main.service"
	fixtures.Each(t, "units/*/*", func(t *testing.T, f fixtures.File) {
		t.Helper()
		place := Place{unitDir: t.TempDir()}
		dir := filepath.Join(place.unitDir, path.Base(path.Dir(f.Name)))
		require.NoError(t, os.CopyFS(dir, f.Dir(t)))
		if f.Release != "bd004cca" && f.Matches(unit+".d/*") {
			require.Equal(t, []string{unit}, place.StandIns())
		}
		require.NoError(t, place.RemoveStandIn(Service{Unit: unit}))
		require.NoFileExists(t, filepath.Join(dir, path.Base(f.Name)))
	})
}

// TestStoredWitnessSecrets verifies that a witness of 0c4a4dee keeps its passwords until it has a
// certificate that makes them unnecessary.
func TestStoredWitnessSecrets(t *testing.T) {
	t.Parallel()
	var restricted Bundle
	fixtures.Each(t, "w.bundle", func(t *testing.T, f fixtures.File) {
		t.Helper()
		if f.Release == "2d7d318b" {
			restricted = fixtures.Decode[Bundle](t, f)
		}
	})
	fixtures.Each(t, "throwaway-witness/pghad.yaml", func(t *testing.T, f fixtures.File) {
		t.Helper()
		dir := t.TempDir()
		place := Place{File: filepath.Join(dir, "pghad.yaml")}
		require.NoError(t, os.CopyFS(dir, f.Dir(t)))
		require.NoError(t, os.WriteFile(place.File, bytes.ReplaceAll(f.Data, []byte("/srv/witness"), []byte(dir)), 0o600))
		var done Joined
		require.NoError(t, place.removeServerSecrets(&done))
		require.Empty(t, done.Removed)

		for _, name := range []string{caFile, certFile, keyFile} {
			require.NoError(t, os.WriteFile(place.path(name), []byte(restricted.Files[name]), 0o600))
		}
		require.NoError(t, place.removeServerSecrets(&done))
		require.Contains(t, done.Removed, replicationPassword)
		for _, name := range serverSecrets {
			require.NoFileExists(t, place.path(name))
		}
	})
}

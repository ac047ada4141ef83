package sidecar

import (
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/testlog"
	"github.com/pghad/pghad/internal/watch"
)

func TestWatcherRereadsItsTLSFiles(t *testing.T) {
	t.Parallel()
	var log testlog.Buffer
	old, next := testbed.NewAuthority(t, "old"), testbed.NewAuthority(t, "next")
	options := Options{CAFile: filepath.Join(t.TempDir(), "ca.crt")}
	require.NoError(t, os.WriteFile(options.CAFile, certs.Encode(old.Cert), 0o600))
	cfg, err := options.watchConfig(t.Context(), t.TempDir(), slog.New(slog.NewTextHandler(&log, nil)))
	require.NoError(t, err)

	require.NoError(t, os.WriteFile(options.CAFile, nil, 0o600))
	for range 2 {
		require.True(t, cfg.TLS().RootCAs.Equal(old.Pool()))
	}
	require.Equal(t, 1, strings.Count(log.String(), options.CAFile))
	require.NoError(t, os.WriteFile(options.CAFile, certs.Encode(next.Cert), 0o600))
	require.True(t, cfg.TLS().RootCAs.Equal(next.Pool()))
}

func TestMemoryFile(t *testing.T) {
	t.Parallel()
	var log testlog.Buffer
	ctx, dir, logger := t.Context(), filepath.Join(t.TempDir(), "state"), slog.New(slog.NewTextHandler(&log, nil))
	memory := watch.Memory{Cluster: "orders", Agents: []string{"c"}, Primary: watch.Server{Node: "c", Address: "c:5432", Term: 2, State: watch.Open}}
	file := newMemoryFile(dir, []string{"a", "b"}, logger)
	require.Zero(t, file.load(ctx))
	file.save(ctx, memory)
	require.Equal(t, memory, newMemoryFile(dir, []string{"b", "a"}, logger).load(ctx))
	require.Zero(t, newMemoryFile(dir, []string{"other"}, logger).load(ctx))
	require.Empty(t, log.String())

	require.NoError(t, os.WriteFile(file.path, []byte(`{"cluster": "orders", "agents": 1}`), 0o600))
	require.Zero(t, file.load(ctx))
	require.Contains(t, log.String(), file.path)

	for i, unusable := range []string{"", filepath.Join(file.path, "below a file")} {
		file := newMemoryFile(unusable, []string{"a"}, logger)
		require.Zero(t, file.load(ctx))
		file.save(ctx, memory)
		file.save(ctx, memory)
		require.Equal(t, i+1, strings.Count(log.String(), "--agents"))
	}
}

func TestUnwritableMemoryVouchesForNoPrimary(t *testing.T) {
	t.Parallel()
	// Even root cannot replace this file, because the name of the temporary file would be too long.
	file := &memoryFile{path: filepath.Join(t.TempDir(), strings.Repeat("x", 250)), logger: slog.New(slog.DiscardHandler)}
	memory := watch.Memory{Cluster: "orders", Agents: []string{"c"}, Primary: watch.Server{Node: "c", Address: "c:5432", State: watch.Open}}
	content, err := json.Marshal(memory)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(file.path, content, 0o600))
	memory.Primary.State = watch.Closed
	require.Equal(t, memory, file.load(t.Context()))
}

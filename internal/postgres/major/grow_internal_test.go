package major

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/testbed"
)

func TestFetchFiles(t *testing.T) {
	t.Parallel()
	server := testbed.StartPostgres(t, nil)
	data, err := server.Query(t.Context(), "SHOW data_directory")
	require.NoError(t, err)
	files := map[string][]byte{"large": bytes.Repeat([]byte{0, 1, 255}, chunkSize), "empty": {}, "small": {7}}
	files[seedArchive] = slices.Concat(files["large"], files["small"])
	require.NoError(t, os.Mkdir(filepath.Join(data[0], SeedDir), 0o755))
	for name, content := range files {
		require.NoError(t, os.WriteFile(filepath.Join(data[0], SeedDir, name), content, 0o644))
	}
	_, err = server.Query(t.Context(), "CREATE USER reader SUPERUSER PASSWORD 'reader'")
	require.NoError(t, err)
	conn, err := pgconn.Connect(t.Context(), "postgres://reader:reader@"+server.Address()+"/postgres")
	require.NoError(t, err)
	defer func() { require.NoError(t, conn.Close(t.Context())) }()

	s := seed{Files: []string{"large", "empty", "small"}, Sizes: []int64{3 * chunkSize, 0, 1}}
	dir := t.TempDir()
	require.NoError(t, s.fetchFiles(t.Context(), conn, dir, 0o600))
	for _, name := range s.Files {
		content, err := os.ReadFile(filepath.Join(dir, name))
		require.NoError(t, err)
		require.True(t, bytes.Equal(files[name], content), name)
	}
	s.Sizes = []int64{3 * chunkSize, 0, 2}
	require.Error(t, s.fetchFiles(t.Context(), conn, t.TempDir(), 0o600), "the archive is too short")
}

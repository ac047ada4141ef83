package pitr_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/pitr"
)

func TestDropForeignLinks(t *testing.T) {
	t.Parallel()
	for file, link := range map[string]string{"PG_15_1": "pg_tblspc/1", "000000010000000000000001": "pg_wal", "archive_status": "pg_wal"} {
		dir, target := t.TempDir(), t.TempDir()
		link = filepath.Join(dir, link)
		require.NoError(t, os.WriteFile(dir+"/PG_VERSION", []byte("15\n"), 0o600))
		require.NoError(t, os.Mkdir(dir+"/pg_tblspc", 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(target, file), nil, 0o600))
		require.NoError(t, os.Symlink(target, link))

		require.NoError(t, pitr.DropForeignLinks(host.User{}, dir, time.Now().Add(-time.Hour)))
		require.FileExists(t, link)
		require.Error(t, pitr.DropForeignLinks(host.User{}, dir, time.Now().Add(time.Hour)), "the file is older than the restore")
		require.NoFileExists(t, link)
		require.FileExists(t, filepath.Join(target, file))
	}
}

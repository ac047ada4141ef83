package swap

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMoveWALStopsAtAnUnresolvableLink(t *testing.T) {
	t.Parallel()
	data := t.TempDir()
	loop := filepath.Join(data, "pg_wal")
	require.NoError(t, os.Symlink(loop, loop))
	volume := filepath.Join(t.TempDir(), "wal")
	d := New(Config{DataDir: data}, nil)

	require.ErrorIs(t, d.MoveWAL(data, volume, volume), syscall.ELOOP)
	require.NoDirExists(t, volume)
}

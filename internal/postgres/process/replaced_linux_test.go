package process_test

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/process"
)

func TestRunsReplacedCode(t *testing.T) {
	t.Parallel()
	load := func(name string) string {
		path := filepath.Join(t.TempDir(), name)
		require.NoError(t, os.WriteFile(path, []byte("code"), 0o600))
		file, err := os.Open(path)
		require.NoError(t, err)
		code, err := syscall.Mmap(int(file.Fd()), 0, 4, syscall.PROT_READ|syscall.PROT_EXEC, syscall.MAP_PRIVATE)
		require.NoError(t, err)
		require.NoError(t, file.Close())
		t.Cleanup(func() { require.NoError(t, syscall.Munmap(code)) })
		return path
	}
	library := load("pg_stat_statements.so")
	require.NoError(t, os.Remove(load("pghad_hold.so")))
	require.False(t, process.RunsReplacedCode(os.Getpid()))
	require.NoError(t, os.Remove(library))
	require.True(t, process.RunsReplacedCode(os.Getpid()))
}

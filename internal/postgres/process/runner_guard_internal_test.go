package process

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestGuardLogIsRotated(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write := func(size int) {
		log, err := openGuardLog(dir)
		require.NoError(t, err)
		_, err = log.Write(make([]byte, size))
		require.NoError(t, err)
		require.NoError(t, log.Close())
	}
	sizeOf := func(name string) int {
		text, err := os.ReadFile(filepath.Join(dir, name))
		require.NoError(t, err)
		return len(text)
	}
	for range 3 {
		write(1)
		write(maxGuardLog)
	}
	write(2)
	require.Equal(t, 2, sizeOf(guardLogName))
	require.Equal(t, maxGuardLog+1, sizeOf(guardLogName+".1"))
}

package conf

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/host"
)

func TestSlotLimitFor(t *testing.T) {
	t.Parallel()
	const gigabyte = 1 << 30
	for size, want := range map[uint64]uint64{
		0: 1, 450 << 20: 150, 3 * gigabyte: 1024, 5 * gigabyte: 1024, 10 * gigabyte: 2048, 1000 * gigabyte: 200 * 1024,
	} {
		require.Equal(t, want, slotLimitFor(size), "%d MB", size>>20)
	}
	size, err := host.SizeOfFileSystem(t.TempDir() + "/not/made/yet")
	require.NoError(t, err)
	require.NotZero(t, size)
}

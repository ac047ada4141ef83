package cli

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/setup"
)

func TestCheckFixedPort(t *testing.T) {
	t.Parallel()
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, taken.Close()) })
	require.ErrorContains(t, checkFixedPort(t.Context(), taken.Addr().String()), setup.OneClusterPerHost)
	require.NoError(t, checkFixedPort(t.Context(), "127.0.0.1:0"))
	require.NoError(t, checkFixedPort(t.Context(), "127.0.0.1:-1"), "pghad check reports other problems")
}

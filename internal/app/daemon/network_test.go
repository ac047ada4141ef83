package daemon

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/localnode"
)

// TestAwaitNetwork verifies that awaitNetwork retries temporary errors and logs only one warning.
func TestAwaitNetwork(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	logger := slog.New(slog.NewTextHandler(&out, nil))
	tries := 0
	require.NoError(t, awaitNetwork(t.Context(), logger, func() error {
		if tries++; tries < 4 {
			return localnode.NetworkPending(context.DeadlineExceeded)
		}
		return nil
	}))
	require.Equal(t, 4, tries)
	require.Equal(t, 1, strings.Count(out.String(), "level=WARN"))
	require.Equal(t, 1, strings.Count(out.String(), "network available"))

	mistake := net.ErrClosed
	require.ErrorIs(t, awaitNetwork(t.Context(), logger, func() error { return mistake }), mistake, "a permanent error is not retried")
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorIs(t, awaitNetwork(ended, logger, func() error { return localnode.NetworkPending(mistake) }), context.Canceled)
}

package daemon

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/sdnotify"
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

// TestMissingAddressReleasesBoot verifies that the agent reports readiness to systemd if its address
// stays missing, but not if the network is merely slow to start.
func TestMissingAddressReleasesBoot(t *testing.T) {
	messages := fakeSystemd(t, "")
	logger := slog.New(slog.DiscardHandler)
	for reason, wait := range map[string]time.Duration{"slow": networkBootDelay / 2, "moved": networkBootDelay + 2*networkRetryInterval} {
		synctest.Test(t, func(t *testing.T) {
			available := time.Now().Add(wait)
			require.NoError(t, awaitNetwork(t.Context(), logger, func() error {
				if time.Now().Before(available) {
					return localnode.NetworkPending(errors.New(reason))
				}
				return nil
			}))
		})
	}
	sdnotify.Send(t.Context(), logger, "END")
	require.Equal(t, "READY=1\nSTATUS=waiting for the network: moved", <-messages)
	require.Equal(t, "END", <-messages)
}

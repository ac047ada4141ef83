package daemon

import (
	"context"
	"log/slog"
	"time"

	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/sdnotify"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	// networkRetryInterval is the delay between attempts while the network is not available.
	networkRetryInterval = 500 * time.Millisecond
	// networkBootDelay is how long the wait may hold up the host's boot. A host that has moved to another
	// network never gets its address back.
	networkBootDelay = 15 * time.Second
)

// awaitNetwork calls the attempt function repeatedly for as long as it returns a
// localnode.NetworkPending error, and logs the error whenever it changes. It returns the
// context's error if ctx is canceled.
func awaitNetwork(ctx context.Context, logger *slog.Logger, attempt func() error) error {
	logged := ""
	since := time.Now()
	defer sdnotify.FeedWatchdog(ctx, logger)()
	for {
		err := attempt()
		if !localnode.IsNetworkPending(err) {
			if logged != "" && err == nil {
				logger.InfoContext(ctx, "network available, starting the node", "after", time.Since(since).Round(time.Second).String())
			}
			return err
		}
		if text := err.Error(); text != logged {
			logged = text
			logger.WarnContext(ctx, "waiting for the network to become available", "missing", text)
		}
		if time.Since(since) > networkBootDelay {
			sdnotify.Waiting(ctx, logger, "waiting for the network: "+logged)
		}
		if err := timectx.Pause(ctx, networkRetryInterval); err != nil {
			return err
		}
	}
}

// Package sdnotify reports the state of this process to systemd.
package sdnotify

import (
	"context"
	"log/slog"
	"strings"
	"sync"

	sd "github.com/coreos/go-systemd/v22/daemon"

	"github.com/pghad/pghad/internal/timectx"
)

// Waiting tells systemd that the agent has started, even though the node is not running yet.
// Otherwise "systemctl start" would block while the agent waits for the operator to start the other
// nodes.
func Waiting(ctx context.Context, logger *slog.Logger, status string) {
	Send(ctx, logger, sd.SdNotifyReady, "STATUS="+strings.Join(strings.Fields(status), " "))
}

// FeedWatchdog notifies systemd's watchdog until stop is called. It covers the steps of a data
// replacement, during which no node runs.
func FeedWatchdog(ctx context.Context, logger *slog.Logger) (stop func()) {
	limit, err := sd.SdWatchdogEnabled(false)
	if err != nil || limit <= 0 {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	var feeder sync.WaitGroup
	feeder.Go(func() {
		for timectx.Pause(ctx, limit/10) == nil {
			Send(ctx, logger, sd.SdNotifyWatchdog)
		}
	})
	return func() {
		cancel()
		feeder.Wait()
	}
}

// Send sends messages to systemd, if it supervises this process.
func Send(ctx context.Context, logger *slog.Logger, messages ...string) {
	if len(messages) == 0 {
		return
	}
	if _, err := sd.SdNotify(false, strings.Join(messages, "\n")); err != nil {
		logger.WarnContext(ctx, "could not send status notification to systemd", "error", err)
	}
}

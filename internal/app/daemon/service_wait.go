package daemon

import (
	"context"
	"log/slog"
	"strings"
	"sync"

	sd "github.com/coreos/go-systemd/v22/daemon"

	"github.com/pghad/pghad/internal/timectx"
)

// notifyWaiting tells systemd that the agent has started, even though the node is not running yet.
// Otherwise "systemctl start" would block while the agent waits for the operator to start the other
// nodes.
func notifyWaiting(ctx context.Context, logger *slog.Logger, status string) {
	(&service{logger: logger}).notify(ctx, sd.SdNotifyReady, "STATUS="+strings.Join(strings.Fields(status), " "))
}

// feedWatchdog notifies systemd's watchdog until stop is called. It covers the steps of a data
// replacement, during which no node runs.
func feedWatchdog(ctx context.Context, logger *slog.Logger) (stop func()) {
	limit, err := sd.SdWatchdogEnabled(false)
	if err != nil || limit <= 0 {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	var feeder sync.WaitGroup
	feeder.Go(func() {
		for timectx.Pause(ctx, limit/10) == nil {
			(&service{logger: logger}).notify(ctx, sd.SdNotifyWatchdog)
		}
	})
	return func() {
		cancel()
		feeder.Wait()
	}
}

package daemon

import (
	"context"
	"log/slog"
	"time"
)

const (
	// trimDelay is the delay before the first trim, by which time startup has finished.
	trimDelay = 30 * time.Second
	// trimInterval is the interval between later trims. Repeated trims are needed because a
	// failover pages in more code than normal operation does.
	trimInterval = 10 * time.Minute
)

// runTrimmer periodically reduces the resident size of the executable until ctx is canceled.
func runTrimmer(ctx context.Context, logger *slog.Logger) {
	timer := time.NewTimer(trimDelay)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
			if err := trimExecutable(); err != nil {
				logger.DebugContext(ctx, "could not release unused pages of the executable", "error", err)
				return
			}
			timer.Reset(trimInterval)
		case <-ctx.Done():
			return
		}
	}
}

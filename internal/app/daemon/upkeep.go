package daemon

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"
)

// upkeepInterval is the interval between checks for PostgreSQL warnings.
const upkeepInterval = 20 * time.Second

// upkeepWatch collects warnings about PostgreSQL, such as needlessly retained WAL or a lack of space.
// Each warning is logged once. Until the problem is resolved, the warning is also published in the
// node's record, so that pghad list and pghad why show it.
type upkeepWatch struct {
	fetch  func(context.Context) ([]string, error)
	logger *slog.Logger

	mu       sync.Mutex // protects warnings
	warnings []string
}

// current returns the warnings from the last check.
func (w *upkeepWatch) current() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.warnings
}

func (w *upkeepWatch) run(ctx context.Context) {
	ticker := time.NewTicker(upkeepInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			w.check(ctx)
		case <-ctx.Done():
			return
		}
	}
}

func (w *upkeepWatch) check(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, upkeepInterval)
	defer cancel()
	warnings, err := w.fetch(ctx)
	if err != nil {
		w.logger.DebugContext(ctx, "could not check PostgreSQL for warnings", "error", err)
		return // Keep the previous warnings. The node reports an unresponsive server.
	}
	before := w.current()
	for _, warning := range warnings {
		if !slices.Contains(before, warning) {
			w.logger.WarnContext(ctx, "PostgreSQL needs attention", "problem", warning)
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.warnings = warnings
}

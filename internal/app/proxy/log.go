package proxy

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// logInterval is the minimum interval between two warnings of the same kind.
const logInterval = 10 * time.Second

// warning is a log message that every client of a busy application may cause at once.
type warning struct {
	mu      sync.Mutex // guards the fields below
	logged  time.Time
	omitted int
}

// admit returns a logger if the warning is due, and otherwise counts it and returns nil.
func (w *warning) admit(logger *slog.Logger) *slog.Logger {
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Since(w.logged) < logInterval {
		w.omitted++
		return nil
	}
	if w.omitted > 0 {
		logger = logger.With("omitted", w.omitted)
	}
	w.logged = time.Now()
	w.omitted = 0
	return logger
}

// logHold logs why a connection is waiting.
func (p *Proxy) logHold(ctx context.Context) {
	if logger := p.holds.admit(p.Logger); logger != nil {
		logger.WarnContext(ctx, "holding connections", "waiting", p.waiting.Load(), "reason", p.reason())
	}
}

// logRefusal logs why a connection was refused. Many drivers do not show an error that precedes TLS.
func (p *Proxy) logRefusal(ctx context.Context, refusal refusalError) {
	if logger := p.refusals.admit(p.Logger); logger != nil {
		logger.WarnContext(ctx, "refused a connection", "error", string(refusal), "reason", p.reason())
	}
}

// reason explains why connections get no server.
func (p *Proxy) reason() string {
	view := p.Cluster.View()
	if problem := view.Problem(); problem != "" {
		return problem
	}
	address := view.Primary.Address
	if failed := p.lastFailure.Load(); failed != nil && failed.address == address {
		return "could not connect to the primary at " + address + ": " + failed.err.Error()
	}
	return "the primary at " + address + " has not answered yet"
}

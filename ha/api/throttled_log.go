package api

import (
	"bytes"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/benbjohnson/clock"
)

// A frequent event is logged once per minLogInterval at first. While the event keeps recurring, the
// interval doubles up to maxLogInterval. Such an event can last indefinitely: a node with the wrong
// password keeps sending requests for as long as it runs.
const (
	minLogInterval = time.Minute
	maxLogInterval = time.Hour
)

// throttledLog logs the first occurrence of an event immediately and later ones at increasing
// intervals. It counts the occurrences that it suppresses.
type throttledLog struct {
	clock   clock.Clock
	logger  *slog.Logger
	message string

	mu         sync.Mutex // guards the fields below; never held while blocking
	lastLogged time.Time  // zero if nothing has been logged
	every      time.Duration
	skipped    int
}

func (s *throttledLog) warn(ctx context.Context, attributes ...any) {
	s.mu.Lock()
	now := s.clock.Now()
	switch since := now.Sub(s.lastLogged); {
	case s.lastLogged.IsZero() || since >= 2*s.every:
		s.every = minLogInterval
	case since < s.every:
		s.skipped++
		s.mu.Unlock()
		return
	default:
		s.every = min(2*s.every, maxLogInterval)
	}
	skipped := s.skipped
	s.lastLogged = now
	s.skipped = 0
	s.mu.Unlock()
	s.logger.WarnContext(ctx, s.message, append(attributes, "others_not_logged", skipped)...) //nolint:sloglint,gosec // every caller sets message to a constant
}

// Write implements io.Writer for http.Server.ErrorLog, which reports failed connections.
func (s *throttledLog) Write(line []byte) (int, error) {
	s.warn(context.Background(), "reason", string(bytes.TrimSpace(line)))
	return len(line), nil
}

// Package recovery implements the rule by which every store client recovers from a lasting failure.
//
// A client cannot recognize all causes, because a stale token or a sick server may only make calls time
// out. After repeated failures of any kind, it therefore starts over: it discards its login and its
// connections, rereads its credentials, resolves names again and prefers another address. It keeps its
// sessions, and never repeats a call, so an unknown outcome still reaches the caller.
package recovery

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
)

const (
	// minSpan is how long calls must have failed. It exceeds an election in the store, after which the
	// existing connections are the fastest way to continue.
	minSpan = 3 * time.Second
	// maxSpan limits the backoff, which gives the handshakes on a slow network time to finish.
	maxSpan = 12 * time.Second
)

// Rule decides when a client starts over. The zero value is ready, and safe for concurrent use.
type Rule struct {
	mu      sync.Mutex
	streaks map[string]streak
	last    time.Time // when the client last started over
}

// streak describes the failures of one kind of call since its last success.
type streak struct {
	began, ended time.Time // of the first failed call
	span         time.Duration
}

// Begin notes the start of a call. The returned function takes the call's error, and reports whether the
// client must start over. Each kind of call is judged alone, because a server that fails all writes may
// still answer reads.
func (r *Rule) Begin(clk clock.Clock, kind string) (finish func(error) bool) {
	began := clk.Now()
	return func(err error) bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		s, failing := r.streaks[kind]
		now := clk.Now()
		span := max(s.span, minSpan)
		if r.streaks == nil {
			r.streaks = map[string]streak{}
		}
		switch {
		case err == nil, errors.Is(err, dcs.ErrConflict), errors.Is(err, dcs.ErrSessionLost), errors.Is(err, dcs.ErrInvalid):
			delete(r.streaks, kind)
		case began.Before(r.last): // It used the old connection.
		case !failing || s.began.Before(r.last):
			r.streaks[kind] = streak{began, now, span}
		case !began.Before(s.ended) && now.Sub(s.began) >= span: // Concurrent calls count as one failure.
			for other, s := range r.streaks {
				s.span = min(2*span, maxSpan)
				r.streaks[other] = s
			}
			r.last = now
			return true
		}
		return false
	}
}

// KeepLast returns a function that reads a credential, and falls back to the last one that was readable.
// It returns nil for nil.
func KeepLast[T any](read func() (T, error)) func() (T, error) {
	if read == nil {
		return nil
	}
	var last atomic.Pointer[T]
	return func() (T, error) {
		value, err := read()
		if err == nil {
			last.Store(&value)
		} else if known := last.Load(); known != nil {
			return *known, nil
		}
		return value, err
	}
}

package zk

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/pghad/pghad/internal/timectx"
)

const (
	// Bounds of the exponential backoff between rounds of connection attempts.
	minDialWait = 50 * time.Millisecond
	maxDialWait = time.Second
)

// target is one address of one server.
type target struct {
	address string // IP address and port
	host    string // configured host name
}

// hosts chooses the next address to connect to. It first retries the member that last worked, and
// then tries all members in random order. Before each further round, it backs off and resolves the
// names again.
type hosts struct {
	cfg *Config

	mu        sync.Mutex
	last      target
	abandoned target    // tried last, because calls have failed on it
	served    bool      // the last target connected successfully
	dialed    time.Time // when the last target was returned
	queue     []target  // remaining targets in this round
	rounds    int       // rounds since the last successful connection
	lastErr   error     // error of the last attempt
}

// next returns the next target after any backoff.
func (h *hosts) next(ctx context.Context) (target, error) {
	h.mu.Lock()
	again := h.served
	wait := h.wait()
	h.served = false
	resolve := !again && len(h.queue) == 0
	h.mu.Unlock()
	if err := timectx.Sleep(ctx, h.cfg.Clock, wait); err != nil {
		return target{}, err
	}
	if resolve {
		if err := h.resolve(ctx); err != nil {
			h.failed(err)
			return target{}, err
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if !again {
		h.last = h.queue[0]
		h.queue = h.queue[1:]
	}
	h.dialed = h.cfg.Clock.Now()
	return h.last, nil
}

// wait returns the delay before the next attempt. There is none within a round, unless the last
// connection was very short-lived. Between rounds, the backoff is jittered by ±50% so that clients
// that were disconnected together do not reconnect together. The caller must hold mu.
func (h *hosts) wait() time.Duration {
	switch {
	case h.served:
		return minDialWait - h.cfg.Clock.Since(h.dialed)
	case len(h.queue) > 0 || h.rounds == 0:
		return 0
	default:
		wait := min(minDialWait<<min(h.rounds-1, 10), maxDialWait)
		return wait/2 + rand.N(wait)
	}
}

// resolve fills the queue, skipping names that cannot be resolved.
func (h *hosts) resolve(ctx context.Context) error {
	ctx, cancel := timectx.With(ctx, h.cfg.Clock, 5*h.cfg.DialTimeout, "resolving the server names")
	defer cancel()
	var (
		found []target
		errs  []error
	)
	for _, server := range h.cfg.Servers {
		host, port, err := net.SplitHostPort(server)
		if err != nil {
			return fmt.Errorf("server %s: %w", server, err)
		}
		addresses := []string{host}
		if net.ParseIP(host) == nil {
			if addresses, err = h.cfg.lookup(ctx, host); err != nil {
				errs = append(errs, fmt.Errorf("look up %s: %w", host, err))
				continue
			}
		}
		for _, address := range addresses {
			found = append(found, target{address: net.JoinHostPort(address, port), host: host})
		}
	}
	rand.Shuffle(len(found), func(i, j int) { found[i], found[j] = found[j], found[i] })
	h.mu.Lock()
	defer h.mu.Unlock()
	if i := slices.Index(found, h.abandoned); i >= 0 {
		found = append(slices.Delete(found, i, i+1), h.abandoned)
	}
	h.rounds++
	h.queue = found
	if len(found) == 0 {
		return errors.Join(errs...)
	}
	return nil
}

// connected records that the last target works.
func (h *hosts) connected() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.served = true
	h.queue = nil
	h.rounds = 0
	h.lastErr = nil
}

// abandon makes the last target the last choice, and returns it.
func (h *hosts) abandon() target {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.served = false
	h.abandoned = h.last
	return h.last
}

// failed records the error of a connection attempt.
func (h *hosts) failed(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.lastErr = err
}

// reason returns errNoConnection together with the last error.
func (h *hosts) reason() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.lastErr == nil {
		return errNoConnection
	}
	return fmt.Errorf("%w: %w", errNoConnection, h.lastErr)
}

package api

import (
	"maps"
	"sync"
	"time"

	"github.com/pghad/pghad/internal/watch"
)

// clientMemory is the time for which a client counts as present after its last sign of life. A
// waiting poll renews it with every keepalive.
const clientMemory = 2 * watch.KeepAlive

// followers tracks the clients that follow the notice of a planned stop.
type followers struct {
	mu          sync.Mutex // guards the fields below; never held while blocking
	confirming  map[string]follower
	unconfirmed time.Time // the last sign of a load balancer, or of a watcher without an ID
	purged      time.Time
}

// follower is a watcher with an ID. It confirms a report by polling with that report's version.
type follower struct {
	version string
	seen    time.Time
}

// note records a sign of life from a client. The ID is empty unless the client confirms reports.
func (f *followers) note(id, version string, now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if id == "" {
		f.unconfirmed = now
		return
	}
	if now.Sub(f.purged) >= clientMemory {
		f.purged = now
		maps.DeleteFunc(f.confirming, func(_ string, c follower) bool { return now.Sub(c.seen) >= clientMemory })
	}
	if f.confirming == nil {
		f.confirming = map[string]follower{}
	}
	f.confirming[id] = follower{version, now}
}

// forget removes a watcher that has disconnected.
func (f *followers) forget(id string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.confirming, id)
}

// DrainingClients implements the method of [ha.API] for the clients of this Handler. Watchers
// are busy until they have confirmed the current response of GET /watch. Load balancers, and watchers
// without an ID, never confirm it.
func (h *Handler) DrainingClients() (busy, unconfirmed bool) {
	h.watched.mu.Lock()
	current := h.watched.current
	h.watched.mu.Unlock()

	f := &h.followers
	now := h.cfg.Clock.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, c := range f.confirming {
		active := now.Sub(c.seen) < clientMemory
		confirmed := current != nil && c.version == current.version
		if active && !confirmed {
			busy = true
		}
	}
	return busy, now.Sub(f.unconfirmed) < clientMemory
}

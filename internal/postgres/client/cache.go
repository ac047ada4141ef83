package client

import (
	"sync"
	"time"

	"github.com/benbjohnson/clock"
)

// idleTimeout is how long an idle connection to another server is cached. It is short because the
// connection counts against that server's max_wal_senders.
const idleTimeout = 2 * time.Second

// Cache holds one idle connection to another server for reuse. During a switchover, a node queries
// the same server before and after the shutdown. Reusing the connection saves a fork and a password
// check on the second query.
type Cache struct {
	mu      sync.Mutex
	session *Session
	address string
	timer   *clock.Timer
	closed  bool
}

// Take removes and returns the cached connection to an address, or nil if there is none. The caller
// must close the connection or return it with Keep.
func (k *Cache) Take(address string) *Session {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.session == nil || k.address != address {
		return nil
	}
	s := k.session
	k.session = nil
	k.timer.Stop()
	return s
}

// Keep caches a connection for idleTimeout and closes any previously cached connection.
func (k *Cache) Keep(s *Session, address string, clk clock.Clock) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.drop()
	if k.closed {
		s.Close()
		return
	}
	k.session = s
	k.address = address
	k.timer = clk.AfterFunc(idleTimeout, func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		if k.session == s {
			k.drop()
		}
	})
}

// drop closes the cached connection. The caller must hold k.mu.
func (k *Cache) drop() {
	if k.session != nil {
		k.timer.Stop()
		k.session.Close()
		k.session = nil
	}
}

// Close closes the cached connection. Any connection that is passed to Keep afterward is closed
// immediately.
func (k *Cache) Close() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.drop()
	k.closed = true
}

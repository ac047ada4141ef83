package pgctl

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/pg"
)

// This file lets a node follow a server whose database it cannot use, for example because of a login
// trigger or a locked catalog. SQL remains the first choice, because it gives better diagnoses and
// does not make the connection look like a standby.

// hungDatabases holds the backoff for each server whose database has not responded, so that not every
// call waits for the timeout before it falls back.
type hungDatabases struct {
	mu      sync.Mutex
	servers map[string]hungDatabase // by address
}

type hungDatabase struct {
	err   error
	since time.Time
	pause time.Duration
}

func (h *hungDatabases) get(up pg.Upstream) hungDatabase {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.servers[up.Address()]
}

func (h *hungDatabases) set(up pg.Upstream, state hungDatabase) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.servers == nil {
		h.servers = map[string]hungDatabase{}
	}
	h.servers[up.Address()] = state
}

// trySQL calls a function that logs in to a server's database. During the backoff, it returns the
// last timeout instead.
func (p *peers) trySQL(up pg.Upstream, use func() error) error {
	const longestPause = 5 * time.Minute
	hung := p.hung.get(up)
	if p.clock.Since(hung.since) < hung.pause {
		return hung.err
	}
	err := use()
	if errors.Is(err, context.DeadlineExceeded) {
		p.hung.set(up, hungDatabase{err, p.clock.Now(), min(2*max(hung.pause, 2*p.cfg.ConnectTimeout), longestPause)})
	} else {
		p.hung.set(up, hungDatabase{})
	}
	return err
}

// withFallback calls a function with SQL. If the server refuses that or does not respond, it calls
// the function again with peers that open only physical replication connections.
func (p *peers) withFallback(ctx context.Context, up pg.Upstream, use func(*peers) error) error {
	err := p.trySQL(up, func() error { return use(p) })
	state := client.SQLState(err)
	refused := state != "" && state != client.CannotConnectNow && state != client.InvalidPassword
	if ctx.Err() != nil || !refused && !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	physical := &peers{base: p.base, credentials: p.credentials, noSQL: true}
	defer physical.remote.Close()
	err = use(physical)
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, pg.ErrUnreachable) {
		p.hung.set(up, hungDatabase{}) // the whole server is unavailable
	}
	return err
}

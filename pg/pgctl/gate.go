package pgctl

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// gate opens and closes client access and terminates client sessions.
type gate struct {
	*base
	settings *settingsRecord
	config   *configuration
	server   *server
	sessions *sessions
	rejected string // the invalid rules that the last openGate found; protected by mu
}

// lastRejection describes the invalid rules that keep client access closed, or returns "".
func (g *gate) lastRejection() string {
	if g.settings.current().GateOpen { // a standby also opens when it starts
		return ""
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.rejected
}

// openGate opens client access. The caller must hold the operation lock.
func (g *gate) openGate(ctx context.Context) error {
	if _, err := g.server.requireRunning(); err != nil {
		return fmt.Errorf("could not open client access: %w", err)
	}
	if err := g.config.change(ctx, func(s *conf.State) { s.GateOpen = true }); err != nil {
		return fmt.Errorf("could not open client access: %w", err)
	}
	broken, err := g.config.invalidHBARules(ctx)
	if err != nil {
		return fmt.Errorf("could not open client access: %w", err)
	}
	g.mu.Lock()
	g.rejected = broken
	g.mu.Unlock()
	if broken == "" {
		return nil
	}
	if err := g.config.change(ctx, func(s *conf.State) { s.GateOpen = false }); err != nil {
		return fmt.Errorf("could not close client access after invalid rules: %w", err)
	}
	return fmt.Errorf("could not open client access: invalid rules in Config.HBA: %s", broken)
}

// closeGate closes client access and terminates client sessions, which may exist even if access is
// already closed. It has a timeout, so that a session that is stuck in an uninterruptible system
// call cannot block a promotion forever. The caller must hold the operation lock.
func (g *gate) closeGate(ctx context.Context) error {
	ctx, cancel := timectx.With(ctx, g.clock, g.cfg.timeouts.Promote, "wait for client sessions to exit")
	defer cancel()
	if s := g.settings.current(); s.GateOpen || g.config.showsRevision(ctx, s) != nil {
		if err := g.config.change(ctx, func(s *conf.State) { s.GateOpen = false }); err != nil {
			return fmt.Errorf("could not close client access: %w", err)
		}
	}
	if err := g.endLogins(ctx); err != nil {
		return fmt.Errorf("could not terminate the logins in progress: %w", err)
	}
	return g.endClients(ctx, true)
}

// endLogins terminates the connections that have not authenticated yet. Each was forked with the access
// rules of its time, so it would still be admitted, and pg_stat_activity does not show it until then.
// A process handles the signal before its first statement, so there is no need to wait for its exit.
func (g *gate) endLogins(ctx context.Context) error {
	server := g.server.running()
	if server == nil || g.server.isSessionless(ctx, server) {
		return nil
	}
	// The processes are listed first, so that one which finishes its login meanwhile is left to
	// endClients.
	connections := process.Connections(server.pid)
	return g.sessions.withProbe(ctx, "list the sessions", func(p *probe) error {
		sessions, err := p.Rows(ctx, "SELECT pid FROM pg_stat_get_activity(NULL)")
		if err != nil {
			return err
		}
		process.Terminate(slices.DeleteFunc(connections, func(pid int) bool {
			return slices.ContainsFunc(sessions, func(row []string) bool { return row[0] == strconv.Itoa(pid) })
		}))
		return nil
	})
}

// gateIsOpen reports whether client access is known to be open.
func (g *gate) gateIsOpen(ctx context.Context) bool {
	s := g.settings.current()
	return s.GateOpen && g.config.showsRevision(ctx, s) == nil
}

// endClients terminates client sessions. If wait is true, it waits for them to exit.
func (g *gate) endClients(ctx context.Context, wait bool) error {
	const clients = "SELECT pid FROM pg_stat_get_activity(NULL) WHERE backend_type = 'client backend' AND application_name <> 'pghad' AND pid <> pg_backend_pid()"
	return g.endSessions(ctx, "terminate client sessions", clients, wait)
}

func (g *gate) endSenders(ctx context.Context) error {
	const senders = "SELECT pid FROM pg_stat_get_activity(NULL) WHERE backend_type = 'walsender'"
	return g.endSessions(ctx, "terminate walsenders", senders, true)
}

// endSlotSync terminates the slot synchronization worker after the upstream has changed. The worker
// notices a reload only between queries, and a query to a dead host takes minutes to fail. Until
// then it synchronizes nothing, and some minor versions make a promotion wait for it. PostgreSQL
// restarts the worker if it is still needed.
func (g *gate) endSlotSync(ctx context.Context) {
	const worker = "SELECT pid FROM pg_stat_get_activity(NULL) WHERE backend_type = 'slotsync worker'"
	if g.cfg.version < conf.SyncedSlotsVersion {
		return
	}
	ctx, cancel := g.withStatementTimeout(ctx, "termination of the slot synchronization worker")
	defer cancel()
	if err := g.endSessions(ctx, "could not terminate the slot synchronization worker", worker, false); err != nil {
		g.log.Warn("slot synchronization may remain connected to the previous upstream", "error", err.Error())
	}
}

// endSessions terminates the processes that a query returns. If wait is true, it waits for them to
// exit.
func (g *gate) endSessions(ctx context.Context, what, query string, wait bool) error {
	if server := g.server.running(); g.server.isSessionless(ctx, server) {
		if !wait || g.server.isSealed(ctx, server) {
			return nil
		}
		return fmt.Errorf("%s: %w", what, pg.ErrNoSessions)
	}
	return g.sessions.withProbe(ctx, what, func(p *probe) error {
		return g.endSessionsOn(ctx, p.Session, what, query, wait)
	})
}

func (g *gate) endSessionsOn(ctx context.Context, session *client.Session, what, query string, wait bool) error {
	ended := g.cfg.effects.Begin("end sessions")
	rows, err := session.Rows(ctx, "SELECT pid, pg_terminate_backend(pid) FROM ("+query+") victims")
	ended()
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	if !wait || len(rows) == 0 {
		return nil
	}
	pids := make([]string, 0, len(rows))
	for _, row := range rows {
		pids = append(pids, row[0])
	}
	left := "SELECT pid FROM pg_stat_get_activity(NULL) WHERE pid IN (" + strings.Join(pids, ",") + ")"
	for {
		rows, err := session.Rows(ctx, left)
		if err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
		if len(rows) == 0 {
			return nil
		}
		if err := timectx.Sleep(ctx, g.clock, min(g.cfg.timeouts.Poll, time.Millisecond)); err != nil {
			return fmt.Errorf("%s: %d still running: %w", what, len(rows), err)
		}
	}
}

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// conflicts cancels client queries that block replay on a standby. PostgreSQL does that itself
// after max_standby_streaming_delay, but a startup process that is already waiting for a query does
// not notice when the delay is reduced.
type conflicts struct {
	*base
	sessions *sessions

	last time.Time // when queries were last canceled; protected by the operation lock
}

// cancelInterval is the minimum time between cancellations. It exceeds the one-second interval at
// which the startup process checks whether a conflicting query has finished.
const cancelInterval = 2 * time.Second

// resolve cancels conflicting queries until replay is no longer blocked. The caller must hold the
// operation lock.
func (c *conflicts) resolve(ctx context.Context) error {
	ctx, cancel := timectx.With(ctx, c.clock, c.cfg.timeouts.Reload, "wait for queries that conflict with replay")
	defer cancel()
	free := 0
	for {
		wait, err := c.startupWait(ctx)
		if err != nil {
			return err
		}
		switch {
		case isConflict(wait):
			free = 0
			if err := c.cancel(ctx); err != nil {
				return err
			}
		case wait != "" || free > 0: // require two empty samples: the wait event is briefly empty between the startup process's checks
			return nil
		default:
			free++
		}
		if err := timectx.Sleep(ctx, c.clock, c.cfg.timeouts.Poll); err != nil {
			return fmt.Errorf("could not cancel queries that conflict with replay: %w", err)
		}
	}
}

// startupWait returns the wait event of the startup process.
func (c *conflicts) startupWait(ctx context.Context) (wait string, err error) {
	err = c.sessions.withProbe(ctx, "query startup process", func(p *probe) error {
		rows, err := p.Rows(ctx, "SELECT wait_event FROM pg_stat_get_activity(NULL) WHERE backend_type = 'startup'")
		if err == nil && len(rows) != 1 {
			err = errors.New("server is not a standby")
		}
		if err == nil {
			wait = rows[0][0]
		}
		return err
	})
	return wait, err
}

// isConflict reports whether a wait event of the startup process indicates a recovery conflict.
func isConflict(wait string) bool {
	return pg.Status{Role: pg.RoleStandby, Startup: wait}.Conflicts()
}

// cancel cancels the conflicting queries, unless it did so within the last cancelInterval. The
// caller must hold the operation lock.
func (c *conflicts) cancel(ctx context.Context) error {
	now := c.clock.Now()
	if now.Sub(c.last) < cancelInterval {
		return nil
	}
	c.last = now
	return c.sessions.withProbe(ctx, "cancel queries that conflict with replay", func(p *probe) error {
		defer c.cfg.effects.Begin("end sessions")()
		rows, err := p.Rows(ctx, cancelConflicts)
		if err != nil {
			return err
		}
		pids := make([]string, 0, len(rows))
		for _, row := range rows {
			pids = append(pids, row[0])
		}
		c.log.Warn("canceling queries that conflict with replay", "pids", strings.Join(pids, " "))
		return nil
	})
}

// cancelConflicts cancels the sessions that block the startup process: those that hold a lock on
// the table that it needs, or else those with the oldest snapshot. If other sessions conflict too,
// replay stays blocked until the next round. Like PostgreSQL, it terminates a session only if there
// is no running query to cancel.
const cancelConflicts = `WITH startup AS (
  SELECT pid, wait_event_type = 'Lock' AS locks FROM pg_stat_get_activity(NULL) WHERE backend_type = 'startup'),
 clients AS (
  SELECT pid, state, rank() OVER (ORDER BY age(backend_xmin) DESC NULLS LAST) AS rank FROM pg_stat_get_activity(NULL)
   WHERE backend_type = 'client backend' AND application_name <> 'pghad'
     AND pid <> pg_backend_pid() AND xact_start IS NOT NULL),
 lockers AS (
  SELECT held.pid FROM startup JOIN pg_locks wanted USING (pid)
   JOIN pg_locks held ON (held.locktype, held.database, held.relation)
     = (wanted.locktype, wanted.database, wanted.relation)
   WHERE NOT wanted.granted AND held.granted)
SELECT pid, CASE state WHEN 'active' THEN pg_cancel_backend(pid) ELSE pg_terminate_backend(pid) END
 FROM clients WHERE CASE WHEN (SELECT locks FROM startup) THEN pid IN (SELECT pid FROM lockers) ELSE rank = 1 END`

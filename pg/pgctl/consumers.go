package pgctl

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/slots"
	"github.com/pghad/pghad/pg/pgctl/internal/task"
)

// consumerKeeper implements pg.Controller.KeepConsumers.
type consumerKeeper struct {
	*base
	settings *settingsRecord
	config   *configuration
	server   *server
	sessions *sessions
	slots    *slots.Manager
	work     task.Task // runs confirm

	// The fields below are protected by mu.
	confirmed func(pg.SyncView) pg.LSN
	trouble   error // why the task cannot confirm positions
}

// KeepConsumers implements pg.Controller.
func (c *Controller) KeepConsumers(ctx context.Context, consumers pg.Consumers) error {
	if c.cfg.version < conf.SyncedSlotsVersion {
		return nil
	}
	return c.opLock.run(ctx, "protect logical replication slots", func(ctx context.Context) error {
		if _, err := c.server.requireRunning(); err != nil {
			return err
		}
		return c.consumers.keep(ctx, consumers)
	})
}

// consumersQuery shows whether the server is a standby, whether it supports failover slots, whether
// it has any, and the PID of its slot synchronization worker.
const consumersQuery = `SELECT pg_is_in_recovery(), current_setting('wal_level') = 'logical',
 EXISTS (SELECT FROM pg_replication_slots WHERE failover),
 (SELECT pid FROM pg_stat_activity WHERE backend_type = 'slotsync worker')`

func (k *consumerKeeper) keep(ctx context.Context, want pg.Consumers) error {
	var standby, supported, confirm bool
	err := k.sessions.with(ctx, &k.sessions.maintenance, func(s *client.Session) error {
		row, err := s.Row(ctx, consumersQuery)
		if err != nil {
			return err
		}
		standby = row[0] == "t"
		supported = row[1] == "t"
		hasFailoverSlots := supported && row[2] == "t"
		confirm = !standby && hasFailoverSlots && want.Confirmed != nil
		if standby {
			err = k.slots.DropUnsynced(ctx, s) // before the worker starts, which would exit and wait 10 s
		}
		if !confirm {
			k.work.End()
			state := slots.QuorumSlotIdle
			if !supported {
				state = slots.QuorumSlotAbsent
			}
			err = errors.Join(err, k.slots.EnsureQuorumSlot(ctx, s, state))
		}
		if want.Expedite && supported {
			err = errors.Join(err, k.expedite(ctx, s, standby, row[3]))
		}
		return err
	})
	// Consumers must be held back even if the slot could not be created.
	if supported || err == nil {
		err = errors.Join(err, k.configure(ctx, want, supported, standby))
	}
	switch {
	case confirm:
		return errors.Join(err, k.startConfirming(want.Confirmed))
	case err == nil && standby && want.Synchronize:
		return k.checkSynchronization(ctx)
	}
	return err
}

// configure applies the settings for failover slots if they have changed.
func (k *consumerKeeper) configure(ctx context.Context, want pg.Consumers, supported, standby bool) error {
	edit := func(s *conf.State) {
		s.SyncSlots = supported && standby && want.Synchronize
		switch {
		case !supported:
			s.StandbySlots = ""
		case want.Confirmed != nil:
			s.StandbySlots = pg.QuorumSlot
		default:
			s.StandbySlots = strings.Join(want.StandbySlots, ", ")
		}
	}
	current := k.settings.current()
	next := current
	edit(&next)
	outdated, err := k.config.files.LogicalOutdated(next)
	if err != nil || !outdated && next == current {
		return err
	}
	return k.config.change(ctx, edit)
}

// expedite implements pg.Consumers.Expedite. A standby's copy of a slot becomes usable only when the
// primary's slot has passed the standby's oldest transaction, and a slot advances only at a record
// of the running transactions.
func (k *consumerKeeper) expedite(ctx context.Context, s *client.Session, standby bool, worker string) error {
	if !standby {
		return s.Exec(ctx, "SELECT pg_log_standby_snapshot()")
	}
	pid, _ := strconv.Atoi(worker)
	if handle, err := process.Open(pid, k.cfg.DataDir); err == nil { // otherwise the worker is not running
		defer handle.Close()
		return handle.Signal(syscall.SIGUSR1) // wakes any PostgreSQL process
	}
	return nil
}

// checkSynchronization returns an error if one of the user's settings prevents slot synchronization.
func (k *consumerKeeper) checkSynchronization(ctx context.Context) error {
	var rows [][]string
	err := k.sessions.with(ctx, &k.sessions.maintenance, func(s *client.Session) (err error) {
		rows, err = s.Rows(ctx, `SELECT name || ' = ' || setting FROM pg_settings
 WHERE name = 'wal_level' AND setting <> 'logical'
 OR name IN ('hot_standby_feedback', 'sync_replication_slots') AND setting = 'off' AND source <> 'default'`)
		return err
	})
	if err == nil && len(rows) > 0 {
		err = fmt.Errorf("this node cannot synchronize failover slots, because it runs with %s; change that setting", rows[0][0])
	}
	return err
}

// startConfirming starts the task that advances pg.QuorumSlot, unless it is running. It returns the
// task's current problem.
func (k *consumerKeeper) startConfirming(confirmed func(pg.SyncView) pg.LSN) error {
	k.mu.Lock()
	trouble := k.trouble
	k.confirmed = confirmed
	k.mu.Unlock()
	server := k.server.running()
	k.work.StartIfIdle(k.lifetime, func(ctx context.Context) {
		const retryInterval = 200 * time.Millisecond
		for k.server.running() == server && ctx.Err() == nil {
			err := k.confirm(ctx)
			k.setTrouble(fmt.Errorf("consumers of failover slots are waiting, because slot %s could not be advanced: %w", pg.QuorumSlot, err))
			_ = timectx.Sleep(ctx, k.clock, retryInterval) // the loop checks ctx
		}
		k.setTrouble(nil)
	})
	return trouble
}

func (k *consumerKeeper) setTrouble(err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.trouble = err
}

// confirm advances pg.QuorumSlot until an error occurs. A shutdown terminates its SQL session, and it
// must then release the slot. A consumer's walsender that is waiting for an active slot would block the
// shutdown forever, whereas it exits with an error if the slot is inactive.
func (k *consumerKeeper) confirm(ctx context.Context) error {
	session, err := k.sessions.connectFor(ctx, "quorum slot")
	if err != nil {
		return err
	}
	defer session.Close()
	if err := k.slots.EnsureQuorumSlot(ctx, session, slots.QuorumSlotUsable); err != nil {
		return err
	}
	if err := session.Exec(ctx, "PREPARE sample AS SELECT "+syncViewColumns); err != nil {
		return err
	}
	// No synchronous setting contains this name, so the connection never acknowledges a commit.
	conn, err := k.sessions.streamWith(ctx, map[string]string{"application_name": pg.QuorumSlot, "wal_sender_timeout": "10s"})
	if err != nil {
		return err
	}
	defer conn.Conn().Close() //nolint:errcheck // a failed close loses no data
	samples := 0
	return slots.Confirm(ctx, k.clock, conn, func(ctx context.Context) (confirmed, flushed pg.LSN, err error) {
		row, err := session.Row(ctx, "EXECUTE sample")
		if err != nil {
			return 0, 0, err
		}
		view, err := parseSyncView(row)
		if err != nil {
			return 0, 0, err
		}
		k.mu.Lock()
		position := k.confirmed
		samples++
		if samples > 1 { // the stream has started
			k.trouble = nil
		}
		k.mu.Unlock()
		return position(view), view.Flush, nil
	})
}

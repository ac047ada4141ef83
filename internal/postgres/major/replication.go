package major

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// carriesSlots is the oldest source version for which pg_upgrade migrates logical replication slots
// and the state of subscriptions.
const carriesSlots = 170000

// consumerTimeout is how long the consumers of logical slots have to read the last changes. Clients
// cannot write during this time.
const consumerTimeout = 15 * time.Second

// slot is a row of pg_replication_slots.
type slot struct {
	wal.Slot
	name, database, plugin string
	active                 bool
	invalid                bool // PostgreSQL has removed WAL that the slot needs
}

func (s slot) logical() bool { return s.plugin != "" }

func querySlots(ctx context.Context, s *client.Session) ([]slot, error) {
	rows, err := s.Rows(ctx, `SELECT slot_name, database, plugin, active, wal_status = 'lost' OR restart_lsn IS NULL,
 coalesce(datoid, 0), coalesce(restart_lsn, '0/0'), coalesce(confirmed_flush_lsn, '0/0')
 FROM pg_replication_slots WHERE NOT temporary ORDER BY 1`)
	if err != nil {
		return nil, fmt.Errorf("could not list the replication slots: %w", err)
	}
	slots := make([]slot, len(rows))
	for i, row := range rows {
		database, errDatabase := strconv.ParseUint(row[5], 10, 32)
		restart, errRestart := pg.ParseLSN(row[6])
		confirmed, errConfirmed := pg.ParseLSN(row[7])
		if err := errors.Join(errDatabase, errRestart, errConfirmed); err != nil {
			return nil, fmt.Errorf("could not read replication slot %s: %w", row[0], err)
		}
		slots[i] = slot{
			name: row[0], database: row[1], plugin: row[2], active: row[3] == "t", invalid: row[4] == "t",
			Database: uint32(database), Restart: restart, Confirmed: confirmed,
		}
	}
	return slots, nil
}

// Replication describes how an upgrade affects replication slots and subscriptions.
type Replication struct {
	// Warnings has one sentence for each slot that the upgrade cannot carry over.
	Warnings []string
	// Unread names the logical slots that have unread changes and no connected consumer.
	Unread []string
	// Stalled names the inactive slots in synchronized_standby_slots, if there are failover slots. Those
	// can then not be advanced to the end of the WAL.
	Stalled []string
}

// CheckReplication inspects the slots and subscriptions of the running server.
func (u *Upgrade) CheckReplication(ctx context.Context) (found Replication, err error) {
	s, err := u.connect(ctx)
	if err != nil {
		return found, err
	}
	defer s.Close()
	slots, err := querySlots(ctx, s)
	if err != nil {
		return found, err
	}
	var idle []slot
	for _, slot := range slots {
		switch {
		case !slot.logical() && !strings.HasPrefix(slot.name, ownSlotPrefix):
			found.Warnings = append(found.Warnings, fmt.Sprintf(
				"physical slot %s cannot be carried over; its consumer needs a new slot and a new base backup", slot.name))
		case slot.logical() && u.version < carriesSlots:
			found.Warnings = append(found.Warnings, fmt.Sprintf(
				"logical slot %s (database %s, plugin %s) cannot be carried over from PostgreSQL %d; create it again before clients write",
				slot.name, slot.database, slot.plugin, u.version/10000))
		}
		if !slot.active {
			idle = append(idle, slot)
		}
	}
	if found.Unread, _, err = u.unreadNow(ctx, s, idle); err != nil {
		return found, err
	}
	if u.version >= carriesSlots {
		found.Stalled, err = stalledSlots(ctx, s)
		return found, err
	}
	return found, u.findSubscribers(ctx, s)
}

func stalledSlots(ctx context.Context, s *client.Session) (names []string, _ error) {
	rows, err := s.Rows(ctx, `SELECT name
 FROM regexp_split_to_table(lower(current_setting('synchronized_standby_slots')), '[\s,"]+') name
 WHERE name <> '' AND name NOT IN (SELECT slot_name FROM pg_replication_slots WHERE active)
 AND EXISTS (SELECT FROM pg_replication_slots WHERE failover)`)
	if err != nil {
		return nil, fmt.Errorf("could not check synchronized_standby_slots: %w", err)
	}
	for _, row := range rows {
		names = append(names, row[0])
	}
	return names, nil
}

// ownSlotPrefix is the name prefix of the physical slots that pghad re-creates automatically.
const ownSlotPrefix = "pghad_"

// unreadNow returns the slots with unread changes on the running server, and the end of its WAL.
func (u *Upgrade) unreadNow(ctx context.Context, s *client.Session, slots []slot) ([]string, pg.LSN, error) {
	row, err := s.Row(ctx, "SELECT substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8), pg_current_wal_flush_lsn()")
	if err != nil {
		return nil, 0, fmt.Errorf("could not query the WAL position: %w", err)
	}
	timeline, errTimeline := datadir.ParseHexTimeline(row[0])
	flushed, errFlushed := pg.ParseLSN(row[1])
	if err := errors.Join(errTimeline, errFlushed); err != nil {
		return nil, 0, err
	}
	names, err := u.unread(slots, pg.Position{Timeline: timeline, LSN: flushed})
	return names, flushed, err
}

// unread returns the logical slots that have unconfirmed changes before the given position. It
// ignores invalidated slots, which have already lost their changes regardless of the upgrade.
func (u *Upgrade) unread(slots []slot, end pg.Position) (names []string, err error) {
	directory := filepath.Join(u.cfg.DataDir, "pg_wal")
	lineage, err := datadir.ReadLineage(directory, end.Timeline)
	if err != nil {
		return nil, err
	}
	files := wal.Files{Directory: directory, Geometry: u.geometry, Lineage: lineage, Limit: end.LSN}
	for _, slot := range slots {
		if !slot.logical() || slot.invalid || slot.Confirmed >= end.LSN {
			continue
		}
		unread, err := wal.HasUnread(files, slot.Slot)
		if err != nil {
			return nil, fmt.Errorf("could not check slot %s for unread changes: %w", slot.name, err)
		}
		if unread {
			names = append(names, slot.name)
		}
	}
	return names, nil
}

// StopWrites starts a smart shutdown, disconnects the clients, and waits up to 15 seconds for the
// consumers of logical slots to confirm the last changes. It then disconnects the consumers, which
// could otherwise delay the shutdown indefinitely. The caller must finish the shutdown and then
// call Unread. If the discard argument is true, the slots that the upgrade migrates are advanced
// past their unread changes.
func (u *Upgrade) StopWrites(ctx context.Context, discard bool) error {
	s, err := u.connect(ctx)
	if err != nil {
		return err
	}
	defer s.Close()
	file, err := datadir.ReadPidFile(u.cfg.DataDir)
	if err != nil || file.PID <= 0 {
		return errors.Join(errors.New("could not find the postmaster"), err)
	}
	// Request a smart shutdown. PostgreSQL rejects new connections but keeps running while this
	// session is open.
	if err := syscall.Kill(file.PID, syscall.SIGTERM); err != nil {
		return fmt.Errorf("could not stop PostgreSQL: %w", err)
	}
	deadline := time.Now().Add(consumerTimeout)
	unread, end, err := u.awaitConsumers(ctx, s, deadline)
	if err != nil {
		return err
	}
	const terminateConsumers = "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_type = 'logical' AND active"
	if err := terminate(ctx, s, terminateConsumers, time.Now().Add(consumerTimeout)); err != nil {
		return err
	}
	if u.version >= carriesSlots && (discard || len(unread) == 0) {
		// pg_upgrade also rejects a slot whose unread transactions contain no changes. A failover slot
		// waits for the standbys, so the statement needs a timeout.
		if err := s.Exec(ctx, fmt.Sprintf(`SET statement_timeout = '1min'; SELECT pg_replication_slot_advance(slot_name, '%s')
 FROM pg_replication_slots
 WHERE slot_type = 'logical' AND NOT temporary AND wal_status <> 'lost'
 AND confirmed_flush_lsn < '%[1]s'`, end)); err != nil {
			return fmt.Errorf("could not advance the logical slots: %w", err)
		}
	}
	if u.slots, err = querySlots(ctx, s); err != nil {
		return err
	}
	return s.Exec(ctx, terminateSessions)
}

const terminateSessions = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()"

// awaitConsumers disconnects the clients and waits until no logical slot has unread changes.
func (u *Upgrade) awaitConsumers(ctx context.Context, s *client.Session, deadline time.Time) (unread []string, end pg.LSN, err error) {
	// A running agent needs its local sessions to release the last changes to the failover slots.
	const terminateClients = terminateSessions + " AND NOT (application_name = 'pghad' AND client_addr IS NULL)"
	if err := terminate(ctx, s, terminateClients, deadline); err != nil {
		return nil, 0, err
	}
	if err := s.Exec(ctx, "CHECKPOINT"); err != nil { // flushes asynchronous commits
		return nil, 0, fmt.Errorf("could not write a checkpoint: %w", err)
	}
	for {
		slots, err := querySlots(ctx, s)
		if err != nil {
			return nil, 0, err
		}
		if unread, end, err = u.unreadNow(ctx, s, slots); err != nil {
			return nil, 0, err
		}
		reading := slices.ContainsFunc(slots, func(s slot) bool { return s.active && slices.Contains(unread, s.name) })
		if !reading || time.Now().After(deadline) {
			return unread, end, nil
		}
		if err := timectx.Pause(ctx, 100*time.Millisecond); err != nil {
			return nil, 0, err
		}
	}
}

// terminate repeats a query that terminates sessions until none is left or the deadline passes.
func terminate(ctx context.Context, s *client.Session, query string, deadline time.Time) error {
	for {
		rows, err := s.Rows(ctx, query)
		if err != nil {
			return fmt.Errorf("could not terminate sessions: %w", err)
		}
		if len(rows) == 0 || time.Now().After(deadline) {
			return nil
		}
		if err := timectx.Pause(ctx, 20*time.Millisecond); err != nil {
			return err
		}
	}
}

// Unread returns the logical slots that had unread changes when the server stopped after
// StopWrites. It includes what background workers wrote during the shutdown.
func (u *Upgrade) Unread() ([]string, error) {
	end, err := datadir.ShutdownEnd(u.cfg.DataDir)
	if err != nil {
		return nil, err
	}
	return u.unread(u.slots, end)
}

package pgctl

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/client"
	"github.com/pghad/pghad/pg/pgctl/internal/conf"
	"github.com/pghad/pghad/pg/pgctl/internal/datadir"
	"github.com/pghad/pghad/pg/pgctl/internal/host"
	"github.com/pghad/pghad/pg/pgctl/internal/process"
)

// observer says how the server is.
type observer struct {
	*base
	settings *settingsRecord
	config   *configuration
	archiver *archiver
	server   *server
	sessions *sessions
	silence  silence // of the server; guarded by mu
	// recovering is since when the postmaster of a generation replays WAL before it admits
	// clients; guarded by mu.
	recovering struct {
		generation uint64
		since      time.Time
	}
}

func (o *observer) status(ctx context.Context) (found pg.Status, _ error) {
	server, err := o.server.adopt()
	status := o.processStatus()
	full := o.diskFull()
	defer func() { found.DiskFull = full }()
	if err != nil {
		return status, err
	}
	if server == nil {
		return o.absentStatus(ctx, status)
	}
	row, err := o.askStatus(ctx)
	if err != nil && ctx.Err() == nil && o.server.running() == server && o.mayAskAgain(err) {
		row, err = o.askStatus(ctx)
	}
	if err != nil {
		if o.server.running() != server {
			return o.absentStatus(ctx, o.processStatus()) // it has ended meanwhile
		}
		o.silent(&status, server)
		status.Err = err.Error()
		if client.SQLState(err) == client.CannotConnectNow && status.Process == pg.ProcessRunning {
			status.Process = pg.ProcessStarting
		}
		status.Recovering = process.RecoveringFile(o.cfg.DataDir)
		status.Recovery = o.recovery(status)
		return status, nil
	}
	status.AnsweredAt = o.clock.Now()
	o.answered()
	status.Health = pg.HealthAlive
	if status.Process == pg.ProcessStarting {
		status.Process = pg.ProcessRunning
	}
	return status, o.fill(&status, row)
}

// recovery is how far a server that starts is with its WAL.
func (o *observer) recovery(status pg.Status) pg.Copying {
	if status.Process != pg.ProcessStarting || status.Recovering == "" {
		return pg.Copying{}
	}
	done, total := datadir.Recovery(o.cfg.DataDir, status.Recovering)
	if total == 0 {
		return pg.Copying{}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.recovering.generation != status.Generation {
		o.recovering.generation, o.recovering.since = status.Generation, status.SampledAt
	}
	return pg.Copying{How: "recovery", Since: o.recovering.since, Done: done, Total: total}
}

func (o *observer) askStatus(ctx context.Context) (row statusRow, err error) {
	ctx, cancel := o.short(ctx, "status of the local PostgreSQL")
	defer cancel()
	err = o.sessions.withWatch(ctx, func(s *client.Session) error {
		result := s.Conn.ExecPrepared(ctx, statusStatement, nil, nil, nil).Read()
		if result.Err != nil {
			return client.WithCause(ctx, result.Err)
		}
		if len(result.Rows) != 1 {
			return fmt.Errorf("status: %d rows instead of one", len(result.Rows))
		}
		if err := json.Unmarshal(result.Rows[0][0], &row); err != nil {
			return fmt.Errorf("status: %w", err)
		}
		return nil
	})
	return row, err
}

// mayAskAgain: a kept session may have ended with an earlier server or by an
// administrator, and a promotion in the middle of the query makes a function
// fail. A new session settles both. A timeout is not asked twice.
func (o *observer) mayAskAgain(err error) bool {
	return !errors.Is(err, context.DeadlineExceeded) && client.SQLState(err) != client.CannotConnectNow
}

// processStatus is what is known without asking the server.
func (o *observer) processStatus() pg.Status {
	file := o.server.pidFile()
	o.mu.Lock()
	defer o.mu.Unlock()
	status := pg.Status{
		SampledAt:  o.clock.Now(),
		Generation: o.server.generation,
		Process:    o.server.ended,
		Health:     pg.HealthDead,
		Boot:       host.Boot(),
		Files:      host.BirthTime(datadir.ControlPath(o.cfg.DataDir)), // PostgreSQL writes it in place, always
	}
	if o.server.postmaster == nil {
		return status
	}
	status.Postgres = o.server.postmaster.pid
	status.GateOpen = o.settings.confirmed.GateOpen
	status.Process = pg.ProcessStarting
	if file.PID == o.server.postmaster.pid {
		switch file.Status {
		case "ready":
			status.Process = pg.ProcessRunning
		case "stopping":
			status.Process = pg.ProcessStopping
		}
	}
	if o.server.postmaster.asked {
		status.Process = pg.ProcessStopping
	}
	return status
}

// absentStatus is the status without a postmaster. Dead means that no process
// is left; the last backends of a killed postmaster are waited for, which takes
// milliseconds, so that who was woken by its end sees it dead at once.
func (o *observer) absentStatus(ctx context.Context, status pg.Status) (pg.Status, error) {
	wait, cancel := timectx.With(ctx, o.clock, o.cfg.KillAfter, "end of PostgreSQL's processes")
	defer cancel()
	for {
		left, unseen, err := process.Remains(o.cfg.DataDir)
		if err != nil {
			return status, err
		}
		if len(left) == 0 && unseen == nil {
			o.answered()
			return status, nil
		}
		if o.pause(wait) != nil {
			o.silent(&status, nil)
			status.Err = fmt.Sprintf("the postmaster has ended, %d of its processes have not", len(left))
			if unseen != nil {
				status.Err = unseen.Error()
			}
			return status, nil
		}
	}
}

func (o *observer) fill(status *pg.Status, row statusRow) error {
	status.GateOpen = o.settings.gateOf(row.Revision)
	o.settings.confirm(row.Revision)
	status.Version = row.Version
	status.SystemID = row.System
	status.Replayed = row.Replayed
	status.ReplayPaused = row.Paused
	if row.Receiver != nil {
		receiver := pg.Receiver(*row.Receiver)
		status.Receiver = &receiver
	}
	status.Upstream = withoutPassword(row.Conninfo)
	status.Senders = row.Senders.sorted()
	status.Slots, status.SlotsFrom = slices.Sorted(maps.Keys(row.Slots)), row.Slots
	status.Pending = row.Settings.Pending
	status.Overridden = slices.Concat(row.Settings.Overridden, o.config.files.Altered())
	slices.Sort(status.Overridden)
	status.Overridden = slices.Compact(status.Overridden)
	o.config.reclaim(status.Overridden)
	status.Startup = row.Startup
	status.StartedAt = row.Started
	var err error
	if status.Sync, err = pg.ParseSyncSetting(row.Sync); err != nil {
		return fmt.Errorf("status: %w", err)
	}
	if !row.Recovery {
		status.Role = pg.RolePrimary
		status.Flushed = row.Flushed
		status.Timeline, err = datadir.ParseHexTimeline(row.File[:min(8, len(row.File))])
		status.Lineage = datadir.LineageOf(o.dataPath("pg_wal"), status.Timeline)
		if _, there := status.SlotsFrom[pg.ArchiveSlot]; there {
			if from := o.archiver.noteUnarchived(row.Segment, status.Flushed); from > 0 {
				status.SlotsFrom[pg.ArchiveSlot] = from
			}
		}
		return err
	}
	status.Role = pg.RoleStandby
	status.Pending = slices.Compact(slices.Sorted(slices.Values(slices.Concat(status.Pending, o.config.files.Lowered()))))
	if row.Received != nil {
		status.Received, status.ReceivedValid = *row.Received, true
	}
	status.Timeline, err = datadir.TimelineOf(o.dataPath("pg_wal"), datadir.Geometry{Segment: row.Segment, Page: row.Page}, status.Held().LSN)
	status.Lineage = datadir.LineageOf(o.dataPath("pg_wal"), status.Timeline)
	return err
}

// diskFull says where there is no room left for the data or the WAL, in words that do not change
// while that lasts; "" also where it cannot be found out.
func (o *observer) diskFull() string {
	for _, dir := range []string{o.cfg.DataDir, o.dataPath("pg_wal")} {
		if free, err := host.FreeSpace(dir); err == nil && free < leastFree {
			return fmt.Sprintf("the disk is full: less than %d MB are free for PostgreSQL in %s, make room on its file system", leastFree>>20, dir)
		}
	}
	return ""
}

// silence is when a server was asked first that has not answered since.
type silence struct {
	server *postmaster // nil with since set: what is left of one without a postmaster
	since  time.Time
}

// silent notes that a server has not answered, and since when.
func (o *observer) silent(status *pg.Status, server *postmaster) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.silence.server != server || o.silence.since.IsZero() {
		o.silence = silence{server, status.SampledAt}
	}
	status.Health, status.UnknownSince = pg.HealthUnknown, o.silence.since
}

// answered ends a silence.
func (o *observer) answered() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.silence = silence{}
}

// statusStatement is the name under which the kept session has statusQuery
// prepared.
const statusStatement = "status"

// statusQuery reads everything that Status says, in one row of JSON. It works
// on versions 13 to 18, on primaries and standbys; the verb is overriddenQuery.
const statusQuery = `
SELECT json_build_object(
 'version', current_setting('server_version_num')::int,
 'system', (SELECT system_identifier::text FROM pg_control_system()),
 'recovery', r.recovery,
 'flushed', CASE WHEN r.recovery THEN NULL ELSE pg_current_wal_flush_lsn() END,
 'file', CASE WHEN r.recovery THEN NULL ELSE pg_walfile_name(pg_current_wal_flush_lsn()) END,
 'received', CASE WHEN r.recovery THEN pg_last_wal_receive_lsn() END,
 'replayed', CASE WHEN r.recovery THEN pg_last_wal_replay_lsn() END,
 'paused', CASE WHEN r.recovery THEN pg_is_wal_replay_paused() ELSE false END,
 'segment', pg_size_bytes(current_setting('wal_segment_size')),
 'page', current_setting('wal_block_size')::int,
 'conninfo', current_setting('primary_conninfo'),
 'sync', current_setting('synchronous_standby_names'),
 'revision', current_setting('` + conf.RevisionParameter + `', true),
 'started', to_char(pg_postmaster_start_time() AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"'),
 'startup', (SELECT wait_event FROM pg_stat_get_activity(NULL) WHERE backend_type = 'startup'),
 'receiver', (SELECT json_build_object('state', status, 'host', sender_host, 'port', sender_port, 'slot', slot_name, 'timeline', received_tli)
   FROM pg_stat_wal_receiver),
 'senders', ` + sendersQuery + `,
 'slots', (SELECT json_object_agg(slot_name, coalesce(restart_lsn, '0/0')) FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary),
 'settings', (SELECT json_build_object('pending', json_agg(name ORDER BY name) FILTER (WHERE pending_restart),
   'overridden', %s) FROM pg_settings)
)::text FROM (SELECT pg_is_in_recovery() AS recovery) r`

// overriddenQuery reads which managed settings are in force from another file than
// ours, by ALTER SYSTEM or an edit and a reload. Those that only a start changes are
// left out: before each start they are written anew.
func overriddenQuery() string {
	var names []string
	for _, name := range conf.FixedParameters {
		names = append(names, "'"+name+"'")
	}
	return `json_agg(name ORDER BY name) FILTER (WHERE sourcefile NOT LIKE '%/` + conf.ManagedFile + `' AND context NOT IN ('postmaster', 'internal')
   AND (name IN (` + strings.Join(names, ", ") + `) OR name IN ('fsync', 'full_page_writes') AND setting <> 'on'))`
}

// statusRow is the answer to statusQuery.
type statusRow struct {
	Version  int               `json:"version"`
	System   string            `json:"system"`
	Recovery bool              `json:"recovery"`
	Flushed  pg.LSN            `json:"flushed"`
	File     string            `json:"file"`
	Received *pg.LSN           `json:"received"`
	Replayed pg.LSN            `json:"replayed"`
	Paused   bool              `json:"paused"`
	Segment  uint64            `json:"segment"`
	Page     uint64            `json:"page"`
	Conninfo string            `json:"conninfo"`
	Sync     string            `json:"sync"`
	Revision string            `json:"revision"`
	Started  time.Time         `json:"started"`
	Startup  string            `json:"startup"`
	Receiver *receiverRow      `json:"receiver"`
	Senders  senderRows        `json:"senders"`
	Slots    map[string]pg.LSN `json:"slots"`
	Settings settingsRow       `json:"settings"`
}

// settingsRow is what statusQuery says of the server's settings.
type settingsRow struct {
	Pending    []string `json:"pending"`
	Overridden []string `json:"overridden"`
}

// receiverRow is pg.Receiver as statusQuery names its fields.
type receiverRow struct {
	State    string      `json:"state"`
	Host     string      `json:"host"`
	Port     int         `json:"port"`
	Slot     string      `json:"slot"`
	Timeline pg.Timeline `json:"timeline"`
}

// sendersQuery reads the walsenders as one value of JSON, a senderRows. Those of
// controllers that only ask something are left out.
const sendersQuery = `(SELECT json_agg(json_build_object('pid', pid, 'name', application_name, 'state', state, 'flush', flush_lsn,
 'replay', replay_lsn, 'sync', sync_state, 'priority', sync_priority))
 FROM pg_stat_replication WHERE NOT (application_name = 'pghad' AND state = 'startup'))`

// senderRow is pg.Walsender as sendersQuery names its fields.
type senderRow struct {
	PID      int    `json:"pid"`
	Name     string `json:"name"`
	State    string `json:"state"`
	Flush    pg.LSN `json:"flush"`
	Replay   pg.LSN `json:"replay"`
	Sync     string `json:"sync"`
	Priority int    `json:"priority"`
}

type senderRows []senderRow

// sorted returns the walsenders by name, then process id.
func (rows senderRows) sorted() []pg.Walsender {
	var senders []pg.Walsender
	for _, row := range rows {
		senders = append(senders, pg.Walsender(row))
	}
	slices.SortFunc(senders, func(a, b pg.Walsender) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), cmp.Compare(a.PID, b.PID))
	})
	return senders
}

var passwordInConninfo = regexp.MustCompile(`(?i)\b(password|sslpassword)\s*=\s*('(\\.|[^'\\])*'|(\\.|[^\s\\])*)`)

func withoutPassword(conninfo string) string {
	return strings.TrimSpace(passwordInConninfo.ReplaceAllString(conninfo, ""))
}

// leastFree is the room of one WAL file. Below it PostgreSQL is about to fail.
const leastFree = 16 << 20

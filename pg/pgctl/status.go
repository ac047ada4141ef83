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
	"sync/atomic"
	"time"

	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/archive"
)

// observer reports the status of the server.
type observer struct {
	*base
	settings       *settingsRecord
	config         *configuration
	archiveMonitor *archive.Monitor
	subscriptions  *subscriptionKeeper
	server         *server
	sessions       *sessions
	selfChecks     *selfChecks
	installation   *installation
	unresponsive   unresponsive               // protected by mu
	managed        atomic.Pointer[postmaster] // the last server that has shown the controller's settings
	sessionsFailed atomic.Bool                // the last status had a SessionFailure
	lastSettings   atomic.Pointer[settingsRow]
	// recovering records when the postmaster of a given generation was first seen replaying WAL
	// during startup. It is protected by mu.
	recovering struct {
		generation uint64
		since      time.Time
	}
}

func (o *observer) status(ctx context.Context) (found pg.Status, _ error) {
	server, err := o.server.adopt()
	status := o.processStatus()
	full, noSpace := o.diskFull()
	defer func() { found.DiskFull, found.NoSpace = full, noSpace }()
	if err != nil {
		return status, err
	}
	if server == nil {
		return o.absentStatus(ctx, status)
	}
	defer o.observeSessions(&found, server)
	row, err := o.queryStatus(ctx)
	failed := err != nil && ctx.Err() == nil // as opposed to canceled by the caller
	if failed && o.server.running() == server && o.shouldRetry(err) {
		row, err = o.queryStatus(ctx)
	}
	if err != nil {
		if o.server.running() != server {
			return o.absentStatus(ctx, o.processStatus()) // the server exited in the meantime
		}
		if status.Process != pg.ProcessStopping && o.server.isSessionless(ctx, server) {
			if err = o.fillFromFiles(ctx, &status, server); err == nil {
				o.clearUnresponsive()
				return status, nil
			}
			status.NoSessions = ctx.Err() != nil // the next call continues to read the WAL
		}
		o.markUnresponsive(&status, server)
		status.Err = err.Error()
		if client.SQLState(err) == client.CannotConnectNow && status.Process == pg.ProcessRunning {
			status.Process = pg.ProcessStarting
		}
		status.Recovering = process.RecoveringFile(o.cfg.DataDir)
		status.Recovery = o.recovery(status)
		return status, nil
	}
	status.AnsweredAt = o.clock.Now()
	o.clearUnresponsive()
	status.Health = pg.HealthAlive
	if status.Process == pg.ProcessStarting {
		status.Process = pg.ProcessRunning
	}
	server.noteLimits(row.Settings.Limits)
	if row.Paused {
		status.LowLimits = o.server.lowLimits(server)
	}
	if err := o.fill(&status, row); err != nil {
		return status, err
	}
	o.archiveMonitor.ObserveProgress(status.Lineage, status.SlotsFrom[pg.ArchiveSlot], row.Segment)
	return status, nil
}

// recovery returns the WAL replay progress of a starting server.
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
		o.recovering.generation = status.Generation
		o.recovering.since = status.SampledAt
	}
	return pg.Copying{How: "recovery", Since: o.recovering.since, Done: done, Total: total}
}

func (o *observer) queryStatus(ctx context.Context) (row statusRow, err error) {
	ctx, cancel := o.withStatementTimeout(ctx, "status query on the local server")
	defer cancel()
	err = o.sessions.withMonitor(ctx, func(s *client.Session) error {
		if s.Substitute {
			text, err := s.Row(ctx, plainStatusQuery())
			if err != nil {
				return err
			}
			return json.Unmarshal([]byte(text[0]), &row)
		}
		known := cmp.Or(o.lastSettings.Load(), &settingsRow{})
		result := s.Conn.ExecPrepared(ctx, statusStatement, [][]byte{[]byte(known.Loaded)}, nil, nil).Read()
		if result.Err != nil {
			return client.WithCause(ctx, result.Err)
		}
		if len(result.Rows) != 1 {
			return fmt.Errorf("status query returned %d rows instead of one", len(result.Rows))
		}
		if err := json.Unmarshal(result.Rows[0][0], &row); err != nil {
			return fmt.Errorf("could not parse status: %w", err)
		}
		row.Settings = cmp.Or(row.Settings, known)
		o.lastSettings.Store(row.Settings)
		return nil
	})
	return row, err
}

// shouldRetry reports whether a failed status query is worth retrying in a new session. The
// persistent session may belong to an earlier server or may have been terminated by an
// administrator, and a promotion during the query makes some functions fail. A timeout is not
// retried.
func (o *observer) shouldRetry(err error) bool {
	return !errors.Is(err, context.DeadlineExceeded) && client.SQLState(err) != client.CannotConnectNow
}

// processStatus returns the part of the status that needs no query.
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
		Files:      host.BirthTime(datadir.ControlPath(o.cfg.DataDir)), // PostgreSQL always overwrites this file in place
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
	if o.server.postmaster.stopRequested {
		status.Process = pg.ProcessStopping
	}
	return status
}

// absentStatus returns the status when there is no postmaster. The server is dead only once all of
// its processes have exited. The backends of a killed postmaster take a few milliseconds to exit,
// so absentStatus waits for them. A caller that was woken by the postmaster's exit then sees
// HealthDead right away.
func (o *observer) absentStatus(ctx context.Context, status pg.Status) (pg.Status, error) {
	wait, cancel := timectx.With(ctx, o.clock, o.cfg.timeouts.KillAfter, "wait for PostgreSQL processes to exit")
	defer cancel()
	for {
		left, unseen, err := o.server.remains()
		if err != nil {
			return status, err
		}
		if len(left) == 0 && unseen == nil {
			o.clearUnresponsive()
			return status, nil
		}
		if o.server.running() != nil {
			return o.status(ctx) // the processes belong to a server that was started in the meantime
		}
		if o.pause(wait) != nil {
			o.markUnresponsive(&status, nil)
			status.Err = fmt.Sprintf("postmaster has exited, but %d of its child processes are still running", len(left))
			if unseen != nil {
				status.Err = unseen.Error()
			}
			return status, nil
		}
	}
}

func (o *observer) fill(status *pg.Status, row statusRow) error {
	status.GateOpen = o.settings.gateOf(row.Revision) && !o.settings.current().Withdrawn
	if o.settings.confirm(row.Revision) {
		o.managed.Store(o.server.running())
	}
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
	status.Slots = slices.Sorted(maps.Keys(row.Slots))
	status.SlotsFrom = row.Slots
	status.Logical = row.Logical.status()
	// A service's file may spell the path differently than the running server, but no restart moves the data.
	status.Pending = slices.DeleteFunc(slices.Clone(row.Settings.Pending), func(name string) bool { return name == "data_directory" })
	if o.installation.needsRestart(status.Postgres, row.Version) {
		status.Pending = append(status.Pending, versionParameter)
		slices.Sort(status.Pending)
	}
	if row.Settings.Protects != o.wantsModule.Load() {
		status.Pending = append(status.Pending, moduleName)
	}
	status.Overridden = slices.Concat(row.Settings.Overridden, o.config.files.Altered())
	slices.Sort(status.Overridden)
	status.Overridden = slices.Compact(status.Overridden)
	o.config.restoreOverridden(status.Overridden)
	status.ProtectsCommits = row.Settings.Protects
	status.Startup = row.Startup
	status.StartedAt = row.Started
	var err error
	if status.Sync, err = pg.ParseSyncSetting(row.Sync); err != nil {
		return fmt.Errorf("could not parse status: %w", err)
	}
	if !row.Recovery {
		status.Role = pg.RolePrimary
		status.Flushed = row.Flushed
		status.Writes = o.clientWrites.Load()
		status.WaitingCommit = row.Waiting
		status.XIDAge = row.Ages.XID
		status.MultiXactAge = row.Ages.MultiXact
		// The ages cover the time before the first self-check, and multixacts, which it does not use.
		status.WritesRefused = cmp.Or(o.selfChecks.lastRefusal(o.server.running()), row.Ages.refusal(row.Version))
		status.Timeline, err = datadir.ParseHexTimeline(row.File[:min(8, len(row.File))])
		status.Lineage = datadir.LineageOf(o.dataPath("pg_wal"), status.Timeline)
		status.ArchiveProblem = o.archiveMonitor.ObserveQueue(status.Timeline)
		if server := o.server.running(); server != nil { // It may have exited since the query.
			o.archiveMonitor.ObserveTimeline(server.gone, status.Timeline)
		}
		o.subscriptions.observe(row.Logical)
		if _, exists := status.SlotsFrom[pg.ArchiveSlot]; exists {
			if from := o.archiveMonitor.NoteUnarchived(row.Segment, status.Lineage.Begin(status.Timeline), status.Flushed); from > 0 {
				status.SlotsFrom[pg.ArchiveSlot] = from
			}
		}
		return err
	}
	status.Role = pg.RoleStandby
	pendingRestart := slices.Concat(status.Pending, status.LowLimits, o.config.files.Lowered())
	status.Pending = slices.Compact(slices.Sorted(slices.Values(pendingRestart)))
	if row.Received != nil {
		status.Received = *row.Received
		status.ReceivedValid = true
	}
	geometry := wal.Geometry{Segment: row.Segment, Page: row.Page}
	status.Timeline, err = o.listings.TimelineOf(o.dataPath("pg_wal"), geometry, status.Held().LSN)
	status.Lineage = datadir.LineageOf(o.dataPath("pg_wal"), status.Timeline)
	return err
}

// diskFull returns a message if the file system of the data or the WAL is nearly full. The text
// stays the same while the condition lasts. It returns "" if there is enough space or the free
// space is unknown. The second result is Status.NoSpace.
func (o *observer) diskFull() (message string, noSpace bool) {
	for _, dir := range []string{o.cfg.DataDir, o.dataPath("pg_wal")} {
		if free, _, err := durable.Space(dir); err == nil && free < minFreeSpace {
			message = fmt.Sprintf("the disk is full: less than %d MB is available to PostgreSQL in %s; free up space on the file system", minFreeSpace>>20, dir)
			return message, free < unusableSpace
		}
		if host.LacksInodes(dir) {
			return "the disk is full: almost no inodes are available to PostgreSQL in " + dir + "; delete files on the file system", false
		}
	}
	return "", false
}

// unresponsive records when a server first failed to respond to a status query.
type unresponsive struct {
	server *postmaster // nil if only leftover processes remain
	since  time.Time
}

// markUnresponsive records that a server did not respond, and sets the health fields of status.
func (o *observer) markUnresponsive(status *pg.Status, server *postmaster) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.unresponsive.server != server || o.unresponsive.since.IsZero() {
		o.unresponsive = unresponsive{server, status.SampledAt}
	}
	status.Health = pg.HealthUnknown
	status.UnknownSince = o.unresponsive.since
}

// clearUnresponsive records that the server's state is known again.
func (o *observer) clearUnresponsive() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.unresponsive = unresponsive{}
}

// statusStatement is the name of the prepared statusQuery in a persistent session.
const statusStatement = "status"

// statusQuery reads everything that Status reports, as one JSON row. It works on primaries and
// standbys of versions 13 to 19. Its format verb is replaced with overriddenQuery. A WAL
// receiver that is still connecting is omitted, because only PostgreSQL 19 shows it.
//
// Reading pg_settings costs more than the rest of the query, and the columns in use change only when
// the session reloads the configuration. The settings are therefore null if $1 is still the current
// value of settingsRow.Loaded.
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
 'ages', CASE WHEN NOT r.recovery THEN ` + agesQuery + ` END,
 'segment', pg_size_bytes(current_setting('wal_segment_size')),
 'page', current_setting('wal_block_size')::int,
 'conninfo', current_setting('primary_conninfo'),
 'sync', current_setting('synchronous_standby_names'),
 'revision', current_setting('` + conf.RevisionParameter + `', true),
 'started', to_char(pg_postmaster_start_time() AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"'),
 'startup', CASE WHEN r.recovery
   THEN (SELECT wait_event FROM pg_stat_get_activity(NULL) WHERE backend_type = 'startup') END,
 'waiting', CASE WHEN NOT r.recovery
   THEN (SELECT min(backend_xid::text::bigint) FROM pg_stat_get_activity(NULL) WHERE wait_event = 'SyncRep') END,
 'receiver', (SELECT json_build_object('state', status, 'host', sender_host, 'port', sender_port,
     'slot', slot_name, 'timeline', received_tli, 'pid', pid)
   FROM pg_stat_wal_receiver WHERE status IS DISTINCT FROM 'connecting'),
 'senders', ` + sendersQuery + `,
 'slots', (SELECT json_object_agg(slot_name, coalesce(restart_lsn, '0/0'))
   FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary),
 'logical', ` + logicalQuery + `,
 'settings', CASE WHEN r.loaded IS DISTINCT FROM $1 THEN (SELECT json_build_object('loaded', r.loaded,
   'pending', json_agg(name ORDER BY name) FILTER (WHERE pending_restart),
   'limits', ` + limitsQuery + `,
   'protects', bool_or(name = 'pghad_hold.active'),
   'overridden', %s) FROM pg_settings) END
)::text FROM (SELECT pg_is_in_recovery() AS recovery,
  pg_backend_pid() || ' ' || extract(epoch FROM pg_conf_load_time()) AS loaded) r`

// plainStatusQuery returns statusQuery for the simple protocol, which a replication connection requires.
func plainStatusQuery() string {
	return strings.Replace(fmt.Sprintf(statusQuery, overriddenQuery()), "$1", "NULL", 1)
}

// overriddenQuery returns the SQL expression that lists the managed settings whose effective value
// comes from another file, through ALTER SYSTEM or an edit and a reload. It excludes settings that
// require a restart, because every start rewrites those.
func overriddenQuery() string {
	var names []string
	for _, name := range conf.FixedParameters {
		names = append(names, "'"+name+"'")
	}
	return `json_agg(name ORDER BY name) FILTER (WHERE sourcefile NOT LIKE '%/` + conf.ManagedFile + `' AND context NOT IN ('postmaster', 'internal')
   AND (name IN (` + strings.Join(names, ", ") + `) OR name IN ('fsync', 'full_page_writes') AND setting <> 'on'))`
}

// statusRow is the result of statusQuery.
type statusRow struct {
	Version  int               `json:"version"`
	System   string            `json:"system"`
	Recovery bool              `json:"recovery"`
	Flushed  pg.LSN            `json:"flushed"`
	File     string            `json:"file"`
	Received *pg.LSN           `json:"received"`
	Replayed pg.LSN            `json:"replayed"`
	Paused   bool              `json:"paused"`
	Ages     idAges            `json:"ages"`
	Segment  uint64            `json:"segment"`
	Page     uint64            `json:"page"`
	Conninfo string            `json:"conninfo"`
	Sync     string            `json:"sync"`
	Revision string            `json:"revision"`
	Started  time.Time         `json:"started"`
	Startup  string            `json:"startup"`
	Waiting  uint64            `json:"waiting"`
	Receiver *receiverRow      `json:"receiver"`
	Senders  senderRows        `json:"senders"`
	Slots    map[string]pg.LSN `json:"slots"`
	Logical  logicalRow        `json:"logical"`
	Settings *settingsRow      `json:"settings"`
}

// settingsRow is the settings part of statusRow.
type settingsRow struct {
	Loaded     string      `json:"loaded"` // identifies the session and its last reload
	Pending    []string    `json:"pending"`
	Overridden []string    `json:"overridden"`
	Protects   bool        `json:"protects"`
	Limits     conf.Limits `json:"limits"`
}

// receiverRow is pg.Receiver with the JSON keys of statusQuery.
type receiverRow struct {
	State    string      `json:"state"`
	Host     string      `json:"host"`
	Port     int         `json:"port"`
	Slot     string      `json:"slot"`
	Timeline pg.Timeline `json:"timeline"`
	PID      int         `json:"pid"`
}

// sendersQuery reads the walsenders as one JSON value, which decodes into senderRows. It excludes
// the connections that other controllers use only for queries, and the one that holds pg.QuorumSlot.
const sendersQuery = `(SELECT json_agg(json_build_object('pid', pid, 'name', application_name,
 'state', state, 'flush', flush_lsn,
 'replay', replay_lsn, 'sync', sync_state, 'priority', sync_priority))
 FROM pg_stat_replication WHERE NOT (application_name = 'pghad' AND state = 'startup') AND application_name <> '` + pg.QuorumSlot + `')`

// senderRow is pg.Walsender with the JSON keys of sendersQuery.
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

// sorted returns the walsenders sorted by name and then PID.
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

// minFreeSpace is the size of one WAL segment. With less free space, PostgreSQL is about to fail.
const minFreeSpace = 16 << 20

// unusableSpace is what a full file system may still report as free, for example after a failed write.
const unusableSpace = 64 << 10

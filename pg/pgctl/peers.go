package pgctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/pgquote"
	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/diagnose"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/walserver"
)

// peers connects to the other servers in the cluster.
type peers struct {
	*base
	credentials *credentials
	remote      client.Cache // cached connection for Identify
	witness     bool
	noSQL       bool // open only physical replication connections
	hung        hungDatabases
}

// dialServer connects to another server as the replication role. The kind argument is the value of
// the replication connection parameter: "true" for physical replication, "database" for a
// replication connection that also accepts SQL, or "" for a regular session. The password that the
// server accepts is written to the passfile for the local server to use.
func (p *peers) dialServer(ctx context.Context, up pg.Upstream, kind string) (*pgconn.PgConn, error) {
	return p.dialAs(ctx, up, kind, "")
}

// peerPurposes has the purpose of each kind of connection. Physical connections have none, because a
// failure detector must never judge a server by an earlier attempt. They take no slot from clients.
var peerPurposes = map[string]client.Purpose{"": "peer session", "database": "peer identification"}

// dialAs is like dialServer, with an application name unless that is "".
func (p *peers) dialAs(ctx context.Context, up pg.Upstream, kind, name string) (*pgconn.PgConn, error) {
	if up.IsZero() {
		return nil, errors.New("no server address specified")
	}
	ctx, cancel := timectx.With(ctx, p.clock, p.cfg.timeouts.Connect, "connection to "+up.Address())
	defer cancel()
	settings := client.SettingsOf(p.cfg.version, false)
	if kind != "" {
		settings["replication"] = kind
	}
	if name != "" {
		settings["application_name"] = name
	}
	to := client.Address{
		Host:     up.Host,
		Port:     up.Port,
		User:     p.cfg.ReplicationUser,
		Database: p.cfg.Database,
		TLS:      p.cfg.tls(),
	}
	if p.noSQL {
		settings["replication"] = "true"
	}
	to.Purpose = peerPurposes[settings["replication"]]
	if p.witness && p.cfg.hasWitnessCertificate() {
		to.User = p.cfg.WitnessUser
	}
	var refused error
	for i, password := range p.credentials.candidates() {
		to.Password = password
		conn, err := dialPeer(ctx, to, settings)
		switch {
		case err == nil && i > 0:
			p.credentials.passwords.mu.Lock()
			err := p.credentials.usePassword(password)
			p.credentials.passwords.mu.Unlock()
			if err != nil {
				_ = conn.Conn().Close() // no query was sent
				return nil, err
			}
			p.credentials.noteAccepted(password)
			p.log.Info("switching to the replication password that the primary accepts", "server", up.Address())
			return conn, nil
		case err == nil:
			p.credentials.noteAccepted(password)
			return conn, nil
		case client.SQLState(err) != client.InvalidPassword:
			return nil, diagnose.DialFault(up.Address(), err)
		case refused == nil:
			refused = err
		}
	}
	return nil, diagnose.DialFault(up.Address(), refused)
}

// dialPeer is like client.Dial, but sets the search path only after the login. The replication role
// cannot disable login triggers, and those may depend on the usual search path.
func dialPeer(ctx context.Context, to client.Address, settings map[string]string) (*pgconn.PgConn, error) {
	conn, err := client.Dial(ctx, to, withoutSearchPath(settings))
	if err != nil || settings["replication"] == "true" || conn.ParameterStatus(walserver.Parameter) != "" {
		return conn, err
	}
	s := &client.Session{Conn: conn}
	if err := s.Exec(ctx, "SET search_path = pg_catalog"); err != nil {
		s.Close()
		return nil, err
	}
	return conn, nil
}

func withoutSearchPath(settings map[string]string) map[string]string {
	settings = maps.Clone(settings)
	delete(settings, "search_path")
	return settings
}

// openReplication opens a replication connection to another server and queries its system
// identifier, timeline and position.
func (p *peers) openReplication(ctx context.Context, up pg.Upstream) (_ *client.Session, remote pg.Remote, err error) {
	conn, err := p.dialServer(ctx, up, "database")
	if err != nil {
		return nil, remote, cmp.Or(p.olderVersionError(err, up), err)
	}
	ctx, cancel := p.withStatementTimeout(ctx, "identification of "+up.Address())
	defer cancel()
	s := &client.Session{Conn: conn}
	if err := errors.Join(p.checkSameVersion(s, up), identifySystem(ctx, s, &remote)); err != nil {
		s.Close()
		return nil, remote, err
	}
	return s, remote, nil
}

// reuseReplication is like openReplication, but reuses the connection of the last Identify if it is
// to the same address and still works. It reports whether the connection is new.
func (p *peers) reuseReplication(ctx context.Context, up pg.Upstream) (s *client.Session, remote pg.Remote, fresh bool, err error) {
	s = p.remote.Take(up.Address())
	if s != nil {
		short, cancel := p.withStatementTimeout(ctx, "query on a cached connection")
		err = identifySystem(short, s, &remote)
		cancel()
		if err == nil {
			return s, remote, false, nil
		}
		s.Close()
		if ctx.Err() != nil {
			return nil, remote, false, err
		}
	}
	s, remote, err = p.openReplication(ctx, up)
	return s, remote, true, err
}

func (p *peers) identify(ctx context.Context, up pg.Upstream) (remote pg.Remote, err error) {
	s, remote, fresh, err := p.reuseReplication(ctx, up)
	if err != nil {
		return remote, err
	}
	defer func() {
		if err != nil || !fresh {
			s.Close()
			return
		}
		p.remote.Keep(s, up.Address(), p.clock)
	}()
	ctx, cancel := p.withStatementTimeout(ctx, "identification of "+up.Address())
	defer cancel()
	if err := p.identifyRole(ctx, s, &remote); err != nil {
		return remote, err
	}
	if !remote.Standby {
		// The server may have been promoted since it reported its timeline, so query the timeline
		// again. The result is consistent with the role, because a primary stays a primary, and a
		// server that is a standby now was also a standby during the first query.
		if err := identifySystem(ctx, s, &remote); err != nil {
			return remote, err
		}
	}
	remote.Lineage.History, err = fetchHistory(ctx, s, up.Address(), remote.Lineage.Timeline)
	return remote, err
}

// retryTimeouts repeats a query that has timed out, for up to timeouts.Source. The timeouts of
// connections and queries suit health checks. One slow response must not discard hours of copying.
func (p *peers) retryTimeouts(ctx context.Context, query func() error) error {
	start := p.clock.Now()
	for {
		err := query()
		if !errors.Is(err, context.DeadlineExceeded) || p.clock.Since(start) >= p.cfg.timeouts.Source {
			return err
		}
		if timectx.Sleep(ctx, p.clock, p.cfg.timeouts.Poll) != nil {
			return err
		}
	}
}

// identifyPatiently is identify with retryTimeouts.
func (p *peers) identifyPatiently(ctx context.Context, up pg.Upstream) (remote pg.Remote, err error) {
	err = p.retryTimeouts(ctx, func() (err error) {
		remote, err = p.identify(ctx, up)
		return err
	})
	return remote, err
}

// fetchHistory returns the history of a timeline of the server at address.
func fetchHistory(ctx context.Context, s *client.Session, address string, timeline pg.Timeline) (history pg.History, err error) {
	if timeline == 1 {
		return history, nil
	}
	text, err := historyText(ctx, s, timeline)
	if client.SQLState(err) == client.UndefinedFile {
		err = noHistoryFault(address, timeline, err)
	}
	if err != nil {
		return nil, err
	}
	if history, err = pg.ParseHistory(text); err != nil {
		return nil, fmt.Errorf("could not parse history of timeline %d: %w", timeline, err)
	}
	return history, nil
}

// noHistoryFault returns the error for a server that lacks the history file of a timeline.
func noHistoryFault(address string, timeline pg.Timeline, cause error) error {
	return &pg.FaultError{
		Kind:    pg.ErrNoHistory,
		Path:    wal.HistoryName(timeline),
		Address: address,
		Err:     cause,
		Remedy:  diagnose.HistoryRemedy,
	}
}

// identifyRole reads the values that IDENTIFY_SYSTEM does not provide.
func (p *peers) identifyRole(ctx context.Context, s *client.Session, remote *pg.Remote) (err error) {
	if p.noSQL {
		remote.CheckpointTimeline = remote.Lineage.Timeline // A rewind checks this again, with SQL.
		remote.Standby, err = isStandby(ctx, s)
		return err
	}
	row, err := s.Row(ctx, "SELECT pg_is_in_recovery(), (SELECT timeline_id FROM pg_control_checkpoint())")
	if err != nil {
		return err
	}
	remote.Standby = row[0] == "t"
	remote.CheckpointTimeline, err = pg.ParseTimeline(row[1])
	return err
}

func identifySystem(ctx context.Context, s *client.Session, remote *pg.Remote) error {
	row, err := s.Row(ctx, "IDENTIFY_SYSTEM")
	if err != nil {
		return err
	}
	if len(row) < 3 {
		return fmt.Errorf("IDENTIFY_SYSTEM returned only %d columns", len(row))
	}
	remote.SystemID = row[0]
	if remote.Lineage.Timeline, err = pg.ParseTimeline(row[1]); err != nil {
		return err
	}
	remote.Flushed, err = pg.ParseLSN(row[2])
	return err
}

// historyText fetches a history file over a replication connection.
func historyText(ctx context.Context, s *client.Session, timeline pg.Timeline) (string, error) {
	row, err := s.Row(ctx, "TIMELINE_HISTORY "+timeline.String())
	if err != nil {
		return "", fmt.Errorf("could not fetch history of timeline %d: %w", timeline, err)
	}
	if len(row) < 2 {
		return "", fmt.Errorf("TIMELINE_HISTORY %d returned only %d columns", timeline, len(row))
	}
	return row[1], nil
}

// copyHistories copies the history files up to the newest timeline that walDir lacks.
func (p *peers) copyHistories(ctx context.Context, s *client.Session, newest pg.Timeline, walDir string) error {
	for timeline := pg.Timeline(2); timeline <= newest; timeline++ {
		path := filepath.Join(walDir, wal.HistoryName(timeline))
		if there, err := host.Exists(path); err != nil || there {
			if err != nil {
				return err
			}
			continue
		}
		asked, cancel := timectx.With(ctx, p.clock, p.cfg.timeouts.Source, "timeline history query")
		text, err := historyText(asked, s, timeline)
		cancel()
		if client.SQLState(err) == client.UndefinedFile {
			continue // the source may itself be a clone that lacks the file
		}
		if err != nil {
			return err
		}
		if err := p.cfg.account.WriteFile(path, []byte(text)); err != nil {
			return err
		}
	}
	return nil
}

// checkSameVersion returns an error if the server has a different major version, because a copy of
// its data could not be started here. A witness has no version of its own.
func (p *peers) checkSameVersion(s *client.Session, source pg.Upstream) error {
	there, _ := bindir.LeadingNumber(s.Conn.ParameterStatus("server_version"))
	if there == 0 || p.cfg.version == 0 || there == p.cfg.version/10000 {
		return nil
	}
	return p.otherVersion(source, strconv.Itoa(there))
}

// olderVersionError returns a version mismatch error if the server rejected the connection because
// of an unrecognized session setting, which indicates an older version. Otherwise it returns nil.
func (p *peers) olderVersionError(refusal error, source pg.Upstream) error {
	const undefinedObject = "42704"
	if answer, ok := errors.AsType[*pgconn.PgError](refusal); !ok || answer.Code != undefinedObject {
		return nil
	}
	return p.otherVersion(source, "an older version")
}

func (p *peers) otherVersion(source pg.Upstream, there string) error {
	return &pg.FaultError{
		Kind: pg.ErrUnsupported, Path: p.cfg.BinDir, Address: source.Address(),
		Err:    fmt.Errorf("the binaries in %s are PostgreSQL %d, but the server at %s runs %s", p.cfg.BinDir, p.cfg.version/10000, source.Address(), there),
		Remedy: "install the cluster's PostgreSQL version, and make sure that Config.BinDir selects it",
	}
}

// sourceKeepalives make a tool fail about 20 s after its source's host has stopped responding. A
// tool that only receives would otherwise wait for hours. A shorter time would let a brief network
// outage destroy a long copy.
const sourceKeepalives = "keepalives_idle=5 keepalives_interval=3 keepalives_count=5 tcp_user_timeout=20000"

// sourceConninfo returns the libpq connection string that a tool uses to connect to source.
func (p *peers) sourceConninfo(source pg.Upstream, database string) string {
	text := fmt.Sprintf("host=%s port=%d user=%s passfile=%s %s connect_timeout=%d %s application_name='pghad copy'",
		pgquote.Conninfo(source.Host), source.Port, pgquote.Conninfo(p.cfg.ReplicationUser), pgquote.Conninfo(p.cfg.passfile()),
		p.cfg.tls(), max(2, int(p.cfg.timeouts.Connect.Seconds())), sourceKeepalives)
	if database != "" {
		text += " dbname=" + pgquote.Conninfo(database)
	}
	return text
}

func (p *peers) tryRoles(ctx context.Context, up pg.Upstream, rewind bool) error {
	err := p.tryAccess(ctx, up, "true", func(ctx context.Context, s *client.Session) error {
		return identifySystem(ctx, s, new(pg.Remote))
	})
	if err != nil {
		return fmt.Errorf("could not connect to %s as a standby: %w", up.Address(), err)
	}
	if !rewind {
		return nil
	}
	checkGrants := func(ctx context.Context, s *client.Session) error {
		missing, err := missingFunctions(ctx, s, client.QuoteLiteral(p.cfg.ReplicationUser))
		if err == nil && len(missing) > 0 {
			err = errors.New("replication role lacks EXECUTE on " + strings.Join(missing, ", "))
		}
		return err
	}
	if err := p.trySQL(up, func() error { return p.tryAccess(ctx, up, "", checkGrants) }); err != nil {
		return fmt.Errorf("could not connect to %s for a rewind: %w", up.Address(), err)
	}
	return p.credentials.checkPasswordCurrent(up)
}

func (p *peers) tryAccess(ctx context.Context, up pg.Upstream, kind string, ask func(context.Context, *client.Session) error) error {
	conn, err := p.dialServer(ctx, up, kind)
	if err != nil {
		return err
	}
	s := &client.Session{Conn: conn}
	defer s.Close()
	ctx, cancel := p.withStatementTimeout(ctx, "query on "+up.Address())
	defer cancel()
	return ask(ctx, s)
}

func (p *peers) checkStream(ctx context.Context, up pg.Upstream, own pg.Position) error {
	w, err := p.openWAL(ctx, up)
	if err != nil {
		return err
	}
	s := w.session
	remote := w.remote
	defer s.Close()
	ctx, cancel := p.withStatementTimeout(ctx, "check for required WAL")
	defer cancel()
	if err := p.checkHistories(ctx, s, up, max(2, own.Timeline), remote.Lineage.Timeline); err != nil {
		return err
	}
	var missing string
	if p.noSQL {
		missing, err = w.firstMissingSegment(ctx, own.LSN)
	} else {
		missing, err = diagnose.FirstMissingWAL(ctx, s, w.geometry, map[string]bool{}, own.LSN, remote.Flushed)
	}
	if err != nil {
		return err
	}
	if missing != "" {
		return &pg.FaultError{
			Kind: pg.ErrWALRemoved, Address: up.Address(), Remedy: datadir.CloneRemedy,
			Err: fmt.Errorf("local WAL ends at %s, and the upstream no longer has WAL file ........%s", own.LSN, missing),
		}
	}
	if own.LSN <= remote.Flushed {
		if err := p.checkSameWAL(ctx, w, own); err != nil {
			return err
		}
	}
	if p.noSQL {
		return nil // The stream itself reports a problem with the slot.
	}
	return diagnose.SlotIsFree(ctx, s, up.Slot)
}

// checkHistories checks that the upstream has every history file that this standby will request
// before it streams. A standby requests all the history files that it does not have locally.
func (p *peers) checkHistories(ctx context.Context, s *client.Session, up pg.Upstream, from, to pg.Timeline) error {
	for timeline := from; timeline <= to; timeline++ {
		there, err := host.Exists(p.dataPath("pg_wal", wal.HistoryName(timeline)))
		if err != nil {
			return err
		}
		if there {
			continue
		}
		_, err = historyText(ctx, s, timeline)
		if client.SQLState(err) == client.UndefinedFile {
			return noHistoryFault(up.Address(), timeline, err)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkSameWAL compares the last local WAL before a position with the other server's WAL. Comparing
// timeline IDs is not enough, because two independent promotions can use the same ID.
func (p *peers) checkSameWAL(ctx context.Context, w *remoteWAL, own pg.Position) error {
	f, err := datadir.Fingerprint(p.dataPath("pg_wal"), own)
	if err == nil {
		err = w.compare(ctx, f)
	}
	if errors.Is(err, pg.ErrWALRemoved) {
		return nil // streaming does not need that WAL
	}
	if fault, ok := errors.AsType[*pg.FaultError](err); ok && errors.Is(err, pg.ErrDiverged) {
		fault.Remedy = datadir.CloneRemedy
	}
	return err
}

// protectsCommits reports whether another server has loaded the commit module.
func (p *peers) protectsCommits(ctx context.Context, up pg.Upstream) (bool, error) {
	ctx, cancel := p.withStatementTimeout(ctx, "query the commit module of "+up.Address())
	defer cancel()
	s, _, err := p.openReplication(ctx, up)
	if err != nil {
		return false, err
	}
	defer s.Close()
	const undefinedObject = "42704"
	_, err = s.Row(ctx, "SHOW pghad_hold.active")
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok && refusal.Code == undefinedObject {
		return false, nil
	}
	return err == nil, err
}

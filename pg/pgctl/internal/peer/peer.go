// Package peer connects to the other servers of a cluster as the replication role. It identifies them,
// reads their WAL and history files, and checks whether this node could stream from them.
package peer

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strconv"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/internal/pgquote"
	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/diagnose"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/walserver"
)

// Config specifies how a node logs in to the other servers.
type Config struct {
	User     string // the replication role
	Database string
	TLS      client.TLS
	// WitnessUser is set only on a witness, which logs in as this role if it has the role's certificate.
	WitnessUser string
	// PhysicalOnly restricts the client to physical replication connections, which accept no SQL.
	PhysicalOnly bool

	Passfile string    // holds the password for libpq
	WALDir   string    // the local WAL
	Owner    host.User // of the local files
	BinDir   string
	Version  int // of BinDir, as server_version_num; zero on a witness

	ConnectTimeout   time.Duration
	StatementTimeout time.Duration
	SourceTimeout    time.Duration // for the responses of a copy's source
	Poll             time.Duration

	Clock  clock.Clock
	Logger *slog.Logger
}

// Client connects to the other servers. It is safe for concurrent use.
type Client struct {
	Passwords *Passwords

	cfg    Config
	cached client.Cache // the connection of the last Identify
	hung   hungDatabases
}

// New returns a client that has no password yet.
func New(cfg Config) *Client {
	return &Client{cfg: cfg, Passwords: &Passwords{role: cfg.User, file: cfg.Passfile, owner: cfg.Owner}}
}

// Close closes the cached connection.
func (p *Client) Close() { p.cached.Close() }

// WithStatementTimeout returns a context for a short query.
func (p *Client) WithStatementTimeout(ctx context.Context, what string) (context.Context, context.CancelFunc) {
	return timectx.With(ctx, p.cfg.Clock, p.cfg.StatementTimeout, what)
}

// Kind is the value of a connection's replication parameter.
type Kind string

// The kinds of connections.
const (
	Regular  Kind = ""         // accepts only SQL
	Physical Kind = "true"     // accepts only replication commands
	Mixed    Kind = "database" // accepts both
)

// purposes has the purpose of each kind of connection. Physical connections have none, because a
// failure detector must never judge a server by an earlier attempt. They take no slot from clients.
var purposes = map[Kind]client.Purpose{Regular: "peer session", Mixed: "peer identification"}

// Dial connects to another server, with an application name unless that is "". The password that the
// server accepts is written to the passfile for the local server to use.
func (p *Client) Dial(ctx context.Context, up pg.Upstream, kind Kind, name string) (*client.Session, error) {
	if up.IsZero() {
		return nil, errors.New("no server address specified")
	}
	ctx, cancel := timectx.With(ctx, p.cfg.Clock, p.cfg.ConnectTimeout, "connection to "+up.Address())
	defer cancel()
	if p.cfg.PhysicalOnly {
		kind = Physical
	}
	settings := p.settings()
	if kind != Regular {
		settings["replication"] = string(kind)
	}
	if name != "" {
		settings["application_name"] = name
	}
	to := client.Address{
		Host:     up.Host,
		Port:     up.Port,
		User:     p.cfg.User,
		Database: p.cfg.Database,
		TLS:      p.cfg.TLS,
		Purpose:  purposes[kind],
	}
	if HasCertificateOf(p.cfg.TLS, p.cfg.WitnessUser) {
		to.User = p.cfg.WitnessUser
	}
	var refused error
	for i, password := range p.Passwords.candidates() {
		to.Password = password
		s, err := login(ctx, to, kind, settings)
		if client.SQLState(err) == client.InvalidPassword {
			refused = cmp.Or(refused, err)
			continue
		}
		if err != nil {
			return nil, diagnose.DialFault(up.Address(), err)
		}
		if i > 0 {
			if err := p.Passwords.switchTo(password); err != nil {
				_ = s.Conn.Conn().Close() // no query was sent
				return nil, err
			}
			p.cfg.Logger.InfoContext(ctx, "switching to the replication password that the primary accepts", "server", up.Address())
		}
		p.Passwords.noteAccepted(password)
		return s, nil
	}
	return nil, diagnose.DialFault(up.Address(), refused)
}

// HasCertificateOf reports whether the client certificate has a role as its common name. It reads the
// file each time, so that a new certificate needs no restart.
func HasCertificateOf(options client.TLS, role string) bool {
	if role == "" {
		return false
	}
	pair, err := tls.LoadX509KeyPair(options.Cert, options.Key)
	return err == nil && pair.Leaf != nil && pair.Leaf.Subject.CommonName == role
}

// settings returns the settings of a login. They omit the search path, because the replication role
// cannot disable login triggers, and those may depend on the usual one.
func (p *Client) settings() map[string]string {
	settings := client.SettingsOf(p.cfg.Version, false)
	delete(settings, "search_path")
	return settings
}

// login opens a session, and then sets the search path if the session accepts SQL.
func login(ctx context.Context, to client.Address, kind Kind, settings map[string]string) (*client.Session, error) {
	conn, err := client.Dial(ctx, to, settings)
	if err != nil {
		return nil, err
	}
	s := &client.Session{Conn: conn}
	if kind == Physical || conn.ParameterStatus(walserver.Parameter) != "" {
		return s, nil
	}
	if err := s.Exec(ctx, "SET search_path = pg_catalog"); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// OpenReplication opens a replication connection to another server and queries its system
// identifier, timeline and position.
func (p *Client) OpenReplication(ctx context.Context, up pg.Upstream) (_ *client.Session, remote pg.Remote, err error) {
	s, err := p.Dial(ctx, up, Mixed, "")
	if err != nil {
		return nil, remote, cmp.Or(p.olderVersionError(err, up), err)
	}
	ctx, cancel := p.WithStatementTimeout(ctx, "identification of "+up.Address())
	defer cancel()
	if err := errors.Join(p.checkSameVersion(s, up), IdentifySystem(ctx, s, &remote)); err != nil {
		s.Close()
		return nil, remote, err
	}
	return s, remote, nil
}

// reuseReplication is like OpenReplication, but reuses the connection of the last Identify if it is
// to the same address and still works. It reports whether the connection is new.
func (p *Client) reuseReplication(ctx context.Context, up pg.Upstream) (s *client.Session, remote pg.Remote, fresh bool, err error) {
	s = p.cached.Take(up.Address())
	if s != nil {
		short, cancel := p.WithStatementTimeout(ctx, "query on a cached connection")
		err = IdentifySystem(short, s, &remote)
		cancel()
		if err == nil {
			return s, remote, false, nil
		}
		s.Close()
		if ctx.Err() != nil {
			return nil, remote, false, err
		}
	}
	s, remote, err = p.OpenReplication(ctx, up)
	return s, remote, true, err
}

// Identify returns the identity, role, position and history of another server.
func (p *Client) Identify(ctx context.Context, up pg.Upstream) (remote pg.Remote, err error) {
	s, remote, fresh, err := p.reuseReplication(ctx, up)
	if err != nil {
		return remote, err
	}
	defer func() {
		if err != nil || !fresh {
			s.Close()
			return
		}
		p.cached.Keep(s, up.Address(), p.cfg.Clock)
	}()
	ctx, cancel := p.WithStatementTimeout(ctx, "identification of "+up.Address())
	defer cancel()
	if err := p.identifyRole(ctx, s, &remote); err != nil {
		return remote, err
	}
	if !remote.Standby {
		// The server may have been promoted since it reported its timeline, so query the timeline
		// again. The result is consistent with the role, because a primary stays a primary, and a
		// server that is a standby now was also a standby during the first query.
		if err := IdentifySystem(ctx, s, &remote); err != nil {
			return remote, err
		}
	}
	remote.Lineage.History, err = FetchHistory(ctx, s, up.Address(), remote.Lineage.Timeline)
	return remote, err
}

// RetryTimeouts repeats a query that has timed out, for up to Config.SourceTimeout. The timeouts of
// connections and queries suit health checks. One slow response must not discard hours of copying.
func (p *Client) RetryTimeouts(ctx context.Context, query func() error) error {
	start := p.cfg.Clock.Now()
	for {
		err := query()
		if !errors.Is(err, context.DeadlineExceeded) || p.cfg.Clock.Since(start) >= p.cfg.SourceTimeout {
			return err
		}
		if timectx.Sleep(ctx, p.cfg.Clock, p.cfg.Poll) != nil {
			return err
		}
	}
}

// IdentifyPatiently is Identify with RetryTimeouts.
func (p *Client) IdentifyPatiently(ctx context.Context, up pg.Upstream) (remote pg.Remote, err error) {
	err = p.RetryTimeouts(ctx, func() (err error) {
		remote, err = p.Identify(ctx, up)
		return err
	})
	return remote, err
}

// FetchHistory returns the history of a timeline of the server at address.
func FetchHistory(ctx context.Context, s *client.Session, address string, timeline pg.Timeline) (history pg.History, err error) {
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
func (p *Client) identifyRole(ctx context.Context, s *client.Session, remote *pg.Remote) (err error) {
	if p.cfg.PhysicalOnly {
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

// IdentifySystem updates the system identifier, the timeline and the position in remote.
func IdentifySystem(ctx context.Context, s *client.Session, remote *pg.Remote) error {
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

// CopyHistories copies the history files up to the newest timeline that walDir lacks.
func (p *Client) CopyHistories(ctx context.Context, s *client.Session, newest pg.Timeline, walDir string) error {
	for timeline := pg.Timeline(2); timeline <= newest; timeline++ {
		path := filepath.Join(walDir, wal.HistoryName(timeline))
		there, err := host.Exists(path)
		if err != nil {
			return err
		}
		if there {
			continue
		}
		asked, cancel := timectx.With(ctx, p.cfg.Clock, p.cfg.SourceTimeout, "timeline history query")
		text, err := historyText(asked, s, timeline)
		cancel()
		if client.SQLState(err) == client.UndefinedFile {
			continue // the source may itself be a clone that lacks the file
		}
		if err != nil {
			return err
		}
		if err := p.cfg.Owner.WriteFile(path, []byte(text)); err != nil {
			return err
		}
	}
	return nil
}

// checkSameVersion returns an error if the server has a different major version, because a copy of
// its data could not be started here. A witness has no version of its own.
func (p *Client) checkSameVersion(s *client.Session, source pg.Upstream) error {
	there, _ := bindir.LeadingNumber(s.Conn.ParameterStatus("server_version"))
	if there == 0 || p.cfg.Version == 0 || there == p.cfg.Version/10000 {
		return nil
	}
	return p.otherVersion(source, strconv.Itoa(there))
}

// olderVersionError returns a version mismatch error if the server rejected the connection because
// of an unrecognized session setting, which indicates an older version. Otherwise it returns nil.
func (p *Client) olderVersionError(refusal error, source pg.Upstream) error {
	if client.SQLState(refusal) != client.UndefinedObject {
		return nil
	}
	return p.otherVersion(source, "an older version")
}

func (p *Client) otherVersion(source pg.Upstream, there string) error {
	return &pg.FaultError{
		Kind: pg.ErrUnsupported, Path: p.cfg.BinDir, Address: source.Address(),
		Err:    fmt.Errorf("the binaries in %s are PostgreSQL %d, but the server at %s runs %s", p.cfg.BinDir, p.cfg.Version/10000, source.Address(), there),
		Remedy: "install the cluster's PostgreSQL version, and make sure that Config.BinDir selects it",
	}
}

// sourceKeepalives make a tool fail about 20 s after its source's host has stopped responding. A
// tool that only receives would otherwise wait for hours. A shorter time would let a brief network
// outage destroy a long copy.
const sourceKeepalives = "keepalives_idle=5 keepalives_interval=3 keepalives_count=5 tcp_user_timeout=20000"

// Conninfo returns the libpq connection string with which a tool copies from source.
func (p *Client) Conninfo(source pg.Upstream) string {
	return fmt.Sprintf("host=%s port=%d user=%s passfile=%s %s connect_timeout=%d %s application_name='pghad copy'",
		pgquote.Conninfo(source.Host), source.Port, pgquote.Conninfo(p.cfg.User), pgquote.Conninfo(p.cfg.Passfile),
		p.cfg.TLS, max(2, int(p.cfg.ConnectTimeout.Seconds())), sourceKeepalives)
}

// RewindConninfo is like Conninfo, for pg_rewind. The session settings disable JIT, because the planner
// overestimates the cost of pg_rewind's file list query, and compiling that query takes about twenty
// times as long as running it. pg_rewind sets a safe search path itself, after the login.
func (p *Client) RewindConninfo(source pg.Upstream) string {
	return p.Conninfo(source) + " dbname=" + pgquote.Conninfo(p.cfg.Database) + " options=" + pgquote.Conninfo(client.Options(p.settings()))
}

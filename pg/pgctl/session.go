package pgctl

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/client"
	"github.com/pghad/pghad/pg/pgctl/internal/conf"
	"github.com/pghad/pghad/pg/pgctl/internal/process"
)

// sessions are the controller's connections to the local server.
type sessions struct {
	*base
	settings *settingsRecord
	server   *server
	kept     keptSession // of the superuser
	watch    keptSession // of MonitorUser, for Status; unused without one
	keeper   keptSession // for the slots, which may be long at work
	probes   probes
	unwatch  *postmaster // a server that does not admit MonitorUser; guarded by mu
}

// connect opens a new session on the local server, as superuser over the unix
// socket.
func (s *sessions) connect(ctx context.Context) (*client.Session, error) {
	return s.connectAs(ctx, s.cfg.Superuser)
}

func (s *sessions) connectAs(ctx context.Context, user string) (*client.Session, error) {
	return s.connectTo(ctx, user, s.cfg.Database)
}

func (s *sessions) connectTo(ctx context.Context, user, database string) (*client.Session, error) {
	conn, err := s.dial(ctx, user, database, client.SettingsOf(s.cfg.version, user == s.cfg.Superuser))
	if err != nil {
		return nil, err
	}
	return &client.Session{Conn: conn}, nil
}

// stream opens a connection that speaks the replication protocol, too.
func (s *sessions) stream(ctx context.Context) (*pgconn.PgConn, error) {
	settings := client.SettingsOf(s.cfg.version, true)
	settings["replication"] = "database"
	return s.dial(ctx, s.cfg.Superuser, s.cfg.Database, settings)
}

func (s *sessions) dial(ctx context.Context, user, database string, settings map[string]string) (*pgconn.PgConn, error) {
	ctx, cancel := timectx.With(ctx, s.clock, s.cfg.ConnectTimeout, "connection to the local PostgreSQL")
	defer cancel()
	conn, err := client.Dial(ctx, client.Address{Host: s.cfg.SocketDir, Port: s.cfg.Port, User: user, Database: database}, settings)
	if err != nil {
		return nil, s.localFault(err)
	}
	return conn, nil
}

// localFault says why the local server does not admit the controller.
func (s *sessions) localFault(err error) error {
	if client.SQLState(err) != client.NotAdmitted {
		return err
	}
	return &pg.FaultError{
		Kind: pg.ErrRefused, Path: s.dataPath(conf.HBAFile), Err: err,
		Remedy: "it runs with other files than the controller writes: stop it and have the controller start it",
	}
}

// checkpoint makes the server write a checkpoint, and waits for it.
func (s *sessions) checkpoint(ctx context.Context) error {
	if _, err := s.server.mustRun(); err != nil {
		return fmt.Errorf("checkpoint: %w", err)
	}
	session, err := s.connect(ctx)
	if err != nil {
		return fmt.Errorf("checkpoint: %w", err)
	}
	defer session.Close()
	if err := session.Exec(ctx, "CHECKPOINT"); err != nil {
		return fmt.Errorf("checkpoint: %w", err)
	}
	return nil
}

// withProbe runs work on a session that has shown the current settings, or on a new
// one: which settings that shows is for work to judge. pg.ErrNotRunning without a server.
func (s *sessions) withProbe(ctx context.Context, what string, work func(*probe) error) error {
	if _, err := s.server.mustRun(); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	p := s.probes.take()
	if p == nil || !s.stillProves(p, probeFor) {
		next, err := s.newProbe(ctx)
		switch {
		case err == nil:
			if p != nil {
				p.Close()
			}
			p = next
		case p != nil && client.SQLState(err) == client.TooManyConnections && s.stillProves(p, math.MaxInt64):
			// The server lives, and has no room: the session that there is will do.
		default:
			if p != nil {
				p.Close()
			}
			return fmt.Errorf("%s: %w", what, err)
		}
	}
	if err := work(p); err != nil {
		p.Close()
		return err
	}
	s.probes.leave(p)
	return nil
}

// stillProves reports whether a probe that is no older than that can be asked again.
func (s *sessions) stillProves(p *probe, limit time.Duration) bool {
	return p.server == s.server.running() && p.shown == s.settings.current().Shown() &&
		s.clock.Now().Sub(p.opened) < limit && !p.Conn.IsClosed()
}

func (s *sessions) newProbe(ctx context.Context) (*probe, error) {
	p := &probe{server: s.server.running(), opened: s.clock.Now()}
	var err error
	if p.Session, err = s.connect(ctx); err != nil {
		return nil, err
	}
	row, err := p.Row(ctx, "SELECT current_setting('"+conf.RevisionParameter+"', true)")
	if err != nil {
		p.Close()
		return nil, err
	}
	p.shown = row[0]
	return p, nil
}

// withKept runs work on the superuser's kept session.
func (s *sessions) withKept(ctx context.Context, work func(*client.Session) error) error {
	return s.with(ctx, &s.kept, work)
}

// withWatch runs work on the kept session of Config.MonitorUser. While the server
// does not admit that role, or has not granted it what Status reads, it is the
// superuser's: a server that is well must not look as if it were not.
func (s *sessions) withWatch(ctx context.Context, work func(*client.Session) error) error {
	if s.watch.user == "" {
		return s.withKept(ctx, work)
	}
	server := s.server.running()
	if s.unwatched(server) {
		return s.withKept(ctx, work)
	}
	err := s.with(ctx, &s.watch, work)
	_, unconnected := errors.AsType[*pgconn.ConnectError](err)
	switch state := client.SQLState(err); {
	case state == client.TooManyConnections: // some are reserved for superusers
		return s.withKept(ctx, work)
	case state == client.NotAdmitted, state == client.NotGranted:
	case unconnected && isRefusal(err): // a setting of the role, or a login trigger that fails
	default:
		return err
	}
	s.mu.Lock()
	s.unwatch = server
	s.mu.Unlock()
	s.log.Warn("monitoring role not usable, using the superuser: run the statements of MonitoringRole",
		"role", s.watch.user, "error", err.Error())
	return s.withKept(ctx, work)
}

// unwatched reports whether a server has turned the monitoring role down.
func (s *sessions) unwatched(server *postmaster) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return server != nil && s.unwatch == server
}

// with runs work on a kept session.
func (s *sessions) with(ctx context.Context, kept *keptSession, work func(*client.Session) error) error {
	select {
	case kept.turn <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	defer func() { <-kept.turn }()
	if s.lifetime.Err() != nil {
		return process.ErrClosed
	}
	server := s.server.running()
	if kept.session != nil && (kept.server != server || kept.session.Conn.IsClosed()) {
		kept.drop()
	}
	if kept.session == nil {
		session, err := s.connectAs(ctx, kept.user)
		if err != nil {
			return err
		}
		if _, err := session.Conn.Prepare(ctx, statusStatement, fmt.Sprintf(statusQuery, overriddenQuery()), nil); err != nil {
			session.Close()
			return client.WithCause(ctx, err)
		}
		kept.session, kept.server = session, server
	}
	err := work(kept.session)
	if err != nil {
		kept.drop()
	}
	return err
}

// keptSession is a session that is kept from one question to the next, opened when
// needed and dropped at the first error. Status asks in one round trip on it.
type keptSession struct {
	user    string
	turn    chan struct{} // holds a token while the session is used
	session *client.Session
	server  *postmaster // whose it is
}

func newKeptSession(user string) keptSession {
	return keptSession{user: user, turn: make(chan struct{}, 1)}
}

// drop needs the turn.
func (k *keptSession) drop() {
	if k.session != nil {
		k.session.Close()
		k.session = nil
	}
}

func (k *keptSession) close() {
	k.turn <- struct{}{}
	k.drop()
	<-k.turn
}

// probe is a session that shows what the postmaster has read: new sessions are its
// children. A session that is older than a reload reads the files itself, perhaps before
// the postmaster does, and shows nothing by that. So what counts is its first answer.
type probe struct {
	*client.Session
	server *postmaster // whose it is
	opened time.Time   // by the controller's clock
	shown  string      // the revision of the settings in its first answer
}

// probeFor is how long a probe is asked again. That new sessions are given at all is
// then seen, too.
const probeFor = 10 * time.Second

// probes keeps a probe from one question to the next: a new session costs both
// sides far more than what is asked. A question that finds none opens one.
type probes struct {
	mu   sync.Mutex // guards kept
	kept *probe
}

// leave keeps p, which may be nil, instead of the one before.
func (k *probes) leave(p *probe) {
	k.mu.Lock()
	p, k.kept = k.kept, p
	k.mu.Unlock()
	if p != nil {
		p.Close()
	}
}

func (k *probes) take() *probe {
	k.mu.Lock()
	defer k.mu.Unlock()
	p := k.kept
	k.kept = nil
	return p
}

package pgctl

import (
	"context"
	"errors"
	"fmt"

	"github.com/pghad/pghad/internal/pgquote"
	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/pg"
)

// This file keeps a server manageable while Config.Database is missing, for example because an
// administrator is restoring a dump of it.

// substituteQuery selects a database for the controller's sessions. A session in a template blocks
// CREATE DATABASE and is blocked by it, so templates come last.
const substituteQuery = `SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2 ORDER BY datistemplate, oid LIMIT 1`

// dialAnyDatabase connects to Config.Database, or to another database if that one does not exist or
// accepts no connections. The caller should not keep a substitute session, because it would block
// DROP DATABASE.
func (s *sessions) dialAnyDatabase(ctx context.Context, l login) (*client.Session, error) {
	conn, refusal := s.dial(ctx, l, s.cfg.Database)
	if refusal == nil {
		return &client.Session{Conn: conn}, nil
	}
	// Commits that cannot be canceled may fill even the superusers' slots, and only the controller can
	// release them. A replication connection can run SQL too, and takes a slot of the walsenders.
	if client.SQLState(refusal) == client.TooManyConnections && l.user == s.cfg.Superuser && s.mayHoldCommits() {
		replication := l
		replication.settings = conf.Overlay(l.settings, map[string]string{"replication": "database"})
		conn, err := s.dial(ctx, replication, s.cfg.Database)
		if err == nil {
			return &client.Session{Conn: conn, Substitute: true}, nil
		}
	}
	if state := client.SQLState(refusal); state != client.UndefinedDatabase && state != client.NotInPrerequisiteState {
		return nil, refusal
	}
	s.mu.Lock()
	database := s.substitute
	s.mu.Unlock()
	var err error
	if database == "" {
		database, err = s.findSubstitute(ctx)
	}
	if err == nil {
		conn, err = s.dial(ctx, l, database)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.substitute = database
	if err != nil {
		s.substitute = ""
		return nil, errors.Join(refusal, err)
	}
	return &client.Session{Conn: conn, Substitute: true}, nil
}

// mayHoldCommits reports whether the server may be a primary with the commit module.
func (s *sessions) mayHoldCommits() bool {
	return s.wantsModule.Load() && !s.server.filesShowStandby()
}

func (s *sessions) findSubstitute(ctx context.Context) (string, error) {
	session, err := s.connectTo(ctx, s.cfg.Superuser, "template1")
	if err != nil {
		return "", err
	}
	defer session.Close()
	row, err := session.Row(ctx, substituteQuery)
	if err != nil {
		return "", err
	}
	return row[0], nil
}

// restoreDatabase creates Config.Database again, in a substitute session on a primary. It does so
// only while client access is closed, because commits may then depend on a rewind, which needs the
// database. Otherwise it reports the problem and leaves the name to the administrator.
func (r *replicationRole) restoreDatabase(ctx context.Context, s *client.Session) error {
	name := pgquote.Identifier(r.cfg.Database)
	rows, err := s.Rows(ctx, "SELECT datallowconn AND datconnlimit <> -2 FROM pg_database WHERE datname ="+client.QuoteLiteral(r.cfg.Database))
	switch {
	case err != nil:
		return err
	case len(rows) > 0 && rows[0][0] == "t": // The server only lacks a free slot.
		return nil
	case len(rows) > 0:
		return r.databaseFault("accepts no connections", "run ALTER DATABASE "+name+" ALLOW_CONNECTIONS true on the primary, or drop the database and create it again")
	case r.settings.current().GateOpen || r.cfg.UnmanagedRole:
		return r.databaseFault("does not exist", "run CREATE DATABASE "+name+" on the primary")
	}
	r.log.Warn("creating a missing database because the other servers connect to it", "database", r.cfg.Database)
	return r.cfg.effects.Run("create database", func() error { return s.Exec(ctx, "CREATE DATABASE "+name+" TEMPLATE template0") })
}

func (r *replicationRole) databaseFault(problem, remedy string) error {
	return &pg.FaultError{
		Kind: pg.ErrReplicationRole, Remedy: remedy,
		Err: fmt.Errorf("database %s %s, so no replica can be cloned or rewound", r.cfg.Database, problem),
	}
}

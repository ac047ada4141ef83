package pgctl

import (
	"context"
	"fmt"
	"os"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/servercheck"
	"github.com/pghad/pghad/pg"
)

// This file has the checks that use a running server while another controller manages it.

// withRunningServer calls check with a superuser session on the local server.
func withRunningServer(ctx context.Context, config Config, check func(*Controller, *client.Session) error) error {
	c, err := config.forCheck()
	if err != nil {
		return err
	}
	defer c.end()
	session, err := c.sessions.connectTo(ctx, c.cfg.Superuser, c.cfg.Database)
	if err != nil {
		return fmt.Errorf("could not connect to PostgreSQL on this node: %w", err)
	}
	defer session.Close()
	if err := c.requireOwnServer(ctx, session); err != nil {
		return err
	}
	return check(c, session)
}

// requireOwnServer returns an error unless the session's server runs on the data directory. While
// that server is down, another one on the host can take its socket.
func (c *Controller) requireOwnServer(ctx context.Context, session *client.Session) error {
	ctx, cancel := c.withStatementTimeout(ctx, "data directory query")
	defer cancel()
	row, err := session.Row(ctx, "SHOW data_directory")
	if err != nil {
		return fmt.Errorf("could not identify PostgreSQL on this node: %w", err)
	}
	own, err := os.Stat(c.cfg.DataDir)
	if err != nil {
		return fmt.Errorf("could not identify PostgreSQL on this node: %w", err)
	}
	if used, err := os.Stat(row[0]); err != nil || !os.SameFile(own, used) {
		return fmt.Errorf("%w: socket %s belongs to a server whose data directory is %s, not %s",
			pg.ErrNotRunning, c.cfg.socketPath(), row[0], c.cfg.DataDir)
	}
	return nil
}

// CheckPassword implements servercheck.Inspector.
func (i inspector) CheckPassword(ctx context.Context, role, password string) error {
	return withRunningServer(ctx, i.config, func(c *Controller, session *client.Session) error {
		ctx, cancel := c.withStatementTimeout(ctx, "password check")
		defer cancel()
		rows, err := session.Rows(ctx, "SELECT rolpassword, rolpassword LIKE 'SCRAM%' FROM pg_authid WHERE rolname ="+client.QuoteLiteral(role))
		if err != nil {
			return err
		}
		if len(rows) == 0 {
			return pg.ErrPassword
		}
		verifier := rows[0][0]
		isSCRAM := rows[0][1] == "t"
		if isSCRAM && !client.IsVerifierOf(verifier, password) {
			return pg.ErrPassword
		}
		return nil
	})
}

// CheckArchive implements servercheck.Inspector.
func (i inspector) CheckArchive(ctx context.Context) (segment string, err error) {
	err = withRunningServer(ctx, i.config, func(c *Controller, session *client.Session) error {
		segment, err = c.archiver.Check(ctx, session, c.statePath(logName))
		return err
	})
	return segment, err
}

// RepairArchiveTimelines implements servercheck.Inspector.
func (i inspector) RepairArchiveTimelines(ctx context.Context, segment string) ([]pg.Timeline, error) {
	c, err := i.config.forCheck()
	if err != nil {
		return nil, err
	}
	defer c.end()
	return c.archiver.RepairTimelines(ctx, segment)
}

// SurveyArchive implements servercheck.Inspector.
func (i inspector) SurveyArchive(ctx context.Context, position pg.Position) (servercheck.ArchiveSurvey, error) {
	c, err := i.config.forCheck()
	if err != nil {
		return servercheck.ArchiveSurvey{}, err
	}
	defer c.end()
	return c.archiver.Survey(ctx, position)
}

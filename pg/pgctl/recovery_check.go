package pgctl

import (
	"context"
	"errors"
	"fmt"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/peer"
	"github.com/pghad/pghad/pg/pgctl/internal/walserver"
)

// RecoveryEnd implements pg.Controller.
func (c *Controller) RecoveryEnd(ctx context.Context) (pg.Position, error) {
	end, err := datadir.CrashRecoveryEnd(ctx, c.cfg.DataDir)
	if err != nil {
		return pg.Position{}, fmt.Errorf("could not find the end of the WAL in %s: %w", c.cfg.DataDir, err)
	}
	return end, nil
}

// standbyEndQuery reports whether a server is a standby whose flush position is final. The receive
// position is null until the startup process has replayed all local WAL and requested a stream, and
// pg_stat_wal_receiver has a row only while the WAL receiver is connected or, since PostgreSQL 19,
// connecting.
const standbyEndQuery = `SELECT pg_is_in_recovery(), pg_last_wal_receive_lsn() IS NOT NULL, EXISTS (SELECT FROM pg_stat_wal_receiver)`

// StandbyEnd implements pg.Controller.
func (c *Controller) StandbyEnd(ctx context.Context, up pg.Upstream) (pg.Position, error) {
	session, remote, err := c.peers.OpenReplication(ctx, up)
	if err != nil {
		return pg.Position{}, err
	}
	defer session.Close()
	if err := c.data.checkSystemID(remote.SystemID, up.Address()); err != nil {
		return pg.Position{}, err
	}
	if err := checkPositionIsFinal(ctx, session); err != nil {
		return pg.Position{}, err
	}
	// Query the position again, because the first value was read at connection time, before it was
	// known to be final.
	if err := peer.IdentifySystem(ctx, session, &remote); err != nil {
		return pg.Position{}, err
	}
	return pg.Position{Timeline: remote.Lineage.Timeline, LSN: remote.Flushed}, nil
}

func checkPositionIsFinal(ctx context.Context, session *client.Session) error {
	if session.Conn.ParameterStatus(walserver.Parameter) != "" {
		row, err := session.Row(ctx, "SHOW "+walserver.Receiving)
		if err == nil && row[0] != "off" {
			err = errors.New("the witness is still connected to an upstream")
		}
		return err
	}
	switch row, err := session.Row(ctx, standbyEndQuery); {
	case err != nil:
		return err
	case row[0] != "t":
		return errors.New("the server is not a standby")
	case row[1] != "t":
		return errors.New("the standby has not requested WAL since it started")
	case row[2] == "t":
		return errors.New("the standby is still connected to an upstream")
	}
	return nil
}

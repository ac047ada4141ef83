package peer

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/diagnose"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

// This file has the checks that tell whether this node could follow another server.

// TryRoles tests the login of a standby and, if rewind is true, that of pg_rewind.
func (p *Client) TryRoles(ctx context.Context, up pg.Upstream, rewind bool) error {
	if err := p.TryReplication(ctx, up); err != nil {
		return fmt.Errorf("could not connect to %s as a standby: %w", up.Address(), err)
	}
	if !rewind {
		return nil
	}
	checkGrants := func(ctx context.Context, s *client.Session) error {
		missing, err := MissingFunctions(ctx, s, client.QuoteLiteral(p.cfg.User))
		if err == nil && len(missing) > 0 {
			err = errors.New("replication role lacks EXECUTE on " + strings.Join(missing, ", "))
		}
		return err
	}
	if err := p.trySQL(up, func() error { return p.Query(ctx, up, Regular, checkGrants) }); err != nil {
		return fmt.Errorf("could not connect to %s for a rewind: %w", up.Address(), err)
	}
	return p.Passwords.checkCurrent(up)
}

// TryReplication opens and closes a physical replication connection.
func (p *Client) TryReplication(ctx context.Context, up pg.Upstream) error {
	return p.Query(ctx, up, Physical, func(ctx context.Context, s *client.Session) error {
		return IdentifySystem(ctx, s, new(pg.Remote))
	})
}

// Query calls a function that runs short queries on a new connection.
func (p *Client) Query(ctx context.Context, up pg.Upstream, kind Kind, ask func(context.Context, *client.Session) error) error {
	s, err := p.Dial(ctx, up, kind, "")
	if err != nil {
		return err
	}
	defer s.Close()
	ctx, cancel := p.WithStatementTimeout(ctx, "query on "+up.Address())
	defer cancel()
	return ask(ctx, s)
}

// CheckStream checks that the upstream has the WAL, the history files and the slot that a standby at
// the given position will request.
func (p *Client) CheckStream(ctx context.Context, up pg.Upstream, own pg.Position) error {
	w, err := p.OpenWAL(ctx, up)
	if err != nil {
		return err
	}
	s := w.Session
	remote := w.Remote
	defer s.Close()
	ctx, cancel := p.WithStatementTimeout(ctx, "check for required WAL")
	defer cancel()
	if err := p.checkHistories(ctx, s, up, max(2, own.Timeline), remote.Lineage.Timeline); err != nil {
		return err
	}
	var missing string
	if p.cfg.PhysicalOnly {
		missing, err = w.firstMissingSegment(ctx, own.LSN)
	} else {
		missing, err = diagnose.FirstMissingWAL(ctx, s, w.Geometry, map[string]bool{}, own.LSN, remote.Flushed)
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
	if p.cfg.PhysicalOnly {
		return nil // The stream itself reports a problem with the slot.
	}
	return diagnose.SlotIsFree(ctx, s, up.Slot)
}

// checkHistories checks that the upstream has every history file that this standby will request
// before it streams. A standby requests all the history files that it does not have locally.
func (p *Client) checkHistories(ctx context.Context, s *client.Session, up pg.Upstream, from, to pg.Timeline) error {
	for timeline := from; timeline <= to; timeline++ {
		there, err := host.Exists(filepath.Join(p.cfg.WALDir, wal.HistoryName(timeline)))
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
func (p *Client) checkSameWAL(ctx context.Context, w *WAL, own pg.Position) error {
	f, err := datadir.Fingerprint(p.cfg.WALDir, own)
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

// ProtectsCommits reports whether another server has loaded the commit module.
func (p *Client) ProtectsCommits(ctx context.Context, up pg.Upstream) (bool, error) {
	ctx, cancel := p.WithStatementTimeout(ctx, "query the commit module of "+up.Address())
	defer cancel()
	s, _, err := p.OpenReplication(ctx, up)
	if err != nil {
		return false, err
	}
	defer s.Close()
	_, err = s.Row(ctx, "SHOW pghad_hold.active")
	if client.SQLState(err) == client.UndefinedObject {
		return false, nil
	}
	return err == nil, err
}

// TestTransfer checks that the network delivers large responses from another server.
func (p *Client) TestTransfer(ctx context.Context, up pg.Upstream) error {
	err := p.Query(ctx, up, Physical, func(ctx context.Context, s *client.Session) error {
		var remote pg.Remote
		if err := IdentifySystem(ctx, s, &remote); err != nil {
			return err
		}
		if _, err := FetchHistory(ctx, s, up.Address(), remote.Lineage.Timeline); err != nil {
			return err
		}
		_, err := s.Rows(ctx, "SHOW ALL")
		return err
	})
	if err != nil {
		return fmt.Errorf("could not transfer data from %s: %w", up.Address(), err)
	}
	return nil
}

// RewindFunctions are the functions that pg_rewind calls on its source, as listed in its
// documentation, and those that Identify calls.
var RewindFunctions = []string{
	"pg_ls_dir(text, boolean, boolean)",
	"pg_stat_file(text, boolean)",
	"pg_read_binary_file(text)",
	"pg_read_binary_file(text, bigint, bigint, boolean)", //nolint:dupword // offset and length
	"pg_control_checkpoint()",
}

// MissingFunctions returns the RewindFunctions that a role is not allowed to execute. The role must
// be a quoted literal.
func MissingFunctions(ctx context.Context, s *client.Session, role string) ([]string, error) {
	var list []string
	for _, function := range RewindFunctions {
		list = append(list, client.QuoteLiteral(function))
	}
	rows, err := s.Rows(ctx, "SELECT f FROM unnest(ARRAY["+strings.Join(list, ",")+"]) f WHERE NOT has_function_privilege("+role+", 'pg_catalog.' || f, 'EXECUTE')")
	var missing []string
	for _, row := range rows {
		missing = append(missing, row[0])
	}
	return missing, err
}

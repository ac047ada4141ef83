package slots

import (
	"context"
	"errors"
	"fmt"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/pg"
)

// row is a row of pg_replication_slots.
type row struct {
	physical, active bool
	restartLSN       pg.LSN // restart_lsn; zero if the slot retains no WAL
	limit            pg.LSN // the furthest LSN that the slot can be advanced to
	lost             bool   // its WAL was removed; newer versions refuse to use it
	synced           bool   // synchronized from the primary, for use after a promotion
	blocksSync       bool   // a failover slot on a standby that was not synchronized
	holdsXmin        bool   // it holds an xmin from hot_standby_feedback
	standby          bool   // the server is a standby
}

func read(ctx context.Context, s *client.Session) (map[string]row, error) {
	found, err := s.Rows(ctx, query)
	if err != nil {
		return nil, err
	}
	existing := make(map[string]row, len(found))
	for _, column := range found {
		restartLSN, errRestart := pg.ParseLSN(column[3])
		limit, errLimit := pg.ParseLSN(column[4])
		if err := errors.Join(errRestart, errLimit); err != nil {
			return nil, fmt.Errorf("replication slot %s: %w", column[0], err)
		}
		existing[column[0]] = row{
			physical: column[1] == "physical", active: column[2] == "t", restartLSN: restartLSN, limit: limit, lost: column[5] == "lost",
			synced: column[6] == "true", blocksSync: column[7] == "t", holdsXmin: column[8] == "t", standby: column[9] == "t",
		}
	}
	return existing, nil
}

const query = `SELECT slot_name, slot_type, active, coalesce(restart_lsn, '0/0'),
 CASE WHEN r.recovery THEN coalesce(pg_last_wal_replay_lsn(), '0/0') ELSE pg_current_wal_flush_lsn() END,
 coalesce(wal_status, ''), coalesce(to_jsonb(s) ->> 'synced', 'false'),
 r.recovery AND to_jsonb(s) ->> 'failover' = 'true' AND to_jsonb(s) ->> 'synced' = 'false',
 xmin IS NOT NULL OR catalog_xmin IS NOT NULL, r.recovery
 FROM pg_replication_slots s, (SELECT pg_is_in_recovery() AS recovery) r`

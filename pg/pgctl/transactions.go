package pgctl

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/postgres/client"
)

// Connect opens a superuser session on a database, or on Config.Database if the name is empty. The
// session ignores the settings of roles and databases, and its commits do not wait for standbys.
//
// Connect waits while the backends of closed sessions have not exited: two in the same database, or
// four in all. A caller that retries after a timeout therefore cannot use up the connection slots.
func (c *Controller) Connect(ctx context.Context, database string) (*pgconn.PgConn, error) {
	return c.sessions.dial(ctx, c.sessions.loginAs(c.cfg.Superuser, "Connect"), cmp.Or(database, c.cfg.Database))
}

// oldestTransactionQuery returns the age of the oldest client transaction in microseconds, or no
// row if there is none.
const oldestTransactionQuery = `SELECT (extract(epoch FROM clock_timestamp() - xact_start) * 1e6)::bigint
 FROM pg_stat_get_activity(NULL)
 WHERE backend_type = 'client backend' AND application_name <> 'pghad' AND xact_start IS NOT NULL
 ORDER BY xact_start LIMIT 1`

// OldestTransaction implements pg.Controller.
func (c *Controller) OldestTransaction(ctx context.Context) (age time.Duration, open bool, err error) {
	if c.server.running() == nil {
		return 0, false, nil
	}
	var micros int64
	err = c.sessions.withSuperuser(ctx, func(session *client.Session) error {
		rows, err := session.Rows(ctx, oldestTransactionQuery)
		open = len(rows) > 0
		if open {
			micros, err = strconv.ParseInt(rows[0][0], 10, 64)
		}
		return err
	})
	if err != nil {
		return 0, false, fmt.Errorf("could not check for open transactions: %w", err)
	}
	return time.Duration(micros) * time.Microsecond, open, nil
}

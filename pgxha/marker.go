package pgxha

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
)

// marker identifies a transaction by a row in pghad.commit_markers. Each connection has its own row,
// and each transaction stores the next sequence number in it just before COMMIT. The row therefore
// shows whether the transaction has committed, on any server and on any timeline. The statement comes
// last because it takes a snapshot, which must not precede the application's LOCK TABLE.
//
// The answer is reliable for these reasons:
//
//   - The resolution updates the row. If the transaction has locked the row first, the resolution
//     waits until the transaction has ended, even if COMMIT is delayed.
//   - A transaction cannot commit if the resolution comes first. Either COMMIT is sent only after the
//     row is locked (record), or it follows a statement that fails once another session has updated
//     the row (commitPipelined).
//   - The resolution is a write and waits for the synchronous standbys. Once it is acknowledged, no
//     failover can remove the first attempt from the history or add it.
//   - A connection is closed after an unanswered commit, so its row never advances further.
//   - The row is committed before its first use, and the resolution never inserts it. A missing row
//     yields "unknown", so deleting rows at any time cannot cause a wrong answer.
type marker struct {
	id  string
	seq int64
}

// markerRow is a connection's row, with the marker of its current transaction. The zero value stands
// for a read-only transaction.
type markerRow struct {
	marker

	created time.Time
	// The session authorization, the role setting and the resulting user with which the row was created.
	user, role, currentUser string

	version  string // the row's xmin, or "" if the connection no longer uses commitPipelined
	prepared bool   // the session has the statements of commitPipelined
}

const (
	markerKey = "pghad_marker" // in PgConn.CustomData
	// markerLifetime is the time after which a connection switches to a new row. It is much shorter
	// than the day for which pruneSQL retains rows.
	markerLifetime = time.Hour

	// beginDurable overrides the session's defaults for the package's own writes.
	beginDurable = "BEGIN ISOLATION LEVEL READ COMMITTED, READ WRITE; SET LOCAL synchronous_commit = on; "

	createSQL = beginDurable + `CREATE SCHEMA IF NOT EXISTS pghad;
CREATE TABLE IF NOT EXISTS pghad.commit_markers (
  id text PRIMARY KEY, seq bigint NOT NULL, created timestamptz NOT NULL DEFAULT now()
) WITH (fillfactor = 20); `

	// pruneSQL deletes the expired rows among the 50 that follow a new ID, wrapping around. The IDs
	// are random, so about 2% of a large table has expired at any time. A search by age would need a
	// second index, which existing tables lack and the application's role may be unable to create.
	// The arrays keep the planner from joining against a scan of the table.
	pruneSQL = `WITH following AS (
  (SELECT id, created FROM pghad.commit_markers WHERE id > '%[1]s' ORDER BY id LIMIT 50) UNION ALL
  (SELECT id, created FROM pghad.commit_markers WHERE id < '%[1]s' ORDER BY id LIMIT 50) LIMIT 50
), expired AS (
  SELECT id FROM pghad.commit_markers
  WHERE id = ANY (ARRAY(SELECT id FROM following WHERE created < now() - interval '1 day')) FOR UPDATE SKIP LOCKED
)
DELETE FROM pghad.commit_markers WHERE id = ANY (ARRAY(SELECT id FROM expired)); `

	registerSQL = beginDurable + pruneSQL +
		`INSERT INTO pghad.commit_markers (id, seq) VALUES ('%[1]s', 0) RETURNING current_setting('role'), current_user, xmin; `

	// The first line fails, without aborting the transaction, if the application has made it read-only.
	// The application may also have switched to a role that cannot access the table. An UPDATE would
	// scan the table, and its predicate lock would make unrelated serializable transactions conflict.
	recordSQL = `SAVEPOINT pghad; SET TRANSACTION READ WRITE; RELEASE pghad;
SHOW role; %s
INSERT INTO pghad.commit_markers (id, seq) VALUES ('%s', %d) ON CONFLICT (id) DO UPDATE SET seq = excluded.seq`
	hasWrittenSQL = "SELECT pg_catalog.txid_current_if_assigned() IS NOT NULL"

	resolveSQL = beginDurable + "UPDATE pghad.commit_markers SET seq = seq WHERE id = '%s' RETURNING seq; "
	visibleSQL = "SELECT EXISTS (SELECT FROM pghad.commit_markers WHERE id = $1 AND seq >= $2)"
)

var errReadOnly = errors.New("the transaction is read-only")

// nextMarker returns the marker for the next transaction on conn. It creates the connection's row,
// and the table, if necessary.
func nextMarker(ctx context.Context, conn *pgx.Conn) (*markerRow, error) {
	data := conn.PgConn().CustomData()
	m, ok := data[markerKey].(*markerRow)
	if !ok || time.Since(m.created) > markerLifetime {
		id := rand.Text()
		row, err := register(ctx, conn, id)
		if err == nil && row == nil {
			err = errors.New("a trigger or rule has suppressed the row")
		}
		if err != nil {
			return nil, fmt.Errorf("pgxha: could not create a row in pghad.commit_markers: %w", err)
		}
		m = &markerRow{
			id:          id,
			created:     time.Now(),
			user:        sessionUser(conn),
			role:        row[0],
			currentUser: row[1],
			version:     row[2],
		}
		data[markerKey] = m
	}
	m.seq++
	return m, nil
}

// register commits a new row, and returns the result of registerSQL.
func register(ctx context.Context, conn *pgx.Conn, id string) (row []string, err error) {
	insert := fmt.Sprintf(registerSQL, id)
	if row, err = commit(ctx, conn, insert); !tableMissing(err) {
		return row, err
	}
	// IF NOT EXISTS fails if another session creates the object concurrently, so the error matters
	// only if the table is still missing.
	_, creation := commit(ctx, conn, "ROLLBACK; "+createSQL)
	if conn.IsClosed() {
		return nil, creation
	} else if conn.PgConn().TxStatus() != 'I' {
		insert = "ROLLBACK; " + insert
	}
	if row, err = commit(ctx, conn, insert); tableMissing(err) {
		return nil, cmp.Or(creation, err)
	}
	return row, err
}

func tableMissing(err error) bool {
	code := sqlState(err)
	return code == undefinedTable || code == undefinedSchema
}

// record stores m in the current transaction, and returns the statements that must precede COMMIT.
// If it returns errReadOnly, the transaction can still commit.
func (m *markerRow) record(ctx context.Context, conn *pgx.Conn) (epilogue string, err error) {
	if m.id == "" {
		return "", errReadOnly
	}
	user := sessionUser(conn)
	become := func(newUser, newRole string) (statements string) {
		if user != m.user {
			statements = "SET LOCAL SESSION AUTHORIZATION " + pgx.Identifier{newUser}.Sanitize() + "; "
		}
		return statements + "SET LOCAL role = " + pgx.Identifier{newRole}.Sanitize() + "; "
	}
	role, err := query(ctx, conn, fmt.Sprintf(recordSQL, become(m.user, m.role), m.id, m.seq))
	switch {
	case sqlState(err) == activeTransaction:
		_, err = query(ctx, conn, "ROLLBACK TO pghad")
		return "", cmp.Or(err, errReadOnly)
	case tableMissing(err):
		// The table was dropped. Without a SQLSTATE, the attempt is repeated on a new connection.
		_ = conn.Close(ctx)
		return "", fmt.Errorf("pgxha: could not record the transaction: %s", err.Error())
	case err == nil && (user != m.user || role != m.role): // Deferred triggers must run as the application chose.
		return become(user, role), nil
	}
	return "", err
}

func sessionUser(conn *pgx.Conn) string {
	return conn.PgConn().ParameterStatus("session_authorization")
}

// query runs the statements and returns the first value that they produce.
func query(ctx context.Context, conn *pgx.Conn, statements string) (string, error) {
	results, err := conn.PgConn().Exec(ctx, statements).ReadAll()
	for _, result := range results {
		if len(result.Rows) > 0 {
			return string(result.Rows[0][0]), err
		}
	}
	return "", err
}

// committed determines whether m's transaction has committed. The answer is final.
func (m marker) committed(ctx context.Context, conn *pgx.Conn) (bool, error) {
	row, err := commit(ctx, conn, fmt.Sprintf(resolveSQL, m.id))
	if err != nil {
		return false, err
	}
	if row == nil {
		return false, ErrNoMarker
	}
	seq, err := strconv.ParseInt(row[0], 10, 64)
	return seq >= m.seq, err
}

// visible reports whether the server of conn shows m's transaction.
func (m marker) visible(ctx context.Context, conn *pgx.Conn) (found bool, err error) {
	if m.id == "" {
		return true, nil
	}
	if err = conn.QueryRow(ctx, visibleSQL, m.id, m.seq).Scan(&found); sqlState(err) == undefinedTable {
		return false, nil
	}
	return found, err
}

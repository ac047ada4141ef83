package pgxha

import (
	"cmp"
	"context"
	"errors"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
)

// pipeline lists the statements that record and commit a transaction in one round trip. The server
// skips the remaining statements after an error. SQL cannot raise an error, so a failed condition
// casts a message to an integer.
var pipeline = [...]struct{ name, sql string }{
	// This statement is not prepared, so that it also works after DEALLOCATE ALL.
	{"", "SAVEPOINT pghad"},
	stepCheck: {"pghad_check", `SELECT pg_catalog.set_config('client_min_messages', 'notice', true),
  CASE WHEN pg_catalog.current_setting('transaction_read_only') = 'on' OR current_user <> $1
  THEN 'pgxha: the role or access mode has changed; using a separate round trip' END::int`},
	// A write inside the savepoint would use a second transaction ID.
	{"pghad_release", "RELEASE pghad"},
	// A resolution may have overtaken this statement and reported a rollback, so it must fail unless
	// the row still has the version that this connection wrote. See recordSQL for why it is an INSERT.
	stepRecord: {"pghad_record", `INSERT INTO pghad.commit_markers AS m (id, seq) VALUES ($1, 0)
ON CONFLICT (id) DO UPDATE SET seq = CASE WHEN m.xmin = $2::pg_catalog.xid THEN $3::bigint ELSE 0 END
RETURNING xmin, CASE WHEN seq = 0 THEN 'pgxha: the commit marker has changed; rolling back' END::int`},
	{"pghad_commit", "COMMIT"},
}

// Indexes in pipeline.
const (
	stepCheck  = 1
	stepRecord = 3
)

var (
	errNotPipelined  = errors.New("the transaction cannot be recorded together with its commit")
	errMarkerChanged = errors.New("pgxha: the connection's row in pghad.commit_markers was changed or deleted")
)

// commitPipelined records the transaction and commits it, with the same results as commit. After
// errNotPipelined, the transaction is still open and intact.
func (m *markerRow) commitPipelined(ctx context.Context, conn *pgx.Conn) error {
	if m.version == "" {
		return errNotPipelined
	}
	parameters := [len(pipeline)][][]byte{
		stepCheck:  {[]byte(m.currentUser)},
		stepRecord: {[]byte(m.id), []byte(m.version), strconv.AppendInt(nil, m.seq, 10)},
	}
	frontend := conn.PgConn().Frontend()
	for i, step := range pipeline {
		if !m.prepared {
			frontend.SendClose(&pgproto3.Close{ObjectType: 'S', Name: step.name})
		}
		if !m.prepared || step.name == "" {
			frontend.SendParse(&pgproto3.Parse{Name: step.name, Query: step.sql})
		}
		frontend.SendBind(&pgproto3.Bind{PreparedStatement: step.name, Parameters: parameters[i]})
		frontend.SendExecute(&pgproto3.Execute{})
	}
	frontend.SendSync(&pgproto3.Sync{})
	row, completed, err := flushCommit(ctx, conn)
	if err == nil {
		m.version = row[0]
		m.prepared = true
		return nil
	}
	code := sqlState(err)
	// A failed condition of the pipeline is reported as invalid text.
	pipelineUnusable := code == invalidText || code == undefinedStatement || tableMissing(err)
	reachedCommit := completed > stepRecord
	if conn.IsClosed() || reachedCommit || !pipelineUnusable {
		return err
	}
	m.version = "" // The cause is likely to recur, and each error would be in the server's log.
	if completed == stepRecord {
		return errMarkerChanged
	}
	_, err = query(ctx, conn, "ROLLBACK TO pghad; RELEASE pghad")
	return cmp.Or(err, errNotPipelined)
}

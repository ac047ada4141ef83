package pgxha

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

const tracerKey = "pghad_tracer" // in PgConn.CustomData

var errUnconfirmed = errors.New("the server committed with a warning and may not have waited for the synchronous standbys")

// traceCommit calls finish, and reports it to the connection's tracer as pgx reports a commit.
func traceCommit(ctx context.Context, conn *pgx.Conn, finish func(context.Context, *pgx.Conn) error) error {
	data := conn.PgConn().CustomData()
	if _, cached := data[tracerKey]; !cached {
		data[tracerKey] = conn.Config().Tracer // Config copies the whole configuration.
	}
	tracer, traced := data[tracerKey].(pgx.QueryTracer)
	if traced {
		ctx = tracer.TraceQueryStart(ctx, conn, pgx.TraceQueryStartData{SQL: "commit"})
	}
	err := finish(ctx, conn)
	if end := (pgx.TraceQueryEndData{Err: err}); traced {
		if err == nil {
			end.CommandTag = pgconn.NewCommandTag("COMMIT")
		}
		tracer.TraceQueryEnd(ctx, conn, end)
	}
	return err
}

// commit sends the statements followed by COMMIT, and returns the last row that they produce. If it
// returns an error and conn is still open, the transaction has not committed and never will.
func commit(ctx context.Context, conn *pgx.Conn, statements string) (row []string, err error) {
	conn.PgConn().Frontend().Send(&pgproto3.Query{String: statements + "SET LOCAL client_min_messages = notice; COMMIT"})
	row, _, err = flushCommit(ctx, conn)
	return row, err
}

// flushCommit sends the buffered statements, which end with COMMIT. It returns the last row and the
// number of statements that completed.
//
// A cancel request ends a commit's wait for the standbys, and PostgreSQL then reports success with
// only a warning. flushCommit uses the protocol directly in order to see that warning, and because
// pgx would send such a request when ctx ends.
func flushCommit(ctx context.Context, conn *pgx.Conn) (row []string, completed int, err error) {
	pg := conn.PgConn()
	own := socketOf(conn)
	if own != nil {
		own.committing.Store(true)
	}
	stop := context.AfterFunc(ctx, func() { _ = pg.Conn().SetDeadline(time.Now()) })
	// pgx must not see the end of ctx, because its handler may be configured to send a cancel request.
	detached := context.WithoutCancel(ctx)
	err = pg.Frontend().Flush()

	var rejected error
	committed := false
	warned := false
	for ready := false; err == nil && !ready; {
		var message pgproto3.BackendMessage
		message, err = pg.ReceiveMessage(detached)
		switch message := message.(type) {
		case *pgproto3.DataRow:
			row = row[:0]
			for _, value := range message.Values {
				row = append(row, string(value))
			}
		case *pgproto3.NoticeResponse:
			warned = warned || message.SeverityUnlocalized == "WARNING"
		case *pgproto3.CommandComplete:
			committed = string(message.CommandTag) == "COMMIT"
			completed++
		case *pgproto3.ErrorResponse:
			rejected = pgconn.ErrorResponseToPgError(message)
		case *pgproto3.ReadyForQuery:
			ready = true
		}
	}
	switch {
	case err != nil:
		err = errors.Join(ctx.Err(), err)
	case rejected != nil && !committed:
		err = rejected
	case warned || !committed:
		err = errUnconfirmed
	}
	interrupted := !stop()
	// After any failure other than the server's rejection, the commit may still have been applied.
	outcomeUnknown := err != nil && !errors.Is(err, rejected)
	if interrupted || conn.IsClosed() || outcomeUnknown {
		_ = pg.Conn().SetDeadline(time.Now())
		_ = conn.Close(detached)
	} else if own != nil {
		own.committing.Store(false)
	}
	return row, completed, err
}

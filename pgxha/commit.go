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

// tracedCommit calls commit, and reports it to the connection's tracer as pgx reports its own.
func tracedCommit(ctx context.Context, conn *pgx.Conn, statements string) error {
	data := conn.PgConn().CustomData()
	if _, cached := data[tracerKey]; !cached {
		data[tracerKey] = conn.Config().Tracer // Config copies the whole configuration.
	}
	tracer, traced := data[tracerKey].(pgx.QueryTracer)
	if traced {
		ctx = tracer.TraceQueryStart(ctx, conn, pgx.TraceQueryStartData{SQL: "commit"})
	}
	_, err := commit(ctx, conn, statements)
	if end := (pgx.TraceQueryEndData{Err: err}); traced {
		if err == nil {
			end.CommandTag = pgconn.NewCommandTag("COMMIT")
		}
		tracer.TraceQueryEnd(ctx, conn, end)
	}
	return err
}

// commit sends the statements followed by COMMIT, and returns the first column of the last row that
// they produce. If it returns an error and conn is still open, the transaction has not committed
// and never will.
//
// A cancel request ends a commit's wait for the standbys, and PostgreSQL then reports success with
// only a warning. commit uses the protocol directly in order to see that warning, and because pgx
// would send such a request when ctx ends.
func commit(ctx context.Context, conn *pgx.Conn, statements string) (value string, err error) {
	pg := conn.PgConn()
	own := socketOf(conn)
	if own != nil {
		own.committing.Store(true)
	}
	stop := context.AfterFunc(ctx, func() { _ = pg.Conn().SetDeadline(time.Now()) })
	// pgx must not see the end of ctx, because its handler may be configured to send a cancel request.
	detached := context.WithoutCancel(ctx)
	pg.Frontend().Send(&pgproto3.Query{String: statements + "SET LOCAL client_min_messages = notice; COMMIT"})
	err = pg.Frontend().Flush()

	var rejected error
	committed, warned := false, false
	for ready := false; err == nil && !ready; {
		var message pgproto3.BackendMessage
		message, err = pg.ReceiveMessage(detached)
		switch message := message.(type) {
		case *pgproto3.DataRow:
			value = string(message.Values[0])
		case *pgproto3.NoticeResponse:
			warned = warned || message.SeverityUnlocalized == "WARNING"
		case *pgproto3.CommandComplete:
			committed = string(message.CommandTag) == "COMMIT"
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
	if interrupted := !stop(); interrupted || conn.IsClosed() || err != nil && !errors.Is(err, rejected) {
		_ = pg.Conn().SetDeadline(time.Now())
		_ = conn.Close(detached)
	} else if own != nil {
		own.committing.Store(false)
	}
	return value, err
}

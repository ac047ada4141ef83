package slots

import (
	"context"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pghad/pghad/internal/pgquote"
	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/pg"
)

// startStreaming acquires a physical slot as a standby would. The start argument must be a WAL
// position that the server has.
func startStreaming(ctx context.Context, conn *pgconn.PgConn, slot string, start pg.LSN) error {
	// Before version 15, the server rejects START_REPLICATION unless this command has run.
	if _, err := conn.Exec(ctx, "IDENTIFY_SYSTEM").ReadAll(); err != nil {
		return client.WithCause(ctx, err)
	}
	conn.Frontend().Send(&pgproto3.Query{String: "START_REPLICATION SLOT " + pgquote.Identifier(slot) + " PHYSICAL " + start.String()})
	if err := conn.Frontend().Flush(); err != nil {
		return client.WithCause(ctx, err)
	}
	return receiveUntil[*pgproto3.CopyBothResponse](ctx, conn)
}

// receiveUntil discards messages until one of type T arrives.
func receiveUntil[T pgproto3.BackendMessage](ctx context.Context, conn *pgconn.PgConn) error {
	for {
		message, err := conn.ReceiveMessage(ctx)
		if err != nil {
			return client.WithCause(ctx, err)
		}
		switch message := message.(type) {
		case *pgproto3.ErrorResponse:
			return pgconn.ErrorResponseToPgError(message)
		case T:
			return nil
		}
	}
}

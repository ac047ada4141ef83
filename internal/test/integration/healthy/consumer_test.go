package healthy_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pghad/pghad/internal/timectx"
)

// consumerSlot lacks the failover option, so it exists only on the server where it was created.
const consumerSlot = "changes"

// consumerLags checks that the consumer is connected, confirms changes, and is behind.
var consumerLags = returnsRow(`SELECT pid FROM pg_stat_replication JOIN pg_replication_slots ON active_pid = pid
	WHERE slot_name = '` + consumerSlot + `' AND flush_lsn < sent_lsn`)

// startConsumer starts a change data capture client that answers keepalives, but confirms a
// transaction only when the next one arrives. Its WAL sender therefore never finishes a shutdown by
// itself, and PostgreSQL does not write the shutdown checkpoint until the sender is terminated.
func (o *operation) startConsumer(ctx context.Context) error {
	primary := o.node(o.primary)
	create := steps(
		executeIn(appName, "ALTER ROLE "+appName+" REPLICATION; DROP PUBLICATION IF EXISTS changes; CREATE PUBLICATION changes FOR ALL TABLES"),
		executeIn(appName, "SELECT pg_create_logical_replication_slot('"+consumerSlot+"', 'pgoutput')"))
	if err := create(ctx, primary); err != nil {
		return err
	}
	o.onRemove(func() error {
		return o.eventually(ctx, executeIn(appName, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = '"+consumerSlot+"'"))
	})
	o.inBackground(ctx, func(ctx context.Context) {
		for timectx.Pause(ctx, pollInterval) == nil {
			_ = consume(ctx, primary) // like a real consumer, it reconnects after any error
		}
	})
	return o.eventually(ctx, consumerLags)
}

func consume(ctx context.Context, n *node) error {
	conn, err := asApplication.with("replication", "database").connect(ctx, n)
	if err != nil {
		return err
	}
	defer conn.Conn().Close() //nolint:errcheck // the server may have closed the connection
	// This query fails on a standby, which could decode from the slot on PostgreSQL 16 and later.
	if err := conn.Exec(ctx, "SELECT pg_current_wal_lsn()").Close(); err != nil {
		return err
	}
	conn.Frontend().Send(&pgproto3.Query{
		String: fmt.Sprintf("START_REPLICATION SLOT %s LOGICAL 0/0 (proto_version '1', publication_names 'changes')", consumerSlot),
	})
	s := &changeStream{conn: conn}
	for ctx.Err() == nil {
		if err := conn.Frontend().Flush(); err != nil {
			return err
		}
		if err := s.receiveFor(ctx, pollInterval); err != nil {
			return err
		}
		conn.Frontend().Send(s.status())
	}
	return ctx.Err()
}

// changeStream tracks the positions at which the last two transactions began.
type changeStream struct {
	conn             *pgconn.PgConn
	previous, latest uint64
}

func (s *changeStream) receiveFor(ctx context.Context, d time.Duration) error {
	const headerSize = 25 // of an XLogData message
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	for {
		message, err := s.conn.ReceiveMessage(ctx)
		if pgconn.Timeout(err) {
			return nil
		}
		if err != nil {
			return err
		}
		switch m := message.(type) {
		case *pgproto3.ErrorResponse:
			return pgconn.ErrorResponseToPgError(m)
		case *pgproto3.CopyData:
			if m.Data[0] == 'w' && m.Data[headerSize] == 'B' {
				s.previous = s.latest
				s.latest = binary.BigEndian.Uint64(m.Data[1:])
			}
		}
	}
}

// status returns a standby status update.
func (s *changeStream) status() *pgproto3.CopyData {
	data := []byte{'r'}
	for range 3 { // written, flushed and applied
		data = binary.BigEndian.AppendUint64(data, s.previous)
	}
	data = binary.BigEndian.AppendUint64(data, 0) // the client's clock
	return &pgproto3.CopyData{Data: append(data, 0)}
}

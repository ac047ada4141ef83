package lifecycle_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pghad/pghad/internal/timectx"
)

const consumerSlot = "cdc"

// slowConsumer is a change data capture client. It answers keepalives and reconnects, but confirms
// a transaction only when the next one arrives. A fast shutdown would wait for it indefinitely.
type slowConsumer struct {
	conninfo  string
	received  atomic.Int64 // the number of decoded messages
	lastError atomic.Value // a string

	mu     sync.Mutex // held while the consumer must not connect
	cancel func()     // ends the current connection
}

// disconnected keeps the consumer away during an action.
func (c *slowConsumer) disconnected(action func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cancel()
	action()
}

func (c *slowConsumer) run(ctx context.Context) {
	for timectx.Pause(ctx, time.Second) == nil {
		attempt, cancel := context.WithCancel(ctx)
		c.mu.Lock()
		c.cancel = cancel
		c.mu.Unlock()
		c.lastError.Store(c.stream(attempt).Error())
		cancel()
	}
}

// stream consumes the slot until the connection fails. It always returns an error.
func (c *slowConsumer) stream(ctx context.Context) error {
	conn, err := pgconn.Connect(ctx, c.conninfo)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }() // the connection may be broken
	conn.Frontend().Send(&pgproto3.Query{String: "START_REPLICATION SLOT " + consumerSlot + " LOGICAL 0/0"})
	if err := conn.Frontend().Flush(); err != nil {
		return err
	}
	var confirmed uint64 // the start of the latest transaction
	for {
		message, err := conn.ReceiveMessage(ctx)
		if err != nil {
			return err
		}
		switch message := message.(type) {
		case *pgproto3.ErrorResponse:
			return pgconn.ErrorResponseToPgError(message)
		case *pgproto3.CopyDone, *pgproto3.CommandComplete:
			return errors.New("the server ended the stream")
		case *pgproto3.CopyData:
			// XLogData has a type byte, the start and end positions and a time before the payload.
			// The last byte of a keepalive requests a reply.
			const headerSize = 1 + 3*8
			data := message.Data
			if data[0] == 'w' {
				c.received.Add(1)
				if bytes.HasPrefix(data[headerSize:], []byte("BEGIN")) {
					confirmed = binary.BigEndian.Uint64(data[1:])
				}
			} else if data[len(data)-1] == 0 {
				continue // A reply with an old position would provoke another keepalive at once.
			}
			if err := sendStandbyStatus(conn, confirmed); err != nil {
				return err
			}
		}
	}
}

// sendStandbyStatus reports a position as written, flushed and applied.
func sendStandbyStatus(conn *pgconn.PgConn, position uint64) error {
	status := []byte{'r'}
	for range 3 {
		status = binary.BigEndian.AppendUint64(status, position)
	}
	status = binary.BigEndian.AppendUint64(status, 0) // The client's time is only informational.
	status = append(status, 0)                        // No reply is requested.
	conn.Frontend().Send(&pgproto3.CopyData{Data: status})
	return conn.Frontend().Flush()
}

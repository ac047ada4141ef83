package client

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pghad/pghad/pg"
)

// StreamWAL returns a range of WAL that the server has flushed. The session must be a replication
// connection. StreamWAL never reports a position to the server, so no commit can count the
// connection as a synchronous standby.
func (s *Session) StreamWAL(ctx context.Context, timeline pg.Timeline, start, end pg.LSN) ([]byte, error) {
	if err := s.send(&pgproto3.Query{String: fmt.Sprintf("START_REPLICATION PHYSICAL %s TIMELINE %d", start, timeline)}); err != nil {
		return nil, err
	}
	var data []byte
	var failure error
	for stopped := false; ; {
		received, err := s.Conn.ReceiveMessage(ctx)
		if err != nil {
			return nil, WithCause(ctx, err)
		}
		stop := false
		switch message := received.(type) {
		case *pgproto3.CopyData:
			if _, wal, ok := ParseWALData(message); ok && !stopped {
				data = append(data, wal...)
				s.Streamed.Add(uint64(len(wal)))
				stop = pg.LSN(len(data)) >= end-start
			}
		case *pgproto3.CopyDone: // the timeline has ended
			stop = !stopped
		case *pgproto3.ErrorResponse:
			failure = pgconn.ErrorResponseToPgError(message)
		case *pgproto3.ReadyForQuery:
			if pg.LSN(len(data)) >= end-start {
				return data[:end-start], nil
			}
			if failure == nil {
				failure = fmt.Errorf("WAL stream ended before %s", end)
			}
			return nil, failure
		}
		if stop {
			stopped = true
			if err := s.send(&pgproto3.CopyDone{}); err != nil {
				return nil, err
			}
		}
	}
}

func (s *Session) send(message pgproto3.FrontendMessage) error {
	s.Conn.Frontend().Send(message)
	return s.Conn.Frontend().Flush()
}

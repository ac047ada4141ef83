package client

import (
	"encoding/binary"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pghad/pghad/pg"
)

// These functions encode and decode the messages within a physical replication stream.

// WALData returns an XLogData message. The end argument is the end of the sender's WAL.
func WALData(start, end pg.LSN, now time.Time, data []byte) *pgproto3.CopyData {
	return streamMessage('w', now, data, start, end)
}

// Keepalive returns a keepalive message of a sender whose WAL ends at the given position.
func Keepalive(end pg.LSN, now time.Time) *pgproto3.CopyData {
	return streamMessage('k', now, []byte{0}, end)
}

// FlushReport returns a standby status update that requests an answer if ping is true. It reports
// no replay position, so it never satisfies synchronous_commit = remote_apply.
func FlushReport(flushed pg.LSN, now time.Time, ping bool) *pgproto3.CopyData {
	request := []byte{0}
	if ping {
		request[0] = 1
	}
	return streamMessage('r', now, request, flushed, flushed, 0)
}

func streamMessage(kind byte, now time.Time, tail []byte, positions ...pg.LSN) *pgproto3.CopyData {
	const epoch = 946684800_000000 // timestamps count microseconds since the year 2000
	data := append(make([]byte, 0, 1+8*len(positions)+8+len(tail)), kind)
	for _, position := range positions {
		data = binary.BigEndian.AppendUint64(data, uint64(position))
	}
	data = binary.BigEndian.AppendUint64(data, uint64(now.UnixMicro()-epoch)) //nolint:gosec // the field is signed
	return &pgproto3.CopyData{Data: append(data, tail...)}
}

// ParseWALData returns the position and the WAL of an XLogData message, or false for another
// message.
func ParseWALData(message *pgproto3.CopyData) (start pg.LSN, data []byte, ok bool) {
	const headerSize = 25 // the type, two positions and a timestamp
	if len(message.Data) < headerSize || message.Data[0] != 'w' {
		return 0, nil, false
	}
	return pg.LSN(binary.BigEndian.Uint64(message.Data[1:])), message.Data[headerSize:], true
}

// RequestsReply reports whether a message is a keepalive message that asks for a status update.
func RequestsReply(message *pgproto3.CopyData) bool {
	const size = 18 // the type, a position, a timestamp and the request
	return len(message.Data) == size && message.Data[0] == 'k' && message.Data[size-1] != 0
}

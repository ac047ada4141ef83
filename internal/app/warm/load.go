package warm

import (
	"context"
	"errors"
	"fmt"
	"math/bits"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	blockTime = time.Second / 4096 // limits the rate to 32 MB a second, except for a switchover
	maxLag    = 16 << 20           // reads pause while the replica is this many bytes of WAL behind
)

// functionQuery finds the C function of pg_prewarm, which only a superuser can have created.
const functionQuery = `SET lock_timeout = '100ms';
SELECT oid FROM pg_proc WHERE proname = 'pg_prewarm' AND prosrc = 'pg_prewarm' AND prolang = 13 AND pronargs = 5`

// relationQuery returns no row for a relation that was dropped or is unlogged.
const relationQuery = `SELECT oid, pg_relation_size(oid, '%s') / current_setting('block_size')::int FROM pg_class
WHERE oid = (SELECT pg_filenode_relation(%d, %d)) AND relpersistence = 'p'`

// loader is the state of one pass.
type loader struct {
	*Warmer
	urgent         bool
	total, missing int           // blocks
	debt           time.Duration // the pause that the rate limit demands
}

// note records that some blocks are loaded or do not exist here.
func (l *loader) note(blocks int) {
	l.missing -= blocks
	l.percent.Store(int64(100 - (100*l.missing+max(1, l.total)-1)/max(1, l.total)))
}

// load loads the sorted chunks of one database. It then disconnects, so as not to block DROP DATABASE.
func (l *loader) load(ctx context.Context, database string, chunks []chunk) error {
	conn, err := l.Server(ctx, database)
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // nothing was written
	rows, err := client.Query(ctx, conn, functionQuery)
	if len(rows) == 0 {
		return errors.Join(errors.New("the extension pg_prewarm is missing in the database "+database), err)
	}
	function, err := strconv.ParseUint(rows[0][0], 10, 32)
	for len(chunks) > 0 && err == nil {
		end := 1
		for end < len(chunks) && chunks[end].file() == chunks[0].file() {
			end++
		}
		// The session survives a relation that is locked or was just truncated. The next pass tries it again.
		if failed := l.loadFile(ctx, conn, uint32(function), chunks[:end]); conn.IsClosed() || ctx.Err() != nil {
			err = failed
		}
		chunks = chunks[end:]
	}
	return err
}

func (l *loader) loadFile(ctx context.Context, conn *pgconn.PgConn, function uint32, chunks []chunk) error {
	fork := map[uint64]string{0: "main", 1: "fsm", 2: "vm"}[chunks[0][forkNumber]]
	rows, err := client.Query(ctx, conn, fmt.Sprintf(relationQuery, fork, chunks[0][tablespaceOID], chunks[0][fileNumber]))
	if err != nil {
		return err
	} else if len(rows) == 0 {
		l.note(count(chunks))
		return nil
	}
	size, _ := strconv.ParseUint(rows[0][1], 10, 64) // A relation that has just been dropped has no size.
	for _, c := range chunks {
		began := time.Now()
		for first, mask := c[chunkNumber]*chunkBlocks, c[blockMask]; mask != 0; {
			gap := bits.TrailingZeros64(mask)
			run := bits.TrailingZeros64(^(mask >> gap))
			first += uint64(gap)                                  //nolint:gosec // at most 64
			if end := min(first+uint64(run), size); first < end { //nolint:gosec // as above
				if err := call(ctx, conn, function, rows[0][0], "buffer", fork, strconv.FormatUint(first, 10), strconv.FormatUint(end-1, 10)); err != nil {
					return err
				}
			}
			first, mask = first+uint64(run), mask>>(gap+run) //nolint:gosec // as above
		}
		l.note(bits.OnesCount64(c[blockMask]))
		if err := l.pause(ctx, bits.OnesCount64(c[blockMask]), time.Since(began)); err != nil {
			return err
		}
	}
	return nil
}

// pause enforces the rate limit, and leaves the disk idle at least half of the time, because commits wait
// for the replica's WAL flushes.
func (l *loader) pause(ctx context.Context, blocks int, took time.Duration) (err error) {
	const shortest = 10 * time.Millisecond
	if !l.urgent {
		l.debt += max(took, time.Duration(blocks)*blockTime-took)
	}
	if l.debt >= shortest {
		l.debt, err = 0, timectx.Pause(ctx, l.debt)
	}
	for err == nil && l.lags() {
		err = timectx.Pause(ctx, pollInterval)
	}
	return err
}

func (l *loader) lags() bool {
	status := l.Status()
	return status.Server.Received > status.Server.Replayed+maxLag || status.Records != nil && status.Records.Status.Value.Nodes[status.Name].Lag > maxLag
}

// call runs a function by its OID. A database owner could make any name refer to another function, which
// would then run as the superuser.
func call(ctx context.Context, conn *pgconn.PgConn, function uint32, arguments ...string) (failure error) {
	request := &pgproto3.FunctionCall{Function: function}
	for _, text := range arguments {
		request.Arguments = append(request.Arguments, []byte(text))
	}
	conn.Frontend().Send(request)
	if err := conn.Frontend().Flush(); err != nil {
		return err
	}
	for {
		message, err := conn.ReceiveMessage(ctx)
		switch message := message.(type) {
		case nil:
			return err
		case *pgproto3.ErrorResponse:
			failure = pgconn.ErrorResponseToPgError(message)
		case *pgproto3.ReadyForQuery:
			return failure
		}
	}
}

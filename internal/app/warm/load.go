package warm

import (
	"context"
	"fmt"
	"math/bits"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	blockTime = time.Second / 4096 // limits the rate to 32 MB a second, except for a switchover
	maxLag    = 16 << 20           // reads pause while the replica is this many bytes of WAL behind
)

// loadQuery loads a range of blocks. Its arguments are the function, a relation, a fork and both ends.
const loadQuery = "SELECT %s('%s', 'buffer', '%s', %d, %d)"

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
	total := max(1, l.total)
	missingPercent := (100*l.missing + total - 1) / total // rounded up, so that 100 means complete
	l.percent.Store(int64(100 - missingPercent))
}

// load loads the sorted chunks of one database. It then disconnects, so as not to block DROP DATABASE.
func (l *loader) load(ctx context.Context, database string, chunks []chunk) error {
	conn, err := l.Server(ctx, database)
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // nothing was written
	found, err := client.Query(ctx, conn, "SET lock_timeout = '100ms';"+loadFunction.existsQuery())
	if err != nil {
		return err
	}
	if len(found) == 0 {
		return fmt.Errorf("the function %s is missing in the database %s", loadFunction.name, database)
	}
	for len(chunks) > 0 && err == nil {
		end := 1
		for end < len(chunks) && chunks[end].file() == chunks[0].file() {
			end++
		}
		// The session survives a relation that is locked or was just truncated. The next pass tries it again.
		failed := l.loadFile(ctx, conn, chunks[:end])
		if conn.IsClosed() || ctx.Err() != nil {
			err = failed
		}
		chunks = chunks[end:]
	}
	return err
}

func (l *loader) loadFile(ctx context.Context, conn *pgconn.PgConn, chunks []chunk) error {
	fork := map[uint64]string{0: "main", 1: "fsm", 2: "vm"}[chunks[0][forkNumber]]
	rows, err := client.Query(ctx, conn, fmt.Sprintf(relationQuery, fork, chunks[0][tablespaceOID], chunks[0][fileNumber]))
	if err != nil {
		return err
	}
	if len(rows) == 0 {
		l.note(count(chunks))
		return nil
	}
	relation := rows[0][0]
	size, _ := strconv.ParseUint(rows[0][1], 10, 64) // A relation that has just been dropped has no size.
	for _, c := range chunks {
		started := time.Now()
		for _, blocks := range c.ranges(size) {
			load := fmt.Sprintf(loadQuery, loadFunction.name, relation, fork, blocks.first, blocks.last)
			if _, err := client.Query(ctx, conn, load); err != nil {
				return err
			}
		}
		loaded := bits.OnesCount64(c[blockMask])
		l.note(loaded)
		if err := l.pause(ctx, loaded, time.Since(started)); err != nil {
			return err
		}
	}
	return nil
}

// blockRange is a range of block numbers that includes both ends.
type blockRange struct{ first, last uint64 }

// ranges returns the runs of consecutive blocks in a chunk. It omits those beyond the end of a file
// with the given number of blocks.
func (c chunk) ranges(size uint64) (ranges []blockRange) {
	block := c[chunkNumber] * chunkBlocks // the block that the lowest bit of mask stands for
	for mask := c[blockMask]; mask != 0; {
		gap := bits.TrailingZeros64(mask)
		mask >>= gap
		block += uint64(gap) //nolint:gosec // at most 64

		length := bits.TrailingZeros64(^mask)
		next := block + uint64(length) //nolint:gosec // at most 64
		if end := min(next, size); block < end {
			ranges = append(ranges, blockRange{first: block, last: end - 1})
		}
		mask >>= length
		block = next
	}
	return ranges
}

// pause enforces the rate limit, and leaves the disk idle at least half of the time, because commits wait
// for the replica's WAL flushes.
func (l *loader) pause(ctx context.Context, blocks int, took time.Duration) (err error) {
	const shortest = 10 * time.Millisecond
	if !l.urgent {
		l.debt += max(took, time.Duration(blocks)*blockTime-took)
	}
	if l.debt >= shortest {
		err = timectx.Pause(ctx, l.debt)
		l.debt = 0
	}
	for err == nil && l.lags() {
		err = timectx.Pause(ctx, pollInterval)
	}
	return err
}

// lags reports whether the replica is behind, by its own positions or by the primary's report.
func (l *loader) lags() bool {
	status := l.Status()
	if status.Server.Received > status.Server.Replayed+maxLag {
		return true
	}
	return status.Records != nil && status.Records.Status.Value.Nodes[status.Name].Lag > maxLag
}

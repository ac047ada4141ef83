package warm

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/pghad/pghad/internal/httpcommand"
	"github.com/pghad/pghad/internal/postgres/client"
)

// Path is the endpoint at which the primary serves its list of buffers.
const Path = "/buffers"

const (
	chunkBlocks = 64
	maxChunks   = 1 << 20  // limits the memory for a list to about 50 MB
	pageChunks  = 64 << 10 // limits the size of a response
)

// chunk describes which of 64 consecutive blocks are in the buffers. The constants below index it.
type chunk [6]uint64

const (
	databaseOID = iota
	tablespaceOID
	fileNumber
	forkNumber
	chunkNumber
	blockMask
)

func (c chunk) file() [4]uint64     { return [4]uint64(c[:]) }
func (c chunk) position() [5]uint64 { return [5]uint64(c[:]) }

// memoryQuery keeps the list out of temporary files. It makes PostgreSQL group the buffers in a hash table
// instead of sorting them, and allows 256 bytes per buffer. That is enough even if no two buffers share a chunk.
const memoryQuery = `SET enable_sort = off;
SELECT set_config('work_mem', greatest(setting::int / 4, 4096)::text, false)
FROM pg_settings WHERE name = 'shared_buffers'`

// chunksQuery returns the buffers of tables, indexes and their maps, the most used first. It omits templates,
// on which a session would block CREATE DATABASE. The function is called in a select list, because
// PostgreSQL would store all of its rows if it were in FROM.
const chunksQuery = `SELECT (b).database, (b).tablespace, (b).file, (b).fork, (b).block / 64,
 bit_or(1::int8 << ((b).block %% 64)::int)
FROM (SELECT %s() AS b) buffers
WHERE (b).file >= 16384 AND (b).fork < 3
 AND (b).database = ANY (ARRAY(SELECT oid FROM pg_database WHERE datallowconn AND NOT datistemplate))
GROUP BY 1, 2, 3, 4, 5
ORDER BY sum((b).usage)::real / count(*) DESC LIMIT %d`

// intervalFor returns the time between two lists of the given number of blocks. It grows with large
// buffers, so that the lists take a bounded share of a core.
func intervalFor(blocks int) time.Duration {
	const blocksPerInterval = 1 << 20 // 8 GB
	return max(interval, interval/blocksPerInterval*time.Duration(blocks))
}

func listBuffers(ctx context.Context, server client.Server) (chunks []chunk, _ error) {
	conn, err := server(ctx, "")
	if err != nil {
		return nil, err
	}
	defer conn.Close(ctx) //nolint:errcheck // nothing was written
	if _, err := client.Query(ctx, conn, memoryQuery); err != nil {
		return nil, err
	}
	results := conn.Exec(ctx, fmt.Sprintf(chunksQuery, listFunction.name, maxChunks))
	for results.NextResult() {
		rows := results.ResultReader()
		for rows.NextRow() {
			var c chunk
			for i, text := range rows.Values() {
				value, _ := strconv.ParseInt(string(text), 10, 64) // All columns are integers.
				c[i] = uint64(value)                               //nolint:gosec // the sign is a bit of the mask
			}
			chunks = append(chunks, c)
		}
		_, _ = rows.Close() // results.Close returns the error.
	}
	return chunks, results.Close()
}

// databases returns the names of the databases that the chunks belong to, by OID.
func databases(ctx context.Context, server client.Server, chunks []chunk) (map[uint64]string, error) {
	rows, err := server.Query(ctx, "", "SELECT oid, datname FROM pg_database")
	all := map[string]string{}
	names := map[uint64]string{}
	for _, row := range rows {
		all[row[0]] = row[1]
	}
	for _, c := range chunks {
		if name := all[strconv.FormatUint(c[databaseOID], 10)]; name != "" {
			names[c[databaseOID]] = name
		}
	}
	return names, err
}

// bufferList is the primary's last list, and the state of the functions that it has created.
type bufferList struct {
	mu      sync.Mutex // held while the list is computed, and during a cleanup
	chunks  []chunk
	expires time.Time
	failed  map[string]bool // the databases in which the last attempt to create loadFunction failed

	cleaned       cleanup   // the last one that succeeded
	cleanupFailed time.Time // zero unless the last attempt failed
}

// createLoadFunctions creates loadFunction in the named databases. It logs only the first of a series of
// failures, and the other databases can still be warmed. The caller must hold w.list.mu.
func (w *Warmer) createLoadFunctions(ctx context.Context, names map[uint64]string) error {
	failed := map[string]bool{}
	for _, name := range names {
		err := loadFunction.create(ctx, w.Server, name)
		// A replica cancels its request when a switchover begins, and asks again. The list must not be
		// kept then, or that replica could load nothing until the next one.
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		failed[name] = err != nil
		if failed[name] && !w.list.failed[name] {
			w.Logger.WarnContext(ctx, "could not create the function that warms the replicas", "database", name, "error", err)
		}
	}
	w.list.failed = failed
	return nil
}

// refreshList computes the primary's list, and creates the functions with which the replicas load it.
// The caller must hold w.list.mu.
func (w *Warmer) refreshList(ctx context.Context) error {
	started := time.Now()
	if !w.list.cleaned.on {
		w.list.cleaned = cleanup{} // The functions must be dropped even if warming is on only briefly.
	}
	if err := listFunction.create(ctx, w.Server, ""); err != nil {
		return fmt.Errorf("could not create the function %s: %w", listFunction.name, err)
	}
	chunks, err := listBuffers(ctx, w.Server)
	if err != nil {
		return err
	}
	names, err := databases(ctx, w.Server, chunks)
	if err != nil {
		return err
	}
	if err := w.createLoadFunctions(ctx, names); err != nil {
		return err
	}
	w.list.chunks = chunks
	w.list.expires = started.Add(intervalFor(count(chunks)))
	return nil
}

// Buffers returns a page of the primary's list, which is computed at most once per interval. The last page
// has fewer than pageChunks entries.
func (w *Warmer) Buffers(ctx context.Context, page int) (any, error) {
	list := &w.list
	list.mu.Lock()
	defer list.mu.Unlock()
	if on, _ := w.Settings(); !on {
		return nil, httpcommand.Refuse(http.StatusPreconditionFailed, "postgres.warm_replicas is off")
	}
	if !w.Status().Server.IsPrimary() {
		return nil, httpcommand.Refuse(http.StatusPreconditionFailed, "this node is not the primary")
	}
	if page == 0 && !time.Now().Before(list.expires) {
		if err := w.refreshList(ctx); err != nil {
			return nil, err
		}
	}
	page = max(0, min(page, maxChunks)) // The page comes from a request, and must not overflow.
	start := min(page*pageChunks, len(list.chunks))
	end := min(start+pageChunks, len(list.chunks))
	return append([]chunk{}, list.chunks[start:end]...), nil
}

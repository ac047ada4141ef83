package warm

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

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

// viewQuery finds the view of pg_buffercache. The owner of its schema could replace it with one that runs
// any code as the superuser.
const viewQuery = `SELECT quote_ident(nspname) || '.pg_buffercache'
FROM pg_extension, pg_namespace n, pg_database, pg_authid r
WHERE extname = 'pg_buffercache' AND n.oid = extnamespace AND datname = current_database() AND rolsuper
 AND r.oid = CASE WHEN nspowner = to_regrole('pg_database_owner') THEN datdba ELSE nspowner END`

// chunksQuery returns the buffers of tables, indexes and their maps, the most used first. It omits templates,
// on which a session would block CREATE DATABASE.
const chunksQuery = `SET work_mem = '32MB';
SELECT reldatabase, reltablespace, relfilenode, relforknumber, relblocknumber / 64,
 bit_or(1::int8 << (relblocknumber %% 64)::int)
FROM %s
WHERE relfilenode >= 16384 AND relforknumber < 3
 AND reldatabase IN (SELECT oid FROM pg_database WHERE datallowconn AND NOT datistemplate)
GROUP BY 1, 2, 3, 4, 5
ORDER BY sum(usagecount)::real / count(*) DESC LIMIT %d`

func listBuffers(ctx context.Context, server client.Server) (chunks []chunk, _ error) {
	conn, err := server(ctx, "")
	if err != nil {
		return nil, err
	}
	defer conn.Close(ctx) //nolint:errcheck // nothing was written
	view, err := client.Query(ctx, conn, viewQuery)
	if len(view) == 0 {
		return nil, errors.Join(errors.New("the extension pg_buffercache is missing, or its schema does not belong to a superuser"), err)
	}
	results := conn.Exec(ctx, fmt.Sprintf(chunksQuery, view[0][0], maxChunks))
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

// These statements create the extensions in schemas that no database owner controls.
const (
	createBuffercache = `SET lock_timeout = '1s';
DO $$BEGIN IF NOT EXISTS (SELECT FROM pg_extension WHERE extname = 'pg_buffercache') THEN
 DROP SCHEMA IF EXISTS pghad_warm;
 CREATE SCHEMA pghad_warm;
 CREATE EXTENSION pg_buffercache SCHEMA pghad_warm;
END IF; END$$`
	createPrewarm = "SET lock_timeout = '1s'; CREATE EXTENSION IF NOT EXISTS pg_prewarm SCHEMA pg_catalog"
)

// bufferList is the primary's last list.
type bufferList struct {
	mu     sync.Mutex // held while the list is computed
	chunks []chunk
	at     time.Time
	failed map[string]bool // the databases in which the last attempt to create pg_prewarm failed
}

// installPrewarm creates pg_prewarm in the named databases. It logs only the first of a series of
// failures, and the other databases can still be warmed. The caller must hold w.list.mu.
func (w *Warmer) installPrewarm(ctx context.Context, names map[uint64]string) {
	failed := map[string]bool{}
	for _, name := range names {
		_, err := w.Server.Query(ctx, name, createPrewarm)
		failed[name] = err != nil
		if failed[name] && !w.list.failed[name] {
			w.Logger.WarnContext(ctx, "could not create the extension pg_prewarm", "database", name, "error", err)
		}
	}
	w.list.failed = failed
}

// Buffers returns a page of the primary's list, which is computed at most once per interval. The last page
// has fewer than pageChunks entries.
func (w *Warmer) Buffers(ctx context.Context, page int) (any, error) {
	if on, _ := w.Settings(); !on || !w.Status().Server.IsPrimary() {
		return nil, errors.New("this node is not the primary, or postgres.warm_replicas is off")
	}
	list := &w.list
	list.mu.Lock()
	defer list.mu.Unlock()
	if page == 0 && time.Since(list.at) >= interval {
		started := time.Now()
		if _, err := w.Server.Query(ctx, "", createBuffercache); err != nil {
			return nil, fmt.Errorf("could not create the extension pg_buffercache: %w", err)
		}
		chunks, err := listBuffers(ctx, w.Server)
		if err != nil {
			return nil, err
		}
		names, err := databases(ctx, w.Server, chunks)
		if err != nil {
			return nil, err
		}
		w.installPrewarm(ctx, names)
		list.chunks = chunks
		list.at = started
	}
	page = max(0, min(page, maxChunks)) // The page comes from a request, and must not overflow.
	start := min(page*pageChunks, len(list.chunks))
	end := min(start+pageChunks, len(list.chunks))
	return append([]chunk{}, list.chunks[start:end]...), nil
}

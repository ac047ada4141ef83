package lifecycle_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/timectx"
)

// rows is the model of the client's table. A row that maps to true must exist, a row that maps to
// false may exist because the outcome of its insert is unknown, and no other row may exist.
type rows map[int]bool

// compare returns an error unless found is one of the allowed states.
func (r rows) compare(found []int) error {
	var missing, unexpected []int
	present := map[int]bool{}
	for _, id := range found {
		present[id] = true
		if _, allowed := r[id]; !allowed {
			unexpected = append(unexpected, id)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(r)) {
		if r[id] && !present[id] {
			missing = append(missing, id)
		}
	}
	if len(missing)+len(unexpected) > 0 {
		return fmt.Errorf("acknowledged rows that are missing: %v; rows that must not exist: %v", missing, unexpected)
	}
	return nil
}

// dataMark identifies the data that an insert has reached.
type dataMark struct {
	major   int
	comment string // on the table
}

// client is the application. It inserts numbered rows and records the outcome of each insert.
type client struct {
	mu           sync.Mutex // held during an insert
	config       *pgconn.Config
	conn         *pgconn.PgConn
	rows         rows
	marks        map[int]dataMark // of the acknowledged rows
	last         int              // the last row that was sent
	acknowledged int              // the last row that was acknowledged
	err          error
}

const (
	insertInterval = 100 * time.Millisecond
	insertTimeout  = 5 * time.Second
)

func (c *client) run(ctx context.Context) {
	for timectx.Pause(ctx, insertInterval) == nil {
		c.paused(func() { c.err = c.insert(ctx) })
	}
	c.paused(func() { c.disconnect(ctx) })
}

// paused calls f between two inserts.
func (c *client) paused(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

func (c *client) insert(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, insertTimeout)
	defer cancel()
	if c.config == nil {
		return errors.New("no connection string")
	}
	if c.conn == nil {
		if c.conn, err = pgconn.ConnectConfig(ctx, c.config); err != nil {
			return err
		}
	}
	c.last++
	results, err := c.conn.Exec(ctx, "INSERT INTO ledger VALUES ("+strconv.Itoa(c.last)+
		") RETURNING current_setting('server_version_num')::int / 10000, obj_description('ledger'::regclass)").ReadAll()
	c.rows[c.last] = err == nil && len(results) == 1
	if err != nil {
		c.disconnect(ctx)
		return err
	}
	if c.marks == nil {
		c.marks = map[int]dataMark{}
	}
	major, err := strconv.Atoi(string(results[0].Rows[0][0]))
	c.acknowledged, c.marks[c.last] = c.last, dataMark{major, string(results[0].Rows[0][1])}
	return err
}

func (c *client) disconnect(ctx context.Context) {
	if c.conn != nil {
		_ = c.conn.Close(ctx) // the connection may be broken
		c.conn = nil
	}
}

// snapshot returns a copy of the model.
func (c *client) snapshot() (saved rows) {
	c.paused(func() { saved = maps.Clone(c.rows) })
	return saved
}

// rewind returns the model to a snapshot. The cluster must not be accepting writes.
func (c *client) rewind(saved rows) { c.paused(func() { c.rows = maps.Clone(saved) }) }

// mayLoseSince allows the loss of the rows that were written after a snapshot.
func (c *client) mayLoseSince(saved rows) {
	c.paused(func() {
		for id := range c.rows {
			c.rows[id] = saved[id]
		}
	})
}

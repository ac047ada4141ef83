package workload

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/timectx"
)

// ImpatientTable creates the table of Impatient. A retry on a new primary gives a row another mark.
const ImpatientTable = `CREATE TABLE IF NOT EXISTS impatient (id text PRIMARY KEY, mark uuid DEFAULT gen_random_uuid(), at timestamptz DEFAULT now());
 CREATE INDEX IF NOT EXISTS impatient_at ON impatient (at)`

const (
	impatientTimeout = 300 * time.Millisecond
	// abandonAfter is the time after which a client closes a connection that does not respond.
	abandonAfter = 5 * time.Second
)

// Impatient runs clients that ignore warnings and believe what the primary reports, like most
// applications. One cancels its slow commits, one also retries them with ON CONFLICT DO NOTHING, and one
// reads the newest rows.
type Impatient struct {
	workerGroup

	cancels  atomic.Int64
	promised sync.Map // the client that relies on each id or mark
}

// StartImpatient starts the three clients for each configuration. The caller must call Stop.
func StartImpatient(servers ...*pgconn.Config) *Impatient {
	c := &Impatient{workerGroup: newWorkerGroup(nil)}
	for _, server := range servers {
		for _, step := range []func(context.Context, *pgconn.PgConn) error{c.insertAndCancel, c.retrier(), c.read} {
			c.workers.Go(func() {
				for timectx.Pause(c.stopping, impatientTimeout) == nil {
					c.run(server, step)
				}
			})
		}
	}
	return c
}

// run repeats a client's step until its connection fails.
func (c *Impatient) run(server *pgconn.Config, step func(context.Context, *pgconn.PgConn) error) {
	ctx, cancel := context.WithTimeout(c.stopping, abandonAfter)
	defer cancel()
	conn, err := pgconn.ConnectConfig(ctx, server)
	if err != nil {
		return
	}
	defer conn.Conn().Close() //nolint:errcheck // it may be closed already
	for pause := time.Duration(0); !conn.IsClosed() && timectx.Pause(c.stopping, pause) == nil; {
		ctx, cancel := context.WithTimeout(c.stopping, abandonAfter)
		if pause = 50 * time.Millisecond; step(ctx, conn) != nil { // The server may be a standby.
			pause = impatientTimeout
		}
		cancel()
	}
}

func (c *Impatient) insert(ctx context.Context, conn *pgconn.PgConn, client, id string) error {
	_, err := conn.Exec(ctx, "INSERT INTO impatient VALUES ('"+id+"') ON CONFLICT DO NOTHING").ReadAll()
	if err == nil {
		c.promised.Store(id, client)
	}
	return err
}

// insertAndCancel cancels a slow insert. It also cancels some at once, so that a healthy cluster gets
// requests at every stage of a commit.
func (c *Impatient) insertAndCancel(ctx context.Context, conn *pgconn.PgConn) error {
	id, delay, sent := rand.Text(), impatientTimeout, make(chan struct{})
	if id[0] > 'V' {
		delay = 0
	}
	timer := time.AfterFunc(delay, func() {
		defer close(sent)
		if conn.CancelRequest(ctx) == nil {
			c.cancels.Add(1)
		}
	})
	err := c.insert(ctx, conn, "canceler", id)
	if !timer.Stop() {
		<-sent
	}
	return err
}

// retrier returns a client that repeats an insert until it succeeds. After a timeout, pgx sends a cancel
// request and closes the connection.
func (c *Impatient) retrier() func(context.Context, *pgconn.PgConn) error {
	id := rand.Text()
	return func(ctx context.Context, conn *pgconn.PgConn) error {
		ctx, cancel := context.WithTimeout(ctx, impatientTimeout)
		defer cancel()
		err := c.insert(ctx, conn, "retrier", id)
		if err == nil {
			id = rand.Text()
		}
		return err
	}
}

func (c *Impatient) read(ctx context.Context, conn *pgconn.PgConn) error {
	const newest = "SELECT mark FROM impatient WHERE NOT current_setting('transaction_read_only')::bool ORDER BY at DESC LIMIT 10"
	result := conn.ExecParams(ctx, newest, nil, nil, nil, nil).Read()
	for _, row := range result.Rows {
		c.promised.Store(string(row[0]), "reader")
	}
	return result.Err
}

// Stop stops the clients.
func (c *Impatient) Stop() { _ = c.stop() } // They record no error.

// Counts returns the number of rows that each kind of client relies on, and of the cancel requests.
func (c *Impatient) Counts() map[string]int {
	counts := map[string]int{"cancel requests": int(c.cancels.Load())}
	for _, client := range c.promised.Range {
		counts[fmt.Sprint(client)]++
	}
	return counts
}

// Verify returns ErrLost, after Stop, if the primary lacks a row that was acknowledged or read.
func (c *Impatient) Verify(ctx context.Context, primary *pgconn.Config) error {
	conn, err := pgconn.ConnectConfig(ctx, primary)
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // read only
	result := conn.ExecParams(ctx, "SELECT id, mark FROM impatient", nil, nil, nil, nil).Read()
	found, lost := map[any]bool{}, map[any]int{}
	for _, row := range result.Rows {
		found[string(row[0])], found[string(row[1])] = true, true
	}
	for row, client := range c.promised.Range {
		if !found[row] {
			lost[client]++
		}
	}
	if result.Err == nil && len(lost) > 0 {
		return fmt.Errorf("%w: the rows of clients with a timeout: %v", ErrLost, lost)
	}
	return result.Err
}

package pgxha

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/pghad/pghad/internal/watch"
)

// Token identifies a commit for [Cluster.Read] and [Cluster.Settle]. It is opaque printable text,
// which can be stored in a cookie or passed to another process that uses the same database. The empty
// token imposes no condition on Read.
//
// A token stays correct forever, but after about a day each Read with it costs a write on the
// primary.
type Token string

// A token names the commit's marker instead of a WAL position. A server that shows the marker has
// the commit, whereas a position can also be reached on a timeline that lacks it.
func (m marker) token() Token {
	if m.id == "" {
		return ""
	}
	return Token(m.id + "." + strconv.FormatInt(m.seq, 10))
}

func (t Token) marker() (marker, error) {
	if t == "" {
		return marker{}, nil
	}
	id, number, _ := strings.Cut(string(t), ".")
	seq, err := strconv.ParseInt(number, 10, 64)
	validID := id != "" && strings.Trim(id, "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567") == ""
	if err != nil || seq < 1 || !validID {
		return marker{}, fmt.Errorf("pgxha: invalid token %.60q", string(t))
	}
	return marker{id: id, seq: seq}, nil
}

const (
	replayWait     = 50 * time.Millisecond  // the wait for a replica to replay a commit
	replicaTimeout = 500 * time.Millisecond // the same, including the time to connect and respond
)

// Read runs fn in a read-only, repeatable read transaction that sees the commit of token. It uses a
// replica if that replica shows the commit within 50 ms, and otherwise the primary through pool.
// Each replica gets its own pool with the same settings.
//
// Read runs fn again after a lost connection or a conflict with recovery, so fn must discard the
// results of an earlier run. It must not commit or roll back.
func (c *Cluster) Read(ctx context.Context, pool *pgxpool.Pool, token Token, fn func(pgx.Tx) error) error {
	m, err := token.marker()
	if err != nil {
		return err
	}
	var r retrier
	for conn := c.acquireReplica(ctx, m); ; conn = nil {
		reads := &c.counters.replicaReads
		if conn == nil {
			reads = &c.counters.primaryReads
			if conn, err = c.acquirePrimary(ctx, pool, m); err != nil {
				return err
			}
		}
		a := attemptRead(ctx, conn, fn)
		if a.err == nil {
			reads.Add(1)
			return nil
		}
		if err := r.wait(ctx, a.err, a.lost); err != nil {
			return err
		}
		c.counters.retries.Add(1)
	}
}

// attemptRead runs the transaction once and releases the connection.
func attemptRead(ctx context.Context, conn *pgxpool.Conn, fn func(pgx.Tx) error) attempt {
	defer conn.Release()
	tx, err := conn.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.RepeatableRead, AccessMode: pgx.ReadOnly})
	if err == nil {
		defer func() { _ = tx.Rollback(ctx) }() // There is nothing to commit.
		err = fn(&managedTx{Tx: tx})
	}
	return attempt{err: err, lost: conn.Conn().IsClosed()}
}

// acquireReplica returns a connection to the next replica if it shows m in time, and otherwise nil.
func (c *Cluster) acquireReplica(ctx context.Context, m marker) *pgxpool.Conn {
	replicas := c.state.Load().replicas
	if len(replicas) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, replicaTimeout)
	defer cancel()
	conn, err := replicas[c.turn.Add(1)%uint64(len(replicas))].pool.Acquire(ctx)
	if err != nil {
		c.log.DebugContext(ctx, "could not connect to a replica", "error", err)
		return nil
	}
	start := time.Now()
	for pause := time.Millisecond; ; pause = min(2*pause, replayWait/5) {
		found, err := m.visible(ctx, conn.Conn())
		if found {
			return conn
		}
		if err != nil || time.Since(start) >= replayWait || !sleep(ctx, pause) {
			conn.Release()
			return nil
		}
	}
}

// acquirePrimary returns a connection to a primary that is not older than m.
func (c *Cluster) acquirePrimary(ctx context.Context, pool *pgxpool.Pool, m marker) (*pgxpool.Conn, error) {
	var r retrier
	for {
		conn, err := acquire(ctx, pool.Acquire)
		if err != nil {
			return nil, err
		}
		found, err := m.visible(ctx, conn.Conn())
		if found {
			return conn, nil
		}
		lost := conn.Conn().IsClosed()
		conn.Release()
		if err != nil {
			if err := r.wait(ctx, err, lost); err != nil {
				return nil, err
			}
			continue
		}
		// Either the marker has been deleted, or this server is a former primary. Only the current
		// primary can commit, and a new commit follows m in the history, so it can replace m.
		token, err := c.Write(ctx, pool, pgx.TxOptions{AccessMode: pgx.ReadWrite}, func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "SET LOCAL synchronous_commit = on")
			return err
		})
		if err != nil {
			return nil, errors.Join(fmt.Errorf("pgxha: could not verify that the primary is current: %s", err.Error()), ctx.Err())
		}
		if m, err = token.marker(); err != nil {
			return nil, err
		}
	}
}

// replica is the pool for one replica. It opens connections only on demand.
type replica struct {
	address string
	pool    *pgxpool.Pool
	retire  context.CancelFunc // closes the connections, including those in use
}

// updateReplicas returns the pools for the given servers, and closes the other pools in old.
func (c *Cluster) updateReplicas(ctx context.Context, old []*replica, servers []watch.Server) []*replica {
	var current []*replica
	for _, server := range servers {
		if i := slices.IndexFunc(old, func(r *replica) bool { return r.address == server.Address }); i >= 0 {
			current = append(current, old[i])
		} else if r, err := c.newReplica(ctx, server.Address); err == nil {
			current = append(current, r)
		} else {
			c.log.WarnContext(ctx, "could not create a pool for a replica", "node", server.Node, "error", err)
		}
	}
	for _, r := range old {
		if !slices.Contains(current, r) {
			r.retire()
			c.running.Go(r.pool.Close)
		}
	}
	return current
}

func (c *Cluster) newReplica(ctx context.Context, address string) (*replica, error) {
	server, retire := context.WithCancel(ctx)
	cfg := c.base.Copy()
	cfg.MinConns = 0
	cfg.MinIdleConns = 0
	cfg.BeforeConnect = func(ctx context.Context, cfg *pgx.ConnConfig) error {
		if err := c.configure(ctx, cfg); err != nil {
			return err
		}
		cfg.ValidateConnect = nil
		cfg.RuntimeParams["default_transaction_isolation"] = string(pgx.RepeatableRead) // A standby rejects serializable.
		d := &dialer{dial: cfg.DialFunc, timeout: c.hostTimeout, server: server}
		return d.connect(ctx, &cfg.Config, address)
	}
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		retire()
		return nil, err
	}
	return &replica{address: address, pool: pool, retire: retire}, nil
}

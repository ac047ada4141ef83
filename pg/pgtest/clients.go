//go:build unix

package pgtest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/pgmodel"
)

// client is one client session. It sends a cancel request only in GiveUp.
type client struct {
	conn   *pgconn.PgConn
	node   string
	warned atomic.Bool
	mute   atomic.Bool        // blocks any further cancel requests
	stop   context.CancelFunc // cancels the current statement
	done   chan struct{}      // closed when the statement finishes; nil before the first one
}

func dial(ctx context.Context, n *node, user string, settings map[string]string) (*client, error) {
	c := &client{node: n.host.Name}
	config, err := pgconn.ParseConfig(fmt.Sprintf("host=%s port=%d user=%s dbname=postgres sslmode=disable", n.host.StateDir, n.host.Port, user))
	if err != nil {
		return nil, err
	}
	config.RuntimeParams = settings
	config.OnNotice = func(_ *pgconn.PgConn, notice *pgconn.Notice) {
		if strings.Contains(notice.Message, "canceling wait for synchronous replication") {
			c.warned.Store(true)
		}
	}
	open := config.DialFunc
	config.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		if c.mute.Load() {
			return nil, errors.New("cancel requests are disabled")
		}
		return open(ctx, network, address)
	}
	c.conn, err = pgconn.ConnectConfig(ctx, config)
	return c, err
}

// close drops the connection without sending a Terminate message or a cancel request.
func (c *client) close() {
	c.mute.Store(true)
	_ = c.conn.Conn().Close()
	if c.done != nil {
		<-c.done
	}
}

// Connect implements pgmodel.Clients.
func (s *realServers) Connect(session, node string, o pgmodel.SessionOptions) error {
	settings := map[string]string{"application_name": session}
	if o.Level != "" {
		settings["synchronous_commit"] = string(o.Level)
	}
	if o.Timeout > 0 {
		settings["statement_timeout"] = strconv.FormatInt(o.Timeout.Milliseconds(), 10)
	}
	ctx, cancel := context.WithTimeout(s.t.Context(), responseTimeout)
	defer cancel()
	c, err := dial(ctx, s.nodes[node], "client", settings)
	if err != nil {
		return refusal(err)
	}
	s.clients[session] = c
	return nil
}

func (s *realServers) client(session string) (*client, error) {
	if c := s.clients[session]; c != nil {
		return c, nil
	}
	return nil, fmt.Errorf("unknown session %q", session)
}

// Commit implements pgmodel.Clients.
func (s *realServers) Commit(session, row string) error {
	return s.execute(session, row, "INSERT INTO rows VALUES ('"+row+"')")
}

// execute starts a statement in the background and records its outcome for row.
func (s *realServers) execute(session, row, statement string) error {
	c, err := s.client(session)
	if err != nil {
		return err
	}
	if c.done != nil {
		<-c.done
	}
	var ctx context.Context
	ctx, c.stop = context.WithCancel(context.Background())
	c.done = make(chan struct{})
	s.tell(row, pgmodel.Waiting)
	c.warned.Store(false)
	go func() { // client.close waits for this goroutine
		defer close(c.done)
		_, err := c.conn.Exec(ctx, statement).ReadAll()
		s.tell(row, c.outcome(err))
	}()
	return nil
}

func (s *realServers) tell(row string, o pgmodel.Outcome) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.outcomes[row] = o
}

// outcome returns the result of a statement from the client's point of view.
func (c *client) outcome(err error) pgmodel.Outcome {
	if err == nil {
		if c.warned.Load() {
			return pgmodel.Cancelled
		}
		return pgmodel.Acked
	}
	var said *pgconn.PgError
	if errors.As(err, &said) && !strings.HasPrefix(said.Code, "57P") && said.Severity == "ERROR" {
		return "refused" // the transaction was aborted and did not commit
	}
	return pgmodel.Unknown
}

// Outcome implements pgmodel.Clients.
func (s *realServers) Outcome(row string) pgmodel.Outcome {
	s.mu.Lock()
	defer s.mu.Unlock()
	if o, ok := s.outcomes[row]; ok {
		return o
	}
	return "none"
}

// Cancel implements pgmodel.Clients.
func (s *realServers) Cancel(session string) error { return s.signal(session, "pg_cancel_backend") }

// Terminate implements pgmodel.Clients.
func (s *realServers) Terminate(session string) error {
	return s.signal(session, "pg_terminate_backend")
}

func (s *realServers) signal(session, function string) error {
	c, err := s.client(session)
	if err == nil {
		_, err = s.query(c.node, fmt.Sprintf("SELECT %s(%d)", function, c.conn.PID()))
	}
	return err
}

// Disconnect implements pgmodel.Clients.
func (s *realServers) Disconnect(session string) error {
	c, err := s.client(session)
	if err == nil {
		c.close()
	}
	return err
}

// GiveUp implements pgmodel.Clients.
func (s *realServers) GiveUp(session string) error {
	c, err := s.client(session)
	if err == nil {
		c.stop()
	}
	return err
}

// Admits implements pgmodel.Witness.
func (s *realServers) Admits(node string) error {
	ctx, cancel := context.WithTimeout(s.t.Context(), responseTimeout)
	defer cancel()
	c, err := dial(ctx, s.nodes[node], "client", nil)
	if err != nil {
		return refusal(err)
	}
	c.close()
	return nil
}

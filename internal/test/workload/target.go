package workload

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/timectx"
)

// Node is the name and client address of one server.
type Node struct {
	Name string
	Host string
	Port int
}

// Address returns the node's host:port.
func (n Node) Address() string { return net.JoinHostPort(n.Host, strconv.Itoa(n.Port)) }

// Target describes how clients connect to a cluster: its nodes and one login for all of them. Zero
// durations select the defaults.
type Target struct {
	Nodes    []Node
	User     string
	Password string
	Database string
	// Dial, if set, replaces the default dialer. It receives the node's name and address.
	Dial func(ctx context.Context, node, address string) (net.Conn, error)
	// Behind lists the cluster's servers if Nodes is a single load balancer in front of them. Each
	// session is then attributed to the server that it reached, identified by its port.
	Behind []Node

	// ConnectTimeout defaults to 300 ms. After a timeout, a node's limit doubles, up to four times
	// this value, until the node responds. Otherwise clients might never connect on a busy host.
	ConnectTimeout   time.Duration
	StatementTimeout time.Duration // default 1 s; enforced by closing the socket
	// PollEvery is the interval at which each node is polled while a client searches for the
	// primary. The default is 10 ms. If clients and servers share a few cores, this polling can
	// starve a newly promoted server.
	PollEvery time.Duration

	connectTimeouts *connectTimeouts
}

// connectTimeouts holds the increased connect timeouts of slow nodes, by node name.
type connectTimeouts struct {
	mu    sync.Mutex // guards nodes
	nodes map[string]time.Duration
}

func (p *connectTimeouts) get(node string, usual time.Duration) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(usual, p.nodes[node])
}

// update adjusts a node's timeout after a connection attempt that used the given timeout.
func (p *connectTimeouts) update(node string, usual, given time.Duration, late bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if late {
		p.nodes[node] = min(2*given, 4*usual)
	} else {
		delete(p.nodes, node)
	}
}

// Table is the table that writers insert into. It can hold the rows of several ledgers.
const Table = "pghad_workload"

const (
	defaultConnectTimeout   = 300 * time.Millisecond
	defaultStatementTimeout = time.Second
	defaultPollEvery        = 10 * time.Millisecond
)

// ErrNoPrimary is returned if no node accepted writes in time.
var ErrNoPrimary = errors.New("no node accepts writes")

// withDefaults returns t with defaults for its zero fields.
func (t Target) withDefaults() Target {
	if t.Database == "" {
		t.Database = "postgres"
	}
	if t.ConnectTimeout <= 0 {
		t.ConnectTimeout = defaultConnectTimeout
	}
	if t.PollEvery <= 0 {
		t.PollEvery = defaultPollEvery
	}
	if t.connectTimeouts == nil {
		t.connectTimeouts = &connectTimeouts{nodes: map[string]time.Duration{}}
	}
	if t.StatementTimeout <= 0 {
		t.StatementTimeout = defaultStatementTimeout
	}
	return t
}

// check validates the target.
func (t Target) check() error {
	if len(t.Nodes) == 0 {
		return errors.New("workload: the target has no nodes")
	}
	seen := make(map[string]bool, len(t.Nodes))
	for _, node := range t.Nodes {
		if node.Name == "" || seen[node.Name] {
			return fmt.Errorf("workload: node name %q is empty or used twice", node.Name)
		}
		seen[node.Name] = true
	}
	return nil
}

// CreateTable creates Table on the primary if it does not exist. It waits for a primary until ctx
// is done.
func CreateTable(ctx context.Context, target Target) error {
	target = target.withDefaults()
	target.StatementTimeout = max(target.StatementTimeout, time.Minute) // the statement is not retried
	s, err := openPrimary(ctx, target, "setup")
	if err != nil {
		return fmt.Errorf("create table %s: %w", Table, err)
	}
	defer s.close()
	_, err = s.query(ctx, `CREATE TABLE IF NOT EXISTS `+Table+` (
		run text NOT NULL,
		id bigint NOT NULL,
		writer text NOT NULL,
		node text NOT NULL,
		timeline bigint NOT NULL,
		backend integer NOT NULL DEFAULT pg_backend_pid(),
		at timestamptz NOT NULL DEFAULT clock_timestamp(),
		PRIMARY KEY (run, id))`)
	if err != nil {
		return fmt.Errorf("create table %s on %s: %w", Table, s.node.Name, err)
	}
	return nil
}

// openPrimary opens a session to the node that currently accepts writes.
func openPrimary(ctx context.Context, target Target, application string) (*session, error) {
	find := newLocator(target)
	defer find.stop()
	for {
		node, err := find.primary(ctx)
		if err != nil {
			return nil, err
		}
		s, err := target.open(ctx, node, application)
		if err == nil {
			if s.writable() {
				return s, nil
			}
			s.close()
		}
		if err := timectx.Pause(ctx, target.PollEvery); err != nil {
			return nil, err
		}
	}
}

// Config returns a configuration that connects to the named node. If name is empty, it connects to
// the first node that accepts writes. It ignores Dial and Behind.
func (t Target) Config(name string) (*pgconn.Config, error) {
	t = t.withDefaults()
	var hosts, ports []string
	for _, node := range t.Nodes {
		if name == "" || node.Name == name {
			hosts, ports = append(hosts, node.Host), append(ports, strconv.Itoa(node.Port))
		}
	}
	if len(hosts) == 0 {
		return nil, fmt.Errorf("workload: the target has no node %q", name)
	}
	role := "any"
	if name == "" {
		role = "read-write"
	}
	config, err := pgconn.ParseConfig(fmt.Sprintf("host=%s port=%s sslmode=disable target_session_attrs=%s",
		strings.Join(hosts, ","), strings.Join(ports, ","), role))
	if err != nil {
		return nil, err
	}
	config.User, config.Password, config.Database, config.ConnectTimeout = t.User, t.Password, t.Database, t.ConnectTimeout
	return config, nil
}

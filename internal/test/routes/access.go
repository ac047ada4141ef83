package routes

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
)

// access holds the settings with which an application connects to a pghad cluster.
type access struct {
	target workload.Target
	dsn    string   // connection string for a driver that finds the primary itself
	pgx    string   // connection string for pgxha
	agents []string // URLs of the agents
	caFile string   // empty if the cluster does not use TLS
}

// accessTo returns the settings for a cluster. It copies the cluster's CA certificate to dir.
func accessTo(ctx context.Context, dir string, c *testbed.Cluster) (access, error) {
	a := access{target: c.Target()}
	scheme := "http://"
	if c.CAFile() != "" {
		scheme = "https://"
	}
	for _, node := range a.target.Nodes {
		node.Port = c.APIPorts()[node.Name]
		a.agents = append(a.agents, scheme+node.Address())
	}
	if c.CAFile() == "" {
		dsn, err := c.Command(ctx, "dsn")
		a.dsn, a.pgx = strings.TrimSpace(dsn)+login(a.target), connString(a.target)
		return a, err
	}
	for driver, url := range map[string]*string{"libpq": &a.dsn, "pgx": &a.pgx} {
		out, err := c.Command(ctx, "dsn", "--url", "--driver", driver)
		if err != nil {
			return a, err
		}
		*url = strings.TrimSpace(out)
	}
	cfg, err := pgconn.ParseConfig(a.pgx)
	if err != nil {
		return a, err
	}
	a.target.User, a.target.Password, a.target.Database = cfg.User, cfg.Password, cfg.Database
	// A process with a node's directory in its command line would be killed with that node.
	a.caFile = filepath.Join(dir, "route-ca.crt")
	ca, err := os.ReadFile(c.CAFile())
	if err != nil {
		return a, err
	}
	return a, os.WriteFile(a.caFile, ca, 0o600)
}

// tcpUserTimeout is the socket option TCP_USER_TIMEOUT of Linux.
const tcpUserTimeout = 18

// imitateLibpq applies the parameters with which libpq detects a dead host, if the pool's
// connection string has them. pgx does not know these parameters and would send them to the server.
func imitateLibpq(pool *pgxpool.Config) error {
	cfg := pool.ConnConfig
	if _, has := cfg.RuntimeParams["tcp_user_timeout"]; !has {
		return nil
	}
	// libpq drops a failed connection at once. pgx first sends a cancel request to the dead host, and
	// the connection keeps its place in the pool until that fails too.
	pool.MaxConns *= 2
	var invalid error
	take := func(name string) int {
		n, err := strconv.Atoi(cfg.RuntimeParams[name])
		if err != nil {
			invalid = fmt.Errorf("invalid value for %s: %w", name, err)
		}
		delete(cfg.RuntimeParams, name)
		return n
	}
	milliseconds := take("tcp_user_timeout")
	dialer := net.Dialer{
		KeepAliveConfig: net.KeepAliveConfig{
			Enable: true, Count: take("keepalives_count"),
			Idle: time.Duration(take("keepalives_idle")) * time.Second, Interval: time.Duration(take("keepalives_interval")) * time.Second,
		},
		Control: func(_, _ string, conn syscall.RawConn) error {
			var refused error
			err := conn.Control(func(fd uintptr) {
				refused = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpUserTimeout, milliseconds)
			})
			return errors.Join(err, refused)
		},
	}
	cfg.DialFunc = dialer.DialContext
	return invalid
}

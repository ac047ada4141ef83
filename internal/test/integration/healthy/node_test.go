package healthy_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/test/testbed"
)

// node is a server during a trial.
type node struct {
	*trial

	name     string
	logSizes map[string]int64 // by path, when the node value was created
}

func (t *trial) node(name string) *node {
	n := &node{trial: t, name: name, logSizes: map[string]int64{}}
	logs, _ := t.Logs(name) // the node exists
	for _, log := range logs {
		if info, err := os.Stat(log); err == nil {
			n.logSizes[log] = info.Size()
		}
	}
	return n
}

// path returns the path of a file in the node's directory.
func (n *node) path(file string) string { return filepath.Join(n.dir, n.name, file) }

func (n *node) address() string {
	return net.JoinHostPort(n.logins[n.name].Host, strconv.Itoa(postgresPort))
}

// query runs SQL as the superuser, regardless of the settings of the role and the database.
func (n *node) query(ctx context.Context, database, sql string) ([]string, error) {
	return testbed.QuerySocketDatabase(ctx, n.path("run"), postgresPort, database, sql)
}

// step is an action or a check on one server.
type step func(context.Context, *node) error

func steps(all ...step) step {
	return func(ctx context.Context, n *node) error {
		for _, s := range all {
			if err := s(ctx, n); err != nil {
				return err
			}
		}
		return nil
	}
}

// await repeats a check until it passes.
func await(check step) step {
	return func(ctx context.Context, n *node) error {
		return testbed.Until(ctx, pollInterval, "an effect on "+n.name, func(ctx context.Context) error { return check(ctx, n) })
	}
}

// onReplicas turns a step for the primary into one for all other servers.
func onReplicas(s step) step {
	return func(ctx context.Context, n *node) error {
		for _, name := range without(n.Servers(), n.name) {
			if err := s(ctx, n.node(name)); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
		}
		return nil
	}
}

func everywhere(s step) step { return steps(s, onReplicas(s)) }

// login describes an ordinary client, which overrides at most one setting.
type login struct {
	superuser                bool // connects to the Unix socket
	database, setting, value string
}

var (
	asApplication = login{database: appName}
	asSuperuser   = login{superuser: true, database: "postgres"}
)

func (l login) to(database string) login {
	l.database = database
	return l
}

func (l login) with(setting, value string) login {
	l.setting, l.value = setting, value
	return l
}

func (l login) connect(ctx context.Context, n *node) (*pgconn.PgConn, error) {
	config := n.logins[n.name].Copy()
	config.Database = l.database
	if l.superuser {
		config.Host, config.User, config.TLSConfig = n.path("run"), "postgres", nil
	}
	if l.setting != "" {
		config.RuntimeParams[l.setting] = l.value
	}
	return pgconn.ConnectConfig(ctx, config)
}

func (l login) try(ctx context.Context, n *node) error {
	conn, err := l.connect(ctx, n)
	if err != nil {
		return err
	}
	return conn.Close(ctx)
}

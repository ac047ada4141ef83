// Package clients_test measures what applications experience on a cluster from pghad init.
package clients_test

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pgxha"
)

const (
	connections  = 20
	waitTimeout  = 3 * time.Minute
	pollInterval = 200 * time.Millisecond
)

var nodes = []string{"n1", "n2", "n3"}

var (
	logs   = flag.String("logs", "", "a `directory` that receives the logs of the agents")
	large  = flag.Bool("large", false, "also measure the pauses of large upgrades and restores")
	binary = flag.String("pghad", "", "test this `program` instead of building pghad")
)

// TestMain runs the tests in a private network namespace and reaps the processes of killed nodes.
func TestMain(m *testing.M) {
	os.Exit(testbed.RunIsolated(m))
}

// cluster is a cluster from pghad init, with each node in its own network namespace.
type cluster struct {
	*testbed.Site
	tb     testing.TB
	binDir string // of PostgreSQL
	hosts  map[string]*testbed.Host
	url    string // for pgx, with the application's credentials
	api    *http.Client
	pooler string // set by startTraffic
}

// layout describes how a cluster differs from the default.
type layout struct {
	major   int  // the version of PostgreSQL; see install
	witness bool // n3 is a witness
	xfs     bool // the file system has reflinks
	archive bool // WAL is archived; see backUp

	pgBackRest   bool   // archives the WAL
	cloneCommand bool   // postgres.clone_command is set
	inPlace      bool   // the tablespace of a busyCluster is inside the data directory
	binary       string // replaces the pghad of this commit
}

func startCluster(tb testing.TB) *cluster {
	tb.Helper()
	return startLayout(tb, layout{})
}

func startLayout(tb testing.TB, l layout) *cluster {
	tb.Helper()
	site := testbed.Site{Dir: testbed.Dir(tb), Binary: cmp.Or(l.binary, *binary), Net: testbed.StartNet(tb)}
	if l.xfs {
		mountXFS(tb, site.Dir)
	}
	c := &cluster{Site: testbed.StartSite(tb, site), tb: tb, binDir: testbed.NeedPostgres(tb), hosts: map[string]*testbed.Host{}}
	tb.Cleanup(func() {
		if *logs != "" {
			const script = `mkdir -p "$0"; cd "$1"; for n in n?; do cp $n.log "$0"; cp $n/data.pghad/postgresql.log "$0/$n-postgresql.log"; done`
			_ = exec.Command("sh", "-c", script, filepath.Join(*logs, tb.Name()), c.Dir).Run() // a witness has no server
		}
	})
	servers, plan := len(nodes), testbed.Layout{Cluster: "orders", Names: nodes}
	if l.witness {
		servers--
		plan.Witnesses = nodes[servers:]
	}
	if l.major != 0 {
		plan.BinDir = func(node string) string {
			c.install(l.major, node)
			return filepath.Join(c.Dir, node, "{major}", "bin")
		}
	}
	require.NoError(tb, c.Init(plan))
	for _, node := range nodes {
		if c.hosts[node], _ = c.Net.HostOf(node); l.archive { // Init has created the host.
			c.addArchiving(node, l)
		}
	}
	c.Start(nodes...)
	c.await("all nodes to publish their addresses", func(context.Context) (err error) {
		if c.url, err = c.Run("n1", "dsn", "--url", "--driver", "pgx"); err == nil && strings.Count(c.url, ":5432") < servers {
			err = errors.New("a node is missing")
		}
		return err
	})
	cfg, err := pgxpool.ParseConfig(c.url)
	require.NoError(tb, err)
	encryption := cfg.ConnConfig.TLSConfig.Clone()
	encryption.ServerName, encryption.NextProtos = "", nil
	c.api = &http.Client{Timeout: 2 * time.Second, Transport: &http.Transport{TLSClientConfig: encryption}}
	if c.awaitSettled(); !l.witness {
		c.awaitHealthy()
	}
	c.stanza(l, "stanza-create")
	return c
}

func (c *cluster) await(what string, try func(context.Context) error) {
	c.tb.Helper()
	testbed.Await(c.tb, waitTimeout, pollInterval, what, try)
}

func (c *cluster) agent(node string) string { return "https://" + c.hosts[node].Address() + ":8008" }

// passes reports whether a node passes a health check.
func (c *cluster) passes(ctx context.Context, node, path string) bool {
	request, err := http.NewRequestWithContext(ctx, http.MethodHead, c.agent(node)+path, nil)
	require.NoError(c.tb, err)
	response, err := c.api.Do(request)
	if err != nil {
		return false
	}
	_ = response.Body.Close()
	return response.StatusCode == http.StatusOK
}

// awaitHealthy waits until both replicas are streaming quorum members, and returns the primary.
func (c *cluster) awaitHealthy() (primary string) {
	c.tb.Helper()
	c.await("a healthy cluster", func(ctx context.Context) error {
		primary = ""
		for _, node := range nodes {
			if primary == "" && c.passes(ctx, node, "/primary") {
				primary = node
			} else if !c.passes(ctx, node, "/quorum?replication_state=streaming") {
				return fmt.Errorf("%s is not a streaming quorum member", node)
			}
		}
		if primary == "" {
			return errors.New("there is no primary")
		}
		return nil
	})
	return primary
}

// awaitVerifiedWAL waits until no node would cast a doubtful vote. After a crash, a node can pass its
// health checks before its WAL is verified. If the primary fails in that interval, the election reports
// a possible loss, and the former primary is preserved instead of rejoining.
func (c *cluster) awaitVerifiedWAL() {
	c.tb.Helper()
	c.await("all nodes to verify their WAL", func(context.Context) error {
		for _, node := range nodes {
			data, err := os.ReadFile(filepath.Join(c.Dir, node, "data.pghad", "state.json"))
			require.NoError(c.tb, err)
			var state localstate.LocalState
			require.NoError(c.tb, json.Unmarshal(data, &state))
			if state.Doubt != "" {
				return fmt.Errorf("%s: %s", node, state.Doubt)
			}
		}
		return nil
	})
}

// follow returns a pool that is configured with the defaults of pgxha.
func (c *cluster) follow(size int32, log slog.Handler) (*pgxha.Cluster, *pgxpool.Pool) {
	c.tb.Helper()
	cfg, err := pgxpool.ParseConfig(c.url)
	require.NoError(c.tb, err)
	cfg.MaxConns = size
	followed, err := pgxha.Follow(cfg, pgxha.Config{Logger: slog.New(log)})
	require.NoError(c.tb, err)
	c.tb.Cleanup(followed.Close)
	pool, err := pgxpool.NewWithConfig(c.tb.Context(), cfg)
	require.NoError(c.tb, err)
	c.tb.Cleanup(pool.Close)
	return followed, pool
}

// openDB returns a DB that keeps idle connections.
func (c *cluster) openDB(followed *pgxha.Cluster, pool *pgxpool.Pool) *pgxha.DB {
	db := followed.OpenDB(pool)
	db.SetMaxIdleConns(connections)
	c.tb.Cleanup(func() { require.NoError(c.tb, db.Close()) })
	return db
}

// beginSQLFunc is pgx.BeginFunc for database/sql.
func beginSQLFunc(ctx context.Context, db *sql.DB, fn func(*sql.Tx) error) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback() //nolint:errcheck // it has no effect after a commit
	if err := fn(tx); err != nil {
		return err
	}
	return tx.Commit()
}

// cut applies a network partition and returns the function that heals it.
func (c *cluster) cut(cut testbed.Cut) (heal func()) {
	c.tb.Helper()
	undo, err := c.Net.Cut(c.tb.Context(), cut)
	require.NoError(c.tb, err)
	return func() { require.NoError(c.tb, undo()) }
}

// caFile returns a link to the CA's certificate. A process whose arguments name a node's directory would
// be killed or frozen with that node.
func (c *cluster) caFile() string {
	link := filepath.Join(c.Dir, "ca.crt")
	if err := os.Link(filepath.Join(c.Dir, "n1", "pghad", "ca.crt"), link); !errors.Is(err, os.ErrExist) {
		require.NoError(c.tb, err)
	}
	return link
}

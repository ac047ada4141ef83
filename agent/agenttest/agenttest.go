// Package agenttest runs a real three-node cluster, so that an application can test itself against a
// failover.
//
// It needs Linux and PostgreSQL's server binaries, but neither root nor an external store. It uses the
// directory in PGHAD_POSTGRES_BIN, or else the newest of /usr/lib/postgresql/*/bin, or else PATH.
//
// The agents are further processes of the test's executable, with the same restriction on package
// initializers as in package agent. The nodes have their own loopback addresses and the usual API port, so
// pgxha needs no settings. They use no TLS, and do not protect canceled commits. Their timeouts suit a busy
// host, so a failover takes longer than with the defaults.
package agenttest

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/test/testbed"
)

// timeout limits each step.
const timeout = 3 * time.Minute

// Cluster is a running cluster. Its methods fail the test on an error, so call them from the test's
// goroutine.
type Cluster struct {
	// URL lists all nodes, and connects to the primary as a superuser. It suits pgx, pgxha and libpq.
	URL string

	tb     testing.TB
	nodes  *testbed.Cluster
	killed bool
}

// Start returns a healthy cluster with an empty database. Its processes and files are removed when the test
// ends, even by a panic or a timeout. A test that fails prints the end of their logs.
func Start(tb testing.TB) *Cluster {
	tb.Helper()
	binDir, err := testbed.PostgresBinDir()
	if err == nil {
		_, err = os.Stat(binDir + "/initdb")
	}
	if err != nil {
		tb.Fatalf("agenttest: %v; install the PostgreSQL server, or set PGHAD_POSTGRES_BIN to the directory of its binaries", err)
	}
	c, dir := &Cluster{tb: tb}, testbed.Dir(tb)
	c.nodes, _ = testbed.StartCluster(tb, testbed.ClusterConfig{
		Binary: prepareProcesses(tb, dir), Dir: dir, BinDir: binDir, Store: &testbed.Store{Kind: testbed.StoreEmbedded},
		OwnAddresses: true, Timing: testbed.TolerantTiming(), NoCommitModule: true,
		Parameters: map[string]string{"dynamic_shared_memory_type": "mmap"}, // A killed server would leave files in /dev/shm.
	})
	login := c.nodes.Target()
	c.URL = fmt.Sprintf("postgresql://%s:%s@%s/%s?sslmode=disable&target_session_attrs=read-write",
		login.User, login.Password, strings.Join(c.nodes.Addresses(), ","), login.Database)
	c.onPrimary("create the role", func(ctx context.Context, primary string) error {
		_, err := c.nodes.Query(ctx, primary, "ALTER ROLE "+login.User+" SUPERUSER")
		return err
	})
	c.Recover()
	return c
}

// KillPrimary kills all processes of the primary's node, and returns without waiting for the failover.
// Call [Cluster.Recover] before the next KillPrimary or Switchover.
func (c *Cluster) KillPrimary() {
	c.tb.Helper()
	c.onPrimary("kill the primary", func(_ context.Context, primary string) error { return c.nodes.KillNode(primary) })
	c.killed = true
}

// Recover waits for the failover, starts the killed node as a replica, and waits for a healthy cluster.
func (c *Cluster) Recover() {
	c.tb.Helper()
	c.killed = false
	c.onPrimary("restore the cluster's health", func(ctx context.Context, primary string) (err error) {
		if !c.nodes.AgentRuns(primary) {
			_, err = c.nodes.AwaitLeader(ctx, primary)
		}
		if err == nil {
			_, err = c.nodes.Launch(ctx, quorum.ModeQuorum)
		}
		if err != nil {
			return err
		}
		return c.nodes.AwaitFastFailover(ctx)
	})
}

// Switchover moves the primary to another node, and waits for a healthy cluster.
func (c *Cluster) Switchover() {
	c.tb.Helper()
	c.onPrimary("switch over", func(ctx context.Context, primary string) error {
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, c.nodes.AgentURL(primary)+"/switchover", strings.NewReader(`{"leader":"`+primary+`"}`))
		if err != nil {
			return err
		}
		request.Header.Set("Content-Type", "application/json")
		response, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
		if err != nil {
			return err
		}
		defer response.Body.Close() //nolint:errcheck // it was only read
		if text, _ := io.ReadAll(response.Body); response.StatusCode >= http.StatusMultipleChoices {
			return fmt.Errorf("%s: %s", response.Status, text)
		}
		_, err = c.nodes.AwaitLeader(ctx, primary)
		return err
	})
	c.Recover()
}

func (c *Cluster) onPrimary(what string, step func(ctx context.Context, primary string) error) {
	c.tb.Helper()
	if c.killed {
		c.tb.Fatalf("agenttest: could not %s: a node is down; call Recover first", what)
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	primary, err := c.nodes.AwaitLeader(ctx)
	if err == nil {
		err = step(ctx, primary)
	}
	if err != nil {
		c.tb.Fatalf("agenttest: could not %s: %v", what, err)
	}
}

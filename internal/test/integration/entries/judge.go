// Package entries verifies that a cluster is safe with nothing but its required settings, whichever
// way it was created.
package entries

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	waitTimeout  = 3 * time.Minute
	queryTimeout = time.Second
	pollInterval = 100 * time.Millisecond
	// hold is how long a fault continues after the failover.
	hold = 5 * time.Second
)

// Cluster is a running cluster of three servers. Judge sees it only as a client does.
type Cluster struct {
	// Servers holds, by node, a login that may create a table.
	Servers map[string]*pgconn.Config
	// SyncMode is true if commits wait for one particular standby instead of for either.
	SyncMode bool
	// Isolate cuts a node off from the other nodes and the store, but not from the clients.
	Isolate func(node string) (heal func())
	// KillAgent kills a node's agent, and nothing else.
	KillAgent func(node string) (restart func())
}

// Judge applies each fault to the primary while clients cancel their slow commits. It fails the test if
// an acknowledged row is lost, or if the former primary serves after its successor has begun to.
func Judge(t *testing.T, c Cluster) {
	t.Helper()
	primary := c.awaitQuorum(t)
	c.await(t, "the table", func(ctx context.Context) error {
		conn, err := pgconn.ConnectConfig(ctx, c.Servers[primary])
		if err != nil {
			return err
		}
		defer conn.Close(ctx) //nolint:errcheck // the statement has finished
		_, err = conn.Exec(ctx, workload.ImpatientTable).ReadAll()
		return err
	})
	for _, fault := range []func(string) func(){c.Isolate, c.KillAgent} {
		clients := c.startClients(t)
		end := fault(primary)
		c.requireOneSuccessor(t, primary)
		end()
		primary = c.awaitQuorum(t)
		clients.Stop()
		t.Logf("clients: %v", clients.Counts())
		require.NoError(t, clients.Verify(t.Context(), c.Servers[primary]))
	}
}

func (c Cluster) await(t *testing.T, what string, try func(context.Context) error) {
	t.Helper()
	testbed.Await(t, waitTimeout, pollInterval, what, try)
}

// startClients returns once every kind of client relies on a row.
func (c Cluster) startClients(t *testing.T) *workload.Impatient {
	t.Helper()
	var servers []*pgconn.Config
	for _, server := range c.Servers {
		servers = append(servers, server)
	}
	clients := workload.StartImpatient(servers...)
	t.Cleanup(clients.Stop)
	c.await(t, "every client to have a row", func(context.Context) error {
		if counts := clients.Counts(); counts["canceler"]*counts["retrier"]*counts["reader"] == 0 {
			return fmt.Errorf("the rows so far: %v", counts)
		}
		return nil
	})
	return clients
}

// state reports, in a new session, whether a server is a primary and which standbys it waits for.
func (c Cluster) state(ctx context.Context, node string) (isPrimary bool, standbys string, _ error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	conn, err := pgconn.ConnectConfig(ctx, c.Servers[node])
	if err != nil {
		return false, "", err
	}
	defer conn.Close(ctx) //nolint:errcheck // read only
	result := conn.ExecParams(ctx, "SELECT pg_is_in_recovery(), current_setting('synchronous_standby_names')", nil, nil, nil, nil).Read()
	if result.Err != nil {
		return false, "", result.Err
	}
	return string(result.Rows[0][0]) == "f", string(result.Rows[0][1]), nil
}

// awaitQuorum returns the primary once all servers run and its quorum is complete.
func (c Cluster) awaitQuorum(t *testing.T) (primary string) {
	t.Helper()
	members := 2
	if c.SyncMode {
		members = 1
	}
	c.await(t, "a complete quorum", func(ctx context.Context) error {
		primary = ""
		for node := range c.Servers {
			isPrimary, standbys, err := c.state(ctx, node)
			switch {
			case err != nil:
				return err
			case !isPrimary:
			case !strings.HasPrefix(standbys, "ANY 1") || strings.Count(standbys, ",")+1 != members:
				return fmt.Errorf("%s waits for %q", node, standbys)
			default:
				primary = node
			}
		}
		if primary == "" {
			return errors.New("there is no primary")
		}
		return nil
	})
	return primary
}

// requireOneSuccessor waits for another primary, and verifies that the former one no longer serves.
func (c Cluster) requireOneSuccessor(t *testing.T, former string) {
	t.Helper()
	successor := ""
	c.await(t, "a new primary", func(ctx context.Context) error {
		for node := range c.Servers {
			if node == former {
				continue
			}
			if isPrimary, _, _ := c.state(ctx, node); isPrimary {
				successor = node
				return nil
			}
		}
		return errors.New("there is none")
	})
	ctx, cancel := context.WithTimeout(t.Context(), hold)
	defer cancel()
	// A suspended server makes a probe hang, so the probes overlap.
	var probes sync.WaitGroup
	defer probes.Wait()
	for ctx.Err() == nil {
		probes.Go(func() {
			if isPrimary, _, _ := c.state(ctx, former); isPrimary {
				t.Errorf("%s still serves as a primary, although %s has taken over", former, successor)
				cancel()
			}
		})
		_ = timectx.Pause(ctx, pollInterval) // The loop notices the end of ctx.
	}
}

package clients_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/inspect"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
)

func (c *cluster) primaryConfig() *pgconn.Config {
	cfg, err := pgxpool.ParseConfig(c.url)
	require.NoError(c.tb, err)
	return &cfg.ConnConfig.Config
}

// withImpatient calls a function while clients with a timeout run, and then verifies their rows.
func (c *cluster) withImpatient(event func()) error {
	c.sql("SET ROLE orders", workload.ImpatientTable)
	clients := workload.StartImpatient(c.primaryConfig(), c.primaryConfig())
	defer clients.Stop()
	c.await("every client to have a row", func(context.Context) error {
		if counts := clients.Counts(); counts["canceler"]*counts["retrier"]*counts["reader"] == 0 {
			return fmt.Errorf("%v", counts)
		}
		return nil
	})
	event()
	clients.Stop()
	c.tb.Logf("clients with a timeout: %v", clients.Counts())
	return clients.Verify(c.tb.Context(), c.primaryConfig())
}

// requireProtection verifies what pghad list reports about every server.
func (c *cluster) requireProtection(want bool) {
	c.tb.Helper()
	for _, node := range c.awaitSettled().Nodes {
		require.Equal(c.tb, want && node.Role != inspect.Witness, node.ProtectsCommits, node.Name)
	}
}

// TestCanceledCommitsSurvive cuts the primary off from its standbys, with and without the module.
func TestCanceledCommitsSurvive(t *testing.T) {
	t.Parallel()
	prove.Only(t, "applications")
	c := startCluster(t)
	failover := func() {
		primary := c.awaitHealthy()
		others := replicasOf(primary)
		heal := c.cut(testbed.Cut{From: []string{primary}, To: others})
		c.await("a new primary", func(ctx context.Context) error {
			if !c.passes(ctx, others[0], "/primary") && !c.passes(ctx, others[1], "/primary") {
				return errors.New("there is none")
			}
			return nil
		})
		heal()
		c.awaitHealthy()
	}
	for i, protected := range []bool{true, false, true} {
		if i > 0 {
			c.Must("n1", "edit-config", "--yes", "--set", fmt.Sprint("postgres.protect_commits=", protected))
			c.Must("n1", "restart", "--yes")
		}
		c.requireProtection(protected)
		stdout, stderr, err := c.Output("n1", "check")
		require.NoError(t, err)
		require.Equal(t, !protected, strings.Contains(stdout+stderr, "postgres.protect_commits"))
		if err := c.withImpatient(failover); protected {
			require.NoError(t, err)
		} else {
			require.ErrorIs(t, err, workload.ErrLost)
			t.Log(err)
		}
		var history clusterview.History
		require.NoError(t, json.Unmarshal([]byte(c.Must("n1", "history", "-o", "json")), &history))
		require.Equal(t, !protected, history.Terms[len(history.Terms)-1].Unprotected)
	}
}

func TestSwitchoversUnderCancels(t *testing.T) {
	t.Parallel()
	prove.Only(t, "applications")
	c := startCluster(t)
	c.requireProtection(true)
	require.NoError(t, c.withImpatient(func() {
		for range 20 {
			c.Must(c.awaitHealthy(), "switchover", "--yes")
			c.awaitValue(c.socketDir(c.awaitHealthy()), "SELECT max(at) > '"+time.Now().Format(time.RFC3339Nano)+"' FROM impatient", "t")
		}
	}))
	for _, node := range nodes {
		require.NotContains(t, c.tool("cat", filepath.Join(c.Dir, node, "data.pghad", "postgresql.log")), "immediate shutdown")
	}
}

// TestWaitingCommitsFillEverySlot takes the standbys away, and keeps their members of the store.
func TestWaitingCommitsFillEverySlot(t *testing.T) {
	t.Parallel()
	prove.Only(t, "applications")
	c := startCluster(t)
	c.requireProtection(true)
	c.sql("CREATE TABLE waiting ()", "ALTER ROLE orders SUPERUSER")
	fill := func() (primary string, acknowledged func() (int, int)) {
		primary = c.awaitSettled().Leader
		for _, node := range replicasOf(primary) {
			c.tool("sh", "-ec", `cd $0; echo invalid >>postgresql.conf; kill -INT $(head -n 1 postmaster.pid)`, filepath.Join(c.Dir, node, "data"))
		}
		c.awaitValue(c.socketDir(primary), "SELECT count(*) FROM pg_stat_replication", "0")
		var commits sync.WaitGroup
		var successes atomic.Int32
		for count := 0; ; count++ {
			conn, err := pgconn.ConnectConfig(t.Context(), c.primaryConfig())
			if err != nil {
				require.ErrorContains(t, err, "53300")
				c.await("pghad why to explain the wait", func(context.Context) error {
					if out, err := c.Run(primary, "why"); !strings.Contains(fmt.Sprint(out, err), "strict=false") || !strings.Contains(fmt.Sprint(out, err), "canceled") {
						return errors.Join(errors.New(out), err)
					}
					return nil
				})
				require.Zero(t, successes.Load())
				return primary, func() (int, int) { commits.Wait(); return int(successes.Load()), count }
			}
			commits.Go(func() {
				// The timeout cancels the wait, because the block commits.
				if conn.Exec(t.Context(), "SET statement_timeout = '2s'").Close() == nil &&
					conn.Exec(t.Context(), "DO $$ BEGIN INSERT INTO waiting DEFAULT VALUES; COMMIT; END $$").Close() == nil {
					successes.Add(1)
				}
				_ = conn.Close(t.Context())
			})
		}
	}
	primary, acknowledged := fill()
	began := time.Now()
	c.Stop(primary)
	t.Logf("the agent stopped after %.0f s", time.Since(began).Seconds())
	successes, _ := acknowledged()
	require.Zero(t, successes)
	for _, node := range replicasOf(primary) {
		c.tool("sed", "-i", "/^invalid$/d", filepath.Join(c.Dir, node, "data", "postgresql.conf"))
	}
	c.Start(primary)
	c.awaitHealthy()

	primary, acknowledged = fill()
	c.Must(primary, "edit-config", "--yes", "--set", "strict=false")
	successes, count := acknowledged()
	require.Equal(t, count, successes)
}

package integration_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/prove"
)

// occupy streams from a node by the replication slot of a standby, in its place, until
// it is told to leave: the standby gets no stream from a primary that is there.
func (c *cluster) occupy(primary, standby string) (leave func()) {
	c.t.Helper()
	slot := record.SlotName(standby)
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	for ctx.Err() == nil {
		require.NoError(c.t, c.sql(primary, "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE active AND slot_name = '"+slot+"'"))
		conn, err := pgconn.Connect(ctx, fmt.Sprintf("postgres://replicator:secret@127.0.0.1:%d/postgres?replication=true", c.nodes[primary].port))
		require.NoError(c.t, err)
		conn.Frontend().SendQuery(&pgproto3.Query{String: "START_REPLICATION SLOT " + slot + " PHYSICAL 0/3000000"})
		require.NoError(c.t, conn.Frontend().Flush())
		answer, err := conn.ReceiveMessage(ctx)
		if _, streams := answer.(*pgproto3.CopyBothResponse); err == nil && streams {
			return func() { _ = conn.Conn().Close() } // as a standby that is lost
		}
		_ = conn.Close(ctx)
	}
	c.t.Fatalf("slot %s is not to be had", slot)
	return nil
}

// TestRestartsOneAtATime: two standbys get no stream from a primary that answers. Each
// is restarted for that, and the second one not before the first one is back.
func TestRestartsOneAtATime(t *testing.T) {
	t.Parallel()
	prove.Only(t, "clusters")
	c := newCluster(t, "a", "b", "c")
	var rebuilt rebuilds
	rebuilt.watch(c, "b", "c")
	c.configure["a"] = func(cfg *ha.NodeConfig) { cfg.Mode = quorum.ModeAsync }
	c.start("a", true)
	c.await("the first primary", func(r record.Cluster) bool { return r.Leader.Held() && r.Status.Exists() })

	var mu sync.Mutex
	var stopped []string
	both := false // they have streamed: one may be restarted before that, too
	down, stopping, goOn := 0, make(chan string, 2), make(chan struct{})
	for _, name := range []string{"b", "c"} {
		c.configure[name] = func(cfg *ha.NodeConfig) {
			cfg.Postgres = struct{ ha.PostgresController }{cfg.Postgres} // it cannot find out why
			cfg.Effects = ha.Effects{
				Before: func(effect string) {
					mu.Lock()
					counts := both && effect == "server/stop"
					if counts {
						down++
						stopped = append(stopped, fmt.Sprint(name, " as number ", down))
					}
					mu.Unlock()
					if counts {
						stopping <- name
						<-goOn
					}
				},
				After: func(effect string) {
					mu.Lock()
					defer mu.Unlock()
					if both && effect == "server/start-standby" {
						down--
					}
				},
			}
		}
		c.start(name, false)
	}
	c.await("two that stream", whole("a", 3, quorum.ModeAsync))
	rebuilt.forget()
	mu.Lock()
	both = true
	mu.Unlock()
	leaves := []func(){c.occupy("a", "b"), c.occupy("a", "c")}

	first := receive(t, "the first restart", stopping)
	other := map[string]string{"b": "c", "c": "b"}[first]
	c.await("the other one to wait", func(r record.Cluster) bool {
		said, _ := r.Member(other)
		return strings.Contains(said.Why, "waiting for another node to finish its restart")
	})
	close(goOn)
	require.Equal(t, other, receive(t, "the second restart", stopping))
	for _, leave := range leaves {
		leave()
	}
	c.await("both stream again", whole("a", 3, quorum.ModeAsync))
	require.Empty(t, rebuilt.list(), "nobody has copied anything")
	mu.Lock()
	defer mu.Unlock()
	require.Equal(t, []string{first + " as number 1", other + " as number 1"}, stopped)
}

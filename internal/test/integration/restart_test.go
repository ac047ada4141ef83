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
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
)

// occupySlot takes over a standby's replication slot until the returned function is called, so that
// the standby cannot stream although the primary is up.
func (c *cluster) occupySlot(primary, standby string) (leave func()) {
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
			return func() { _ = conn.Conn().Close() } // disconnect abruptly, like a failed standby
		}
		_ = conn.Close(ctx)
	}
	c.t.Fatalf("could not acquire slot %s", slot)
	return nil
}

// TestRestartsOneAtATime covers two standbys that cannot stream from a responsive primary. Each
// must be restarted, but the second only after the first is back.
func TestRestartsOneAtATime(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := newCluster(t, "a", "b", "c")
	var rebuilt rebuilds
	rebuilt.watch(c, "b", "c")
	c.configure["a"] = func(cfg *ha.NodeConfig) { cfg.Mode = quorum.ModeAsync }
	c.start("a", true)
	c.await("the first primary", func(r stored.Cluster) bool { return r.Leader.Held() && r.Status.Exists() })

	var mu sync.Mutex
	var stopped []string
	both := false // ignore restarts until both standbys have streamed
	down, stopping, resume := 0, make(chan string, 2), make(chan struct{})
	for _, name := range []string{"b", "c"} {
		c.configure[name] = func(cfg *ha.NodeConfig) {
			cfg.Postgres = withoutStreamCheck{cfg.Postgres}
			// The node is held after the stop, because the stop itself has a timeout.
			cfg.Effects = ha.Effects{After: func(effect string) {
				mu.Lock()
				counts := both && effect == "server/stop"
				if counts {
					down++
					stopped = append(stopped, fmt.Sprint(name, " as number ", down))
				} else if both && effect == "server/start-standby" {
					down--
				}
				mu.Unlock()
				if counts {
					stopping <- name
					<-resume
				}
			}}
		}
		c.start(name, false)
	}
	c.await("two streaming standbys", healthy("a", 3, quorum.ModeAsync))
	rebuilt.forget()
	mu.Lock()
	both = true
	mu.Unlock()
	leaves := []func(){c.occupySlot("a", "b"), c.occupySlot("a", "c")}

	first := receive(t, "the first restart", stopping)
	other := map[string]string{"b": "c", "c": "b"}[first]
	c.await("the other standby to wait", func(r stored.Cluster) bool {
		published, _ := r.Member(other)
		return strings.Contains(published.Why, "waiting for another node to finish its restart")
	})
	close(resume)
	require.Equal(t, other, receive(t, "the second restart", stopping))
	for _, leave := range leaves {
		leave()
	}
	c.await("both standbys to stream again", healthy("a", 3, quorum.ModeAsync))
	require.Empty(t, rebuilt.list(), "no node should be rewound or re-cloned")
	mu.Lock()
	defer mu.Unlock()
	require.Equal(t, []string{first + " as number 1", other + " as number 1"}, stopped)
}

// withoutStreamCheck is a controller that cannot diagnose why a standby does not stream.
type withoutStreamCheck struct{ pg.Controller }

func (c withoutStreamCheck) Supports(feature pg.Feature) bool {
	return feature != pg.FeatureCheckStream && c.Controller.Supports(feature)
}

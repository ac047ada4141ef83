package integration_test

import (
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
)

// TestDivergedPrimaryIsRewound stops a primary that has WAL it could not send, because its
// walsenders were suspended. The node must rejoin by a rewind, keep its incarnation, and lose the
// row that no other node received.
func TestDivergedPrimaryIsRewound(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	c := newTolerantCluster(t, "a", "b", "c")
	var mu sync.Mutex
	var rejoined []ha.RejoinInfo
	c.events["a"] = ha.Events{Rejoin: func(info ha.RejoinInfo) {
		mu.Lock()
		defer mu.Unlock()
		rejoined = append(rejoined, info)
	}}
	c.start("a", true)
	c.await("the first primary", func(r stored.Cluster) bool { return r.Leader.Held() && r.Status.Exists() })
	c.start("b", false)
	c.start("c", false)
	before := c.await("two quorum members", healthy("a", 3, quorum.ModeQuorum))
	require.NoError(t, c.sql("a", "CREATE TABLE t (i int)"))
	require.NoError(t, c.sql("a", "INSERT INTO t VALUES (1)"))

	awaitStatus := func(what string, good func(pg.Status) bool) (status pg.Status) {
		require.Eventually(t, func() bool {
			var err error
			status, err = c.nodes["a"].controller.Status(t.Context())
			return err == nil && good(status)
		}, time.Minute, 20*time.Millisecond, what)
		return status
	}
	senders := awaitStatus("two walsenders", func(s pg.Status) bool { return len(s.Senders) == 2 }).Senders
	for _, sender := range senders {
		require.NoError(t, syscall.Kill(sender.PID, syscall.SIGSTOP))
	}
	require.NoError(t, c.sql("a", "BEGIN; SET LOCAL synchronous_commit = local; INSERT INTO t VALUES (2); COMMIT"))
	c.nodes["a"].stop(ha.ExitStop.Cause())
	// The fast shutdown would wait for the walsenders until it times out.
	awaitStatus("the shutdown", func(s pg.Status) bool { return s.Process == pg.ProcessStopping || s.Ended() })
	for _, sender := range senders {
		_ = syscall.Kill(sender.PID, syscall.SIGKILL) // the postmaster may have killed it after the first one died
	}
	c.awaitExit("a")
	r := c.await("another primary", func(r stored.Cluster) bool {
		return r.Leader.Held() && r.Leader.Holder != "a" && r.Status.Value.Leader == r.Leader.Holder && r.Status.Value.Gate == "open"
	})
	successor := r.Leader.Holder
	require.NoError(t, c.sql(successor, "INSERT INTO t VALUES (3)"))

	c.start("a", true)
	after := c.await("a healthy cluster", healthy(successor, 3, quorum.ModeQuorum))
	mu.Lock()
	var actions []string
	for _, info := range rejoined {
		require.NoError(t, info.Err)
		actions = append(actions, info.Action)
	}
	mu.Unlock()
	require.Contains(t, strings.Join(actions, " "), "rewind")
	require.NotContains(t, strings.Join(actions, " "), "clone")
	former := before.Quorum.Value.Primary
	require.Contains(t, after.Quorum.Value.Members, former, "the incarnation should not change")
	c.awaitInt("a", "SELECT sum(i) FROM t", 4) // row 2 was never replicated
}

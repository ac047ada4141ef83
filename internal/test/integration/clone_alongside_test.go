package integration_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/decide/rejoin"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// exitingVoter is a trigger that, once armed, makes a node exit right after it votes. The node's
// vote counts, but the node never follows the winner.
type exitingVoter struct {
	c     *cluster
	name  string
	armed atomic.Bool
}

func newExitingVoter(c *cluster, name string) *exitingVoter {
	l := &exitingVoter{c: c, name: name}
	c.events[name] = ha.Events{Election: func(info ha.ElectionInfo) {
		if info.Step == "voted" && l.armed.Load() {
			c.nodes[name].stop(ha.ExitStop.Cause())
		}
	}}
	return l
}

// awaitExit waits for the node to exit and disarms the trigger.
func (l *exitingVoter) awaitExit() {
	l.c.t.Helper()
	l.c.awaitExit(l.name)
	l.armed.Store(false)
}

// freezeSender suspends the primary's walsender for the given standby, and returns its PID.
func (c *cluster) freezeSender(primary, standby string) int {
	c.t.Helper()
	status, err := c.nodes[primary].controller.Status(c.t.Context())
	require.NoError(c.t, err)
	member := c.nodes[standby].node.Status().Local.Member(standby).String()
	for _, sender := range status.Senders {
		if sender.Name == member {
			require.NoError(c.t, syscall.Kill(sender.PID, syscall.SIGSTOP))
			return sender.PID
		}
	}
	c.t.Fatalf("%s has no walsender for %s: %+v", primary, member, status.Senders)
	return 0
}

// stopWithoutSending shuts a primary down cleanly while its walsenders are frozen. They are
// terminated once the standbys can no longer reconnect. After a crash, the node's vote would be
// doubtful.
func (c *cluster) stopWithoutSending(primary string, senders ...int) {
	c.t.Helper()
	c.nodes[primary].stop(ha.ExitStop.Cause())
	require.Eventually(c.t, func() bool {
		text, err := os.ReadFile(filepath.Join(c.dir, primary, "data", "postmaster.pid"))
		return err == nil && strings.Contains(string(text), "stopping")
	}, time.Minute, timing.Request/50)
	for _, pid := range senders {
		require.NoError(c.t, errors.Join(syscall.Kill(pid, syscall.SIGTERM), syscall.Kill(pid, syscall.SIGCONT)))
	}
	c.awaitExit(primary)
}

// hasRetainedData reports whether a node has a second data directory alongside its current one.
func (c *cluster) hasRetainedData(name string) bool {
	c.t.Helper()
	found, err := filepath.Glob(filepath.Join(c.dir, name, "data?*"))
	require.NoError(c.t, err)
	return len(found) > 0
}

// TestCloneAlongsideOldData covers a diverged node that is the only quorum member able to
// acknowledge commits, and that therefore clones or rewinds alongside its old data. This happens
// twice. The first time, the primary fails before the node has switched to the new data. The node
// votes with its old data and is elected, because it has a row that no other surviving node has. The
// second time, the new data reaches its minimum recovery point and the old data is discarded.
func TestCloneAlongsideOldData(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	for _, how := range []rejoin.Action{rejoin.Beside, rejoin.Rewind} {
		t.Run(string(how), func(t *testing.T) {
			t.Parallel()
			copyAlongsideOldData(t, how)
		})
	}
}

// unrewindable is a controller whose data must always be cloned.
type unrewindable struct{ *pgctl.Controller }

func (unrewindable) RewindBeside(context.Context, pg.Upstream) (pg.Position, error) {
	return pg.Position{}, pg.ErrRewindImpossible
}

func copyAlongsideOldData(t *testing.T, how rejoin.Action) {
	t.Helper()
	c := newCluster(t, "a", "b", "c")
	third := newExitingVoter(c, "c")
	var rebuilt atomic.Pointer[ha.RejoinInfo] // b's last rejoin action other than Follow
	copied, resume := make(chan struct{}), make(chan struct{})
	hold := sync.OnceFunc(func() { close(copied); <-resume })
	c.configure["b"] = func(cfg *ha.NodeConfig) {
		if controller, ok := cfg.Postgres.(*pgctl.Controller); ok && how == rejoin.Beside {
			cfg.Postgres = unrewindable{controller}
		}
	}
	c.configure["a"] = func(cfg *ha.NodeConfig) {
		c.configure["b"](cfg)
		cfg.Effects.After = func(name string) {
			if name == "rejoin/beside" && c.hasRetainedData("a") {
				hold()
			}
		}
	}
	c.events["b"] = ha.Events{Rejoin: func(info ha.RejoinInfo) {
		if info.Action != string(rejoin.Follow) {
			rebuilt.Store(&info)
		}
	}}
	c.start("a", true)
	c.await("the first primary", func(r stored.Cluster) bool { return r.Leader.Held() && r.Status.Exists() })
	c.start("b", false)
	c.start("c", false)
	incarnations := c.await("two quorum members", healthy("a", 3, quorum.ModeQuorum)).Quorum.Value.D()
	require.NoError(t, c.sql("a", "CREATE TABLE t (i int)"))

	t.Log("write one row that c misses and one that b and c miss; then stop a, and stop c after it votes")
	toC := c.freezeSender("a", "c")
	require.NoError(t, c.sql("a", "INSERT INTO t VALUES (1)"))
	toB := c.freezeSender("a", "b")
	require.NoError(t, c.sql("a", "BEGIN; SET LOCAL synchronous_commit = local; INSERT INTO t VALUES (2); COMMIT"))
	third.armed.Store(true)
	c.stopWithoutSending("a", toB, toC)
	third.awaitExit()
	c.await("b to become the leader", func(r stored.Cluster) bool { return r.Leader.Holder == "b" })

	t.Log("a returns with diverged data, and no other node can acknowledge commits")
	c.start("a", false)
	receive(t, "a to clone alongside its old data", copied)
	require.True(t, c.hasRetainedData("a"))
	c.shutDown("b", ha.ExitStop)
	third.armed.Store(true)
	c.start("c", false)
	c.await("the leader lock to be released", func(r stored.Cluster) bool { return !r.Leader.Held() })
	close(resume)
	third.awaitExit()
	r := c.await("a to become the leader", func(r stored.Cluster) bool { return r.Leader.Holder == "a" })
	require.False(t, c.hasRetainedData("a"), "the old data should be back in place")
	require.ElementsMatch(t, incarnations, r.Quorum.Value.D(), "no incarnation should change")

	t.Log("b returns with diverged data")
	c.start("b", false)
	c.await("the primary to accept connections", func(r stored.Cluster) bool {
		return r.Leader.Holder == "a" && r.Status.Value.Leader == "a" && r.Status.Value.Gate == "open"
	})
	require.NoError(t, c.sql("a", "INSERT INTO t VALUES (4)"))
	require.Equal(t, string(how), rebuilt.Load().Action)
	require.Eventually(t, func() bool { return !c.hasRetainedData("b") }, time.Minute, timing.Request/50, "the old data should be discarded")
	c.start("c", false)
	r = c.await("a healthy cluster", healthy("a", 3, quorum.ModeQuorum))
	require.ElementsMatch(t, incarnations, r.Quorum.Value.D(), "no incarnation should change")
	for _, name := range []string{"a", "b", "c"} {
		var sum int
		require.Eventually(t, func() bool { return c.sql(name, "SELECT sum(i) FROM t", &sum) == nil && sum == 7 }, time.Minute, timing.Request/50)
	}
}

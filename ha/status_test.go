package ha

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/reach"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// statusNode returns a node with just enough state to report its status.
func statusNode(log slog.Handler) *Node {
	e := &env{
		cfg: NodeConfig{Name: "a", Clock: clock.New(), Wall: time.Now, Logger: slog.New(log)}, memory: &Memory{}, watchdog: newWatchdog(clock.New(), Timing{}.Defaults()),
	}
	return &Node{
		env: e, observer: &observer{env: e}, server: &server{env: e}, leader: &leader{env: e, guard: &guardDeadline{env: e}},
		publisher: &publisher{env: e}, follower: &follower{env: e},
		access: &reach.Access{}, peers: &reach.Peers{}, duplicate: &duplicateDetector{env: e}, consumers: &consumerManager{env: e},
	}
}

// TestFullDiskIsReported verifies that a full disk comes first in the status, and is logged once
// when it starts and once when it ends.
func TestFullDiskIsReported(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	n := statusNode(slog.NewTextHandler(&log, nil))
	v := observation{server: pg.Status{DiskFull: "the disk is full"}}
	for range 3 {
		n.announce(t.Context(), role.Plan{Action: role.Follow}, v, "waiting for the stream")
		require.Equal(t, "the disk is full; waiting for the stream", n.Status().Why)
	}
	v.server.DiskFull = ""
	n.announce(t.Context(), role.Plan{Action: role.Follow}, v, "waiting for the stream")
	require.Equal(t, "waiting for the stream", n.Status().Why)
	require.Equal(t, 1, strings.Count(log.String(), "level=ERROR"))
	require.Equal(t, 1, strings.Count(log.String(), "disk space is available again"))
}

// TestStatusIsCurrentBetweenSteps verifies that Status reports the current write lease and a hung
// loop even when no new observation has been made.
func TestStatusIsCurrentBetweenSteps(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newTestLease(t, 1)
		timing := Timing{}.Defaults()
		n := statusNode(slog.DiscardHandler)
		require.Zero(t, n.Status().WritableUntil)
		n.leader.activeTerm = &activeTerm{writeLease: w.Lease, Term: 7, Lease: w.lease}
		n.announce(t.Context(), role.Plan{Action: role.Lead}, observation{}, "")
		require.Equal(t, w.Until(), n.Status().WritableUntil)
		require.True(t, n.Status().WritableUntil.After(time.Now()))
		before := n.Status().WritableUntil
		time.Sleep(timing.RenewEvery + time.Second)
		require.True(t, n.Status().WritableUntil.After(before), "the lease is renewed while the loop is busy")

		loseLease(t, w)
		require.Zero(t, n.Status().WritableUntil)
		require.Equal(t, uint64(7), n.Status().Term, "the other fields are those of the last observation")
		require.Empty(t, n.Status().Hangs)
		time.Sleep(time.Minute)
		require.Contains(t, n.Status().Hangs, "the reconcile loop is hung")
	})
}

// TestStatusKeepsRecords verifies that the status keeps the last records while the store is
// unavailable or stale.
func TestStatusKeepsRecords(t *testing.T) {
	t.Parallel()
	n := statusNode(slog.DiscardHandler)
	n.announce(t.Context(), role.Plan{}, observation{storeErr: errors.New("away")}, "")
	require.Nil(t, n.Status().Records)
	n.observer.idleCache.currentAt = time.Unix(1, 0)
	n.announce(t.Context(), role.Plan{}, observation{records: Records{Leader: stored.Lock{Holder: "b"}}}, "")
	n.observer.idleCache.currentAt = time.Unix(2, 0)
	for _, v := range []observation{{storeErr: errors.New("away")}, {staleReason: "it was emptied"}} {
		n.announce(t.Context(), role.Plan{}, v, "")
		require.Equal(t, "b", n.Status().Records.Leader.Holder)
		require.Equal(t, time.Unix(1, 0), n.Status().ReadAt)
	}
}

// TestProblemIsLoggedAtStartAndEnd verifies that a lasting problem is logged once when it starts
// and once when it ends, even if its reason changes in every step, and that a brief problem is not
// logged.
func TestProblemIsLoggedAtStartAndEnd(t *testing.T) {
	t.Parallel()
	b := quorum.Member{Node: "b", Incarnation: "2"}
	streams := observation{server: pg.Status{Receiver: &pg.Receiver{State: "streaming"}}}
	primary := observation{server: pg.Status{GateOpen: true, Senders: []pg.Walsender{{Name: "b.2", State: "streaming", Flush: 9}}}}
	primary.records.Quorum.Value.Config = quorum.Config{Mode: quorum.ModeQuorum, Members: []quorum.Member{b}, K: 1}
	alone := primary
	alone.server.Senders = nil
	silent := alone
	silent.server.Health = pg.HealthUnknown
	closed := alone
	closed.server.GateOpen = false
	for name, tc := range map[string]struct {
		action    role.Action
		well, ill observation
		failed    error
		begin     string
	}{
		"commits wait":          {role.Lead, primary, alone, nil, `level=ERROR msg="commits are blocked: too few replicas are streaming" needed=1 streaming=[] members=[b.2]`},
		"clients wait":          {role.Lead, primary, closed, nil, `level=ERROR msg="the primary is not accepting connections"`},
		"server state unknown":  {role.Lead, primary, silent, nil, `level=WARN msg="this node's reconcile steps are failing"`},
		"replica not streaming": {role.Follow, streams, observation{}, nil, `level=WARN msg="replication is not running"`},
		"steps fail":            {role.Follow, streams, streams, errors.New("no space left"), `level=WARN msg="this node's reconcile steps are failing"`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var log bytes.Buffer
			n := statusNode(slog.NewTextHandler(&log, nil))
			clk := clock.NewMock()
			n.cfg.Clock, n.cfg.Timing = clk, Timing{}.Defaults()
			n.leader.activeTerm = &activeTerm{}
			step := func(v observation, failed error) {
				clk.Add(time.Second)
				n.noteProblem(t.Context(), role.Plan{Action: tc.action}, v, "waits until "+clk.Now().String(), failed)
			}
			step(tc.well, nil)
			step(tc.ill, tc.failed)
			step(tc.well, nil)
			require.Empty(t, log.String(), "a brief problem must not be logged")
			for range 20 {
				step(tc.ill, tc.failed)
			}
			require.Equal(t, 1, strings.Count(log.String(), "\n"), log.String())
			require.Contains(t, log.String(), tc.begin)
			require.Contains(t, log.String(), "reason=")
			log.Reset()
			step(tc.well, nil)
			step(tc.well, nil)
			require.Equal(t, 1, strings.Count(log.String(), "\n"), log.String())
			require.Contains(t, log.String(), "after=20s")
		})
	}
}

// TestProblemIsNotResolvedPrematurely verifies that a problem is not reported as resolved while its
// state is unknown, or because the node has stepped down.
func TestProblemIsNotResolvedPrematurely(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	n := statusNode(slog.NewTextHandler(&log, nil))
	clk := clock.NewMock()
	n.cfg.Clock, n.cfg.Timing = clk, Timing{}.Defaults()
	n.leader.activeTerm = &activeTerm{}
	step := func(action role.Action, v observation) {
		clk.Add(time.Second)
		n.noteProblem(t.Context(), role.Plan{Action: action}, v, "", nil)
	}
	for range 20 {
		step(role.Lead, observation{})
	}
	require.Contains(t, log.String(), clientsWait.begins)
	log.Reset()
	step(role.Lead, observation{storeErr: errors.New("no answer")})
	require.Empty(t, log.String())
	step(role.Follow, observation{server: pg.Status{Receiver: &pg.Receiver{State: "streaming"}}})
	require.Empty(t, log.String())
}

// TestProblemDoesNotEndWithoutEvidence verifies that a node that can neither follow nor vote does
// not report that replication or the leader is back.
func TestProblemDoesNotEndWithoutEvidence(t *testing.T) {
	t.Parallel()
	well := observation{server: pg.Status{Receiver: &pg.Receiver{State: "streaming"}}}
	well.records.Leader.Created = 1
	for action, end := range map[role.Action]string{role.Follow: "replication is running again", role.Elect: "the cluster has a leader again"} {
		var log bytes.Buffer
		n := statusNode(slog.NewTextHandler(&log, nil))
		clk := clock.NewMock()
		n.cfg.Clock, n.cfg.Timing = clk, Timing{}.Defaults()
		for range 10 {
			clk.Add(time.Second)
			n.noteProblem(t.Context(), role.Plan{Action: action}, observation{}, "", nil)
		}
		n.noteProblem(t.Context(), role.Plan{Action: role.Stand}, observation{}, "", nil)
		require.NotContains(t, log.String(), end)
		n.noteProblem(t.Context(), role.Plan{Action: role.Follow}, well, "", nil)
		require.Contains(t, log.String(), end)
	}
}

package nodeadmin

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// fakeClient answers the requests to the agents.
type fakeClient func(ctx context.Context, peer ha.Peer, method, path string, body, into any) error

func (f fakeClient) Ask(ctx context.Context, peer ha.Peer, method, path string, body, into any) error {
	return f(ctx, peer, method, path, body, into)
}

func (fakeClient) Close() {}

// agreeing is a user who confirms everything.
type agreeing struct{ task.UI }

func (agreeing) Confirm(context.Context, string, ...string) error { return nil }

// TestChooseNodes verifies that replicas come first regardless of the argument order, and that an
// unknown node is an error.
func TestChooseNodes(t *testing.T) {
	t.Parallel()
	var records stored.Cluster
	records.Leader.Holder = "a"
	for _, name := range []string{"a", "b", "c"} {
		node := stored.Host{Name: name}
		if name != "c" {
			node.Value.Pending = []string{"max_connections"}
		}
		records.Members = append(records.Members, node)
	}
	for _, tt := range []struct {
		names   []string
		role    string
		pending bool
		want    []string
		err     string
	}{
		{want: []string{"b", "c", "a"}},
		{names: []string{"a", "c"}, want: []string{"c", "a"}},
		{pending: true, want: []string{"b", "a"}},
		{role: "replica", pending: true, want: []string{"b"}},
		{role: "primary", want: []string{"a"}},
		{role: "master", err: `invalid role "master": expected primary or replica`},
		{names: []string{"d"}, err: `unknown node "d"; the nodes are a, b, c`},
		{names: []string{"c"}, pending: true, err: "no nodes match the given filters; nothing was changed"},
	} {
		nodes, err := chooseNodes(records, tt.names, tt.role, tt.pending)
		if tt.err != "" {
			require.EqualError(t, err, tt.err)
			continue
		}
		var got []string
		for _, node := range nodes {
			got = append(got, node.Name)
		}
		require.NoError(t, err)
		require.Equal(t, tt.want, got)
	}
}

func TestRestartSkipsWitnesses(t *testing.T) {
	t.Parallel()
	records := stored.Cluster{Members: []stored.Host{{Name: "a"}, {Name: "w"}}}
	records.Members[1].Value.Witness = true
	servers, err := withoutWitnesses(records, nil)
	require.NoError(t, err)
	require.Equal(t, records.Members[:1], servers.Members)
	_, err = withoutWitnesses(records, []string{"a", "w"})
	require.Error(t, err)
}

// TestRecloneOutcome verifies that reinit recognizes the end of a clone with and without a new
// incarnation.
func TestRecloneOutcome(t *testing.T) {
	t.Parallel()
	node := stored.Host{Name: "b"}
	node.Value.Incarnation = "old"
	for _, tt := range []struct {
		other    string // the incarnation of the other member
		member   stored.Member
		replaced bool
		err      error
	}{
		{other: "1", member: stored.Member{Incarnation: "old"}},
		{other: "1", member: stored.Member{Incarnation: "old", CopyFailed: "an earlier attempt"}},
		{other: "1", member: stored.Member{Incarnation: "new", CopyFailed: "no"}, err: errCopyFailed},
		{other: "1", member: stored.Member{Incarnation: "new"}, replaced: true},
		{other: "1-wal", member: stored.Member{Incarnation: "old", Rejoin: "question"}},
		{other: "1-wal", member: stored.Member{Incarnation: "old", Floor: &pg.Position{LSN: 1}}},
		{other: "1-wal", member: stored.Member{Incarnation: "old", Rejoin: "question", CopyFailed: "no"}, err: errCopyFailed},
		{other: "1-wal", member: stored.Member{Incarnation: "old"}, replaced: true},
	} {
		var records stored.Cluster
		records.Quorum.Value.Config = quorum.Config{K: 1, Members: []quorum.Member{{Node: "b", Incarnation: "old"}, {Node: "c", Incarnation: tt.other}}}
		replaced, err := newReclone(records, node).outcome(tt.member)
		require.ErrorIs(t, err, tt.err, "%+v", tt)
		require.Equal(t, tt.replaced, replaced, "%+v", tt)
	}
}

func TestDelayedReplicaIsInService(t *testing.T) {
	t.Parallel()
	records := stored.Cluster{Members: []stored.Host{{Name: "b"}}}
	require.False(t, isInService(records, "b", true))
	records.Members[0].Value.ReplayDelayed = true
	require.True(t, isInService(records, "b", true))
	require.False(t, isInService(records, "b", false))
}

func TestRestartWarnings(t *testing.T) {
	t.Parallel()
	records := stored.Cluster{Members: []stored.Host{{Name: "db1"}, {Name: "db2"}}}
	records.Members[0].Value = stored.Member{Warnings: []string{"bad key"}, WarningCodes: []string{"cannot_start"}}
	records.Status.Value.Nodes = map[string]stored.NodeStatus{"db1": {}, "db2": {}, "db3": {}}
	run := &Agents{records: records, nodes: records.Members}
	warnings := run.restartWarnings()
	require.Len(t, warnings, 2)
	require.Contains(t, warnings[0], "db3")
	require.Contains(t, warnings[1], "bad key")

	_, err := chooseNodes(records, []string{"db3"}, "", false)
	require.ErrorContains(t, err, "not running")
}

// TestScheduledRestarts verifies that each node gets the schedule, and that canceling succeeds even
// if a node no longer has a scheduled restart.
func TestScheduledRestarts(t *testing.T) {
	t.Parallel()
	var asked []string
	noRecords := func(context.Context) (stored.Cluster, error) { return stored.Cluster{}, nil }
	r := &Agents{Session: &task.Session{UI: agreeing{}, Records: noRecords}, client: fakeClient(func(_ context.Context, peer ha.Peer, method, path string, body, _ any) error {
		asked = append(asked, fmt.Sprint(peer.Name, " ", method, " ", path, " ", body))
		if method == http.MethodDelete && peer.Name == "c" {
			return &api.StatusError{Status: http.StatusNotFound}
		}
		return nil
	})}
	due := &record.ScheduledRestart{At: time.Now()}
	for name, scheduled := range map[string]*record.ScheduledRestart{"b": due, "c": due, "d": nil} {
		r.nodes = append(r.nodes, stored.Host{Name: name, Rec: record.Rec[stored.Member]{Value: stored.Member{APIURL: "http://" + name, ScheduledRestart: scheduled}}})
	}
	result, err := r.scheduleRestarts(t.Context(), RestartOptions{At: "2026-01-03T03:00:00Z", Role: "replica", Pending: true})
	require.NoError(t, err)
	require.Len(t, asked, 3)
	require.Contains(t, asked, "b POST /restart map[restart_pending:true role:replica schedule:2026-01-03T03:00:00Z]")
	require.Contains(t, result.Text(), "at 2026-01-03T03:00:00Z")

	asked = nil
	_, err = r.cancelRestarts(t.Context())
	require.NoError(t, err)
	require.ElementsMatch(t, []string{"b DELETE /restart <nil>", "c DELETE /restart <nil>"}, asked)
	r.nodes = nil
	result, err = r.cancelRestarts(t.Context())
	require.NoError(t, err)
	require.False(t, result.Changed)
}

// TestReinitWithoutRoom verifies that --yes alone does not discard preserved data that cannot be kept.
func TestReinitWithoutRoom(t *testing.T) {
	t.Parallel()
	discarded := false
	r := &Agents{client: fakeClient(func(_ context.Context, _ ha.Peer, _, _ string, body, _ any) error {
		if fields, _ := body.(map[string]any); fields["without_copy"] != true {
			return &api.StatusError{Status: http.StatusInsufficientStorage}
		}
		discarded = true
		return nil
	})}
	node := stored.Host{Name: "b"}
	node.Value.APIURL = "http://b"
	require.ErrorContains(t, r.requestReinit(t.Context(), node, ReinitOptions{Unattended: true}), "--without-copy")
	require.False(t, discarded)
	require.NoError(t, r.requestReinit(t.Context(), node, ReinitOptions{Unattended: true, WithoutCopy: true}))
	require.True(t, discarded)
}

// TestDoneWaitsForTheRecords verifies that a restart is not reported while list would show it as pending.
func TestDoneWaitsForTheRecords(t *testing.T) {
	t.Parallel()
	stale := []stored.Member{{Pending: []string{"server_version"}}, {Progress: &record.Progress{}}, {Why: "waiting for clients"}}
	session := &task.Session{Timing: config.Timing{Observe: time.Millisecond, Request: time.Minute}}
	session.Records = func(context.Context) (stored.Cluster, error) {
		node := stored.Host{Name: "a"}
		if len(stale) > 0 {
			node.Value, stale = stale[0], stale[1:]
		}
		return stored.Cluster{Members: []stored.Host{node}}, nil
	}
	r := &Agents{Session: session, nodes: []stored.Host{{Name: "a"}}}
	require.True(t, r.done(t.Context()).Changed)
	require.Empty(t, stale)
}

package admin_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
)

// stopped returns a cluster whose last primary, a, has stopped. Only the given nodes are running.
func stopped(t *testing.T, present ...string) *fakeCluster {
	t.Helper()
	d := newFakeCluster(t)
	gone := map[string]any{d.keys.Leader(): nil, d.keys.Alive("a"): nil, d.keys.Member("a"): nil, d.keys.Member("b"): nil, d.keys.Member("c"): nil}
	for _, node := range present {
		delete(gone, d.keys.Member(node))
	}
	d.put(gone)
	return d
}

func (d *fakeCluster) newOperator() *admin.Operator {
	o, _ := d.operator("someone")
	return o
}

func replacement(cause record.GenerationCause, node string) admin.Replacement {
	return admin.Replacement{
		Nonce: "n1", Cause: cause, Member: quorum.Member{Node: node, Incarnation: "new"}, Before: quorum.Member{Node: node, Incarnation: "1"},
		SystemID: "99", Major: 17, Timeline: 1, Promised: 11, What: "PostgreSQL 15 becomes 17", By: "op",
	}
}

// TestReplaceData verifies that after a single write only the new data can vote, regardless of the
// other nodes' promises and positions.
func TestReplaceData(t *testing.T) {
	t.Parallel()
	d := stopped(t, "b", "c")
	d.put(map[string]any{d.keys.Maintenance(): string(record.MaintenanceOn), d.keys.MaintenanceMaster(): "a"})
	o := d.newOperator()
	made, err := o.ReplaceData(t.Context(), replacement(record.GenerationUpgraded, "a"))
	require.NoError(t, err)
	now := d.records()
	require.Equal(t, made, now.Generation.Value)
	require.Equal(t, uint64(1), made.Number)
	require.Equal(t, "7301234567890123456", made.Former)
	require.Equal(t, "99", now.Initialize.Value)
	require.Equal(t, "a.new", now.Quorum.Value.Primary.String())
	require.Empty(t, now.Quorum.Value.Members)
	require.Equal(t, 1, now.Quorum.Value.R(), "its vote alone decides")
	for _, old := range members {
		require.False(t, now.Quorum.Value.InD(old), "%s can still vote", old)
	}
	require.Equal(t, uint64(12), now.Failover.Value.ID, "the term must exceed all promised terms")
	require.False(t, now.Maintenance.On())
	history := now.History.Value
	require.Len(t, history, 2, "the history is kept")
	require.True(t, history.Led("a", 1))
	require.Greater(t, history.Newest()+1, history[0].Timeline, "timeline numbers must not be reused")

	again, err := o.ReplaceData(t.Context(), replacement(record.GenerationUpgraded, "a"))
	require.NoError(t, err, "a retry after a lost reply must succeed")
	require.Equal(t, made, again)
	require.Equal(t, now.Quorum.Revision, d.records().Quorum.Revision)
}

// TestReplaceDataRefuses verifies that the data is not replaced if the cluster has continued, or
// may continue, on another node.
func TestReplaceDataRefuses(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		present []string
		change  func(d *fakeCluster) map[string]any
		with    admin.Replacement
	}{
		"another node is the leader":            {nil, func(d *fakeCluster) map[string]any { return map[string]any{d.keys.Leader(): "b"} }, replacement(record.GenerationUpgraded, "a")},
		"this node still holds the leader lock": {nil, func(d *fakeCluster) map[string]any { return map[string]any{d.keys.Leader(): "a"} }, replacement(record.GenerationUpgraded, "a")},
		"another node was the primary since":    {nil, nil, replacement(record.GenerationUpgraded, "b")},
		"another node has won an election": {nil, func(d *fakeCluster) map[string]any {
			return map[string]any{d.keys.FailoverState(): record.FailoverState{Format: 1, ID: 9, Nonce: "nine", Phase: record.PhaseWon, Winner: members[1]}}
		}, replacement(record.GenerationUpgraded, "a")},
		"restore while nodes are running": {[]string{"b"}, nil, replacement(record.GenerationRestored, "c")},
		"restore while maintenance keeps another server writable": {nil, func(d *fakeCluster) map[string]any {
			return map[string]any{d.keys.Maintenance(): string(record.MaintenanceOn), d.keys.MaintenanceMaster(): "a"}
		}, replacement(record.GenerationRestored, "c")},
		"unreadable record": {nil, func(d *fakeCluster) map[string]any { return map[string]any{d.keys.Generation(): "{"} }, replacement(record.GenerationRestored, "c")},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := stopped(t, c.present...)
			if c.change != nil {
				d.put(c.change(d))
			}
			before := d.records()
			_, err := d.newOperator().ReplaceData(t.Context(), c.with)
			require.ErrorIs(t, err, admin.ErrRefused)
			require.Equal(t, before.Quorum, d.records().Quorum)
			require.Equal(t, before.Initialize, d.records().Initialize)
		})
	}
}

func TestFinishGeneration(t *testing.T) {
	t.Parallel()
	d := stopped(t)
	o := d.newOperator()
	require.ErrorIs(t, o.FinishGeneration(t.Context()), admin.ErrRefused)
	require.NoError(t, o.Announce(t.Context(), "a", "PostgreSQL 15 becomes 17", "op"))
	require.Equal(t, "a", d.records().Generation.Value.Pending.Node)
	_, err := o.ReplaceData(t.Context(), replacement(record.GenerationRestored, "c"))
	require.NoError(t, err)
	require.Nil(t, d.records().Generation.Value.Pending)
	require.True(t, d.records().Generation.Value.Keeps())
	require.NoError(t, o.FinishGeneration(t.Context()))
	require.False(t, d.records().Generation.Value.Keeps())
}

func TestForgetCluster(t *testing.T) {
	t.Parallel()
	d := newFakeCluster(t)
	_, err := d.newOperator().ForgetCluster(t.Context(), "7301234567890123456")
	require.ErrorIs(t, err, admin.ErrRefused, "nodes are still running")
	d = stopped(t)
	_, err = d.newOperator().ForgetCluster(t.Context(), "1")
	require.ErrorIs(t, err, admin.ErrRefused, "wrong system identifier")
	deleted, err := d.newOperator().ForgetCluster(t.Context(), "7301234567890123456")
	require.NoError(t, err)
	require.Positive(t, deleted)
	kvs, err := d.admin.List(t.Context(), d.keys.Prefix())
	require.NoError(t, err)
	require.Equal(t, []dcs.KV{}, append([]dcs.KV{}, kvs...))
}

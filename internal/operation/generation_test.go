package operation_test

import (
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/stored"
)

// stopped returns a cluster whose last primary, a, has stopped. Only the given nodes are running.
func stopped(t *testing.T, present ...string) *fakeCluster {
	t.Helper()
	d := newFakeCluster(t)
	gone := map[string]any{d.keys.Leader(): nil, d.keys.Alive("a"): nil, d.keys.Member("a"): nil, d.keys.Member("b"): nil, d.keys.Member("c"): nil}
	for _, node := range present {
		delete(gone, d.keys.Member(node))
	}
	d.Put(gone)
	return d
}

func (d *fakeCluster) newOperator() *operation.Client {
	o, _ := d.operator("someone")
	return o
}

func replacement(cause record.GenerationCause, node string) operation.Replacement {
	return operation.Replacement{
		Nonce: "n1", Cause: cause, Member: quorum.Member{Node: node, Incarnation: "new"}, Before: quorum.Member{Node: node, Incarnation: "1"},
		SystemID: "99", Major: 17, Timeline: 1, Promised: 11, What: "PostgreSQL 15 becomes 17", By: "op",
	}
}

// TestReplaceData verifies that after a single write only the new data can vote, regardless of the
// other nodes' promises and positions.
func TestReplaceData(t *testing.T) {
	t.Parallel()
	d := stopped(t, "b", "c")
	d.Put(map[string]any{d.keys.Maintenance(): string(record.MaintenanceOn), d.keys.MaintenanceMaster(): "a"})
	o := d.newOperator()
	made, err := o.ReplaceData(t.Context(), replacement(record.GenerationUpgraded, "a"))
	require.NoError(t, err)
	now := d.Records()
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
	require.Equal(t, now.Quorum.Revision, d.Records().Quorum.Revision)
}

// TestReplaceDataRefuses verifies that the data is not replaced if the cluster has continued, or
// may continue, on another node.
func TestReplaceDataRefuses(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		present []string
		change  func(d *fakeCluster) map[string]any
		with    operation.Replacement
	}{
		"another node is the leader":            {nil, func(d *fakeCluster) map[string]any { return map[string]any{d.keys.Leader(): "b"} }, replacement(record.GenerationUpgraded, "a")},
		"this node still holds the leader lock": {nil, func(d *fakeCluster) map[string]any { return map[string]any{d.keys.Leader(): "a"} }, replacement(record.GenerationUpgraded, "a")},
		"another node was the primary since":    {nil, nil, replacement(record.GenerationUpgraded, "b")},
		"another node has won an election": {nil, func(d *fakeCluster) map[string]any {
			return map[string]any{d.keys.FailoverState(): stored.FailoverState{Format: 1, ID: 9, Nonce: "nine", Phase: stored.PhaseWon, Winner: members[1]}}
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
				d.Put(c.change(d))
			}
			before := d.Records()
			_, err := d.newOperator().ReplaceData(t.Context(), c.with)
			require.ErrorIs(t, err, operation.ErrRefused)
			require.Equal(t, before.Quorum, d.Records().Quorum)
			require.Equal(t, before.Initialize, d.Records().Initialize)
		})
	}
}

// TestReplaceDataIsVoid verifies that a restore never discards a term that began after its
// confirmation. The history of the cluster ends with term 8.
func TestReplaceDataIsVoid(t *testing.T) {
	t.Parallel()
	eight := stored.Term{ID: 8, Primary: "a", Timeline: 4}
	later := func(d *fakeCluster) map[string]any { // The clock of b is wrong.
		return map[string]any{d.keys.History(): stored.History{eight, {ID: 9, Primary: "b", Timeline: 5, At: "1999-01-01T00:00:00Z"}}}
	}
	for name, c := range map[string]struct {
		last     stored.Term
		promised uint64
		change   func(d *fakeCluster) map[string]any
		void     bool
	}{
		"no later term": {last: eight},
		"an election without a winner": {last: eight, change: func(d *fakeCluster) map[string]any {
			return map[string]any{d.keys.FailoverState(): stored.FailoverState{Format: 1, ID: 9, Nonce: "nine", Phase: stored.PhaseFencing}}
		}},
		"a later term":                          {last: eight, change: later, void: true},
		"a later term that the node voted in":   {last: eight, promised: 9, change: later, void: true},
		"another term with the same number":     {last: stored.Term{ID: 8, Primary: "a", At: "2026-05-04T12:00:00Z"}, void: true},
		"an older history":                      {last: stored.Term{ID: 9, Primary: "a"}, void: true},
		"only Promised is set":                  {promised: 8},
		"only Promised is set, and is outdated": {promised: 8, change: later, void: true},
		"the call is the confirmation":          {change: later},
		"maintenance mode on another node": {last: eight, void: true, change: func(d *fakeCluster) map[string]any {
			return map[string]any{d.keys.Maintenance(): string(record.MaintenanceOn), d.keys.MaintenanceMaster(): "a"}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := stopped(t)
			if c.change != nil {
				d.Put(c.change(d))
			}
			r := replacement(record.GenerationRestored, "c")
			r.LastTerm, r.Promised = c.last, c.promised
			_, err := d.newOperator().ReplaceData(t.Context(), r)
			require.Equal(t, c.void, errors.Is(err, operation.ErrOvertaken), err)
			require.Equal(t, c.void, errors.Is(err, operation.ErrRefused), err)
			require.Equal(t, c.void, d.Records().Quorum.Value.Primary != r.Member)
		})
	}
}

// interceptedStore calls a function before the first transaction.
type interceptedStore struct {
	dcs.Store
	before func()
}

func (s interceptedStore) Commit(ctx context.Context, txn dcs.Txn) (dcs.Revision, error) {
	s.before()
	return s.Store.Commit(ctx, txn)
}

// A term that begins and ends between the read and the transaction makes the replacement void.
func TestReplaceDataIsVoidAfterConflict(t *testing.T) {
	t.Parallel()
	d := stopped(t)
	store := interceptedStore{d.cluster.Client("operator"), sync.OnceFunc(func() {
		d.Put(map[string]any{d.keys.History(): d.Records().History.Value.With(stored.Term{ID: 9, Primary: "b", Timeline: 5})})
	})}
	o, err := operation.NewClient(operation.Config{Store: store, Keys: d.keys})
	require.NoError(t, err)
	_, err = o.ReplaceData(t.Context(), replacement(record.GenerationRestored, "c"))
	require.ErrorIs(t, err, operation.ErrOvertaken)
	require.False(t, d.Records().Generation.Exists())
}

// A replacement that has taken effect is neither void nor applied again after a later one.
func TestReplaceDataRepeatedLater(t *testing.T) {
	t.Parallel()
	d := stopped(t)
	o := d.newOperator()
	first, second := replacement(record.GenerationRestored, "c"), replacement(record.GenerationRestored, "b")
	second.Nonce, second.Promised = "n2", 0
	made, err := o.ReplaceData(t.Context(), first)
	require.NoError(t, err)
	_, err = o.ReplaceData(t.Context(), second)
	require.NoError(t, err)
	again, err := o.ReplaceData(t.Context(), first)
	require.NoError(t, err)
	require.Equal(t, made, again)
	require.Equal(t, second.Member, d.Records().Quorum.Value.Primary)
}

func TestAnnounceVoid(t *testing.T) {
	t.Parallel()
	d := stopped(t)
	o := d.newOperator()
	require.NoError(t, o.Announce(t.Context(), "a", "restored", "op"))
	require.NoError(t, o.AnnounceVoid(t.Context(), record.VoidReplacement{Node: "b"}))
	require.NotNil(t, d.Records().Generation.Value.Pending, "the replacement on a is still pending")
	require.NoError(t, o.AnnounceVoid(t.Context(), record.VoidReplacement{Node: "a"}))
	require.Nil(t, d.Records().Generation.Value.Pending)
	require.Equal(t, "a", d.Records().Generation.Value.Void.Node)
	require.NoError(t, o.FinishGeneration(t.Context()))
	require.Equal(t, stored.Generation{Format: stored.Format}, d.Records().Generation.Value)

	require.NoError(t, o.AnnounceVoid(t.Context(), record.VoidReplacement{Node: "a"}))
	_, err := o.ReplaceData(t.Context(), replacement(record.GenerationRestored, "c"))
	require.NoError(t, err)
	require.Nil(t, d.Records().Generation.Value.Void)
}

func TestFinishGeneration(t *testing.T) {
	t.Parallel()
	d := stopped(t)
	o := d.newOperator()
	require.ErrorIs(t, o.FinishGeneration(t.Context()), operation.ErrRefused)
	require.NoError(t, o.Announce(t.Context(), "a", "PostgreSQL 15 becomes 17", "op"))
	require.Equal(t, "a", d.Records().Generation.Value.Pending.Node)
	_, err := o.ReplaceData(t.Context(), replacement(record.GenerationRestored, "c"))
	require.NoError(t, err)
	require.Nil(t, d.Records().Generation.Value.Pending)
	require.True(t, d.Records().Generation.Value.Keeps())
	require.NoError(t, o.FinishGeneration(t.Context()))
	require.False(t, d.Records().Generation.Value.Keeps())
	require.False(t, d.Records().Generation.Value.DiscardWAL, "unarchived WAL is deleted only on request")
	require.NoError(t, o.FinishGenerationDiscardingWAL(t.Context()))
	require.True(t, d.Records().Generation.Value.DiscardWAL)
}

func TestForgetCluster(t *testing.T) {
	t.Parallel()
	d := newFakeCluster(t)
	_, err := d.newOperator().ForgetCluster(t.Context(), "7301234567890123456")
	require.ErrorIs(t, err, operation.ErrRefused, "nodes are still running")
	d = stopped(t)
	_, err = d.newOperator().ForgetCluster(t.Context(), "1")
	require.ErrorIs(t, err, operation.ErrRefused, "wrong system identifier")
	deleted, err := d.newOperator().ForgetCluster(t.Context(), "7301234567890123456")
	require.NoError(t, err)
	require.Positive(t, deleted)
	kvs, err := d.admin.List(t.Context(), d.keys.Prefix())
	require.NoError(t, err)
	require.Equal(t, []dcs.KV{}, append([]dcs.KV{}, kvs...))
}

func TestReplacedDataAwaitsAReplica(t *testing.T) {
	t.Parallel()
	alone := quorum.Config{Mode: quorum.ModeQuorum, Primary: members[0]}
	for name, c := range map[string]struct {
		before           *quorum.Config
		singleCopy, want bool
	}{
		"cluster with members": {want: true},
		"single copy allowed":  {singleCopy: true},
		"single node":          {before: &alone},
	} {
		d := stopped(t, "b", "c")
		if c.before != nil {
			d.Put(map[string]any{d.keys.Quorum(): d.Records().Quorum.Value.Next("n", *c.before)})
		}
		r := replacement(record.GenerationUpgraded, "a")
		r.SingleCopy = c.singleCopy
		_, err := d.newOperator().ReplaceData(t.Context(), r)
		require.NoError(t, err, name)
		require.Equal(t, c.want, d.Records().Quorum.Value.WaitsForReplica(false), name)
	}
}

// TestEarlierOnlineUpgradeAwaitsAReplica opens the records that earlier releases write.
func TestEarlierOnlineUpgradeAwaitsAReplica(t *testing.T) {
	t.Parallel()
	d := stopped(t, "b", "c")
	d.Put(map[string]any{d.keys.Quorum(): `{"format":1,"version":20,"nonce":"n","mode":"quorum","primary":"a.new","members":null,"k":0}`})
	require.False(t, d.Records().Quorum.Value.WaitsForReplica(false), "an upgrade of pghad must not stop a single node")
	d.Put(map[string]any{d.keys.Generation(): `{"format":1,"number":1,"cause":"upgraded","await_replica":true}`})
	require.True(t, d.Records().Quorum.Value.WaitsForReplica(false))
}

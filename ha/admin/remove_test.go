package admin_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
)

func TestRemoveNode(t *testing.T) {
	t.Parallel()
	gone := func(d *fakeCluster) { d.Put(map[string]any{d.keys.Member("c"): nil}) }
	for name, c := range map[string]struct {
		node    string
		prepare func(d *fakeCluster)
		refused string // "" if the removal must succeed
	}{
		"dead":         {node: "c", prepare: gone},
		"unknown node": {node: "z", prepare: gone, refused: "unknown node z; the nodes are a, b, c"},
		"already removed": {node: "c", prepare: func(d *fakeCluster) {
			gone(d)
			d.Put(map[string]any{d.keys.Removed("c"): stored.Removal{Format: 1}})
		}},
		"rejoined after removal": {node: "c", prepare: func(d *fakeCluster) {
			d.Put(map[string]any{d.keys.Removed("c"): stored.Removal{Format: 1}})
		}, refused: "c is running"},
		"alive":            {node: "b", prepare: gone, refused: "b is running"},
		"server alive":     {node: "c", prepare: func(d *fakeCluster) { gone(d); d.Put(map[string]any{d.keys.Alive("c"): "c"}) }, refused: "c is running"},
		"recorded primary": {node: "a", prepare: func(d *fakeCluster) { d.Put(map[string]any{d.keys.Member("a"): nil, d.keys.Alive("a"): nil}) }, refused: "a is the recorded primary"},
		"no leader":        {node: "c", prepare: func(d *fakeCluster) { gone(d); d.Put(map[string]any{d.keys.Leader(): nil}) }, refused: "the cluster has no leader"},
		"standby cluster": {node: "c", prepare: func(d *fakeCluster) {
			gone(d)
			d.Put(map[string]any{
				d.keys.Leader(): nil, d.keys.StandbyLeader(): "a", d.keys.Quorum(): d.Records().Quorum.Value.Follow("s", stored.Standby{}),
				d.keys.Status(): stored.Status{Format: 1, Leader: "a", Nodes: map[string]stored.NodeStatus{"c": {}}},
			})
		}},
		"invalid name": {node: "C!", prepare: gone, refused: "node name"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newFakeCluster(t)
			c.prepare(d)
			o, _ := d.operator("operator")
			err := o.RemoveNode(t.Context(), c.node, "test")
			now, readErr := clusterstate.Read(t.Context(), d.admin, d.keys)
			require.NoError(t, readErr)
			if c.refused != "" {
				require.ErrorIs(t, err, admin.ErrRefused)
				require.ErrorContains(t, err, c.refused)
				require.NotContains(t, now.Removed(), c.node)
				return
			}
			require.NoError(t, err)
			require.Contains(t, now.Removed(), c.node)
		})
	}
}

// TestAwaitRemoval verifies that the wait ends when the node has left the quorum or has rejoined.
func TestAwaitRemoval(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newFakeCluster(t)
		d.Put(map[string]any{d.keys.Member("c"): nil})
		o, _ := d.operator("operator")
		ended := make(chan error, 1)
		var info []string
		go func() {
			ended <- o.AwaitRemoval(t.Context(), "c", func(tracker string) { info = append(info, tracker) })
		}()
		synctest.Wait()
		d.Put(map[string]any{d.keys.Status(): stored.Status{Format: 1, Term: 8, Leader: "a", Tracker: "removing c.1"}})
		time.Sleep(2 * time.Second)
		d.Put(map[string]any{d.keys.Quorum(): stored.Quorum{
			Format: 1, Version: 13, Nonce: "r", Config: quorum.Config{Mode: quorum.ModeQuorum, Primary: members[0], Members: members[1:2], K: 1},
		}})
		require.NoError(t, <-ended)
		require.Equal(t, []string{"removing c.1"}, info)

		d.Put(map[string]any{d.keys.Member("b"): nil})
		go func() { ended <- o.AwaitRemoval(t.Context(), "b", nil) }()
		synctest.Wait()
		d.Put(map[string]any{d.keys.Member("b"): stored.Member{Format: 1, Incarnation: "2"}})
		require.ErrorIs(t, <-ended, admin.ErrOvertaken)

		d.Put(map[string]any{d.keys.Member("b"): nil})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorIs(t, o.AwaitRemoval(ctx, "b", nil), context.DeadlineExceeded)
	})
}

package ha_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/decide/election"
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// TestLeaderIsDeposedOnlyAsRead verifies that an election deletes a suspected leader's lock only if
// nothing has changed since the records were read. The leader may have revoked its waiver or
// reacquired the lock, or maintenance mode may be on.
func TestLeaderIsDeposedOnlyAsRead(t *testing.T) {
	t.Parallel()
	member := func(node string) quorum.Member { return quorum.Member{Node: node, Incarnation: "1"} }
	recorded := quorum.Config{Mode: quorum.ModeQuorum, Primary: member("a"), Members: []quorum.Member{member("b"), member("c")}, K: 1}
	for name, change := range map[string]func(b *bench, now stored.Cluster){
		"nothing changed": nil,
		"waiver revoked": func(b *bench, now stored.Cluster) {
			b.put(b.keys.Quorum(), stored.Encode(now.Quorum.Value.Next("back", recorded)))
		},
		"lock reacquired": func(b *bench, _ stored.Cluster) {
			_, err := b.store.Commit(b.t.Context(), dcs.Txn{Then: []dcs.Op{{Key: b.keys.Leader(), Delete: true}}})
			require.NoError(b.t, err)
			b.put(b.keys.Leader(), []byte("a"))
		},
		"maintenance": func(b *bench, _ stored.Cluster) { b.put(b.keys.Maintenance(), []byte(record.MaintenanceOn)) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBench(t, recorded, map[string]pg.LSN{"b": 5, "c": 5})
			waived := stored.Quorum{Format: 1, Version: 13, Nonce: "r", Config: recorded, Deposable: true}
			b.put(b.keys.Quorum(), stored.Encode(waived))
			b.put(b.keys.Leader(), []byte("a"))
			b.put(b.keys.Leader()+leasing.TwinSuffix, []byte("a"))
			for _, node := range []string{"b", "c"} {
				b.put(b.keys.Member(node), stored.Encode(stored.Member{Format: 1, Incarnation: "1", Missing: 7}))
			}
			now := b.records()
			if change != nil {
				change(b, now)
			}
			out, err := b.electors["b"].Step(t.Context(), now)
			require.Equal(t, election.Open, out.Plan.Action)
			if change != nil {
				require.ErrorIs(t, err, dcs.ErrConflict)
				require.True(t, b.records().Leader.Held())
				return
			}
			require.NoError(t, err)
			after := b.records()
			require.False(t, after.Leader.Held())
			require.False(t, after.LeaderTwin.Held())
			require.Equal(t, stored.PhaseFencing, after.Failover.Value.Phase)
			require.EqualValues(t, 8, after.Failover.Value.ID)
		})
	}
}

func (b *bench) put(key string, value []byte) {
	b.t.Helper()
	_, err := b.store.Commit(b.t.Context(), dcs.Txn{Then: []dcs.Op{{Key: key, Value: value}}})
	require.NoError(b.t, err)
}

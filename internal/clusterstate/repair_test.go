package clusterstate_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/stored"
)

// TestRepair verifies that the leader restores the contents of any record that another program
// deletes or overwrites.
func TestRepair(t *testing.T) {
	t.Parallel()
	keys, err := record.NewKeys("service", "orders")
	require.NoError(t, err)
	a := quorum.Member{Node: "a", Incarnation: "1"}
	recorded := quorum.Config{Mode: quorum.ModeQuorum, Primary: a, Members: []quorum.Member{{Node: "b", Incarnation: "1"}}, K: 1}
	history := stored.History{{ID: 1, Primary: "b", Timeline: 3}, {ID: 7, Primary: "a", Timeline: 4, Parent: 3, SwitchAt: 0x140}}
	before := map[string][]byte{
		keys.Initialize():           []byte("7300"),
		keys.Quorum():               stored.Encode(stored.Quorum{Format: stored.Format, Version: 13, Nonce: "q", Config: recorded}),
		keys.FailoverState():        stored.Encode(stored.FailoverState{Format: stored.Format, ID: 7, Nonce: "e", Phase: stored.PhaseTaken, Winner: a}),
		keys.History():              stored.Encode(history),
		keys.Timeline():             []byte("4"),
		keys.CurrentPromotingHost(): stored.Encode(stored.Promoting{Host: "a", Term: 7}),
	}
	leader := clusterstate.LeaderState{
		Self: a, Term: 7, Nonce: "e", Timeline: 4, Quorum: recorded, Local: localstate.LocalState{
			SystemID: "7300", Incarnation: "1", SeenTerm: 7, SeenTermNonce: "e", SeenQuorum: 13, SeenQuorumNonce: "q",
			Remembered: string(stored.Encode(stored.Remembered{SystemID: "7300", Term: 7, History: history})),
		},
	}
	for name, damage := range map[string]func(key string) dcs.Op{
		"deleted":     func(key string) dcs.Op { return dcs.Op{Key: key, Delete: true} },
		"overwritten": func(key string) dcs.Op { return dcs.Op{Key: key, Value: []byte("{")} },
	} {
		for key := range before {
			t.Run(name+" "+key[len(keys.Prefix()):], func(t *testing.T) {
				t.Parallel()
				store := memory.New(memory.Config{}).Client("a")
				commit := func(txn dcs.Txn) stored.Cluster {
					t.Helper()
					_, err := store.Commit(t.Context(), txn)
					require.NoError(t, err)
					now, err := clusterstate.Read(t.Context(), store, keys)
					require.NoError(t, err)
					return now
				}
				txn := dcs.Txn{}
				for key, value := range before {
					txn.Then = append(txn.Then, dcs.Op{Key: key, Value: value})
				}
				was := commit(txn)
				require.Empty(t, leader.DamagedRecords(was))

				now := commit(dcs.Txn{Then: []dcs.Op{damage(key)}})
				lost := leader.DamagedRecords(now)
				if len(lost) == 0 { // these records are rewritten by the next term anyway
					require.Contains(t, []string{keys.Timeline(), keys.CurrentPromotingHost()}, key)
					return
				}
				repair, err := leader.Repair(now, lost, "new")
				require.NoError(t, err)
				now = commit(repair)
				require.Empty(t, now.Errs)
				require.Equal(t, was.Initialize.Value, now.Initialize.Value)
				require.Equal(t, was.History.Value, now.History.Value)
				require.Equal(t, was.Timeline.Value, now.Timeline.Value)
				require.Equal(t, was.Promoting.Value, now.Promoting.Value)
				require.Equal(t, was.Failover.Value.ID, now.Failover.Value.ID)
				require.Equal(t, was.Failover.Value.Nonce, now.Failover.Value.Nonce)
				require.Equal(t, was.Quorum.Value.Config, now.Quorum.Value.Config)
				require.GreaterOrEqual(t, now.Quorum.Value.Version, was.Quorum.Value.Version)
			})
		}
	}
}

// TestRepairWithoutCachedHistory verifies that a leader that has not read the history during its
// term does not invent one.
func TestRepairWithoutCachedHistory(t *testing.T) {
	t.Parallel()
	_, err := clusterstate.LeaderState{Term: 7}.Repair(stored.Cluster{}, []string{"history"}, "new")
	require.ErrorContains(t, err, "could not repair the history record")
}

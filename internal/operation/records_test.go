package operation_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/stored"
)

// remembered returns the cached records of nodes a, b and c in a cluster whose store is empty.
func remembered() map[string]*stored.Remembered {
	info := map[string]*stored.Remembered{}
	for _, name := range []string{"a", "b", "c"} {
		info[name] = &stored.Remembered{
			SystemID: "7301", Term: 9, TermNonce: "nine", Why: "the store is empty",
			Quorum: stored.Quorum{Format: 1, Version: 12, Nonce: "q", Config: recordedABC()},
			History: stored.History{
				{ID: 7, Primary: "b", Timeline: 2, Parent: 1, SwitchAt: 0x4000000}, {ID: 9, Primary: "a", Timeline: 3, Parent: 2, SwitchAt: 0x5000000},
			},
		}
	}
	return info
}

func TestRebuildRecords(t *testing.T) {
	t.Parallel()
	type world struct {
		info    map[string]*stored.Remembered
		members map[string]stored.Member
		store   map[string]any
		req     operation.RebuildRequest
	}
	for name, c := range map[string]struct {
		change func(*world)
		refuse string
		check  func(*testing.T, stored.Cluster)
	}{
		"all keys are gone": {check: func(t *testing.T, now stored.Cluster) {
			require.Greater(t, now.Failover.Value.ID, uint64(100), "the term must exceed any that an offline node may have seen")
			require.Greater(t, now.Quorum.Value.Version, uint64(100))
			require.Equal(t, stored.CauseRebuilt, now.History.Value[2].Cause)
			require.Len(t, now.History.Value, 3)
		}},
		"a node has promised a higher term": {
			change: func(w *world) {
				c := w.members["c"]
				c.Pledge = 20
				w.members["c"] = c
			},
			check: func(t *testing.T, now stored.Cluster) { require.Greater(t, now.Failover.Value.ID, uint64(20)) },
		},
		"one node has older records": {
			change: func(w *world) {
				w.info["c"].Quorum.Version, w.info["c"].Quorum.Nonce, w.info["c"].Quorum.Primary = 10, "p", members[1]
				w.info["c"].Quorum.Members = []quorum.Member{members[0], members[2]}
				w.info["c"].Term, w.info["c"].TermNonce = 7, "seven"
				w.info["c"].History = w.info["c"].History[:1]
			},
			check: func(t *testing.T, now stored.Cluster) { require.Equal(t, "a.1", now.Quorum.Value.Primary.String()) },
		},
		"outdated store with a pending switchover": {
			change: func(w *world) {
				w.store["initialize"], w.store["switchover/state"] = "7301", "scheduled"
				w.store["quorum"] = stored.Quorum{Format: 1, Version: 3, Nonce: "o", Config: recordedABC()}
			},
			check: func(t *testing.T, now stored.Cluster) {
				require.Equal(t, record.SwitchoverFailed, now.SwitchoverState.Value)
			},
		},
		"the store shows a quorum that no node has seen": {
			change: func(w *world) {
				w.store["quorum"] = stored.Quorum{Format: 1, Version: 13, Nonce: "n", Config: recordedABC()}
			},
			refuse: "/service/test/quorum has version 13, which is newer than any cached by a node (version 12)",
		},
		"the leader has written the cached quorum back": {
			change: func(w *world) {
				w.store["quorum"] = stored.Quorum{Format: 1, Version: 23, Nonce: "n", Config: recordedABC()}
			},
			check: func(t *testing.T, now stored.Cluster) { require.Greater(t, now.Quorum.Value.Version, uint64(23)) },
		},
		"the leader has written back a quorum that no node has seen": {
			change: func(w *world) {
				weaker := recordedABC()
				weaker.K = 0
				w.store["quorum"] = stored.Quorum{Format: 1, Version: 23, Nonce: "n", Config: weaker}
			},
			refuse: "/service/test/quorum has version 23, which is newer than any cached by a node (version 12)",
		},
		"the store shows another quorum of the same version": {
			change: func(w *world) {
				w.store["quorum"] = stored.Quorum{Format: 1, Version: 12, Nonce: "n", Config: recordedABC()}
			},
			refuse: "/service/test/quorum (version 12) differs from the nodes' cached copy",
		},
		"only `initialize` is gone": {
			change: func(w *world) { w.store["quorum"] = w.info["a"].Quorum },
			check:  func(t *testing.T, now stored.Cluster) { require.Equal(t, "7301", now.Initialize.Value) },
		},
		"no node has newer records": {
			change: func(w *world) { clear(w.info) }, refuse: "no node reports newer records",
		},
		"one node is not enough": {
			change: func(w *world) { delete(w.info, "c"); delete(w.info, "b") },
			refuse: "1 of quorum a.1 + ANY 1 (b.1, c.1) reported, 2 required; start the agents on b, c, or exclude nodes that are permanently down with pghad rebuild-records --without",
		},
		// The primary may have reduced the number of required acknowledgments since then, and
		// acknowledged commits that only offline nodes have.
		"the primary does not report": {
			change: func(w *world) { delete(w.info, "a") },
			refuse: "2 of quorum a.1 + ANY 1 (b.1, c.1) reported, 3 required; start the agents on a, or exclude nodes that are permanently down with pghad rebuild-records --without",
		},
		"the primary is declared permanently down": {
			change: func(w *world) { delete(w.info, "a"); w.req.Without = []string{"a"} },
			check:  func(t *testing.T, now stored.Cluster) { require.Greater(t, now.Quorum.Value.Version, uint64(12)) },
		},
		// The winner of that election is offline and may have used another quorum.
		"a node has voted in an unknown election": {
			change: func(w *world) {
				c := w.members["c"]
				c.Pledge = 10
				w.members["c"] = c
				delete(w.info, "b")
			},
			refuse: "2 of quorum a.1 + ANY 1 (b.1, c.1) reported, 3 required; start the agents on b, or exclude nodes that are permanently down with pghad rebuild-records --without",
		},
		"maintenance was on": {
			change: func(w *world) {
				w.info["a"].Maintenance = true
			},
			check: func(t *testing.T, now stored.Cluster) {
				require.True(t, now.Maintenance.On(), "a partitioned primary relies on maintenance mode")
				require.Equal(t, "a", now.Maintenance.Master.Value)
			},
		},
		"one node missed the end of maintenance": {
			change: func(w *world) {
				w.info["b"].Maintenance = true
			},
			check: func(t *testing.T, now stored.Cluster) { require.False(t, now.Maintenance.On()) },
		},
		"store backup from maintenance that has ended": {
			change: func(w *world) { w.store["maintenance"], w.store["maintenance/master"] = "enable", "a" },
			check: func(t *testing.T, now stored.Cluster) {
				require.False(t, now.Maintenance.On())
				require.Empty(t, now.Maintenance.Master.Value)
			},
		},
		"store backup from maintenance, primary permanently down": {
			change: func(w *world) {
				w.store["maintenance"], w.store["maintenance/master"] = "enable", "a"
				delete(w.info, "a")
				w.req.Without = []string{"a"}
			},
			check: func(t *testing.T, now stored.Cluster) { require.True(t, now.Maintenance.On()) },
		},
		"a new incarnation does not count as the member": {
			change: func(w *world) {
				for _, node := range []string{"b", "c"} {
					m := w.members[node]
					m.Incarnation = "2"
					w.members[node] = m
				}
			},
			refuse: "1 of quorum a.1 + ANY 1 (b.1, c.1) reported",
		},
		"a node of another cluster": {
			change: func(w *world) { w.info["c"].SystemID = "7302" }, refuse: "a has system identifier 7301, but c has 7302",
		},
		"the store of another cluster": {
			change: func(w *world) { w.store["initialize"] = "7302" }, refuse: "/service/test/initialize contains 7302",
		},
		"different records of one version": {
			change: func(w *world) { w.info["c"].Quorum.Nonce = "x" }, refuse: "a and c have cached different quorum records with the same version 12",
		},
		"a node started an election on the outdated store": {
			change: func(w *world) {
				w.info["c"].TermNonce, w.info["c"].History = "x", w.info["c"].History[:1]
			},
			check: func(t *testing.T, now stored.Cluster) { require.Len(t, now.History.Value, 3) },
		},
		"a node was leader on the outdated store and reused a timeline": {
			change: func(w *world) {
				w.info["c"].History = append(w.info["c"].History[:1:1], stored.Term{ID: 10, Primary: "c", Timeline: 3, Parent: 2, SwitchAt: 0x5000000})
			},
			refuse: "timeline 3 was started by both a (term 9) and c (term 10)",
		},
		"conflicting terms": {
			change: func(w *world) { w.info["c"].History[0].Primary = "c" },
			refuse: "according to c, term 7 had primary c on timeline 2, but another node has primary b on timeline 2",
		},
		"conflicting terms with one node excluded": {
			change: func(w *world) { w.info["c"].History[0].Primary, w.req.Without = "c", []string{"c"} },
			check:  func(t *testing.T, now stored.Cluster) { require.Equal(t, "b", now.History.Value[0].Primary) },
		},
		"timeline missing from the history": {
			change: func(w *world) {
				c := w.members["c"]
				c.Timeline = 7
				w.members["c"] = c
			},
			refuse: "c is on timeline 7, but the cached histories end at timeline 3",
		},
		"the leader trusts the store": {
			change: func(w *world) { w.store["leader"] = "a"; delete(w.info, "a") }, refuse: "a holds the leader lock",
		},
		"leader lock from an outdated store": {
			change: func(w *world) { w.store["leader"], w.store["leader.twin"] = "a", "a" },
			check: func(t *testing.T, now stored.Cluster) {
				require.False(t, now.Leader.Held())
				require.True(t, now.LeaderTwin.Held(), "a has not released the lock yet")
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := &world{info: remembered(), members: map[string]stored.Member{}, store: map[string]any{}}
			for node := range w.info {
				w.members[node] = stored.Member{Format: 1, Incarnation: "1", Timeline: 3, Pledge: 9}
			}
			if c.change != nil {
				c.change(w)
			}
			keys, err := record.NewKeys("service", "test")
			require.NoError(t, err)
			store := memory.New(memory.Config{}).Client("operator")
			defer func() { require.NoError(t, store.Close()) }()
			for node, m := range w.members {
				m.Remembers = w.info[node]
				w.store["members/"+node] = m
			}
			for key, value := range w.store {
				data, ok := value.(string)
				if !ok {
					data = string(stored.Encode(value))
				}
				_, err := store.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{{Key: keys.Prefix() + key, Value: []byte(data)}}})
				require.NoError(t, err)
			}
			o, err := operation.NewClient(operation.Config{Store: store, Keys: keys})
			require.NoError(t, err)
			p, err := o.ProposeRecords(t.Context(), w.req)
			if c.refuse != "" {
				require.ErrorIs(t, err, operation.ErrRefused)
				require.ErrorContains(t, err, c.refuse)
				return
			}
			require.NoError(t, err)
			require.NoError(t, o.WriteRecords(t.Context(), p))
			now, err := clusterstate.Read(t.Context(), store, keys)
			require.NoError(t, err)
			require.Empty(t, now.Errs)
			require.NoError(t, now.Quorum.Value.Validate())
			require.Equal(t, stored.PhaseTaken, now.Failover.Value.Phase)
			require.Equal(t, quorum.ModeQuorum, now.Quorum.Value.Mode)
			c.check(t, now)
			require.ErrorIs(t, o.WriteRecords(t.Context(), operation.RebuildProposal{}), dcs.ErrConflict, "existing records must not be overwritten")
		})
	}
}

func recordedABC() quorum.Config {
	return quorum.Config{Mode: quorum.ModeQuorum, Primary: members[0], Members: members[1:], K: 1}
}

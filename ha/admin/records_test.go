package admin_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
)

// remembered is a cluster of a, b and c whose store is empty, and what they say.
func remembered() map[string]*record.Remembered {
	said := map[string]*record.Remembered{}
	for _, name := range []string{"a", "b", "c"} {
		said[name] = &record.Remembered{
			SystemID: "7301", Term: 9, TermNonce: "nine", Why: "the store is empty",
			Quorum: record.Quorum{Format: 1, Version: 12, Nonce: "q", Config: recordedABC()},
			History: record.History{
				{ID: 7, Primary: "b", Timeline: 2, Parent: 1, SwitchAt: 0x4000000}, {ID: 9, Primary: "a", Timeline: 3, Parent: 2, SwitchAt: 0x5000000},
			},
		}
	}
	return said
}

func TestRecordsAreRebuiltFromWhatTheNodesRemember(t *testing.T) {
	t.Parallel()
	type world struct {
		said    map[string]*record.Remembered
		members map[string]record.Member
		store   map[string]any
		req     admin.RebuildRequest
	}
	for name, c := range map[string]struct {
		change func(*world)
		refuse string
		check  func(*testing.T, record.Cluster)
	}{
		"all keys are gone": {check: func(t *testing.T, now record.Cluster) {
			require.Greater(t, now.Failover.Value.ID, uint64(100), "above what a node may have seen that was not heard")
			require.Greater(t, now.Quorum.Value.Version, uint64(100))
			require.Equal(t, record.CauseRebuilt, now.History.Value[2].Cause)
			require.Len(t, now.History.Value, 3)
		}},
		"somebody is bound to more": {
			change: func(w *world) {
				c := w.members["c"]
				c.Pledge = 20
				w.members["c"] = c
			},
			check: func(t *testing.T, now record.Cluster) { require.Greater(t, now.Failover.Value.ID, uint64(20)) },
		},
		"one has seen less than the others": {
			change: func(w *world) {
				w.said["c"].Quorum.Version, w.said["c"].Quorum.Nonce, w.said["c"].Quorum.Primary = 10, "p", lives[1]
				w.said["c"].Quorum.Members = []quorum.Member{lives[0], lives[2]}
				w.said["c"].Term, w.said["c"].TermNonce = 7, "seven"
				w.said["c"].History = w.said["c"].History[:1]
			},
			check: func(t *testing.T, now record.Cluster) { require.Equal(t, "a.1", now.Quorum.Value.Primary.String()) },
		},
		"the store shows an older copy, with a switchover that was asked for": {
			change: func(w *world) {
				w.store["initialize"], w.store["switchover/state"] = "7301", "scheduled"
				w.store["quorum"] = record.Quorum{Format: 1, Version: 3, Nonce: "o", Config: recordedABC()}
			},
			check: func(t *testing.T, now record.Cluster) {
				require.Equal(t, record.SwitchoverFailed, now.SwitchoverState.Value)
			},
		},
		"the store shows a quorum that no node has seen": {
			change: func(w *world) {
				w.store["quorum"] = record.Quorum{Format: 1, Version: 13, Nonce: "n", Config: recordedABC()}
			},
			refuse: "/service/test/quorum has version 13, which is newer than any cached by a node (version 12)",
		},
		"the store shows another quorum of the same version": {
			change: func(w *world) {
				w.store["quorum"] = record.Quorum{Format: 1, Version: 12, Nonce: "n", Config: recordedABC()}
			},
			refuse: "/service/test/quorum (version 12) differs from the nodes' cached copy",
		},
		"only `initialize` is gone": {
			change: func(w *world) { w.store["quorum"] = w.said["a"].Quorum },
			check:  func(t *testing.T, now record.Cluster) { require.Equal(t, "7301", now.Initialize.Value) },
		},
		"nobody remembers more": {
			change: func(w *world) { clear(w.said) }, refuse: "no node reports newer records",
		},
		"one node is not enough": {
			change: func(w *world) { delete(w.said, "c"); delete(w.said, "b") },
			refuse: "1 of quorum a.1 + ANY 1 (b.1, c.1) reported, 2 required; start the agents on b, c, or exclude nodes that are permanently down with pghad rebuild-records --without",
		},
		// It may have lowered k since, and acknowledged with those who are away too.
		"the primary is silent": {
			change: func(w *world) { delete(w.said, "a") },
			refuse: "2 of quorum a.1 + ANY 1 (b.1, c.1) reported, 3 required; start the agents on a, or exclude nodes that are permanently down with pghad rebuild-records --without",
		},
		"the primary is silent, and off for good": {
			change: func(w *world) { delete(w.said, "a"); w.req.Without = []string{"a"} },
			check:  func(t *testing.T, now record.Cluster) { require.Greater(t, now.Quorum.Value.Version, uint64(12)) },
		},
		// Who has won that election is silent, and may have gone by it with another quorum.
		"one has voted since in an election that nobody remembers": {
			change: func(w *world) {
				c := w.members["c"]
				c.Pledge = 10
				w.members["c"] = c
				delete(w.said, "b")
			},
			refuse: "2 of quorum a.1 + ANY 1 (b.1, c.1) reported, 3 required; start the agents on b, or exclude nodes that are permanently down with pghad rebuild-records --without",
		},
		"maintenance was on": {
			change: func(w *world) {
				w.said["a"].Maintenance = true
			},
			check: func(t *testing.T, now record.Cluster) {
				require.True(t, now.Maintenance.On(), "a primary that is cut off serves on by it")
				require.Equal(t, "a", now.Maintenance.Master.Value)
			},
		},
		"maintenance has ended, and one has not heard of it": {
			change: func(w *world) {
				w.said["b"].Maintenance = true
			},
			check: func(t *testing.T, now record.Cluster) { require.False(t, now.Maintenance.On()) },
		},
		"the copy was made in maintenance, which has ended": {
			change: func(w *world) { w.store["maintenance"], w.store["maintenance/master"] = "enable", "a" },
			check: func(t *testing.T, now record.Cluster) {
				require.False(t, now.Maintenance.On())
				require.Empty(t, now.Maintenance.Master.Value)
			},
		},
		"the copy was made in maintenance, and the primary is off for good": {
			change: func(w *world) {
				w.store["maintenance"], w.store["maintenance/master"] = "enable", "a"
				delete(w.said, "a")
				w.req.Without = []string{"a"}
			},
			check: func(t *testing.T, now record.Cluster) { require.True(t, now.Maintenance.On()) },
		},
		"another life does not speak for a member": {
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
			change: func(w *world) { w.said["c"].SystemID = "7302" }, refuse: "a has system identifier 7301, but c has 7302",
		},
		"the store of another cluster": {
			change: func(w *world) { w.store["initialize"] = "7302" }, refuse: "/service/test/initialize contains 7302",
		},
		"different records of one version": {
			change: func(w *world) { w.said["c"].Quorum.Nonce = "x" }, refuse: "a and c have cached different quorum records with the same version 12",
		},
		"one has opened an election by the older copy": {
			change: func(w *world) {
				w.said["c"].TermNonce, w.said["c"].History = "x", w.said["c"].History[:1]
			},
			check: func(t *testing.T, now record.Cluster) { require.Len(t, now.History.Value, 3) },
		},
		"one has led by the older copy, on a timeline of the same number": {
			change: func(w *world) {
				w.said["c"].History = append(w.said["c"].History[:1:1], record.Term{ID: 10, Primary: "c", Timeline: 3, Parent: 2, SwitchAt: 0x5000000})
			},
			refuse: "timeline 3 was started by both a (term 9) and c (term 10)",
		},
		"different terms of one number": {
			change: func(w *world) { w.said["c"].History[0].Primary = "c" },
			refuse: "according to c, term 7 had primary c on timeline 2, but another node has primary b on timeline 2",
		},
		"different terms of one number, and one of the nodes is named": {
			change: func(w *world) { w.said["c"].History[0].Primary, w.req.Without = "c", []string{"c"} },
			check:  func(t *testing.T, now record.Cluster) { require.Equal(t, "b", now.History.Value[0].Primary) },
		},
		"a timeline that nobody has begun": {
			change: func(w *world) {
				c := w.members["c"]
				c.Timeline = 7
				w.members["c"] = c
			},
			refuse: "c is on timeline 7, but the cached histories end at timeline 3",
		},
		"somebody leads, and believes the store": {
			change: func(w *world) { w.store["leader"] = "a"; delete(w.said, "a") }, refuse: "a holds the leader lock",
		},
		"somebody leads by an older copy": {
			change: func(w *world) { w.store["leader"], w.store["leader.twin"] = "a", "a" },
			check: func(t *testing.T, now record.Cluster) {
				require.False(t, now.Leader.Held())
				require.True(t, now.LeaderTwin.Held(), "a has not let go yet")
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := &world{said: remembered(), members: map[string]record.Member{}, store: map[string]any{}}
			for node := range w.said {
				w.members[node] = record.Member{Format: 1, Incarnation: "1", Timeline: 3, Pledge: 9}
			}
			if c.change != nil {
				c.change(w)
			}
			keys, err := record.NewKeys("service", "test")
			require.NoError(t, err)
			store := memory.New(memory.Config{}).Client("operator")
			defer func() { require.NoError(t, store.Close()) }()
			for node, m := range w.members {
				m.Remembers = w.said[node]
				w.store["members/"+node] = m
			}
			for key, value := range w.store {
				data, ok := value.(string)
				if !ok {
					data = string(record.Encode(value))
				}
				_, err := store.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{{Key: keys.Prefix() + key, Value: []byte(data)}}})
				require.NoError(t, err)
			}
			o, err := admin.NewOperator(admin.OperatorConfig{Store: store, Keys: keys})
			require.NoError(t, err)
			p, err := o.ProposeRecords(t.Context(), w.req)
			if c.refuse != "" {
				require.ErrorIs(t, err, admin.ErrRefused)
				require.ErrorContains(t, err, c.refuse)
				return
			}
			require.NoError(t, err)
			require.NoError(t, o.WriteRecords(t.Context(), p))
			now, err := clusterstate.Read(t.Context(), store, keys)
			require.NoError(t, err)
			require.Empty(t, now.Errs)
			require.NoError(t, now.Quorum.Value.Validate())
			require.Equal(t, record.PhaseTaken, now.Failover.Value.Phase)
			require.Equal(t, quorum.ModeQuorum, now.Quorum.Value.Mode)
			c.check(t, now)
			require.ErrorIs(t, o.WriteRecords(t.Context(), admin.RebuildProposal{}), dcs.ErrConflict, "nothing is written over what is there")
		})
	}
}

func recordedABC() quorum.Config {
	return quorum.Config{Mode: quorum.ModeQuorum, Primary: lives[0], Members: lives[1:], K: 1}
}

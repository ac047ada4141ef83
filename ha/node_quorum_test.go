package ha

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/pg"
)

func TestNodesWithoutRecord(t *testing.T) {
	t.Parallel()
	rec := record.Quorum{Version: 13, Nonce: "n", Config: quorum.Config{Primary: quorum.Member{Node: "a", Incarnation: "1"}}}
	primary := LocalState{SeenQuorum: 13, SeenQuorumNonce: "n"}
	host := func(name, incarnation string, version uint64, nonce string) record.Host {
		h := record.Host{Name: name}
		h.Value = record.Member{Incarnation: incarnation, SeenQuorum: version, SeenQuorumNonce: nonce}
		return h
	}
	inForce := pg.SyncSetting{Method: pg.SyncAny, K: 2, Names: []string{"b.1", "c.1", "d.1"}}
	b, c := host("b", "1", 13, "n"), host("c", "1", 14, "m")
	for name, test := range map[string]struct {
		inForce pg.SyncSetting
		primary LocalState
		others  []record.Host
		want    []string
	}{
		"all":                             {inForce, primary, []record.Host{b, c, host("d", "1", 13, "n")}, nil},
		"k+1 nodes":                       {inForce, primary, []record.Host{b, c, host("d", "1", 12, "n")}, nil},
		"one too few":                     {inForce, primary, []record.Host{b, host("c", "1", 12, "n"), host("d", "1", 12, "n")}, []string{"c", "d"}},
		"same version with another nonce": {inForce, primary, []record.Host{b, host("c", "1", 13, "x")}, []string{"c"}},
		"nodes that are down":             {inForce, primary, []record.Host{b}, nil},
		"another incarnation":             {inForce, primary, []record.Host{b, host("c", "2", 12, "n")}, nil},
		"node that publishes no version":  {inForce, primary, []record.Host{b, host("c", "1", 0, "")}, nil},
		"node not in the setting":         {inForce, primary, []record.Host{b, host("e", "1", 12, "n")}, nil},
		"the primary itself":              {inForce, LocalState{SeenQuorum: 12}, []record.Host{b, c}, []string{"a"}},
		"dummy names":                     {pg.SyncSetting{Method: pg.SyncFirst, K: 1, Names: []string{"pghad!adoption", "b.1"}}, primary, []record.Host{host("b", "1", 12, "n")}, []string{"b"}},
		"primary without standbys":        {pg.SyncSetting{}, primary, nil, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			require.Equal(t, test.want, nodesWithoutRecord(rec, test.inForce, test.primary, test.others))
		})
	}
}

// TestWideningWaitIsBounded verifies that the wait for other nodes to save a quorum record has a
// time limit, and that each new record starts a new wait.
func TestWideningWaitIsBounded(t *testing.T) {
	t.Parallel()
	began := time.Unix(1, 0)
	var w widening
	rec := record.Quorum{Version: 13}
	require.Empty(t, w.hold(rec, nil, began, time.Second))
	require.Equal(t, "waiting for b, c to save quorum version 13", w.hold(rec, []string{"b", "c"}, began.Add(999*time.Millisecond), time.Second))
	require.True(t, w.waits)
	require.Empty(t, w.hold(rec, []string{"b", "c"}, began.Add(time.Second), time.Second))
	require.False(t, w.waits)
	rec.Version++
	require.NotEmpty(t, w.hold(rec, []string{"b"}, began.Add(time.Second), time.Second))
}

package cli_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/testbed"
)

func TestRebuildRecords(t *testing.T) {
	t.Parallel()
	server := testbed.StartEtcd(t)

	t.Run("cluster has a leader", func(t *testing.T) {
		t.Parallel()
		s := newFakeCluster(t, server, "rebuildnot")
		now := s.Records()
		said := stored.Member{Format: 1, Incarnation: "1", Remembers: &stored.Remembered{SystemID: "7301234567890123456", Quorum: now.Quorum.Value}}
		s.Put(map[string]any{s.keys.Member("b"): said})
		got := s.run(t.Context(), "rebuild-records", "--yes")
		require.Equal(t, 1, got.code)
		require.Equal(t, "pghad: rebuild refused: cannot rebuild the records while a holds the leader lock\n", got.err)
	})
	t.Run("an emptied store", func(t *testing.T) {
		t.Parallel()
		s := newFakeCluster(t, server, "rebuilt")
		now := s.Records()
		kept := &stored.Remembered{SystemID: now.Initialize.Value, Term: 8, TermNonce: "eight", Quorum: now.Quorum.Value, History: now.History.Value}
		keys := s.keys
		s.Put(map[string]any{
			keys.Leader(): nil, keys.Initialize(): nil, keys.Quorum(): nil, keys.FailoverState(): nil, keys.History(): nil,
			keys.Member("b"): stored.Member{Format: 1, Incarnation: "1", Timeline: 4, Pledge: 8, Remembers: kept},
		})
		got := s.run(t.Context(), "rebuild-records", "--yes")
		require.Equal(t, 1, got.code)
		require.Contains(t, got.err, "1 of quorum a.1 + ANY 1 (b.1, c.1) reported, 3 required; start the agents on a, c")
		require.False(t, s.Records().Quorum.Exists(), "nothing was written")

		s.Put(map[string]any{keys.Member("c"): stored.Member{Format: 1, Incarnation: "1", Timeline: 4, Pledge: 8, Remembers: kept}})
		got = s.run(t.Context(), "rebuild-records", "--yes", "--without", "a")
		require.Equal(t, 0, got.code, got.err)
		require.Equal(t, "records rebuilt: quorum version 1013, term 1009\n", got.out)
		require.Contains(t, got.err, `proposed records for cluster rebuilt:
  system ID  7301234567890123456
  quorum     version 1013: commits wait for 1 of b, c
  term       1009, primary a, timeline 4
  history    2 terms
  source     cached records of b, c
  no report  a
`)
		require.Empty(t, s.Records().Errs)
	})
}

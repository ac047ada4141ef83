package daemon

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/app/stores"
)

// TestCheckOthers verifies the warnings about a duplicate node name and mismatched TTLs.
func TestCheckOthers(t *testing.T) {
	t.Parallel()
	cfg := load(t, t.TempDir())
	cluster := memory.New(memory.Config{})
	t.Cleanup(cluster.Close)
	store := cluster.Client("test")
	keys, err := record.NewKeys(cfg.Namespace, cfg.Cluster)
	require.NoError(t, err)
	write := func(node string, member record.Member) {
		member.Format = record.Format
		_, err := store.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{{Key: keys.Member(node), Value: record.Encode(member)}}})
		require.NoError(t, err)
	}
	write(cfg.Node, record.Member{Place: statedir.Place(cfg), TTL: record.Duration(time.Hour)})
	write("other", record.Member{Place: "db2:/var/lib/pghad", TTL: record.Duration(cfg.Timing.TTL)})
	write("older", record.Member{})
	read := func() record.Cluster {
		now, err := stores.ReadRecords(t.Context(), cfg, store)
		require.NoError(t, err)
		return now
	}
	require.Empty(t, checkOthers(cfg, read()))

	write(cfg.Node, record.Member{Place: "db7:/var/lib/pghad"})
	write("other", record.Member{TTL: record.Duration(time.Minute)})
	warnings := checkOthers(cfg, read())
	require.Len(t, warnings, 2)
	require.Contains(t, warnings[0].String()+warnings[1].String(), "already running on db7:/var/lib/pghad")
	require.Contains(t, warnings[0].String()+warnings[1].String(), "1m0s on other")
}

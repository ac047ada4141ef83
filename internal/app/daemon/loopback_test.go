package daemon

import (
	"bytes"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/stored"
)

// absent is an address reserved for documentation, which no host has.
const absent = "192.0.2.1"

// hostRecord returns the member record of a node.
func hostRecord(name, host, machine string) stored.Host {
	h := stored.Host{Name: name}
	h.Value.SetAddress(host, 5432)
	if machine != "" {
		h.Value.Place = machine + ":/data.pghad"
	}
	return h
}

// TestLoopbackWatch verifies that nodes that appear after startup are checked too, and that the
// store is read only when the membership changes.
func TestLoopbackWatch(t *testing.T) {
	t.Parallel()
	cfg := load(t, t.TempDir())
	cluster := memory.New(memory.Config{})
	t.Cleanup(cluster.Close)
	store := cluster.Client("test")
	keys, err := record.NewKeys(cfg.Namespace, cfg.Cluster)
	require.NoError(t, err)
	var out bytes.Buffer
	watch := &loopbackWatch{cfg: cfg, at: localnode.Address{Host: "127.0.0.1"}, store: store, logger: slog.New(slog.NewTextHandler(&out, nil))}
	alone := ha.NodeStatus{At: time.Unix(1, 0)}
	require.NoError(t, watch.check(t.Context(), alone))

	other := hostRecord("b", absent, "db2").Value
	other.Format = stored.Format
	_, err = store.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{{Key: keys.Member("b"), Value: stored.Encode(other)}}})
	require.NoError(t, err)
	require.NoError(t, watch.check(t.Context(), alone), "the known membership is unchanged")
	joined := alone
	joined.Recorded.Members = []quorum.Member{{Node: "b", Incarnation: "1"}}
	joined.StoreErr = "away"
	require.NoError(t, watch.check(t.Context(), joined))
	joined.StoreErr = ""
	require.ErrorContains(t, watch.check(t.Context(), joined), "node b is on another host (db2)")
}

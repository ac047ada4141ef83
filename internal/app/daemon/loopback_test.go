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
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/statedir"
)

// hostRecord returns the member record of a node.
func hostRecord(name, host, machine string) record.Host {
	h := record.Host{Name: name}
	h.Value.SetAddress(host, 5432)
	if machine != "" {
		h.Value.Place = machine + ":/data.pghad"
	}
	return h
}

func TestCheckLoopback(t *testing.T) {
	t.Parallel()
	const refused = "postgres.connect_address: this node advertises the loopback address 127.0.0.1, but node b is on another host (db2)"
	for _, tt := range []struct {
		name, host string
		others     []record.Host
		primary    string
		warning    string
		problem    string
	}{
		{name: "alone", host: "127.0.0.1", others: []record.Host{hostRecord("a", absent, "former")}},
		{name: "same host", host: "127.0.0.1", others: []record.Host{hostRecord("b", "127.0.0.1", statedir.HostName()), hostRecord("c", "localhost", "")}},
		{name: "another host", host: "127.0.0.1", others: []record.Host{hostRecord("b", absent, "db2")}, problem: refused},
		{name: "both advertise loopback", host: "127.0.0.1", others: []record.Host{hostRecord("b", "127.0.0.1", "db2")}, problem: refused},
		{name: "the primary keeps running", host: "127.0.0.1", others: []record.Host{hostRecord("b", absent, "db2")}, primary: "a", warning: refused},
		{name: "good", host: absent, others: []record.Host{hostRecord("b", absent, "db2")}},
		{
			name: "the primary advertises loopback", host: absent, others: []record.Host{hostRecord("b", "127.0.0.1", "db2")}, primary: "b",
			problem: "the primary b advertises the loopback address 127.0.0.1",
		},
		{
			name: "a replica advertises loopback", host: absent, others: []record.Host{hostRecord("b", "127.0.0.1", "db2")},
			warning: "postgres.connect_address: node b advertises the loopback address 127.0.0.1",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			now := record.Cluster{Members: tt.others}
			now.Quorum.Value.Primary.Node = tt.primary
			warnings, err := checkLoopback(t.Context(), load(t, t.TempDir()), address{host: tt.host}, now)
			if tt.problem != "" {
				require.ErrorContains(t, err, tt.problem)
				var problem *config.Error
				require.ErrorAs(t, err, &problem)
				return
			}
			require.NoError(t, err)
			if tt.warning == "" {
				require.Empty(t, warnings)
				return
			}
			require.Len(t, warnings, 1)
			require.Contains(t, warnings[0].String(), tt.warning)
		})
	}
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
	watch := &loopbackWatch{cfg: cfg, at: address{host: "127.0.0.1"}, store: store, logger: slog.New(slog.NewTextHandler(&out, nil))}
	alone := ha.NodeStatus{At: time.Unix(1, 0)}
	require.NoError(t, watch.check(t.Context(), alone))

	other := hostRecord("b", absent, "db2").Value
	other.Format = record.Format
	_, err = store.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{{Key: keys.Member("b"), Value: record.Encode(other)}}})
	require.NoError(t, err)
	require.NoError(t, watch.check(t.Context(), alone), "the known membership is unchanged")
	joined := alone
	joined.Recorded.Members = []quorum.Member{{Node: "b", Incarnation: "1"}}
	joined.StoreErr = "away"
	require.NoError(t, watch.check(t.Context(), joined))
	joined.StoreErr = ""
	require.ErrorContains(t, watch.check(t.Context(), joined), "node b is on another host (db2)")
}

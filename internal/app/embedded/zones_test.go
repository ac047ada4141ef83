package embedded_test

import (
	"context"
	"io"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestSurplusMemberLeavesAndReturns verifies that a store in zones of 2, 1 and 1 nodes drops a
// member of the first zone, and that the member returns when its node moves to a fourth zone.
func TestSurplusMemberLeavesAndReturns(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	ports, err := testbed.FreePorts(8)
	require.NoError(t, err)
	all := nodeConfigs(t, "http", ports, []string{"e1", "e2", "w1", "x1"})
	for _, cfg := range all {
		parent, child := io.Pipe()
		done := make(chan struct{})
		go func() { // restarts a removed member, as its agent would
			defer close(done)
			for embedded.Run(context.WithoutCancel(t.Context()), cfg, parent, slog.New(slog.DiscardHandler)) != nil && t.Context().Err() == nil {
				t.Log("restarting", cfg.Node)
			}
		}()
		t.Cleanup(func() {
			require.NoError(t, child.Close())
			<-done
		})
	}
	awaitVoters(t, all[2], 4)
	keys, err := record.NewKeys(all[0].Namespace, all[0].Cluster)
	require.NoError(t, err)
	register := func(node, zone string) {
		state := &record.ConfigState{Settings: map[string]string{clusterstate.SettingEmbedded: "true"}}
		write(t, all[2], keys.Member(node), string(stored.Encode(stored.Member{Format: stored.Format, Zone: zone, Config: state})))
	}
	for _, cfg := range all {
		register(cfg.Node, cfg.Node[:1])
	}
	voters := awaitVoters(t, all[2], 3)
	require.Contains(t, voters, "w1")
	require.Contains(t, voters, "x1")

	register("e2", "y")
	awaitVoters(t, all[2], 4)
}

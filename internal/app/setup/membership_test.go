package setup

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
)

func TestRefresh(t *testing.T) {
	t.Parallel()
	cluster := clusterOf(t, three+",n4=localhost", "embedded")
	require.NoError(t, cluster.complete(cluster.Nodes[0]))
	cluster.Refresh([]Node{{"n1", "127.0.0.1"}, {"n2", "127.0.0.9"}, {"n5", "127.0.0.5"}})
	require.Equal(t, []Node{{"n1", "127.0.0.1"}, {"n2", "127.0.0.9"}, {"n5", "127.0.0.5"}, {"n4", "localhost"}}, cluster.Nodes)
	require.Equal(t, []string{"https://127.0.0.1:2379", "https://127.0.0.9:2379", "https://127.0.0.5:2379"}, cluster.Store.Endpoints)

	removed, err := cluster.known("n3")
	require.NoError(t, err)
	require.NoError(t, cluster.Add(removed))
	require.Equal(t, []string{"n1", "n2", "n5", "n3"}, cluster.Store.Members)
	require.Error(t, cluster.Add(Node{"n2", "db2.example.com"}), "a member needs an IP address")
}

// TestMove verifies that a node without a member gets a new address and a member, and that the rest
// of its configuration file is preserved.
func TestMove(t *testing.T) {
	t.Parallel()
	here, there := place(t), place(t)
	_, _, err := New(clusterOf(t, three+",n4=localhost", "embedded"), Options{Place: here, Now: time.Now()})
	require.NoError(t, err)
	first := bundleFor(t, here, Node{Name: "n4"})
	_, err = Join(first, there)
	require.NoError(t, err)
	text, err := os.ReadFile(there.File)
	require.NoError(t, err)
	edited := strings.Replace(string(text), "listen: '*'", "listen:\n  - localhost\n  - 127.0.0.8", 1) + "# my tags\ntags: {nofailover: true}\n"
	require.NoError(t, os.WriteFile(there.File, []byte(edited), 0o600))

	for _, address := range []string{"127.0.0.4", "127.0.0.5"} {
		bundle := bundleFor(t, here, Node{"n4", address})
		_, err = Join(bundle, there)
		require.NoError(t, err)
		moves, err := bundle.moves(there)
		require.NoError(t, err)
		require.True(t, moves)
		require.NoError(t, bundle.move(there))

		cfg, err := config.Load(config.Options{File: there.File})
		require.NoError(t, err)
		require.Equal(t, config.StoreEmbedded, cfg.DCS.Type)
		require.Equal(t, "https://"+address+":2380", cfg.DCS.Embedded.Members["n4"])
		require.Equal(t, []string{address, "127.0.0.8"}, cfg.Postgres.Listen)
		require.False(t, cfg.Tags.MayWin())
		for _, again := range []Bundle{bundle, first} {
			moves, err = again.moves(there)
			require.NoError(t, err)
			require.False(t, moves)
		}
	}
	text, err = os.ReadFile(there.File)
	require.NoError(t, err)
	require.Contains(t, string(text), "# my tags\n")
}

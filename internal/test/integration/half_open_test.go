package integration_test

import (
	"net/netip"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestHalfOpenConnections breaks the replication connections of both standbys without the primary
// noticing. Their slots remain active until the primary detects the loss. The standbys must wait
// for that, without a restart or a re-clone.
func TestHalfOpenConnections(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	c := newTolerantCluster(t, "a", "b", "c")
	// A standby considers a restart after the election timeout, so the outage must last longer.
	c.timing.ElectionTimeout, c.timing.Request = 5*time.Second, 2*time.Second
	between, err := testbed.NewProxy("127.0.0.1:"+strconv.Itoa(c.nodes["a"].port), nil)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, between.Close()) })
	port := int(netip.MustParseAddrPort(between.Address()).Port())
	c.configure["a"] = func(cfg *ha.NodeConfig) { cfg.Port = port }
	var rebuilt rebuilds
	rebuilt.watch(c, "b", "c")
	var mu sync.Mutex
	stops := 0
	for _, name := range []string{"b", "c"} {
		c.configure[name] = func(cfg *ha.NodeConfig) {
			cfg.Effects.Before = func(effect string) {
				mu.Lock()
				defer mu.Unlock()
				if effect == "server/stop" {
					stops++
				}
			}
		}
	}
	c.start("a", true)
	c.await("the first primary", func(r stored.Cluster) bool { return r.Leader.Held() && r.Status.Exists() })
	c.start("b", false)
	c.start("c", false)
	c.await("two streaming standbys", healthy("a", 3, quorum.ModeQuorum))
	require.NoError(t, c.sql("a", "CREATE TABLE forgotten (i int)"))
	rebuilt.forget()
	mu.Lock()
	stops = 0
	mu.Unlock()

	between.Forget()
	require.NoError(t, c.sql("a", "INSERT INTO forgotten VALUES (1)"), "the commit should wait until a standby streams again")
	c.await("both standbys to stream again", healthy("a", 3, quorum.ModeQuorum))
	require.Empty(t, rebuilt.list())
	mu.Lock()
	defer mu.Unlock()
	require.Zero(t, stops, "restarts")
}

package hatest_test

import (
	"context"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
)

// TestStandbyClusterFollowsLimits switches over to a node with a higher limit, and verifies that every
// standby of both clusters replays the WAL after it, whether the servers pause or exit.
func TestStandbyClusterFollowsLimits(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	hosts := slices.Concat(near.hosts, far.hosts)
	for _, version := range []int{130023, 150018} {
		t.Run(strconv.Itoa(version), func(t *testing.T) {
			t.Parallel()
			cfg := hatest.Config{Seed: 1, Hosts: hosts, Postgres: &pgmodel.Config{Version: version}, Agent: siteAgent}
			hatest.Run(t, cfg, func(w *hatest.World) {
				require.NoError(t, w.Cluster().SetLimit("b", 1))
				s := &sites{World: w, t: t}
				s.Start()
				s.awaitFollowing(far, near)
				s.RunFor(30 * time.Second) // the quorum forms
				require.Equal(t, "a", s.primary(near))
				before := w.Cluster().Server("f").Generation
				var refusal error
				s.operate(near, func(ctx context.Context, o *admin.Operator) error {
					_, refusal = o.ScheduleSwitchover(ctx, admin.SwitchoverRequest{To: "b"})
					return refusal
				})
				switched := s.RunUntil(time.Minute, func() bool { return s.primary(near) == "b" })
				require.NoError(t, refusal)
				require.True(t, switched)
				end := w.Cluster().Server("b").Held.LSN
				isBehind := func(host string) bool {
					server := w.Cluster().Server(host)
					return host != "b" && (server.Role != pg.RoleStandby || server.Replayed < end)
				}
				require.True(t, s.RunUntil(time.Minute, func() bool { return !slices.ContainsFunc(hosts, isBehind) }))
				require.Greater(t, w.Cluster().Server("f").Generation, before, "the limit must have required a restart")
			})
		})
	}
}

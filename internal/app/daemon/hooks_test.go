package daemon

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/callbacks"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/pg"
)

// polledNode counts the calls of Status.
type polledNode struct{ polls atomic.Int64 }

func (n *polledNode) Status() ha.NodeStatus {
	n.polls.Add(1)
	return ha.NodeStatus{}
}

type unknownServer struct{}

func (unknownServer) Status(context.Context) (pg.Status, error) {
	return pg.Status{Health: pg.HealthUnknown}, nil
}

// TestHooksPollOftenOnlyIfUsed guards the CPU usage of an idle agent, which depends on its wakeups.
func TestHooksPollOftenOnlyIfUsed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var node polledNode
		pollsIn := func(d time.Duration) int {
			time.Sleep(d)
			synctest.Wait()
			return int(node.polls.Swap(0))
		}
		cfg := &config.Config{}
		h := newHooks(cfg, nil, slog.New(slog.DiscardHandler))
		go h.run(t.Context(), &node, unknownServer{})
		require.Equal(t, 11, pollsIn(10*time.Second))

		cfg.Pooler.Open = []string{"true"}
		h.configure(cfg, nil)
		require.Equal(t, 1, pollsIn(0), "a new command must get the current state")
		require.Equal(t, 10, pollsIn(time.Second))
	})
}

func TestCallbackState(t *testing.T) {
	t.Parallel()
	now := time.Unix(1000, 0)
	leads := ha.NodeStatus{
		At: now, Server: pg.Status{Health: pg.HealthAlive, Role: pg.RolePrimary}, Admitted: true, WritableUntil: now.Add(time.Second),
	}
	with := func(change func(*ha.NodeStatus)) ha.NodeStatus {
		changed := leads
		change(&changed)
		return changed
	}
	for name, tt := range map[string]struct {
		status ha.NodeStatus
		want   callbacks.State
	}{
		"no status yet":        {ha.NodeStatus{}, callbacks.Unknown},
		"primary":              {leads, callbacks.Primary},
		"client access closed": {with(func(s *ha.NodeStatus) { s.Admitted = false }), callbacks.Unknown},
		"write lease expired":  {with(func(s *ha.NodeStatus) { s.WritableUntil = now }), callbacks.Unknown},
		"not responding":       {with(func(s *ha.NodeStatus) { s.Server.Health = pg.HealthUnknown }), callbacks.Unknown},
		"server exited":        {with(func(s *ha.NodeStatus) { s.Server.Health = pg.HealthDead }), callbacks.Stopped},
		"a replica":            {with(func(s *ha.NodeStatus) { s.Server.Role = pg.RoleStandby }), callbacks.Replica},
	} {
		require.Equal(t, tt.want, callbackState(tt.status, now), name)
	}
}

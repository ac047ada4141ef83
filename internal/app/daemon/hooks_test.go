package daemon

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/callbacks"
	"github.com/pghad/pghad/pg"
)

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

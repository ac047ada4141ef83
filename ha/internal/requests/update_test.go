package requests

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/pg"
)

func TestRestartAfterUpdate(t *testing.T) {
	t.Parallel()
	v := View{Now: time.Unix(1000, 0), Plan: role.Plan{Action: role.Lead}, Server: pg.Status{
		Process: pg.ProcessRunning, Health: pg.HealthAlive, Role: pg.RolePrimary, GateOpen: true, Generation: 1, Pending: []string{"server_version"},
	}}
	var u AfterUpdate
	isDue := func(replicasPending bool) bool {
		_, due := u.Next(v, replicasPending)
		return due
	}
	require.False(t, isDue(true), "the replicas go first")
	require.True(t, isDue(false))

	v.Now = v.Now.Add(time.Hour)
	v.Maintenance = "on"
	require.False(t, isDue(false))
	v.Maintenance = ""
	require.False(t, isDue(true), "the replicas go first after maintenance mode too")
	v.Now = v.Now.Add(replicasFirst)
	require.True(t, isDue(true), "the replicas do not restart")

	u.NoteStop(v.Server)
	require.False(t, isDue(false), "the server has survived its one attempt")
}

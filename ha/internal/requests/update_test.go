package requests

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

func TestRestartAfterUpdate(t *testing.T) {
	t.Parallel()
	pending := []string{stored.PendingBinaries}
	server := pg.Status{Process: pg.ProcessRunning, Health: pg.HealthAlive, Role: pg.RolePrimary, GateOpen: true, Generation: 1, Pending: pending}
	primary := View{Now: time.Unix(1000, 0), Leader: "a", Plan: role.Plan{Action: role.Lead}, Server: server}
	replica := primary
	replica.Plan.Action = role.Follow
	replica.Server.Role = pg.RoleStandby
	records := stored.Cluster{Members: []stored.Host{
		{Name: "a", Value: stored.Member{Pending: pending}},
		{Name: "b", Value: stored.Member{Pending: pending}},
	}}
	isDue := func(u *AfterUpdate, node string, v View) bool {
		_, due := u.Next(node, records, v)
		return due
	}
	var a, b AfterUpdate
	require.True(t, isDue(&b, "b", replica))
	b.NoteStop(replica.Server)
	require.False(t, isDue(&b, "b", replica), "the server has survived its one attempt")

	require.False(t, isDue(&a, "a", primary), "the replica goes first")
	primary.Now = primary.Now.Add(time.Hour)
	primary.Maintenance = "on"
	require.False(t, isDue(&a, "a", primary))
	primary.Maintenance = ""
	require.False(t, isDue(&a, "a", primary), "the replica goes first after maintenance mode too")
	primary.Now = primary.Now.Add(replicasFirst)
	require.True(t, isDue(&a, "a", primary), "the replica does not restart")

	records.Members[1].Value.Pending = nil
	require.True(t, isDue(&AfterUpdate{}, "a", primary))
}

package requests

import (
	"time"

	"github.com/pghad/pghad/pg"
)

// replicasFirst limits the leader's wait for the replicas. Its clients are failing in the meantime, and
// a replica may be unable or forbidden to restart.
const replicasFirst = 30 * time.Second

// AfterUpdate decides when to restart a server whose binaries were replaced.
type AfterUpdate struct {
	generation uint64    // the server that needs a restart
	since      time.Time // when that need was first seen
	stopped    uint64    // the last server that a restart has tried to stop
}

// Next returns the restart, and whether it is due. Call it only while a restart is known to help. The
// replicasPending argument is true on a leader whose replicas still run replaced binaries.
func (u *AfterUpdate) Next(v View, replicasPending bool) (request Request, isDue bool) {
	request = Request{Pending: true}
	// One attempt is enough. A server that has survived it needs an operator.
	if v.Server.Generation == u.stopped {
		return request, false
	}
	// The wait starts again after a refusal, such as maintenance mode, because the replicas were refused too.
	isRefused := request.refusal(v) != ""
	if isRefused || v.Server.Generation != u.generation {
		u.generation = v.Server.Generation
		u.since = v.Now
	}
	// The replicas go first, so that a failover during the leader's restart finds working servers.
	waits := replicasPending && v.Now.Sub(u.since) < replicasFirst
	return request, !isRefused && !waits
}

// NoteStop records that a restart is stopping the server.
func (u *AfterUpdate) NoteStop(server pg.Status) { u.stopped = server.Generation }

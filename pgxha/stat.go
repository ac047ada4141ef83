package pgxha

import (
	"cmp"
	"sync/atomic"
	"time"

	"github.com/pghad/pghad/internal/watch"
)

// Stat is a snapshot of the state and the counters of a [Cluster]. The counters only increase.
type Stat struct {
	// Primary and Address identify the current or last known primary. They are empty if unknown.
	Primary, Address string
	// State is "open", "draining" or "closed".
	State string
	// Holding is true while the pool does not hand out connections.
	Holding bool
	// Waiting is the number of requests on hold, without those that wait for a free slot in the pool.
	Waiting int64
	// Replicas is the number of replicas that [Cluster.Read] can use.
	Replicas int
	// AgentErr explains why no agent responds. It is nil if any agent does.
	AgentErr error

	PrimaryChanges  int64         // changes of the primary to another server
	Held            int64         // requests that were put on hold
	HeldTime        time.Duration // the total duration of the holds that have ended
	Retries         int64         // repeated runs of the functions of Write and Read
	ResolvedCommits int64         // unanswered commits whose outcome Write has determined
	UnknownOutcomes int64         // calls of Write that returned ErrOutcomeUnknown
	ReplicaReads    int64         // successful calls of Read on a replica
	PrimaryReads    int64         // successful calls of Read on the primary
}

type counters struct {
	waiting, primaryChanges, held, heldTime, retries, resolved, unknown, replicaReads, primaryReads atomic.Int64
}

// Stat returns the current state and counters. It does not block.
func (c *Cluster) Stat() Stat {
	s := c.state.Load()
	n := &c.counters
	return Stat{
		Primary:  s.view.Primary.Node,
		Address:  s.view.Primary.Address,
		State:    string(cmp.Or(s.view.Primary.State, watch.Closed)),
		Holding:  !s.admits(),
		Waiting:  n.waiting.Load(),
		Replicas: len(s.replicas),
		AgentErr: s.view.Err,

		PrimaryChanges:  n.primaryChanges.Load(),
		Held:            n.held.Load(),
		HeldTime:        time.Duration(n.heldTime.Load()),
		Retries:         n.retries.Load(),
		ResolvedCommits: n.resolved.Load(),
		UnknownOutcomes: n.unknown.Load(),
		ReplicaReads:    n.replicaReads.Load(),
		PrimaryReads:    n.primaryReads.Load(),
	}
}

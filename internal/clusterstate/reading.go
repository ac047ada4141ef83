package clusterstate

import (
	"time"

	"github.com/pghad/pghad/internal/decide/election"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// Reading holds the records of a cluster as read by an outside observer, such as a CLI command. A
// node measures durations from its own observations; a Reading uses the timestamps in the records.
type Reading struct {
	stored.Cluster
	At     time.Time // the current time on the reader's clock
	MaxLag uint64    // the cluster's maximum_lag_on_failover
	// Stale is the time at which the records were read. It is set only if the records are so old
	// that another leader may have been elected in the meantime, or if Outage has begun since then.
	Stale time.Time
	// Abandoned is true if the records are still in the store although no agent renews its session.
	Abandoned bool
	// ServingPrimary is the name of the local node if it is the primary and may accept writes without the
	// store. It is used only if Stale is set.
	ServingPrimary string
	// WritesRefused is the pg.Status.WritesRefused of that primary.
	WritesRefused string
	// Outage is the local node's ha.NodeStatus.Outage. It is used only if Stale is set.
	Outage stored.Outage
	// Probes holds the results of Probe.
	Probes Probes
	// Store is the state of the embedded etcd. It is nil for other stores.
	Store *EmbeddedStore
	// StoreWarnings lists the problems that the reader has found in the store. The nodes cannot
	// publish them, because the store may refuse writes.
	StoreWarnings []pg.Warning
	// Problems lists what the reader itself has found, such as a full disk on its host.
	Problems []pg.Warning
}

// Election returns the current or most recent election as a node without any local state would see
// it.
func (r Reading) Election() election.View {
	view := Election(r.Cluster)
	view.MaxLag = r.MaxLag
	if opened, err := time.Parse(time.RFC3339, r.Failover.Value.Opened); err == nil {
		view.TimeInPhase = max(r.At.Sub(opened), 0)
	}
	// The records do not show when the last vote arrived. Once a timed wait may be over, report the
	// obstacle that remains after it, if there is one.
	later := view
	later.TimeSinceLastChange = view.TimeInPhase
	if r.Quorum.Value.Version > 0 && election.Choose(later).Action == election.Wait {
		return later
	}
	return view
}

package api

import (
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/pg"
)

// HealthReporter provides the state of a node. NodeHealth adapts an *ha.Node to it; other agents
// implement it directly.
type HealthReporter interface {
	// Health returns the current state. It is called concurrently, once per health check, and must
	// not wait for the store or for PostgreSQL.
	Health() Health
}

// Health is the input to the health checks. Times are on the Handler's clock.
type Health struct {
	Cluster string
	Name    string
	Version string // the agent's version

	// Server is the result of the most recent check of PostgreSQL.
	Server pg.Status
	// Copying is true while the data directory is being cloned or rewound.
	Copying bool
	// WritableUntil is when the write lease expires unless it is renewed. It is zero if the node
	// has no write lease. A node without a valid write lease is never reported as the primary.
	WritableUntil time.Time
	// Term is the term in which this node is the leader, or zero.
	Term uint64
	// Admitted is true if the server has been opened to clients since the node acquired the write
	// lease. If such a server stops responding, it is still reported as the primary for TTL/2.
	Admitted bool
	// Unobserved lifts that limit; see ha.NodeStatus.Unobserved.
	Unobserved bool
	// Leaving is true if the server is being drained or stopped for planned work, such as a
	// switchover. It is then reported neither as the primary nor as a replica.
	Leaving bool
	// PoolerClosed is true while a connection pooler in front of the server is still being opened.
	// The node is not reported as the primary until then.
	PoolerClosed bool
	// CannotCommit is true if the primary has been unable to commit for TTL/2. It is then no longer
	// reported as the primary.
	CannotCommit bool
	// Diverged is true if the node's data may differ from the cluster's. It is then not reported as a
	// replica or as the standby leader.
	Diverged bool
	// ReplayStopped is true if the server is a standby whose data no longer changes, because it has
	// stopped replaying WAL. It is then not reported as a replica or as the standby leader.
	ReplayStopped bool
	// Miscollated is true if queries can miss rows on this standby but not on the primary, because the
	// hosts have different collation versions.
	Miscollated bool
	// Witness is true if the node stores only WAL. It then passes no health check except /liveness.
	Witness bool
	// Hangs is true if the agent is stuck and should be restarted.
	Hangs bool

	Maintenance bool
	// SeenStore is when the store was last read, or zero if never. TTL is the period for which the
	// information from the store stays valid. Once it has elapsed, it is unknown whether commits
	// wait for this node.
	SeenStore time.Time
	TTL       time.Duration
	Leader    string // the leader's name; "" if there is none
	LeaderLSN pg.LSN // the WAL position that the leader last published
	// StandbyLeader is true if the node leads a standby cluster, that is, it streams from the
	// source cluster. As in Patroni, it is then not reported as a replica.
	StandbyLeader bool
	// Mode is the replication mode. Member is true if commits wait for this node.
	Mode   quorum.Mode
	Member bool

	// MaxLag is the default lag limit for /readiness, in bytes.
	MaxLag uint64
	// Tags holds the node's tags by name. A node with noloadbalance is not reported as a replica.
	Tags map[string]any
}

// NodeHealth returns a HealthReporter for an *ha.Node, or for a wrapper that forwards its Status.
func NodeHealth(node interface{ Status() ha.NodeStatus }) HealthReporter { return nodeHealth{node} }

type nodeHealth struct {
	node interface{ Status() ha.NodeStatus }
}

// Health implements HealthReporter.
func (n nodeHealth) Health() Health {
	status := n.node.Status()
	settings := status.Settings
	health := Health{
		Cluster:       status.Cluster,
		Name:          status.Name,
		Version:       status.AgentVersion,
		Server:        status.Server,
		Copying:       status.Local.Copying,
		WritableUntil: status.WritableUntil,
		Admitted:      status.Admitted,
		Leaving:       status.Leaving,
		Diverged:      status.Diverged,
		Hangs:         status.Hangs != "",
		CannotCommit:  status.CannotCommit != "",
		Unobserved:    status.Unobserved,
		Term:          status.Term,
		Witness:       status.Witness,
		Maintenance:   status.Local.Maintenance,
		SeenStore:     status.ReadAt,
		TTL:           status.Timing.TTL,
		ReplayStopped: status.ReplayStopped != "",
		Miscollated:   status.CollationProblem != "",
		MaxLag:        settings.MaxLag,
		Tags:          tagsOf(settings.Tags, settings.NoFailover, settings.NoSync, settings.Priority),
	}
	if health.MaxLag == 0 {
		health.MaxLag = ha.DefaultMaxLag
	}
	if records := status.Records; records != nil {
		recorded := records.Quorum.Value.Config
		health.Leader = records.Leader.Holder
		health.LeaderLSN = records.Status.Value.Flushed
		if records.Follows() {
			health.Leader = records.StandbyLeader.Holder
			health.StandbyLeader = health.Leader == status.Name
		}
		health.Mode = recorded.Mode
		health.Member = recorded.K > 0 && recorded.Primary.Node != status.Name && recorded.InD(status.Local.Member(status.Name))
	}
	return health
}

// tagsOf returns all tags of a node, including those that are stored in separate fields.
func tagsOf(tags record.Tags, noFailover, noSync bool, priority int) map[string]any {
	all := tags.Map()
	if noFailover {
		all["nofailover"] = true
	}
	if noSync {
		all["nosync"] = true
	}
	if priority != 0 {
		all["failover_priority"] = priority
	}
	return all
}

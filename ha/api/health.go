package api

import (
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/pg"
)

// HealthReporter provides the state of a node. [NodeHealth] returns one.
type HealthReporter interface {
	// Health returns the current state. It is called concurrently, once per health check, and must
	// not wait for the store or for PostgreSQL.
	Health() Health
}

// Health is the input to the health checks, which [NodeHealth] derives from a node's status.
// Times are on the Handler's clock.
type Health struct {
	cluster string
	name    string
	version string // the agent's version

	// server is the result of the most recent check of PostgreSQL.
	server pg.Status
	// copying is true while the data directory is being cloned or rewound.
	copying bool
	// writableUntil is when the write lease expires unless it is renewed. It is zero if the node
	// has no write lease. A node without a valid write lease is never reported as the primary.
	writableUntil time.Time
	// term is the term in which this node is the leader, or zero.
	term uint64
	// admitted is true if the server has been opened to clients since the node acquired the write
	// lease. If such a server stops responding, it is still reported as the primary for TTL/2.
	admitted bool
	// unobserved lifts that limit; see ha.NodeStatus.Unobserved.
	unobserved bool
	// leaving is true if the server is being drained or stopped for planned work, such as a
	// switchover. It is then reported neither as the primary nor as a replica.
	leaving bool
	// PoolerClosed is true while a connection pooler in front of the server is still being opened.
	// The node is not reported as the primary until then.
	PoolerClosed bool
	// cannotCommit is true if the primary has been unable to commit for TTL/2. It is then no longer
	// reported as the primary.
	cannotCommit bool
	// outage is set if the node cannot use the store, and knows that its server has stopped committing.
	outage ha.Outage
	// diverged is true if the node's data may differ from the cluster's. It is then not reported as a
	// replica or as the standby leader.
	diverged bool
	// replayStopped is true if the server is a standby whose data no longer changes, because it has
	// stopped replaying WAL. It is then not reported as a replica or as the standby leader.
	replayStopped bool
	// miscollated is true if queries can miss rows on this standby but not on the primary, because the
	// hosts have different collation versions.
	miscollated bool
	// witness is true if the node stores only WAL. It then passes no health check except /liveness.
	witness bool
	// hangs is true if the agent is stuck and should be restarted.
	hangs bool

	maintenance bool
	// seenStore is when the store was last read, or zero if never. ttl is the period for which the
	// information from the store stays valid. Once it has elapsed, it is unknown whether commits
	// wait for this node.
	seenStore time.Time
	ttl       time.Duration
	Leader    string // the leader's name; "" if there is none
	leaderLSN pg.LSN // the WAL position that the leader last published
	// standbyLeader is true if the node leads a standby cluster, that is, it streams from the
	// source cluster. As in Patroni, it is then not reported as a replica.
	standbyLeader bool
	// mode is the replication mode. member is true if commits wait for this node.
	mode   quorum.Mode
	member bool

	// maxLag is the default lag limit for /readiness, in bytes.
	maxLag uint64
	// tags holds the node's tags by name. A node with noloadbalance is not reported as a replica.
	tags map[string]any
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
		cluster:       status.Cluster,
		name:          status.Name,
		version:       status.AgentVersion,
		server:        status.Server,
		copying:       status.Local.Copying,
		writableUntil: status.WritableUntil,
		admitted:      status.Admitted,
		leaving:       status.Leaving,
		diverged:      status.Diverged,
		hangs:         status.Hangs != "",
		cannotCommit:  status.CannotCommit != "",
		unobserved:    status.Unobserved,
		term:          status.Term,
		witness:       status.Witness,
		maintenance:   status.Local.Maintenance,
		seenStore:     status.ReadAt,
		ttl:           status.Timing.TTL,
		replayStopped: status.ReplayStopped != "",
		miscollated:   status.CollationProblem != "",
		maxLag:        settings.MaxLag,
		tags:          tagsOf(settings.Tags, settings.NoFailover, settings.NoSync, settings.Priority),
	}
	if status.StoreErr != "" {
		health.outage = status.Outage
	}
	if health.maxLag == 0 {
		health.maxLag = ha.DefaultMaxLag
	}
	if records := status.Records; records != nil {
		recorded := records.Quorum.Value.Config
		health.Leader = records.Leader.Holder
		health.leaderLSN = records.Status.Value.Flushed
		if records.Follows() {
			health.Leader = records.StandbyLeader.Holder
			health.standbyLeader = health.Leader == status.Name
		}
		health.mode = recorded.Mode
		health.member = recorded.K > 0 && recorded.Primary.Node != status.Name && recorded.InD(status.Local.Member(status.Name))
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

package view

import (
	"github.com/pghad/pghad/pg"
)

// Verdict summarizes whether clients can write. Text is the headline, and Details explain what the
// cluster is waiting for and what the operator should know. The JSON format is stable.
type Verdict struct {
	// Code is [Accepting] if clients can write, and otherwise one of these values:
	//
	//	stalled      commits block because too few quorum members are streaming
	//	full         the leader's disk is full, so writes that need space fail
	//	refusing     the leader refuses writes because of a limit that every node has
	//	unreachable  the leader's server is unreachable from its replicas or its agent
	//	closed       the leader does not accept connections yet
	//	unreported   it is not known whether the leader accepts connections
	//	switching    the leader is stopping for a switchover, or has handed over
	//	won          an election has a winner that is not the leader yet
	//	electing     an election is waiting for votes
	//	nobody       there is no leader and no election in progress
	//	restored     the store is stale: nodes have seen newer records
	//	disagree     the records contradict each other
	//	unreadable   some records cannot be decoded
	//	missing      the cluster does not exist
	//	standby      a standby cluster, which accepts only reads
	Code string `json:"code"`
	// Text never quotes another program, because the REST API shows it without a login.
	Text string `json:"text"`
	// Since is when this state began (RFC 3339), or "" if unknown.
	Since   string   `json:"since"`
	Details []string `json:"details"`
}

// Accepting is the [Verdict.Code] of a cluster to which clients can write.
const Accepting = "accepting"

// Health describes the fault tolerance of a cluster. The JSON format is stable.
type Health struct {
	// Healthy is true if the cluster resumes writes automatically after the loss of any one host,
	// no replica has stopped replaying WAL, and neither site_incomplete nor both_sites_write applies.
	Healthy bool `json:"healthy"`
	// Tolerated is the number of arbitrary hosts that can be lost at the same time.
	Tolerated int `json:"tolerated_failures"`
	// SurvivesZone is true if the cluster keeps every commit and resumes writes automatically after
	// the loss of any one zone. It is nil if no node has a zone.
	SurvivesZone *bool `json:"survives_zone,omitempty"`
	// Warnings has at least one entry if Healthy is false. A healthy cluster can have warnings too.
	// docs/runbooks.md explains their codes: no_writes, maintenance, node_down, standbys,
	// candidates, store_member_down, store_members, strict_off, config_differs, preserved, stray,
	// logical_slot, logical_slots_lost, consumers_stalled, subscription, archive, at_risk,
	// witness_full, zones, wraparound, replay_lag, unfit, cannot_start, store, store_read_only,
	// synchronous_commit, replaced_binaries, other_site, site_incomplete, both_sites_write.
	Warnings []pg.Warning `json:"warnings"`
}

// LogicalSlot describes what a failover would do to the consumer of a logical replication slot. The
// JSON format is stable.
type LogicalSlot struct {
	Name     string `json:"name"`
	Database string `json:"database"`
	Active   bool   `json:"active"` // a consumer is connected
	// Survives is true if the consumer could continue on any running candidate, without having
	// received a change that is lost and without skipping one.
	Survives bool `json:"survives_failover"`
	// Risk is a code for the reason why Survives is false, and Why explains it. Both are "" otherwise.
	// The codes are unknown, invalid, version, no_failover_option, no_synchronous_standby,
	// ahead_of_quorum, not_synchronized.
	Risk string `json:"risk"`
	Why  string `json:"why"`
	// Remedy describes how the operator can remove the risk.
	Remedy string `json:"-"`
}

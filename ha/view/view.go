// Package view defines the results of Inspect and Watch in package ha/admin, which are also the JSON of
// "pghad list" and "pghad why". Start with [View], [Verdict] and [Health].
//
// Each node reports its own state at its own time, so a view is for monitoring and for waiting. Never use it
// to decide which server may accept writes.
package view

import (
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/pg"
)

// View describes the state of a cluster. The JSON format is stable: fields may be added but are
// never renamed or removed, and lists are never null.
type View struct {
	Namespace string `json:"namespace"`
	Cluster   string `json:"cluster"`
	// Verdict indicates whether clients can write.
	Verdict Verdict `json:"verdict"`
	// Health indicates whether the cluster can survive the loss of a host.
	Health Health `json:"health"`
	// SystemID is PostgreSQL's system identifier, or "" if the cluster has not been created yet.
	SystemID string `json:"system_id"`
	// Leader is the holder of the leader lock, or "" if the lock is free.
	Leader string `json:"leader"`
	// Term and Timeline are the leader's term and timeline. Without a leader, Term is 0, Timeline
	// is the last recorded timeline, and the Why field explains why there is no leader.
	Term     uint64      `json:"term"`
	Timeline pg.Timeline `json:"timeline"`
	// Gate is "open" if the leader accepts client connections, and otherwise the reason why it does
	// not. It is "" if the leader has not reported yet.
	Gate string `json:"gate"`
	// Why explains why there is no leader. It is "" if there is one.
	Why string `json:"why"`
	// Source is the upstream server of a standby cluster. It is omitted for other clusters.
	Source *record.Source `json:"source,omitempty"`
	// Quorum is null before the cluster has been created, and for a standby cluster.
	Quorum *Quorum `json:"quorum"`
	// Election is the current or most recent election, or null if there has been none.
	Election *Election `json:"election"`
	// Switchover is the current or most recent switchover, or null if there has been none.
	Switchover *Switchover `json:"switchover"`
	// Maintenance is null unless maintenance mode is on.
	Maintenance *Maintenance `json:"maintenance"`
	// Data is omitted unless a data replacement is running or the nodes still retain the data from
	// before the last one.
	Data *Data `json:"data,omitempty"`
	// Nodes lists every node that appears in any record, sorted by name.
	Nodes []Node `json:"nodes"`
	// LogicalSlots lists the primary's logical replication slots, sorted by name.
	LogicalSlots []LogicalSlot `json:"logical_slots"`
	// Problems lists unreadable or inconsistent records and the nodes' warnings.
	Problems []string `json:"problems"`
	// CodedProblems has the same entries as Problems, with their codes.
	// These are the codes of [Health.Warnings], and api_unreachable, app_password, archive_gap,
	// archive_timelines, certificate, collation, config_rejected,
	// discarded_data, disk_space, duplicate_node, hba_overridden, late_heartbeats, no_sessions,
	// prepared_transaction, reclone_failed, replication_access, slot_inactive, slot_lost,
	// slots_exhausted, slow_failover, unarchived_wal, unguarded, unprotected_api,
	// unprotected_store, unreadable_record, other.
	CodedProblems []pg.Warning `json:"coded_problems"`
}

// Quorum describes the nodes that hold acknowledged commits.
type Quorum struct {
	Version uint64   `json:"version"`
	Mode    string   `json:"mode"`
	Primary Member   `json:"primary"`
	Members []Member `json:"members"` // excluding the primary
	// K is the number of members that must acknowledge each commit. Including the primary, a commit
	// has K + 1 copies.
	K int `json:"k"`
	// Inherited is the synchronous_standby_names that an adopted server keeps while K is 0.
	Inherited string `json:"inherited,omitempty"`
	// AwaitsReplica is true if K is 0 and the primary does not serve until a replica has its data.
	AwaitsReplica bool `json:"awaits_replica,omitempty"`
	// Votes is the number of votes required to elect a primary. That number does not apply if the
	// primary in the quorum record is among the voters.
	Votes int `json:"votes_needed"`
	// Silence is the primary's timing.silence setting, such as "1s". The members start an election
	// once the primary has been unresponsive for that long. Silence is "" if they wait for the
	// primary's lease to expire instead.
	Silence string `json:"silence,omitempty"`
	// ManualFailover is true if only an operator can start a failover.
	ManualFailover bool `json:"manual_failover,omitempty"`
	// Tracker describes the quorum change that the leader is making or waiting for.
	Tracker string `json:"tracker"`
}

// Member identifies one incarnation of a node's data.
type Member struct {
	Node        string `json:"node"`
	Incarnation string `json:"incarnation"`
}

// Election describes a current or past election.
type Election struct {
	ID      uint64 `json:"id"`    // the winner's term
	Phase   string `json:"phase"` // fencing, won, taken
	Open    bool   `json:"open"`
	Manager string `json:"manager"` // the node that started the election
	Winner  string `json:"winner"`
	Reason  string `json:"reason"`
	// Votes lists the votes that are still in the store, sorted by node. Missing lists the nodes
	// that have not voted in an election in progress.
	Votes   []Vote   `json:"votes"`
	Missing []string `json:"missing"`
	// Handover is set if no votes are needed because the primary chose its successor in a
	// switchover.
	Handover *Handover `json:"handover"`
}

// Handover is the final WAL position of a primary that has handed over.
type Handover struct {
	From     string      `json:"from"`
	Timeline pg.Timeline `json:"timeline"`
	LSN      pg.LSN      `json:"lsn"`
}

// Vote is the WAL position that a node reports in an election, after it has stopped receiving WAL.
type Vote struct {
	Node        string      `json:"node"`
	Timeline    pg.Timeline `json:"timeline"`
	LSN         pg.LSN      `json:"lsn"`
	HasPosition bool        `json:"has_position"`
	Priority    int         `json:"priority"`
	MayWin      bool        `json:"may_win"`
}

// Switchover describes a current or past switchover.
type Switchover struct {
	// Outdated is true if the switchover failed, and an unrelated term has begun since then.
	Outdated bool `json:"-"`

	ID    string `json:"id"`
	Phase string `json:"phase"` // scheduled, preparing, stopping, committed, done, failed
	Open  bool   `json:"open"`  // requested or in progress
	From  string `json:"from"`
	// To is the requested target, or "" for the best candidate. Target is the node that the primary
	// chose, or "" until the switchover has started.
	To     string `json:"to"`
	Target string `json:"target"`
	By     string `json:"by"` // the user who requested it
	At     string `json:"at"` // time of the request, RFC 3339
	// Due is the scheduled start time (RFC 3339), and Tolerance is the maximum delay after that
	// time, such as 5m0s. Both are "" for an immediate switchover. For a scheduled switchover, the
	// From field is "" until the switchover starts.
	Due       string `json:"due"`
	Tolerance string `json:"tolerance"`
	// Term is the term in which the primary started the switchover. Next is the target's term; it
	// is 0 while the switchover can still be rolled back.
	Term uint64 `json:"term"`
	Next uint64 `json:"next_term"`
	// Reason explains what the switchover is waiting for, or why it failed.
	Reason string `json:"reason"`
}

// Maintenance describes maintenance mode while it is on or ending.
type Maintenance struct {
	Mode    string `json:"mode"`    // enable, disable
	Leaving bool   `json:"leaving"` // maintenance ends when Primary confirms
	Since   string `json:"since"`   // RFC 3339
	Primary string `json:"primary"` // the recorded primary when maintenance began
	// Waiting lists the running nodes that have not confirmed maintenance mode.
	Waiting []string `json:"waiting"`
}

// Data describes the most recent or pending data replacement (a major upgrade or a restore). The
// JSON format is stable.
type Data struct {
	Generation uint64 `json:"generation"` // 0 before the first replacement
	Cause      string `json:"cause"`      // upgraded, restored or taken-back
	Node       string `json:"node"`       // the node that provided the new data
	What       string `json:"what"`
	At         string `json:"at"`   // RFC 3339
	Kept       bool   `json:"kept"` // the nodes still retain the previous data
	// Keeper is the node whose data from before the replacement is guaranteed to remain usable, or
	// "" if that node is unknown.
	Keeper string `json:"keeper"`
	// Pending describes the replacement that has been running on PendingNode since PendingSince. It
	// is "" if none is running.
	Pending      string `json:"pending"`
	PendingNode  string `json:"pending_node"`
	PendingSince string `json:"pending_since"`
	// Void describes the last replacement that became void instead of taking effect, or is nil.
	Void *record.VoidReplacement `json:"void"`
	// Earlier describes the earlier replacements, newest first, whose previous data the nodes retain
	// too. Finishing the most recent replacement deletes all of it.
	Earlier string `json:"earlier,omitempty"`

	Command string `json:"-"` // the command whose --finish deletes the previous data
	// NeedsAll is true if that command needs --all, because some of the data is from the other command.
	NeedsAll bool `json:"-"`
}

// Node describes one node, as reported by the node itself and by the leader.
type Node struct {
	Name string `json:"name"`
	// Present is true if the node's agent is publishing its status. Otherwise the fields below
	// contain only what other nodes know about the node.
	Present bool   `json:"present"`
	Leader  bool   `json:"leader"` // holds the leader lock
	Role    string `json:"role"`   // primary, replica, standby_leader, witness, uninitialized, unknown
	State   string `json:"state"`  // running, streaming, stopped, ..., unreachable, absent
	Alive   bool   `json:"alive"`  // holds the lock alive/<node>, so PostgreSQL is running

	// Timeline is the timeline of the node's WAL, or 0 if unknown. Flushed is a primary's flush
	// position; Received and Replayed are a replica's positions. Unknown positions are "0/0".
	Timeline pg.Timeline `json:"timeline"`
	Flushed  pg.LSN      `json:"flushed_lsn"`
	Received pg.LSN      `json:"received_lsn"`
	Replayed pg.LSN      `json:"replayed_lsn"`
	// Lag is the replication lag in bytes. It is null if unknown, and for the leader.
	Lag *uint64 `json:"lag_bytes"`
	// LagSeconds is the age of the oldest WAL that the node has not replayed.
	LagSeconds int `json:"lag_seconds"`
	// HeldWAL is the amount of WAL, in bytes, that the leader retains for a node that is not
	// streaming. SlotLost is the time (RFC 3339) at which the leader removed that WAL because it
	// exceeded the size limit, or "" if that has not happened. If its WAL was removed, the node is
	// re-cloned when it returns.
	HeldWAL  uint64 `json:"held_wal_bytes"`
	SlotLost string `json:"slot_lost"`
	// Sync is the node's sync_state in the leader's pg_stat_replication, such as quorum or async,
	// or "" if unknown.
	Sync string `json:"sync_state"`
	// Quorum is the node's quorum membership: "primary", "member", "former life" or "".
	Quorum      string `json:"quorum"`
	Incarnation string `json:"incarnation"`
	// Zone is omitted if the node has none. Surplus is true if the node streams but is left out of
	// the quorum, because its zone has as many members as it may have.
	Zone    string `json:"zone,omitempty"`
	Surplus bool   `json:"surplus,omitempty"`
	// Pledge is the node's promised term. The node does not follow a primary of an earlier term.
	Pledge uint64 `json:"pledge"`
	// Why describes what the node is doing or waiting for.
	Why string `json:"why"`
	// Since is the time (RFC 3339) from which the State and Why fields have had their current
	// values, or "" if unknown.
	Since string `json:"since"`
	// LastSeen is the time (RFC 3339) at which an absent node was last seen. Away describes the
	// absence in words. Both apply only if Present is false.
	LastSeen string `json:"last_seen"`
	Away     string `json:"away"`
	// Maintenance is true if the node has confirmed maintenance mode.
	Maintenance bool `json:"maintenance"`

	ConnURL    string `json:"conn_url"`
	Host       string `json:"host"` // host and port of PostgreSQL, from ConnURL
	APIURL     string `json:"api_url"`
	Upstream   string `json:"upstream"`
	Priority   int    `json:"failover_priority"`
	NoFailover bool   `json:"nofailover"`
	NoSync     bool   `json:"nosync"`
	// Tags holds the node's remaining tags by name. Values are strings or true.
	Tags    map[string]any `json:"tags"`
	Pending []string       `json:"pending_restart"`
	// Warm is the percentage of the primary's shared buffers that a replica has, or nil if warming is off.
	Warm *int `json:"warm_percent,omitempty"`
	// ProtectsCommits is true if the node's running server keeps canceled commits waiting.
	ProtectsCommits bool `json:"protects_commits,omitempty"`
	// Progress is the progress of a running clone, rewind or recovery, or null.
	Progress *record.Progress `json:"progress"`
	// Restart is the scheduled PostgreSQL restart, or null if there is none.
	Restart       *record.ScheduledRestart `json:"scheduled_restart"`
	ServerVersion int                      `json:"server_version"`
	Version       string                   `json:"version"`
}

// Node returns the node with the given name.
func (v View) Node(name string) (Node, bool) {
	for _, n := range v.Nodes {
		if n.Name == name {
			return n, true
		}
	}
	return Node{}, false
}

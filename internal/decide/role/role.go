// Package role decides what a node should do right now: lead, follow, take part in an election,
// bootstrap, stop, or wait. It performs no I/O and has no state, so the same view always gives the
// same plan. ha.Node calls it in every reconcile step.
//
// The rules are evaluated in order of priority. The first is the agent's main safety rule: a server
// that accepts writes without a write lease is stopped immediately, unless the node can get the
// lease back from the store right away. There are two exceptions: the server is not responding
// while this node still holds the leader lock, or maintenance mode is on and no other primary of
// this cluster is recorded.
//
// # Requirements for the caller
//
// Query the server before the store, so that no decision is based on records that are older than
// the server's state. Report a server that may be writable but does not respond as Silent with
// RolePrimary. While the store is unavailable, set Maintenance to its last known value. Perform the
// action once, and then observe again.
package role

import (
	"fmt"

	public "github.com/pghad/pghad/ha/role"
	"github.com/pghad/pghad/pg"
)

// Data is the state of the data directory.
type Data string

const (
	DataNone       Data = "none"
	DataIncomplete Data = "incomplete" // an interrupted copy, which must never be started
	DataPresent    Data = "present"
)

// View is the input of the decision.
type View struct {
	Name string

	// These fields describe the store.
	StoreErr                 string // "" if the store was read
	Unsaved                  bool   // the store was read, but the node could not save its state; see StoreErr
	ClusterSystemID          string // the cluster's system identifier, or ""
	Records                  bool   // quorum and failover_state exist
	RecordsErr               string // a record is corrupt or too new, or the records disagree
	Leader                   string // the holder of the leader lock, or ""
	OwnsLeaderLock           bool   // the lock has the token and nonce that this node saved
	LeaderIsSuspected        bool   // enough members suspect the leader to depose it
	MayResumeLeadership      bool   // this incarnation may resume its leadership without an election
	IsRecorded               bool   // this incarnation is a recorded member or the recorded primary
	AnotherPrimaryIsRecorded bool   // another node or incarnation is the recorded primary
	Standby                  bool   // this is a standby cluster
	Maintenance              bool   // maintenance mode is on, or was when the store was last read

	DuplicateReason string // describes another agent that owns this node's name, or ""
	// MayBeCopy is true if this host may be a clone whose original is still running.
	MayBeCopy bool

	// These fields describe this node.
	HasWriteLease             bool   // the node has a term with a valid write lease
	HasOpenedClientAccess     bool   // the server has accepted client connections in that term
	SavedSystemID             string // the saved system identifier; "" if the node never joined a cluster
	StaleReason               string // why the store is stale, or ""
	OnlyOthersSawNewerRecords bool   // only other nodes have seen newer records than the store has
	IsStray                   bool   // the records belong to a different cluster, and StaleReason explains that
	// MayRebuild is true if the saved records of enough nodes show that this incarnation is the
	// recorded primary.
	MayRebuild        bool
	NoRebuild         string // why the records of a stale store cannot be rebuilt
	HasDamagedRecords bool   // this node is the leader, and some of the leader's records are lost
	Bootstrap         bool   // the node may create the cluster
	Existing          bool   // it may do so from its existing data
	Creating          bool   // the node was interrupted while creating the cluster
	Data              Data
	SystemID          string // the system identifier of the local data
	Process           pg.Process
	Role              pg.Role
	Silent            bool // the server is running, but its role is unknown
	Serving           bool // the server is a primary on the timeline of the recorded term

	// ShutDown is true if the server is unchanged since a clean shutdown that ended a term of this node.
	ShutDown bool
	// MayRestart is true if that term is still the last one, and no operator has asked for another primary.
	MayRestart bool
	Unlogged   bool // the stopped server may have unlogged tables
}

// Action identifies what the node should do.
type Action = public.Action

// The actions that an ha.Instance leaves to its caller.
const (
	Bootstrap = public.Bootstrap
	Elect     = public.Elect
	Lead      = public.Lead
	Follow    = public.Follow
	Wait      = public.Wait
)

const (
	Stop    Action = "stop"    // immediately stop a server that must not accept writes
	TakeUp  Action = "take-up" // resume the term of the running primary
	Resume  Action = "resume"  // start a new term for the primary that was shut down cleanly
	Vacate  Action = "vacate"  // give up the node's own leader lock, whose server is gone
	Keep    Action = "keep"    // maintenance mode: leave the server alone
	Mend    Action = "mend"    // rewrite records that were deleted or overwritten
	Rebuild Action = "rebuild" // rewrite all records after the store was emptied or restored
	// FollowCluster is the action of every node in a standby cluster: stream from the source
	// cluster or from the standby leader. No node is promoted.
	FollowCluster Action = "follow-cluster"
	Resign        Action = "resign"     // give up the term
	Stand         Action = "stand"      // run as an isolated standby and wait
	StepAside     Action = "step-aside" // another agent owns this node's name: stop the server and do nothing else
	Foreign       Action = "foreign"
)

// Plan is an action and its reason.
type Plan struct {
	Action Action
	Why    string
}

// String formats the plan for logs and tests.
func (p Plan) String() string { return string(p.Action) + ": " + p.Why }

func (v View) storeIsStale() bool    { return v.StaleReason != "" }
func (v View) isDuplicateNode() bool { return v.DuplicateReason != "" }

// hasJoinedCluster reports whether the node has saved the system identifier of a cluster, other
// than in an interrupted bootstrap.
func (v View) hasJoinedCluster() bool { return v.SavedSystemID != "" && !v.Creating }

// hasEstablishedData reports whether the node has data that is not left over from an interrupted
// bootstrap. No client has used such leftovers, so they may be discarded.
func (v View) hasEstablishedData() bool { return v.Data == DataPresent && !v.Creating }

func (v View) stopped() bool { return v.Process == pg.ProcessStopped || v.Process == pg.ProcessCrashed }

// runsNoPrimary reports whether the server is known not to accept writes. A server that does not
// respond may still accept them.
func (v View) runsNoPrimary() bool { return v.stopped() || v.Role == pg.RoleStandby }

// storeProblem explains why the node cannot use the store.
func (v View) storeProblem() string {
	if v.Unsaved {
		return v.StoreErr
	}
	return "the store is unavailable (" + v.StoreErr + ")"
}

// Decide returns what the node should do.
func Decide(v View) Plan {
	if v.Role == pg.RolePrimary && !v.HasWriteLease {
		return withoutWriteLease(v)
	}
	if v.StoreErr != "" {
		return withoutStore(v)
	}
	serverStopped := v.HasWriteLease && v.HasOpenedClientAccess && v.stopped()
	if serverStopped && v.storeIsStale() && !v.Maintenance {
		// The server may have stopped for a handover that the store has lost. This node must then
		// neither rewrite its own records nor keep the lock, which prevents a rebuild.
		return Plan{Vacate, "this leader's server is not running, and " + v.StaleReason}
	}
	if v.HasWriteLease && v.HasDamagedRecords {
		return Plan{Mend, "this node is the leader, and some of its records were deleted or damaged"}
	}
	if v.MayRebuild {
		return Plan{Rebuild, "the store has lost records, and this node is the primary according to the nodes' saved copies"}
	}
	if v.RecordsErr != "" {
		return Plan{Wait, v.RecordsErr}
	}
	// Two agents with one name would share its records and replication slots, and an acknowledgment
	// from one could count for the data of the other.
	if v.isDuplicateNode() && !v.HasWriteLease {
		return Plan{StepAside, v.DuplicateReason}
	}
	if v.ClusterSystemID == "" {
		return uninitialized(v)
	}
	// If the node's data and its saved state agree, the problem is in the store and not in the data.
	dataMatchesState := v.hasJoinedCluster() && v.SystemID == v.SavedSystemID
	if dataMatchesState && v.SavedSystemID != v.ClusterSystemID {
		return Plan{Wait, fmt.Sprintf(
			"the `initialize` record is %.40q, but this node has system identifier %s: the store belongs to another cluster, or the record was overwritten; "+
				"point the node at its own store, or restore the record to %s",
			v.ClusterSystemID, v.SavedSystemID, v.SavedSystemID)}
	}
	systemIDDiffers := v.SystemID != "" && v.SystemID != v.ClusterSystemID
	if v.hasEstablishedData() && systemIDDiffers {
		return Plan{Foreign, v.foreign()}
	}
	// This comes before the rules for a stale store, which would delete the other cluster's leader
	// lock if it had this node's name.
	if v.IsStray {
		return Plan{Wait, v.StaleReason}
	}
	if v.storeIsStale() {
		return withStaleStore(v)
	}
	if !v.Records {
		return Plan{Wait, "the cluster's quorum and failover_state records are missing; waiting for them to be restored"}
	}
	if v.Standby && (v.HasWriteLease || !v.Maintenance) {
		return Plan{FollowCluster, "this is a standby cluster, which replicates from another cluster"}
	}
	return member(v)
}

// withoutStore decides for a node that could not read the store, or could not save what it read.
func withoutStore(v View) Plan {
	if v.HasWriteLease {
		return Plan{Lead, v.storeProblem() + ", but this node's write lease is valid"}
	}
	hasClusterData := v.hasJoinedCluster() && v.Data == DataPresent
	if hasClusterData && v.stopped() && !v.Maintenance {
		return v.standBy(v.storeProblem())
	}
	return Plan{Wait, v.storeProblem() + "; making no changes until that is resolved"}
}

// standBy decides for a node that has to wait, and whose server could serve reads in the meantime.
func (v View) standBy(why string) Plan {
	// PostgreSQL empties unlogged tables when it starts as a standby.
	if v.ShutDown && v.Unlogged {
		return Plan{Wait, why + "; PostgreSQL stays stopped, so that it keeps its unlogged tables if it is still the primary"}
	}
	return Plan{Stand, why + "; serving reads in the meantime"}
}

// withStaleStore decides for a node whose store is stale, and that cannot rebuild the records.
func withStaleStore(v View) Plan {
	// The store was restored from a backup so quickly that the lock's session still exists, and this
	// node keeps renewing it.
	lockIsLeftOver := v.Leader == v.Name && !v.HasWriteLease
	if lockIsLeftOver && v.runsNoPrimary() {
		return Plan{Vacate, "an outdated copy of the store shows this node as the leader, but no primary of that term is running"}
	}
	// The node was down, and became the leader from a restored store that named it as the primary,
	// before the other nodes could report newer records.
	leadsOnStaleRecords := v.HasWriteLease && v.OnlyOthersSawNewerRecords
	if leadsOnStaleRecords && !v.HasOpenedClientAccess && !v.Maintenance {
		return Plan{Resign, "the store is stale and no client has connected yet: " + v.StaleReason}
	}
	return Plan{Wait, v.withRebuildProblem(v.StaleReason)}
}

// withRebuildProblem appends the reason why the records cannot be rebuilt.
func (v View) withRebuildProblem(why string) string {
	if v.NoRebuild == "" {
		return why
	}
	return why + "; " + v.NoRebuild
}

// foreign describes data that belongs to another cluster, and what an operator can do about it.
func (v View) foreign() string {
	text := fmt.Sprintf("the data directory has system identifier %s, but the cluster has %s", v.SystemID, v.ClusterSystemID)
	if v.SavedSystemID == "" && v.Bootstrap && v.Existing {
		text = "another node created the cluster: " + text
	}
	return text + "; to join this cluster with a clone of its data, move the directory elsewhere; to keep using the data, configure a different cluster name"
}

// withoutWriteLease decides for a server that may accept writes while the node has no write lease.
// Only the store can restore the lease.
func withoutWriteLease(v View) Plan {
	trusted := v.mayRelyOnRecords()
	switch {
	case trusted && v.OwnsLeaderLock && v.Serving:
		return Plan{TakeUp, "this node holds the leader lock, and its server is the primary of that term"}
	case trusted && v.MayResumeLeadership && v.Serving:
		return Plan{TakeUp, "there is no leader, and this node is running as the recorded primary"}
	case trusted && v.OwnsLeaderLock && v.Silent:
		return Plan{Wait, "this node holds the leader lock, but its server is not responding; no other node can lead until the lock expires"}
	case v.Maintenance && (!v.AnotherPrimaryIsRecorded || v.IsStray):
		return Plan{Keep, "maintenance mode is on: servers are not started or stopped"}
	default: // another node may have been elected, and clients would then reach two primaries
		return Plan{Stop, "the server accepts writes, but this node has no write lease"}
	}
}

// mayRelyOnRecords reports whether the records can prove that this node is still the primary.
func (v View) mayRelyOnRecords() bool {
	switch {
	case v.StoreErr != "", v.RecordsErr != "", !v.Records:
		return false
	// A stale store may lack the election that has replaced this node.
	case v.storeIsStale():
		return false
	// A copy of a node's disk has the same saved state, so that state proves nothing for a duplicate.
	case v.isDuplicateNode():
		return false
	}
	// Another cluster's records cannot be used to judge this node's data.
	return v.SystemID != "" && v.SystemID == v.ClusterSystemID
}

func uninitialized(v View) Plan {
	switch {
	case v.hasJoinedCluster():
		return Plan{Wait, v.withRebuildProblem(fmt.Sprintf("the store has no `initialize` record, but this node has system identifier %s: "+
			"the store was emptied, or the node is configured with the wrong store", v.SavedSystemID))}
	case v.storeIsStale() && !v.Creating:
		return Plan{Wait, v.StaleReason}
	case v.Data == DataPresent && v.Bootstrap && v.Existing:
		return Plan{Bootstrap, "the cluster does not exist yet, and this node may create it from its existing data"}
	case v.hasEstablishedData():
		return Plan{Wait, "the cluster does not exist yet, but the data directory is not empty; unless another node is restoring a backup, set bootstrap: true and bootstrap_from: existing to create the cluster from that data"}
	case v.Bootstrap || v.Creating:
		return Plan{Bootstrap, "the cluster does not exist yet, and this node may create it"}
	default:
		return Plan{Wait, "the cluster does not exist, and this node may not create it; waiting for another node to bootstrap it or to restore it from a backup"}
	}
}

func member(v View) Plan {
	switch {
	case v.HasWriteLease:
		return Plan{Lead, "this node holds the leader lock"}
	case v.Maintenance:
		return Plan{Keep, "maintenance mode is on: servers are not started, stopped or reconfigured"}
	// A clone of the primary's host has the same saved state. If it deleted the lock at once, it
	// would cause a failover of the running original.
	case v.OwnsLeaderLock && v.MayBeCopy && v.stopped():
		return Plan{Wait, "the leader lock matches this node's saved state, but its holder may be running; checking whether this host is a clone of the primary"}
	case v.OwnsLeaderLock && v.runsNoPrimary():
		return Plan{Vacate, "this node still holds the leader lock, but no primary of that term is running"}
	case v.OwnsLeaderLock:
		return Plan{Wait, "this node holds the leader lock, but its server is not responding; no other node can lead until the lock expires"}
	case v.Leader == v.Name:
		return v.standBy("the leader lock has this node's name but belongs to another session, and must expire first")
	case v.Leader != "" && v.LeaderIsSuspected && v.IsRecorded:
		return Plan{Elect, v.Leader + " is the leader, but enough members suspect that it has failed"}
	case v.Leader != "":
		return Plan{Follow, v.Leader + " is the leader"}
	case v.ShutDown && v.MayRestart && v.MayResumeLeadership:
		return Plan{Resume, "there is no leader, and this node was shut down cleanly as the recorded primary"}
	case v.IsRecorded:
		return Plan{Elect, "there is no leader"}
	case v.hasEstablishedData():
		return Plan{Stand, "there is no leader, and this node cannot vote because it is not a recorded member; start a node of the recorded quorum"}
	default:
		return Plan{Wait, "there is no leader to clone from"}
	}
}

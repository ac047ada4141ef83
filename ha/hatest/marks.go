package hatest

import (
	"slices"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/test/simworld"
)

// Coverage marks name the situations that a run can reach. Result.Reached counts them, so that
// tests can verify that the simulation exercises each one.
const (
	// The store.
	markLateRequest    = simworld.MarkLateRequest
	markAppliedCommit  = simworld.MarkAppliedCommit
	markLostCommit     = simworld.MarkLostCommit
	markAppliedRenew   = simworld.MarkAppliedRenew
	markLostRenew      = simworld.MarkLostRenew
	markAppliedSession = simworld.MarkAppliedSession
	markStaleWatch     = simworld.MarkStaleWatch
	markSilentWatch    = simworld.MarkSilentWatch
	markTornList       = simworld.MarkTornList
	markReset          = simworld.MarkReset
	markUntrue         = simworld.MarkFalseFailure
	markLeaderExpired  = "leader lock lost while the primary accepts writes"
	markLockDeleted    = "lock key deleted by an operator"

	// Elections.
	markElection       = "election opened"
	markElectionAgain  = "election opened before the previous one finished"
	markDeposed        = "leader deposed by fast failover"
	markWinner         = "winner chosen"
	markWinnerGone     = "winner never became leader"
	markTie            = "election with tied positions"
	markByPrimary      = "elected with the vote of the recorded primary"
	markByQuorum       = "elected by a quorum of votes"
	markReturn         = "recorded primary resumed leadership"
	markLockMoved      = "leader lock moved to a new session"
	markTakenNotServed = "leader lock lost before the promotion"
	markStandbyAhead   = "standby ahead of the new primary"
	markSecondTerm     = "two promotions within one TTL"
	markMayLose        = "commits lost in async mode"
	markDoubtful       = "election that relied on doubtful votes"
	markTwoWriters     = "two servers accept writes"

	// Switchovers.
	markCommitPoint     = "commit point of a switchover"
	markHandover        = "handover"
	markSwitchDone      = "switchover done"
	markSwitchFailed    = "switchover failed: "         // followed by the phase
	markSwitchStruck    = "fault during a switchover: " // followed by the phase
	markSwitchElection  = "election during a switchover"
	markSwitchCancelled = "switchover cancelled"

	// Servers.
	markNoServer     = "all servers down"
	markNoMachine    = "all hosts down"
	markRestart      = "primary restarted within its term"
	markRewind       = "rewind"
	markClone        = "re-clone"
	markStepFails    = "operation step failed: " // followed by the operation
	markStepHangs    = "operation step hung: "   // followed by the operation
	markFrozenCommit = "backend frozen during a commit"
	markHistoryLost  = "history file lost"
	markDestroyed    = "recorded copy destroyed"
	markStateLost    = "local state lost, data intact"
	markGuardStops   = "guard stops a server"

	// The quorum.
	markGrows      = "quorum grows"
	markShrinks    = "quorum shrinks"
	markMoreAcks   = "k increased"
	markFewerAcks  = "k decreased"
	markModeChange = "mode changed"

	// Promises and maintenance mode.
	markPromise        = "promise given"
	markPromiseRefused = "promise refused"
	markLateQuestion   = simworld.MarkLatePeerRequest
	markMaintenance    = "maintenance on"
	markLeaving        = "maintenance ending"

	// Operator decisions and stale stores.
	markDecided       = "election decided by an operator"
	markUnblocked     = "operator intervened in a blocked cluster"
	markNamedLoss     = "commits lost with an operator's permission"
	markStoreReplaced = "the store was emptied or restored"
	markRebuilt       = "records rebuilt by an operator"
	markRewritten     = "records rebuilt by the recorded primary"

	// Duplicate nodes.
	markDuplicate = "duplicate node waits"
	markNameTaken = "duplicate node takes over the name"

	// Clients and configuration differences.
	markCareless     = "commit acknowledged with a lowered synchronous_commit"
	markCarelessLost = "commit lost with a lowered synchronous_commit"
	markConsumed     = "commit sent to a logical replication consumer"
	markSkewed       = "election among nodes with different timing"

	// Clocks.
	markStep      = "wall clock stepped by more than one TTL"
	markLongPause = "host paused for more than one TTL"
)

// openPhases are the phases of a switchover in progress.
var openPhases = []record.SwitchoverPhase{
	record.SwitchoverScheduled, record.SwitchoverPreparing, record.SwitchoverStopping, record.SwitchoverCommitted,
}

// operations are the server operations whose steps can fail or hang.
var operations = []string{"promote", "start", "stop", "yield", "fence", "rewind", "clone", "sync"}

// frequentMarks are the marks that a few dozen seeds are enough to reach.
var frequentMarks = []string{
	markAppliedCommit, markLostCommit, markAppliedRenew, markLostRenew, markLateRequest, markStaleWatch, markLeaderExpired,
	markElection, markDeposed, markWinner, markByQuorum, markByPrimary, markReturn, markLockMoved, markStandbyAhead,
	markCommitPoint, markHandover, markSwitchDone, markSwitchFailed + string(record.SwitchoverScheduled),
	markRestart, markRewind, markGrows, markShrinks, markPromise, markMaintenance, markLeaving, markGuardStops,
}

// Marks returns the names of all situations that Result.Reached can count. A few dozen seeds are
// enough to reach those in all[:frequent].
func Marks() (all []string, frequent int) {
	all = append(slices.Clone(frequentMarks),
		markAppliedSession, markSilentWatch, markTornList, markReset, markUntrue, markLockDeleted, markElectionAgain, markWinnerGone, markTie, markTakenNotServed,
		markSecondTerm, markMayLose, markDoubtful, markUnblocked, markTwoWriters, markSwitchElection, markSwitchCancelled, markNoServer, markNoMachine, markClone,
		markFrozenCommit, markHistoryLost, markDestroyed, markStateLost, markMoreAcks, markFewerAcks, markModeChange, markPromiseRefused, markLateQuestion,
		markStep, markLongPause, markDuplicate, markNameTaken, markCareless, markCarelessLost, markConsumed, markSkewed, markDecided, markNamedLoss, markStoreReplaced, markRebuilt, markRewritten,
	)
	for _, phase := range openPhases {
		if phase != record.SwitchoverCommitted { // a committed switchover cannot fail
			all = append(all, markSwitchFailed+string(phase))
		}
		all = append(all, markSwitchStruck+string(phase))
	}
	for _, operation := range operations {
		all = append(all, markStepFails+operation, markStepHangs+operation)
	}
	slices.Sort(all[len(frequentMarks):])
	return slices.Compact(all), len(frequentMarks)
}

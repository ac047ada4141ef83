package hatest

import (
	"slices"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/simworld"
)

// The situations that a run can visit. Result.Reached counts them: simulations that
// never get into one of them prove nothing about it.
const (
	// Of the store.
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
	markLeaderExpired  = "leader lock gone, primary serves"
	markLockDeleted    = "an operator deletes the key of a lock"

	// Of elections.
	markElection       = "election opened"
	markElectionAgain  = "election opened while another had not ended"
	markDeposed        = "leader deposed that its members missed"
	markWinner         = "winner named"
	markWinnerGone     = "winner named that does not become leader"
	markTie            = "election among equals"
	markByPrimary      = "leader by the vote of the recorded primary"
	markByQuorum       = "leader by a quorum of votes"
	markReturn         = "return of the recorded primary"
	markTakenUp        = "leader lock taken up again"
	markTakenNotServed = "leader lock gone before the promotion"
	markStandbyAhead   = "standby ahead of the new primary"
	markSecondTerm     = "promotion within a lease of another one"
	markMayLose        = "commits lost in mode async"
	markDoubtful       = "election that relied on doubtful votes"
	markTwoWriters     = "two servers take writes"

	// Of switchovers.
	markCommitPoint     = "commit point of a switchover"
	markHandover        = "handover"
	markSwitchDone      = "switchover done"
	markSwitchFailed    = "switchover failed: "       // and the phase in which it was
	markSwitchStruck    = "trouble in a switchover: " // and its phase
	markSwitchElection  = "election while a switchover is open"
	markSwitchCancelled = "switchover cancelled"

	// Of servers.
	markNoServer     = "no server runs"
	markNoMachine    = "no machine is up"
	markRestart      = "primary started again in its term"
	markRewind       = "rewind"
	markClone        = "clone of a node that had data"
	markStepFails    = "step of an operation fails: " // and the operation
	markStepHangs    = "step of an operation hangs: " // and the operation
	markFrozenCommit = "backend frozen in its commit"
	markHistoryLost  = "history file lost"
	markDestroyed    = "copy destroyed that the record counts on"
	markForgot       = "state of a node lost, its data not"
	markGuardStops   = "guard stops a server"

	// Of the quorum.
	markGrows      = "quorum grows"
	markShrinks    = "quorum shrinks"
	markMoreAcks   = "more acknowledgements recorded"
	markFewerAcks  = "fewer acknowledgements recorded"
	markModeChange = "mode changed"

	// Of promises and maintenance.
	markPromise      = "promise given"
	markPromiseNot   = "promise refused"
	markLateQuestion = simworld.MarkLatePeerRequest
	markMaintenance  = "maintenance on"
	markLeaving      = "maintenance being left"

	// Of operators who decide, and stores that forget.
	markDecided   = "election decided by an operator"
	markUnblocked = "operator intervened in a blocked cluster"
	markNamedLoss = "commits lost that an operator has named"
	markForgetful = "the store was emptied or restored"
	markRebuilt   = "records rebuilt by an operator"
	markRewritten = "records rebuilt by the recorded primary"

	// Of agents that were given the name of another one.
	markNamesake = "second agent of a name keeps still"
	markHeir     = "second agent of a name takes it up"

	// Of clients, and of nodes configured differently.
	markCareless     = "commit acknowledged to a client that has lowered synchronous_commit"
	markCarelessLost = "commit lost of a client that has lowered synchronous_commit"
	markSkewed       = "leader elected among agents of different timing"

	// Of clocks.
	markStep  = "time of day set by more than a lease"
	markStood = "machine stood still for more than a lease"
)

// openPhases are the phases of a switchover that has not ended.
var openPhases = []record.SwitchoverPhase{
	record.SwitchoverScheduled, record.SwitchoverPreparing, record.SwitchoverStopping, record.SwitchoverCommitted,
}

// operations are those whose steps can fail or hang.
var operations = []string{"promote", "start", "stop", "yield", "fence", "rewind", "clone", "sync"}

// often are the marks that a few dozen seeds reach.
var often = []string{
	markAppliedCommit, markLostCommit, markAppliedRenew, markLostRenew, markLateRequest, markStaleWatch, markLeaderExpired,
	markElection, markDeposed, markWinner, markByQuorum, markByPrimary, markReturn, markTakenUp, markStandbyAhead,
	markCommitPoint, markHandover, markSwitchDone, markSwitchFailed + string(record.SwitchoverScheduled),
	markRestart, markRewind, markGrows, markShrinks, markPromise, markMaintenance, markLeaving, markGuardStops,
}

// Marks are all situations that the simulator looks out for; those that a few dozen
// seeds reach come first, and there are so many of them.
func Marks() (all []string, frequent int) {
	all = append(slices.Clone(often),
		markAppliedSession, markSilentWatch, markTornList, markReset, markUntrue, markLockDeleted, markElectionAgain, markWinnerGone, markTie, markTakenNotServed,
		markSecondTerm, markMayLose, markDoubtful, markUnblocked, markTwoWriters, markSwitchElection, markSwitchCancelled, markNoServer, markNoMachine, markClone,
		markFrozenCommit, markHistoryLost, markDestroyed, markForgot, markMoreAcks, markFewerAcks, markModeChange, markPromiseNot, markLateQuestion,
		markStep, markStood, markNamesake, markHeir, markCareless, markCarelessLost, markSkewed, markDecided, markNamedLoss, markForgetful, markRebuilt, markRewritten,
	)
	for _, phase := range openPhases {
		if phase != record.SwitchoverCommitted { // which only goes forward
			all = append(all, markSwitchFailed+string(phase))
		}
		all = append(all, markSwitchStruck+string(phase))
	}
	for _, operation := range operations {
		all = append(all, markStepFails+operation, markStepHangs+operation)
	}
	slices.Sort(all[len(often):])
	return slices.Compact(all), len(often)
}

package pgmodel

// Rule identifies a modeled PostgreSQL behavior that Config.Without can disable. Tests that depend
// on the behavior must then fail. Each conformance recipe lists the rules that it covers.
type Rule string

// The rules. Their values are the IDs used in the package documentation.
const (
	RuleCancelSaysSuccess       Rule = "P1"         // canceling a wait for standbys reports success
	RuleTerminatedIsCommitted   Rule = "P2"         // terminating the wait reports nothing, and the row becomes visible
	RuleFlushedIsCommitted      Rule = "P3"         // after a restart, every flushed commit is visible
	RuleWaitingIsHidden         Rule = "P4"         // a waiting commit is invisible on the primary
	RuleLevelOfSession          Rule = "P5"         // synchronous_commit is a per-session setting
	RuleWrittenIsNotDurable     Rule = "P6"         // remote_write may not survive a crash of the standby's host
	RuleEmptySettingReleases    Rule = "P7"         // clearing synchronous_standby_names releases all waiting commits
	RuleOwnCopy                 Rule = "P8"         // each walsender uses its own copy of synchronous_standby_names
	RuleCatchupDoesNotCount     Rule = "P11"        // a standby in the catchup state does not acknowledge commits
	RuleNamesCountTwice         Rule = "P12"        // two walsenders with the same name count as two standbys
	RuleReplayBeforePromotion   Rule = "P13"        // promotion first replays everything in pg_wal
	RulePromotionEndsPause      Rule = "P14"        // promotion resumes paused replay
	RuleStopShips               Rule = "P20"        // a fast shutdown ships all WAL and waits for frozen walreceivers
	RuleTermEndsSenders         Rule = "P20/term"   // SIGTERM ends a walsender that is waiting for its standby
	RuleSlotsStayBehind         Rule = "P26"        // replication slots are not replicated or copied
	RuleReceiverOutlivesReload  Rule = "X1"         // only the startup process stops a walreceiver, when it next needs WAL
	RuleConnectingIsHidden      Rule = "X2"         // a connecting walreceiver is invisible but may still connect
	RuleCheckpointerAdopts      Rule = "X4"         // commits wait only after the checkpointer has read the setting (X8)
	RuleSettingFromTheStart     Rule = "X4/start"   // a setting present at startup applies immediately
	RuleNumberAboveHistories    Rule = "X5"         // promotion picks the timeline ID above the highest history file
	RuleReceivedIsForgotten     Rule = "X6"         // the receive position is lost on restart
	RuleReplayedCountsAsFlushed Rule = "X7"         // a walreceiver reports all replayed WAL as flushed
	RuleCascadeGoesOn           Rule = "X9"         // a cascading standby keeps streaming when its upstream is promoted
	RuleLocalReturns            Rule = "X12"        // a local commit returns while others wait
	RulePastHistoryRefuses      Rule = "X13"        // a history file with a past switch point prevents startup
	RuleHistoryIsRemembered     Rule = "X14"        // a history file with a future switch point blocks following until a restart
	RuleCascadedNeverCounts     Rule = "C4/cascade" // a walsender on a standby has priority 0
	RuleNamesHaveNoCase         Rule = "C4/case"    // standby names are case-insensitive
	RuleFirstCountsTheFirst     Rule = "C4/first"   // FIRST counts only the highest-priority connected standbys
	RuleApplyIsReplay           Rule = "C6"         // remote_apply waits for replay, not just for the flush
	RulePartialIsReceived       Rule = "C9"         // a partial record counts as received but is never replayed
	RuleReceiveFromSegment      Rule = "C9/segment" // streaming starts at the beginning of a segment
	RuleLateCheckpoint          Rule = "C10"        // the control file lags behind a promotion
	RulePromotionInSteps        Rule = "C11"        // a promotion can be interrupted between any two steps
	RuleTwinsLookEqual          Rule = "C12"        // pg_rewind treats timelines with the same ID as identical
	RuleForkIsNotChecked        Rule = "C13"        // a standby past the fork point streams up to it but reports a later position
	RuleRewindWantsClean        Rule = "C14"        // pg_rewind requires a cleanly shut down target
	RuleHalfARewind             Rule = "C14/half"   // an interrupted rewind leaves data that must not be started
	RuleRecoveryOnTheSpot       Rule = "C15"        // recovery without standby.signal ends on the current timeline
	RuleOrphans                 Rule = "C17"        // child processes outlive a killed postmaster
	RuleFrozenPostmaster        Rule = "C18"        // a frozen postmaster blocks new connections but not existing sessions
	RuleRecoveryTakesTime       Rule = "C19"        // connections are rejected until recovery is consistent
	RuleRetention               Rule = "C20"        // checkpoints remove unneeded WAL
	RuleSlotLimit               Rule = "C20/limit"  // max_slot_wal_keep_size invalidates slots
	RuleFullDisk                Rule = "C21"        // a primary that cannot create a WAL file crashes
	RuleFlushBeforeAnswer       Rule = "C21/flush"  // a commit returns only after its local flush
	RuleCopyNeedsItsSource      Rule = "C22"        // a base backup fails if its source stops or is promoted
	RuleCopyBeside              Rule = "C22/beside" // a clone is written to a staging directory
	RuleCopyKeepsData           Rule = "C26"        // the data replaced by CloneBeside is retained intact
	RuleConflictHoldsReplay     Rule = "C23"        // a conflicting query can block replay and promotion
	RuleSessionsGoOn            Rule = "C27"        // a standby's sessions survive its promotion
	RuleOverflowRefusesSessions Rule = "C28"        // a standby that starts during a subtransaction overflow accepts no session
	RuleLowLimitStopsReplay     Rule = "C29"        // a standby with a lower limit than the primary's pauses or exits
	RuleCascadePassesOn         Rule = "C24"        // a standby forwards received WAL before replaying it
)

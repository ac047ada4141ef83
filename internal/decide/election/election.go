// Package election decides what a node does while its cluster has no leader: open an election,
// isolate its server and vote, name a winner, take the leadership, or wait for other nodes. It
// performs no I/O; ha.Elector executes the plan.
//
// Let D be the recorded primary and members. Every acknowledged commit is on W = k+1 of them. Any R
// = |D|-W+1 nodes overlap every such set, so the most advanced of R isolated voters has every
// acknowledged commit. So does the recorded primary by itself, once it runs as an isolated standby,
// unless its vote is doubtful. A vote counts only for the recorded incarnation of a node, and only
// in the election (ID and nonce) in which it was cast.
//
// In async mode a commit may be only on the primary, so R would be all of D. The votes of the
// available nodes decide instead, and the plan reports the possible loss.
//
// # Requirements for the caller
//
// Observe, call Decide, perform that one action, and observe again. To vote, first save the
// promised term, then isolate the server, and only then read its position. Include only votes with
// the election's ID and nonce in a View. Make every write conditional on the records that were read
// and on the absence of `leader`. A write that deposes a leader must instead be conditional on that
// lock's token.
package election

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

// Phase is the state of an election.
type Phase string

const (
	PhaseNone    Phase = ""        // no election was ever recorded
	PhaseFencing Phase = "fencing" // open: nodes isolate their servers and vote
	PhaseWon     Phase = "won"     // a winner is named but is not the leader yet
	PhaseTaken   Phase = "taken"   // finished: the winner is the leader
)

// Vote describes the data of one isolated node.
type Vote struct {
	Member      quorum.Member
	Position    pg.Position
	HasPosition bool // if false, the vote counts but the node cannot win
	Priority    int  // the higher priority wins among equal positions
	MayWin      bool
	// Delayed is true if the node has WAL whose replay is delayed by recovery_min_apply_delay, and
	// that it would have to replay before a promotion.
	Delayed bool
	Stopped bool   // the node's server is not usable, so it can neither win nor send WAL
	Unfit   string // why the node expects that it could not serve as the primary, or ""
	// Failed is the number of recent elections that this node won without opening client access.
	Failed int
	// Advancing is true if the node has replayed more WAL since it cast this vote.
	Advancing bool
	// Doubt is the reason why the data may lack commits that the node acknowledged, or "". For
	// example, the host rebooted and the disk may have lost its last writes.
	Doubt string
	// Lineage is the recorded lineage of the timeline of Position.
	Lineage pg.Lineage
	// OldestWAL is the start of the WAL that a witness can send. It is zero for other voters.
	OldestWAL pg.LSN
}

// View is the input of the decision. Votes must contain only votes with the ID and nonce of the
// current election.
type View struct {
	Self          quorum.Member
	Recorded      quorum.Config
	LeaderPresent bool
	// LeaderHasWaivedLease is true if the leader has waived its lease, so that its members may depose it
	// before its lock expires.
	LeaderHasWaivedLease bool
	// SuspectingMembers lists the recorded members that suspect the leader. It is unrelated to
	// Plan.Missing.
	SuspectingMembers []quorum.Member
	// FormerLockHolder is the node whose leader lock key was deleted manually and that has not released
	// the lock yet.
	FormerLockHolder string

	ID         uint64 // the current or last election
	Phase      Phase
	Electorate []quorum.Member
	Winner     quorum.Member
	Votes      []Vote
	// QuorumHasChanged is true if the quorum record has changed since the election was opened. Only
	// a leader writes it, so the store must have been restored or repaired.
	QuorumHasChanged bool
	// Stalled is true if the election was opened with CodeStalled.
	Stalled bool
	// Handover is true if the winner was named by a switchover, without votes, after it had
	// received all of the former primary's WAL.
	Handover bool

	PromisedTerm        uint64 // this node's promised term
	HighestPromisedTerm uint64 // the highest promised term that any node has published

	Coordinator   string // the holder of the coordinator's lock, or ""
	IsCoordinator bool   // this node holds that lock with its current lease

	// MustVoteAgain is true if this node has voted as Vote.Stopped, and its server has started since.
	MustVoteAgain bool

	// Promised is the remaining time of this node's promise not to vote.
	Promised time.Duration

	TimeInPhase time.Duration // how long this node has seen the election in its current phase
	Deadline    time.Duration // the election's timeout
	TTL         time.Duration

	// Held is the remaining time of the minimum interval between automatic failovers. HeldUntil is
	// its end, for messages.
	Held      time.Duration
	HeldUntil time.Time
	// Refused is the embedding program's reason for vetoing a failover by this node, or "".
	Refused string
	// Manual is true if only an operator may replace the recorded primary, and no operator has
	// requested the open election. Candidate is the node that such an operator has chosen, or "".
	Manual    bool
	Candidate string
	// Failed is the number of consecutive winners that were not promoted. Pause is the remaining
	// backoff before the next election, and PauseUntil is its end, for messages.
	Failed     int
	Pause      time.Duration
	PauseUntil time.Time
	// PrimaryHasExited is true if the recorded primary's agent reports that its server has exited. An
	// agent that is down does not count.
	PrimaryHasExited bool

	// FollowsClusterPromotion is true for the first election after a standby cluster was promoted.
	// The nodes' positions are unknown, so the election waits for all running nodes until the
	// deadline.
	FollowsClusterPromotion bool
	// Required lists the members that may have more WAL than all other nodes. It applies while
	// FollowsClusterPromotion is true. Only an operator can decide the election without the votes of these
	// members.
	Required []quorum.Member
	// Peak is the highest position that a standby leader has published. It applies while
	// FollowsClusterPromotion is true.
	Peak pg.Position

	// Gone lists the recorded members whose names are used by a new incarnation, so that their data
	// has probably been replaced.
	Gone []quorum.Member
	// TimeSinceLastChange is the time since a vote last arrived or a recorded node last appeared or
	// disappeared. Only time during which nodes could vote is counted.
	TimeSinceLastChange time.Duration

	// RunningNodes lists the recorded members whose agents are running, regardless of their servers.
	RunningNodes []quorum.Member

	// The remaining fields mainly apply to async mode.

	// Present lists the running nodes. The election waits for their votes until the deadline in
	// three cases: in async mode, while FollowsClusterPromotion is true, and if the best candidate
	// is delayed or impaired (see Choose).
	Present []string
	// Published is the recorded primary's last published position.
	Published pg.Position
	// MaxLag is the maximum number of WAL bytes by which the winner may lag behind Published.
	MaxLag uint64
}

// Action identifies what the node should do next.
type Action string

const (
	Idle     Action = "idle"      // there is a leader
	Open     Action = "open"      // open election ID with Electorate, deleting a suspected leader's lock
	CastVote Action = "vote"      // save ID as the promised term, isolate the server, and vote
	CatchUp  Action = "catch-up"  // this node (Winner) streams from Source and votes again
	Name     Action = "name"      // record Winner
	TakeOver Action = "take-over" // this node has won: acquire the leader lock
	Wait     Action = "wait"
)

// Plan is the next action, with its reason as a code and as text. Missing lists the recorded nodes
// that have not voted.
type Plan struct {
	Action     Action
	Code       Code
	ID         uint64
	Electorate []quorum.Member
	Winner     quorum.Member
	Source     quorum.Member // for CatchUp
	Why        string
	Missing    []quorum.Member
	// Lossy reports that the winner may lack acknowledged commits, either in async mode or because
	// some voters may have lost WAL (see Vote.Doubt). Lag is the known part of the loss: the number
	// of WAL bytes between the winner's position and the position that the recorded primary
	// published.
	Lossy bool
	Lag   uint64
	// Doubtful lists the voters whose disks may have lost WAL, if they make the election lossy.
	Doubtful []quorum.Member
}

// String formats the plan for logs and tests.
func (p Plan) String() string {
	var b strings.Builder
	b.WriteString(string(p.Action))
	if p.ID != 0 {
		fmt.Fprintf(&b, " %d", p.ID)
	}
	if p.Winner != (quorum.Member{}) {
		fmt.Fprintf(&b, " %s", p.Winner)
	}
	if p.Source != (quorum.Member{}) {
		fmt.Fprintf(&b, " from %s", p.Source)
	}
	if p.Code != "" {
		fmt.Fprintf(&b, " [%s]", p.Code)
	}
	if p.Why != "" {
		fmt.Fprintf(&b, ": %s", p.Why)
	}
	return b.String()
}

// Decide returns the node's next action.
func Decide(v View) Plan {
	switch {
	case v.LeaderPresent && v.leaderIsSuspected() && v.isRecorded():
		return depose(v)
	case v.LeaderPresent:
		return Plan{Action: Idle}
	// The holder may not have noticed the deletion yet, so its server may still accept writes.
	case v.FormerLockHolder != "":
		return wait(CodeLettingGo, "the leader lock's key was deleted, but its holder %s has not released the lock yet", v.FormerLockHolder)
	case !v.isRecorded():
		return wait(CodeNotRecorded, "%s is not a member of the recorded quorum %s", v.Self, v.Recorded)
	case v.QuorumHasChanged && (v.Phase == PhaseFencing || v.Phase == PhaseWon):
		return open(v, CodeChanged, fmt.Sprintf("the quorum record changed after election %d started", v.ID))
	case v.Phase == PhaseFencing:
		return decideFencing(v)
	case v.Phase == PhaseWon:
		return decideWon(v)
	case v.Manual && !v.isRecordedPrimary():
		return waitForOperator("there is no leader")
	case v.lastFailoverIsTooRecent() && !v.PrimaryHasExited && !v.isRecordedPrimary():
		return wait(CodeMinInterval, "there is no leader, but the last automatic failover was too recent; the next one will not start before %s "+
			"(minimum_failover_interval), unless %s returns or reports that its server has exited",
			v.HeldUntil.UTC().Format(time.RFC3339), v.Recorded.Primary.Node)
	case v.Refused != "" && !v.isRecordedPrimary():
		return wait(CodeRefused, "there is no leader, but this node's policy refuses a failover: %s", v.Refused)
	case v.isBackingOff():
		return wait(CodeNotPromoted, "there is no leader, and the last %d winners could not be promoted (see their logs); the next election starts at %s",
			v.Failed, v.PauseUntil.UTC().Format(time.RFC3339))
	default:
		return open(v, CodeNoLeader, "there is no leader")
	}
}

// IsMissed reports whether the leader has waived its lease and enough members suspect it. Those
// members can hold an election without the leader, which stops accepting writes when their promises
// not to vote expire.
func (v View) IsMissed() bool { return v.leaderIsSuspected() }

// leaderIsSuspected implements IsMissed.
func (v View) leaderIsSuspected() bool {
	enoughSuspect := len(v.SuspectingMembers) >= v.requiredVotes()
	return v.LeaderHasWaivedLease && v.Phase == PhaseTaken && enoughSuspect
}

func depose(v View) Plan {
	why := fmt.Sprintf("%s is not responding to %s", v.Recorded.Primary.Node, names(v.SuspectingMembers))
	if v.Manual {
		return waitForOperator(why)
	}
	if v.lastFailoverIsTooRecent() {
		return wait(CodeMinInterval, "%s, but the last automatic failover was too recent; the next one will not start before %s "+
			"(minimum_failover_interval)", why, v.HeldUntil.UTC().Format(time.RFC3339))
	}
	if v.Refused != "" {
		return wait(CodeRefused, "%s, but this node's policy refuses a failover: %s", why, v.Refused)
	}
	return open(v, CodeMissed, why)
}

func wait(code Code, format string, args ...any) Plan {
	return Plan{Action: Wait, Code: code, Why: fmt.Sprintf(format, args...)}
}

func (p Plan) of(id uint64) Plan {
	p.ID = id
	return p
}

func open(v View, code Code, why string) Plan {
	if v.hasPromisedNotToVote() {
		// The primary may be healthy and merely disconnected from the store.
		return waitForPromise(v, why)
	}
	if v.anotherNodeCoordinates() {
		return wait(CodeOtherManager, "%s, and %s is coordinating the election", why, v.Coordinator)
	}
	id := max(v.ID, v.PromisedTerm, v.HighestPromisedTerm) + 1
	return Plan{Action: Open, Code: code, ID: id, Electorate: v.recordedNodes(), Why: why}
}

func waitForPromise(v View, why string) Plan {
	return wait(CodePromised, "%s; waiting for this node's promise not to vote to expire", why).of(v.ID)
}

func decideFencing(v View) Plan {
	switch {
	case v.PromisedTerm > v.ID:
		return open(v, CodePledgedAbove, fmt.Sprintf("this node has promised term %d, which is newer than the open election %d", v.PromisedTerm, v.ID))
	case !slices.Contains(v.Electorate, v.Self):
		return wait(CodeNotInElectorate, "%s is not in the electorate", v.Self).of(v.ID)
	case v.MustVoteAgain, !v.hasVoted():
		return decideVote(v)
	}
	choice := Choose(v).of(v.ID)
	counted, missing := count(v.Recorded, v.Votes)
	// While the former primary lets another node win (see yields), that node's catch-up has its own
	// time limit, which a new election would reset. A catch-up that outlasts this limit has another
	// reason, and only a new election ends it.
	source, _ := find(counted, choice.Source)
	mayYield := source.Member == v.Recorded.Primary && source.MayWin && source.isDoubtful()
	yielded := mayYield && v.TimeSinceLastChange <= v.longestYield()
	limit := v.Deadline + v.TTL
	// The wait for missing votes can take that long by itself, and begins with the last vote. With
	// the normal limit, every election would be restarted before its candidate had caught up.
	if len(missing) > 0 && len(v.doubtful(counted, missing)) > 0 {
		limit *= 3
	}
	switch {
	case choice.Action == CatchUp && v.TimeInPhase > limit && !yielded:
		return open(v, CodeNotCaughtUp, fmt.Sprintf("%s, but did not finish within %s", choice.Why, limit))
	// An agent of an earlier release replaces the vote of a stopped server only in a new election.
	case choice.Code == CodeStopped && v.TimeInPhase > limit:
		return open(v, CodeStopped, choice.Why)
	case choice.Action == CatchUp && choice.Winner != v.Self:
		return wait(choice.Code, "%s", choice.Why).of(v.ID)
	case choice.Action == Name && v.anotherNodeCoordinates():
		return wait(CodeOtherManager, "waiting for %s to name the winner", v.Coordinator).of(v.ID)
	}
	return v.confirm(choice)
}

// decideVote decides for a node that has yet to cast its vote in the open election.
func decideVote(v View) Plan {
	if choice := Choose(v); v.IsCoordinator && v.isPastDeadline() && choice.Action == Name {
		return v.confirm(choice.of(v.ID)) // the other votes suffice, and this node could not isolate itself
	}
	// The primary's write lease rests on this node's promise not to vote. Voting sooner could elect
	// another node while the primary still serves clients.
	if v.hasPromisedNotToVote() {
		return waitForPromise(v, fmt.Sprintf("election %d is open", v.ID))
	}
	return Plan{Action: CastVote, ID: v.ID}
}

func decideWon(v View) Plan {
	late := v.TimeInPhase > v.Deadline+v.TTL || v.Handover && v.isPastDeadline()
	// A late winner that is also the coordinator keeps the other nodes from opening a new election.
	blocksOthers := late && v.IsCoordinator && len(v.RunningNodes) > 1
	switch {
	case v.Winner == v.Self && v.promisedTermPermitsTakeOver() && !blocksOthers:
		return Plan{Action: TakeOver, ID: v.ID, Winner: v.Winner}
	case late:
		return open(v, CodeWinnerLate, fmt.Sprintf("%s won election %d but did not become the leader within %s", v.Winner.Node, v.ID, v.TimeInPhase))
	default:
		return wait(CodeWinnerComes, "%s won and is becoming the leader", v.Winner.Node).of(v.ID)
	}
}

// promisedTermPermitsTakeOver reports whether this node may start the election's term. A node that
// has promised a later term never may.
func (v View) promisedTermPermitsTakeOver() bool {
	if v.Handover {
		// The target of a switchover has not voted, and promises the term only as it takes over.
		return v.PromisedTerm <= v.ID
	}
	return v.PromisedTerm == v.ID
}

// PauseAfter returns the backoff before the next election after the given number of consecutive
// failed promotions. The first few attempts have no delay. Beyond that an operator is
// probably needed, and every further term uses up a history entry and a timeline ID.
func PauseAfter(failed int, observe time.Duration) time.Duration {
	const promptAttempts, longest = 4, time.Minute
	if failed <= promptAttempts {
		return 0
	}
	return min(observe<<min(failed-promptAttempts-1, 16), longest)
}

// Choose names the winner among the valid votes of an election, or reports which votes are missing.
// Votes of nodes that are not recorded do not count. If the most advanced voter is not eligible to
// win, an eligible node first streams the missing WAL from it.
//
// A voter is impaired if it is Stopped or Unfit, or has Failed. An impaired or Delayed voter wins
// only if no sounder candidate can, and a Stopped voter never does. The WAL of an impaired voter is
// ignored if the other votes cover every acknowledged commit.
func Choose(v View) Plan {
	switch {
	case v.Manual:
		return v.chooseFormerPrimary()
	case v.Candidate != "":
		return v.chooseCandidate()
	default:
		return v.chooseSoundest()
	}
}

// barred explains why a voter with a position may not win.
func (v Vote) barred() string {
	switch {
	case v.Member.IsWitness():
		return "is a witness"
	case v.Stopped:
		return "could not start its server"
	case v.Unfit != "":
		return "could not serve (" + v.Unfit + ")"
	case v.Failed > 0:
		return "did not open client access after its last election"
	case v.Delayed:
		return "is a delayed standby (recovery_min_apply_delay)"
	}
	return "may not win (nofailover)"
}

// MissingRequired returns the members of Required that the election still waits for.
func (v View) MissingRequired() []quorum.Member {
	counted, missing := count(v.Recorded, v.Votes)
	reached := slices.ContainsFunc(counted, func(vote Vote) bool { return vote.Position.Compare(v.Peak) >= 0 })
	return slices.DeleteFunc(missing, func(m quorum.Member) bool {
		// A member whose data is gone is skipped only if a voter has reached Peak. Otherwise the
		// WAL up to Peak would be lost without an operator's consent.
		return !slices.Contains(v.Required, m) || reached && v.hasNewIncarnation(m)
	})
}

func (v View) choose() Plan {
	recorded := v.Recorded
	counted, missing := count(recorded, v.Votes)
	// The recorded primary has every commit, so its vote is enough. The incarnation must match,
	// because a new copy of that node's data may lack commits.
	primaryVoted := slices.ContainsFunc(counted, func(v Vote) bool { return v.Member == recorded.Primary && v.HasPosition })
	tooFewVotes := len(counted) < v.requiredVotes() && !primaryVoted
	lossy := recorded.Mode == quorum.ModeAsync && tooFewVotes
	switch awaited := v.awaited(missing); {
	case len(v.MissingRequired()) > 0:
		return wait(CodeVotesMissing, "the promoted standby cluster is waiting for %s, which may hold more WAL than the other nodes; "+
			"start pghad there, or run pghad promote-cluster --allow-data-loss", names(v.MissingRequired())).without(v.MissingRequired())
	case v.FollowsClusterPromotion && len(awaited) > 0:
		return wait(CodeVotesAwaited, "first election after the promotion of a standby cluster: waiting up to %s for the votes of all running nodes; missing: %s",
			v.Deadline, names(awaited)).without(awaited)
	case lossy && len(awaited) > 0:
		return wait(CodeVotesAwaited,
			"async mode: waiting up to %s for the votes of all running nodes; missing: %s",
			v.Deadline, names(awaited)).without(awaited)
	// It takes R votes to be certain that some voter has each acknowledged commit. With fewer, the
	// missing nodes may be the only ones that have some commit.
	case tooFewVotes && !lossy:
		return wait(CodeVotesMissing,
			"%d of %d required votes (each commit is on %d of %d nodes); missing: %s",
			len(counted), v.requiredVotes(), v.copiesPerCommit(), len(v.recordedNodes()),
			v.missingNames(missing)).without(missing)
	}
	if plan, waits := v.awaitDoubtful(counted, missing); waits {
		return plan
	}
	ranked := rankVotes(counted)
	if len(ranked) == 0 {
		return wait(CodeNoPosition, "no voter has a valid WAL position; missing: %s", names(missing)).without(missing)
	}
	best := v.breakTie(ranked)
	// Another voter must catch up before it wins, because the WAL that it lacks may contain
	// acknowledged commits.
	if !best.MayWin {
		return v.catchUp(ranked, missing)
	}
	// A missing member is not isolated, and may be ahead of a former primary that lost WAL. It
	// would reconnect to the same address and report its old position, which PostgreSQL counts as
	// an acknowledgment of new commits that the member does not have.
	if v.yields(best, counted, missing) {
		others := slices.Clone(ranked)
		others[0].MayWin = false
		others = rankVotes(others)
		if others[0].MayWin {
			best = others[0]
		} else if plan := planCatchUp(others, missing); plan.Action == CatchUp {
			plan.Why = fmt.Sprintf("the former primary %s may have lost WAL that %s received, so %s catches up from it and takes over",
				best.Member.Node, names(missing), plan.Winner.Node)
			return plan
		}
	}
	plan := Plan{Action: Name, Code: CodeMostAdvanced, Winner: best.Member, Missing: missing, Why: fmt.Sprintf(
		"%s has the highest WAL position %s; votes: %d", best.Member.Node, best.Position, len(counted))}
	if lossy {
		return v.limitLoss(plan, best)
	}
	// Doubtful votes make the result lossy, so that the history shows operators that commits may be
	// gone. The exception is k = 0 when all nodes have voted: no other winner could then have
	// preserved more commits.
	if doubtful := v.doubtful(counted, missing); len(doubtful) > 0 && (recorded.K > 0 || len(missing) > 0) {
		return v.markPossibleLoss(plan, best, doubtful)
	}
	return plan
}

// breakTie returns the first of the ranked votes, or that of the former primary if only its name ranks
// it lower. A cluster that was stopped then keeps the logical slots that exist only on that node.
func (v View) breakTie(ranked []Vote) Vote {
	best := ranked[0]
	for _, vote := range ranked {
		isEqual := vote.Position == best.Position && vote.Priority == best.Priority
		// A former primary that may have lost WAL gets no preference.
		isSound := vote.MayWin && !vote.isDoubtful()
		if vote.Member == v.Recorded.Primary && isEqual && isSound {
			return vote
		}
	}
	return best
}

// yields reports whether the most advanced voter should let another node win, because it is the
// former primary, its disk may have lost WAL, and a member has not voted. The former primary wins
// anyway if no other voter has caught up within an election timeout.
func (v View) yields(best Vote, counted []Vote, missing []quorum.Member) bool {
	isDoubtfulPrimary := best.Member == v.Recorded.Primary && best.isDoubtful()
	if !isDoubtfulPrimary || v.Recorded.K == 0 {
		return false
	}
	// Only a member that still has its data can be ahead of the former primary.
	if len(v.withoutReplaced(missing)) == 0 {
		return false
	}
	limit := v.Deadline
	if len(v.doubtful(counted, missing)) > 0 {
		limit = v.longestYield()
	}
	return v.TimeSinceLastChange <= limit
}

// longestYield returns the longest wait for the missing votes plus the time for a catch-up.
func (v View) longestYield() time.Duration { return v.Deadline + v.TTL + v.Deadline }

// doubtful returns the votes of nodes that may have lost WAL (see Vote.Doubt), if those nodes and
// the missing members may be the only ones that ever held some acknowledged commit. It returns nil
// if the other votes prove that the most advanced voter holds every commit.
func (v View) doubtful(counted []Vote, missing []quorum.Member) []Vote {
	if votes := v.withDoubt(counted); len(missing)+len(votes) >= v.copiesPerCommit() {
		return votes
	}
	return nil
}

// withDoubt returns the votes that have Doubt set and come from nodes that commits waited for. It
// returns nil if the recorded primary has cast a vote without Doubt.
func (v View) withDoubt(counted []Vote) []Vote {
	var votes []Vote
	for _, vote := range counted {
		primary := vote.Member == v.Recorded.Primary
		if primary && vote.HasPosition && !vote.isDoubtful() {
			return nil
		}
		if vote.isDoubtful() && (primary || v.Recorded.K > 0) {
			votes = append(votes, vote)
		}
	}
	return votes
}

// markPossibleLoss marks a plan as lossy because its winner holds every acknowledged commit only if
// the disks of the doubtful voters kept the WAL that they had flushed.
func (v View) markPossibleLoss(plan Plan, best Vote, doubtful []Vote) Plan {
	plan.Lossy = true
	for _, vote := range doubtful {
		plan.Doubtful = append(plan.Doubtful, vote.Member)
	}
	if v.Published.Timeline == best.Position.Timeline && v.Published.LSN > best.Position.LSN {
		plan.Lag = uint64(v.Published.LSN - best.Position.LSN)
	}
	plan.Why += fmt.Sprintf("; commits may be lost if flushed WAL was lost on %s", names(plan.Doubtful))
	return plan
}

// awaitDoubtful decides whether the election must wait for more votes because some voters may have
// lost commits that they acknowledged (see Vote.Doubt).
func (v View) awaitDoubtful(counted []Vote, missing []quorum.Member) (Plan, bool) {
	awaited := v.withoutReplaced(missing)
	var doubts []string
	for _, vote := range v.withDoubt(counted) {
		doubts = append(doubts, fmt.Sprintf("%s (%s)", vote.Member.Node, vote.Doubt))
	}
	// A single doubtful vote never decides an election, because one disk that lost its last writes
	// would be enough to lose commits. With k = 0, only the primary had every commit, so the
	// election waits only for the timeout.
	enough := v.Recorded.K == 0 || len(counted) >= v.requiredVotes() && len(counted) > 1
	// A new incarnation may be a duplicate node that has taken the name while the original is briefly
	// unavailable. Such members get the timeout too, but never block the election for longer.
	if len(awaited) == 0 {
		awaited = missing
		enough = true
	}
	timeout := v.Deadline
	if slices.ContainsFunc(awaited, v.agentIsRunning) {
		timeout += v.TTL // a restarted node may have promised not to vote for this long
	}
	// If the doubtful voters and the missing nodes together number W, they may be the only nodes
	// that ever had some commit. The only intact copy may be on a host that is still booting, so
	// the election waits even with enough votes, but then only for the timeout.
	commitsAtRisk := len(doubts) > 0 && len(missing)+len(doubts) >= v.copiesPerCommit()
	waitIsOver := enough && v.TimeSinceLastChange > timeout
	if len(awaited) == 0 || !commitsAtRisk || waitIsOver {
		return Plan{}, false
	}
	until := "until at least one more node has voted"
	if enough {
		until = fmt.Sprintf("for up to %s", timeout)
	}
	return wait(CodeInDoubt, "recent commits may be missing on %s; waiting for other votes %s; missing: %s",
		strings.Join(doubts, ", "), until, names(awaited)).without(awaited), true
}

func (p Plan) without(missing []quorum.Member) Plan {
	p.Missing = missing
	return p
}

// rankVotes returns the votes that have a position, best first.
func rankVotes(votes []Vote) []Vote {
	ranked := slices.DeleteFunc(slices.Clone(votes), func(v Vote) bool { return !v.HasPosition })
	slices.SortFunc(ranked, compareVotes)
	return ranked
}

// catchUp is like planCatchUp, but consecutive elections use different sources if several voters
// have the highest position. A vote does not show whether its server can send WAL to the candidate.
func (v View) catchUp(ranked []Vote, missing []quorum.Member) Plan {
	var plans, sound []Plan
	for i, source := range ranked {
		canSendAllWAL := source.Position == ranked[0].Position && !source.Stopped
		if plan := planCatchUp(ranked[i:], missing); canSendAllWAL && plan.Action == CatchUp {
			plans = append(plans, plan)
			if !source.isImpaired() {
				sound = append(sound, plan)
			}
		}
	}
	if len(sound) > 0 && v.isPromising(sound[0]) {
		plans = sound
	}
	if len(plans) == 0 {
		return planCatchUp(ranked, missing)
	}
	return plans[v.ID%uint64(len(plans))]
}

// planCatchUp returns the plan for an election whose most advanced voter is not eligible to win.
// The best eligible voter streams the missing WAL from that voter.
func planCatchUp(ranked []Vote, missing []quorum.Member) Plan {
	best := ranked[0]
	next := slices.IndexFunc(ranked, func(v Vote) bool { return v.MayWin && best.Lineage.Contains(v.Position) })
	diverged := slices.IndexFunc(ranked, func(v Vote) bool { return v.MayWin })
	switch {
	case best.Member.IsWitness() && diverged < 0:
		return wait(CodeNoFailover, "witness %s has the highest WAL position %s, and no node that may be promoted has voted; missing: %s",
			best.Member.Node, best.Position, names(missing)).without(missing)
	case best.Member.IsWitness() && next < 0:
		return wait(CodeDiverged, "witness %s has the highest WAL position %s, and %s cannot catch up because its position %s is not known to be part of that history; missing: %s",
			best.Member.Node, best.Position, ranked[diverged].Member.Node, ranked[diverged].Position,
			names(missing)).without(missing)
	case next >= 0 && ranked[next].Position.LSN < best.OldestWAL:
		return wait(CodeWALGap, "witness %s has the highest WAL position %s, and %s cannot catch up because its WAL ends at %s and the witness's starts at %s; missing: %s",
			best.Member.Node, best.Position, ranked[next].Member.Node, ranked[next].Position, best.OldestWAL,
			names(missing)).without(missing)
	case diverged < 0:
		return wait(CodeNoFailover, "%s has the highest WAL position %s, but no voter may win (nofailover); missing: %s",
			best.Member.Node, best.Position, names(missing)).without(missing)
	case next < 0:
		return wait(CodeDiverged, "%s has the highest WAL position %s but may not win (nofailover); %s may win, but its position %s is not known to be part of that history, "+
			"so it cannot catch up; missing: %s; allow %s to win (nofailover: false), or start the missing nodes",
			best.Member.Node, best.Position, ranked[diverged].Member.Node, ranked[diverged].Position,
			names(missing), best.Member.Node).without(missing)
	}
	candidate := ranked[next]
	why := fmt.Sprintf("%s has the highest WAL position %s but %s, so %s is catching up from %s",
		best.Member.Node, best.Position, best.barred(), candidate.Member.Node, candidate.Position)
	return Plan{
		Action:  CatchUp,
		Code:    CodeCatchingUp,
		Winner:  candidate.Member,
		Source:  best.Member,
		Missing: missing,
		Why:     why,
	}
}

// awaited returns the missing nodes that are running, or nil after the deadline.
func (v View) awaited(missing []quorum.Member) []quorum.Member {
	if v.isPastDeadline() {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(missing), func(m quorum.Member) bool {
		return !slices.Contains(v.Present, m.Node)
	})
}

// limitLoss accepts a winner that is not proven to have every acknowledged commit, provided that it
// is within MaxLag of the primary's last published position.
func (v View) limitLoss(plan Plan, best Vote) Plan {
	primary := v.Recorded.Primary.Node
	plan.Lossy = true
	switch {
	case v.Published.Timeline > best.Position.Timeline:
		return wait(CodeLagUnknown, "%s has the highest WAL position %s, but %s published %s on a newer timeline, so the lag is unknown",
			best.Member.Node, best.Position, primary, v.Published).without(plan.Missing)
	case v.Published.Timeline == best.Position.Timeline && v.Published.LSN > best.Position.LSN:
		plan.Lag = uint64(v.Published.LSN - best.Position.LSN)
	}
	if plan.Lag > v.MaxLag {
		return wait(CodeLagTooLarge,
			"%s has the highest WAL position %s but is %d bytes behind the last published position of %s, which exceeds maximum_lag_on_failover (%d bytes)",
			best.Member.Node, best.Position, plan.Lag, primary, v.MaxLag).without(plan.Missing)
	}
	plan.Why += fmt.Sprintf("; async mode: %d bytes of WAL that %s published may be lost, plus anything that it wrote later", plan.Lag, primary)
	return plan
}

// compareVotes orders votes by timeline, LSN, eligibility, priority and name.
func compareVotes(a, b Vote) int {
	return cmp.Or(
		// The timeline counts before the LSN. A former primary with much unacknowledged WAL would
		// otherwise beat the nodes on a newer timeline, and their commits would be lost.
		b.Position.Compare(a.Position),
		cmp.Compare(btoi(b.MayWin), btoi(a.MayWin)),
		cmp.Compare(b.Priority, a.Priority),
		a.Member.Compare(b.Member),
	)
}

// count returns one vote for each recorded node that has voted, and the recorded nodes that have
// not.
func count(recorded quorum.Config, votes []Vote) (counted []Vote, missing []quorum.Member) {
	for _, m := range recorded.D() {
		// The incarnation must match. A node that was re-cloned or lost its disk would otherwise
		// vote in place of the copy that had the commits.
		i := slices.IndexFunc(votes, func(v Vote) bool { return v.Member == m })
		if i < 0 {
			missing = append(missing, m)
		} else {
			counted = append(counted, votes[i])
		}
	}
	return counted, missing
}

// missingNames is like names, but includes the incarnation of members whose data has been replaced.
// Their nodes may be running, and the name alone would be misleading.
func (v View) missingNames(missing []quorum.Member) string {
	out := make([]string, len(missing))
	for i, m := range missing {
		out[i] = m.Node
		if v.hasNewIncarnation(m) {
			out[i] = m.String()
		}
	}
	return strings.Join(out, ", ")
}

// names returns the node names of members, for messages.
func names(members []quorum.Member) string {
	if len(members) == 0 {
		return "none"
	}
	out := make([]string, len(members))
	for i, m := range members {
		out[i] = m.Node
	}
	return strings.Join(out, ", ")
}

func btoi(b bool) int {
	if b {
		return 1
	}
	return 0
}

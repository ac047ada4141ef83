// Package election decides what a node does while a cluster has no leader: open
// an election, isolate the server and vote, name a winner, become the leader,
// or wait and say for which nodes. It is pure: no clock, store or server;
// leadership.Elector carries it out.
//
// The rules are those of a quorum of recorded copies. D is the recorded members
// and the recorded primary; every acknowledged commit is on W = k+1 of them.
// R = |D|-W+1 fenced votes of D share a node with every such set, so the most
// advanced of R voters holds every acknowledged commit. So does the recorded
// primary alone, once it is a fenced standby. A vote counts only for the very
// life (node and incarnation) that is recorded, and only for the election (id
// and nonce) that it was given in.
//
// In mode async a commit is on the primary alone, and R would be all of D. There
// the votes of those who can be expected to vote decide, and say what may be lost.
//
// # The caller's duties
//
// Look, call Decide, carry out that one action, look again. A vote is written after the
// promised term is durable and the server is isolated from WAL, and the position is read
// only then. Votes in a View have the id and the nonce of the election. Each write is
// guarded by what was read, and by the absence of `leader`; that which opens an election in spite of a leader by its very holding.
package election

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

// Phase is how far an election has come.
type Phase string

const (
	PhaseNone    Phase = ""        // no election was ever recorded
	PhaseFencing Phase = "fencing" // open: nodes fence and vote
	PhaseWon     Phase = "won"     // a winner is named and is not yet the leader
	PhaseTaken   Phase = "taken"   // ended: the winner is the leader
)

// Vote is what one fenced node holds.
type Vote struct {
	Member      quorum.Member
	Position    pg.Position
	HasPosition bool // false: the vote counts, and the node cannot win
	Priority    int  // higher wins among equals
	MayWin      bool
	// Delayed: it holds WAL that it replays later on purpose (recovery_min_apply_delay), and
	// would have to replay before it can be promoted.
	Delayed bool
	// Failed is how many of the newest terms this node has won and was not promoted in,
	// with no promotion of another node since.
	Failed int
	// Doubt says why its data may lack commits that it had acknowledged, "" if it does not: the machine
	// was started anew, for example, and the disk may have lost its last seconds.
	Doubt string
	// Lineage is that of the timeline of Position, as far as it is recorded.
	Lineage pg.Lineage
}

// View is what a node knows when it looks at an election. Votes holds the valid
// votes of the election ID only: the caller has compared id and nonce.
type View struct {
	Self          quorum.Member
	Recorded      quorum.Config
	LeaderPresent bool
	// Deposable: the leader has waived its lease, and Missed are the recorded members that say they miss it.
	Deposable bool
	Missed    []quorum.Member
	// LettingGo is the node that held the leader lock when its key was deleted by
	// hand, and has not released the lock yet.
	LettingGo string

	ID         uint64 // of the running or last election
	Phase      Phase
	Electorate []quorum.Member
	Winner     quorum.Member
	Votes      []Vote
	// Changed: Recorded is not what the open election froze. Only a leader writes it, and
	// there is none: the store was restored, or a person has repaired it.
	Changed bool
	// Handover: no node has voted. The primary of the term before has named its
	// successor, when all that it had written was on it.
	Handover bool

	Pledge        uint64 // own
	HighestPledge uint64 // of all nodes that say theirs

	Manager     string // the node that holds the manager's lock, "" if none
	ManagerIsMe bool   // under this very lease

	// Promised is how long this node is still bound by a promise not to vote.
	Promised time.Duration

	Overdue  time.Duration // how long this node has seen the election at its phase
	Deadline time.Duration // of the election
	TTL      time.Duration

	// Held is for how long no automatic failover is begun, because the last one was
	// so short a time ago; HeldUntil is when that ends, for people.
	Held      time.Duration
	HeldUntil time.Time
	// Refused is why the program does not want this node to begin a failover, "" if it does.
	Refused string
	// Failed is how many winners in a row were not promoted. Pause is how long after that
	// no election is opened, PauseUntil when that ends, for people.
	Failed     int
	Pause      time.Duration
	PauseUntil time.Time
	// PrimaryEnded: the node of the recorded primary says that the server of that
	// life has ended. Silence says nothing.
	PrimaryEnded bool

	// Founding: the cluster has followed another one until now, and no node was promoted since. It is not
	// known who holds what, so the votes of all that are present are waited for until the deadline.
	Founding bool
	// Required lists the members that may hold more WAL than all others while Founding is true. Only
	// an operator can decide the election without their votes.
	Required []quorum.Member

	// Gone are recorded members whose data does not exist any more: their nodes have other data now.
	Gone []quorum.Member
	// Quiet is for how long no further vote has come and no recorded node has appeared or gone, while others could have voted.
	Quiet time.Duration

	// There are the recorded members whose agents run, whatever their servers do.
	There []quorum.Member

	// What follows matters in mode async only, Present also while Founding.

	// Present are the nodes whose agents are alive: their votes are waited for until
	// the deadline.
	Present []string
	// Published is what the recorded primary last said that it holds.
	Published pg.Position
	// MaxLag is how much less than that the winner may hold. Bytes of WAL.
	MaxLag uint64
}

// Action is what to do next.
type Action string

const (
	Idle     Action = "idle"      // there is a leader
	Open     Action = "open"      // freeze a new election ID with Electorate, and delete the lock of a leader that is missed
	CastVote Action = "vote"      // promise term ID, isolate the server, read the position, vote
	CatchUp  Action = "catch-up"  // this node, Winner, streams from the fenced Source, and votes again
	Name     Action = "name"      // record Winner
	TakeOver Action = "take-over" // this node is the winner: create `leader`
	Wait     Action = "wait"
)

// Plan is the next action and why, as a code and in words. Missing names whose
// votes are waited for.
type Plan struct {
	Action     Action
	Code       Code
	ID         uint64
	Electorate []quorum.Member
	Winner     quorum.Member
	Source     quorum.Member // of a CatchUp
	Why        string
	Missing    []quorum.Member
	// Lossy reports that the winner may lack acknowledged commits, either in async mode or because
	// of doubtful votes. Lag is the known part of the loss: the number of WAL bytes between the
	// winner's position and the position that the recorded primary published.
	Lossy bool
	Lag   uint64
	// Doubtful lists the voters whose disks may have lost WAL, if they make the election lossy.
	Doubtful []quorum.Member
}

// String is for people and for tests.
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

// Decide says what the node does next.
func Decide(v View) Plan {
	switch {
	case v.LeaderPresent && v.IsMissed() && v.Recorded.InD(v.Self):
		return depose(v)
	case v.LeaderPresent:
		return Plan{Action: Idle}
	case v.LettingGo != "":
		return wait(CodeLettingGo, "the key of `leader` was deleted, and %s, which held it, has not released it yet", v.LettingGo)
	case !v.Recorded.InD(v.Self):
		return wait(CodeNotRecorded, "%s is not one of the recorded members of %s", v.Self, v.Recorded)
	case v.Changed && (v.Phase == PhaseFencing || v.Phase == PhaseWon):
		return open(v, CodeChanged, fmt.Sprintf("the recorded quorum is not the one that election %d froze", v.ID))
	case v.Phase == PhaseFencing:
		return decideFencing(v)
	case v.Phase == PhaseWon:
		return decideWon(v)
	case v.Held > 0 && !v.PrimaryEnded && v.Self != v.Recorded.Primary:
		return wait(CodeMinInterval, "there is no leader, and the last automatic failover was a short time ago: the next one is not begun before %s "+
			"(minimum_failover_interval), unless %s comes back or says that its server has ended",
			v.HeldUntil.UTC().Format(time.RFC3339), v.Recorded.Primary)
	case v.Refused != "" && v.Self != v.Recorded.Primary:
		return wait(CodeRefused, "there is no leader, and this node begins no failover: %s", v.Refused)
	case v.Pause > 0:
		return wait(CodeNotPromoted, "there is no leader, and the last %d winners could not be promoted, see why in their logs: the next election is opened at %s",
			v.Failed, v.PauseUntil.UTC().Format(time.RFC3339))
	default:
		return open(v, CodeNoLeader, "there is no leader")
	}
}

// IsMissed reports whether enough members miss a leader that may be deposed: they can elect without it, and it can
// accept no write any more when their promises have run out.
func (v View) IsMissed() bool {
	return v.Deposable && v.Phase == PhaseTaken && len(v.Missed) >= v.Recorded.R()
}

func depose(v View) Plan {
	why := fmt.Sprintf("%s does not answer %s", v.Recorded.Primary, names(v.Missed))
	if v.Held > 0 {
		return wait(CodeMinInterval, "%s, and the last automatic failover was a short time ago: the next one is not begun before %s "+
			"(minimum_failover_interval)", why, v.HeldUntil.UTC().Format(time.RFC3339))
	}
	if v.Refused != "" {
		return wait(CodeRefused, "%s, and this node begins no failover: %s", why, v.Refused)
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
	if v.Promised > 0 {
		// The primary may be well and only cut off from the store.
		return bound(v, why)
	}
	if v.Manager != "" && !v.ManagerIsMe {
		return wait(CodeOtherManager, "%s, and %s coordinates the election", why, v.Manager)
	}
	return Plan{
		Action: Open, Code: code, ID: max(v.ID, v.Pledge, v.HighestPledge) + 1, Electorate: v.Recorded.D(), Why: why,
	}
}

func bound(v View, why string) Plan {
	return wait(CodePromised, "%s; this node has promised the primary not to vote, and waits until that has run out", why).of(v.ID)
}

func decideFencing(v View) Plan {
	switch {
	case v.Pledge > v.ID:
		return open(v, CodePledgedAbove, fmt.Sprintf("this node has promised term %d, above the open election %d", v.Pledge, v.ID))
	case !slices.Contains(v.Electorate, v.Self):
		return wait(CodeNotInElectorate, "%s is not in the electorate", v.Self).of(v.ID)
	case !slices.ContainsFunc(v.Votes, func(vote Vote) bool { return vote.Member == v.Self }):
		if choice := Choose(v); v.ManagerIsMe && v.Overdue > v.Deadline && choice.Action == Name {
			return choice.of(v.ID) // the others are enough, and this node has not been able to fence itself
		}
		if v.Promised > 0 {
			return bound(v, fmt.Sprintf("election %d is open", v.ID))
		}
		return Plan{Action: CastVote, ID: v.ID}
	}
	choice := Choose(v).of(v.ID)
	// A catch-up from a primary that yields has its own time limit, which a new election would reset.
	yielded := slices.ContainsFunc(v.Votes, func(vote Vote) bool {
		return vote.Member == choice.Source && vote.Member == v.Recorded.Primary && vote.MayWin && vote.Doubt != ""
	})
	switch {
	case choice.Action == CatchUp && v.Overdue > v.Deadline+v.TTL && !yielded:
		return open(v, CodeNotCaughtUp, fmt.Sprintf("%s, and has not done so in %s", choice.Why, v.Deadline+v.TTL))
	case choice.Action == CatchUp && choice.Winner != v.Self:
		return wait(choice.Code, "%s", choice.Why).of(v.ID)
	case choice.Action == Name && v.Manager != "" && !v.ManagerIsMe:
		return wait(CodeOtherManager, "%s is to name the winner", v.Manager).of(v.ID)
	}
	return choice
}

func decideWon(v View) Plan {
	switch {
	case v.Winner == v.Self && (v.Pledge == v.ID || v.Handover && v.Pledge < v.ID):
		return Plan{Action: TakeOver, ID: v.ID, Winner: v.Winner}
	case v.Overdue > v.Deadline+v.TTL, v.Handover && v.Overdue > v.Deadline:
		return open(v, CodeWinnerLate, fmt.Sprintf("%s won election %d and has not become leader in %s", v.Winner, v.ID, v.Overdue))
	default:
		return wait(CodeWinnerComes, "%s won and becomes leader", v.Winner).of(v.ID)
	}
}

// maxTries is how many promotions of a node may fail in a row before others are preferred.
const maxTries = 2

// PauseAfter is for how long no election is opened after so many winners in a row that were
// not promoted. Two nodes have their tries at once. After that a person has to act: each
// term takes the place of an older one in the history, and a number of a timeline.
func PauseAfter(failed int, observe time.Duration) time.Duration {
	const longest = time.Minute
	if failed <= 2*maxTries {
		return 0
	}
	return min(observe<<min(failed-2*maxTries-1, 16), longest)
}

// Choose names the winner among the valid votes of an election over the
// recorded quorum, or says who is missing. Votes of members that are not in D
// are not counted. One that may win and is behind streams the difference first.
//
// A candidate whose last promotions failed, for example because its disk is full, or that
// replays later on purpose, ranks below every other eligible candidate until the deadline, also
// if these have not voted yet, or have to stream the difference from it.
func Choose(v View) Plan {
	if v.Overdue > v.Deadline {
		return v.choose()
	}
	if votes, some := givingWay(v.Votes); some {
		others := v
		others.Votes = votes
		if plan := others.choose(); plan.Action == Name || plan.Action == CatchUp {
			return plan
		}
	}
	plan := v.choose()
	reluctant := slices.IndexFunc(v.Votes, func(vote Vote) bool { return vote.Member == plan.Winner && (vote.Failed >= maxTries || vote.Delayed) })
	if awaited := v.awaited(plan.Missing); plan.Action == Name && len(awaited) > 0 && reluctant >= 0 {
		return wait(CodeVotesAwaited,
			"%s, and %s: until %s after the election began the votes of those present are waited for, missing: %s",
			plan.Why, v.Votes[reluctant].barred(), v.Deadline, names(awaited)).without(awaited)
	}
	return plan
}

// givingWay are the votes without the right to win of those that have failed too often,
// and more often than others that may win, and of those that replay later where another
// may win.
func givingWay(votes []Vote) (given []Vote, some bool) {
	fewest, prompt := math.MaxInt, false
	for _, v := range votes {
		if v.MayWin && v.HasPosition {
			fewest = min(fewest, v.Failed)
			prompt = prompt || !v.Delayed && v.Failed < maxTries
		}
	}
	given = slices.Clone(votes)
	for i, v := range given {
		if v.MayWin && (v.Failed >= maxTries && v.Failed > fewest || v.Delayed && prompt) {
			given[i].MayWin, some = false, true
		}
	}
	return given, some
}

// barred says why one with a position may not win.
func (v Vote) barred() string {
	switch {
	case v.Failed >= maxTries:
		return fmt.Sprintf("was not promoted in its last %d terms", v.Failed)
	case v.Delayed:
		return "replays later on purpose (recovery_min_apply_delay)"
	}
	return "may not win (nofailover)"
}

// MissingRequired returns the members of Required that have not voted and still have their data.
func (v View) MissingRequired() []quorum.Member {
	_, missing := count(v.Recorded, v.Votes)
	return slices.DeleteFunc(missing, func(m quorum.Member) bool { return !slices.Contains(v.Required, m) || slices.Contains(v.Gone, m) })
}

func (v View) choose() Plan {
	recorded := v.Recorded
	counted, missing := count(recorded, v.Votes)
	primaryVoted := slices.ContainsFunc(counted, func(v Vote) bool { return v.Member == recorded.Primary && v.HasPosition })
	lossy := recorded.Mode == quorum.ModeAsync && len(counted) < recorded.R() && !primaryVoted
	switch awaited := v.awaited(missing); {
	case len(v.MissingRequired()) > 0:
		return wait(CodeVotesMissing, "the promoted standby cluster is waiting for %s, which may hold more WAL than the other nodes; "+
			"start pghad there, or run pghad promote-cluster --allow-data-loss", names(v.MissingRequired())).without(v.MissingRequired())
	case v.Founding && len(awaited) > 0:
		return wait(CodeVotesAwaited, "the first election of a cluster that has followed another one: until %s after it began the votes of those present are waited for, missing: %s",
			v.Deadline, names(awaited)).without(awaited)
	case lossy && len(awaited) > 0:
		return wait(CodeVotesAwaited,
			"mode async: until %s after the election began the votes of those present are waited for, missing: %s",
			v.Deadline, names(awaited)).without(awaited)
	case !lossy && len(counted) < recorded.R() && !primaryVoted:
		return wait(CodeVotesMissing,
			"%d of the %d votes needed (%d copies of every commit among %d nodes), missing: %s",
			len(counted), recorded.R(), recorded.W(), len(recorded.D()), names(missing)).without(missing)
	}
	if plan, waits := v.doubted(counted, missing); waits {
		return plan
	}
	held := ranked(counted)
	if len(held) == 0 {
		return wait(CodeNoPosition, "no voter has a position that counts, missing: %s", names(missing)).without(missing)
	}
	best := held[0]
	if !best.MayWin {
		return behind(held, missing)
	}
	if v.yields(best, counted, missing) {
		others := slices.Clone(held)
		others[0].MayWin = false
		if others = ranked(others); others[0].MayWin {
			best = others[0]
		} else if plan := behind(others, missing); plan.Action == CatchUp {
			plan.Why = fmt.Sprintf("the former primary %s may have lost WAL that %s received, so %s catches up from it and takes over",
				best.Member, names(missing), plan.Winner)
			return plan
		}
	}
	plan := Plan{Action: Name, Code: CodeMostAdvanced, Winner: best.Member, Missing: missing, Why: fmt.Sprintf(
		"%s holds the most, %s, of %d votes", best.Member, best.Position, len(counted))}
	if lossy {
		return v.bounded(plan, best)
	}
	// With k = 0 and no missing vote, no other choice could have preserved more.
	if doubtful := v.doubtful(counted, missing); len(doubtful) > 0 && (recorded.K > 0 || len(missing) > 0) {
		return v.unproven(plan, best, doubtful)
	}
	return plan
}

// yields reports whether the most advanced voter should let another node win, because it is the
// former primary, its disk may have lost WAL, and a member has not voted. That member is not
// isolated and may be ahead. It would reconnect to the same address and report its old position,
// which PostgreSQL counts as an acknowledgement of new commits that the member does not have.
//
// The former primary wins anyway if no other voter has caught up within an election timeout.
func (v View) yields(best Vote, counted []Vote, missing []quorum.Member) bool {
	if best.Member != v.Recorded.Primary || best.Doubt == "" || v.Recorded.K == 0 ||
		!slices.ContainsFunc(missing, func(m quorum.Member) bool { return !slices.Contains(v.Gone, m) }) {
		return false
	}
	limit := v.Deadline
	if len(v.doubtful(counted, missing)) > 0 {
		limit += v.Deadline + v.TTL // the longest wait for the missing votes
	}
	return v.Quiet <= limit
}

// doubtful returns the doubtful votes if those voters and the missing members may be the only
// nodes that ever held some acknowledged commit. It returns nil if the other votes prove that the
// most advanced voter holds every commit.
func (v View) doubtful(counted []Vote, missing []quorum.Member) []Vote {
	if votes := v.withDoubt(counted); len(missing)+len(votes) >= v.Recorded.W() {
		return votes
	}
	return nil
}

// withDoubt returns the doubtful votes of nodes that commits waited for, or nil if the recorded
// primary has voted without doubt.
func (v View) withDoubt(counted []Vote) []Vote {
	var votes []Vote
	for _, vote := range counted {
		primary := vote.Member == v.Recorded.Primary
		if primary && vote.HasPosition && vote.Doubt == "" {
			return nil
		}
		if vote.Doubt != "" && (primary || v.Recorded.K > 0) {
			votes = append(votes, vote)
		}
	}
	return votes
}

// unproven marks a plan as lossy because its winner holds every acknowledged commit only if the
// disks of the doubtful voters kept the WAL that they had flushed.
func (v View) unproven(plan Plan, best Vote, doubtful []Vote) Plan {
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

// doubted reports whether others are to vote first, because voters may have lost what they had
// acknowledged. The missing ones and those in doubt may then be all that ever held a commit.
//
// A vote in doubt never decides alone. More of them do, where they are enough, when the others have
// had the time of an election to boot. With k = 0 only the primary had each commit: there the others
// get that time, too.
func (v View) doubted(counted []Vote, missing []quorum.Member) (Plan, bool) {
	recorded := v.Recorded
	awaited := slices.DeleteFunc(slices.Clone(missing), func(m quorum.Member) bool { return slices.Contains(v.Gone, m) })
	var doubts []string
	for _, vote := range v.withDoubt(counted) {
		doubts = append(doubts, fmt.Sprintf("%s (%s)", vote.Member, vote.Doubt))
	}
	enough := recorded.K == 0 || len(counted) >= recorded.R() && len(counted) > 1
	patience := v.Deadline
	if slices.ContainsFunc(awaited, func(m quorum.Member) bool { return slices.Contains(v.There, m) }) {
		patience += v.TTL // for so long a node that is back may be bound by a promise not to vote
	}
	if len(awaited) == 0 || len(doubts) == 0 || len(missing)+len(doubts) < recorded.W() || enough && v.Quiet > patience {
		return Plan{}, false
	}
	until := "until one of them has voted"
	if enough {
		until = fmt.Sprintf("for up to %s", patience)
	}
	return wait(CodeInDoubt, "the last commits may be missing on %s: other votes are waited for, %s, missing: %s",
		strings.Join(doubts, ", "), until, names(awaited)).without(awaited), true
}

func (p Plan) without(missing []quorum.Member) Plan {
	p.Missing = missing
	return p
}

// ranked are the votes with a position, the best one first.
func ranked(votes []Vote) []Vote {
	held := slices.DeleteFunc(slices.Clone(votes), func(v Vote) bool { return !v.HasPosition })
	slices.SortFunc(held, better)
	return held
}

// behind lets the best of those that may win stream what it lacks: the one that
// holds the most may not win.
func behind(held []Vote, missing []quorum.Member) Plan {
	best := held[0]
	next := slices.IndexFunc(held, func(v Vote) bool { return v.MayWin && best.Lineage.Contains(v.Position) })
	diverged := slices.IndexFunc(held, func(v Vote) bool { return v.MayWin })
	switch {
	case diverged < 0:
		return wait(CodeNoFailover, "%s holds the most, %s, and no voter may win (nofailover), missing: %s",
			best.Member, best.Position, names(missing)).without(missing)
	case next < 0:
		return wait(CodeDiverged, "%s holds the most, %s, and may not win (nofailover); %s may, and holds %s, which is not known to be part of that: "+
			"it cannot stream the difference; missing: %s; let %s win (nofailover: false), or bring back who is missing",
			best.Member, best.Position, held[diverged].Member, held[diverged].Position, names(missing), best.Member).without(missing)
	}
	return Plan{
		Action: CatchUp, Code: CodeCatchingUp, Winner: held[next].Member, Source: best.Member, Missing: missing, Why: fmt.Sprintf(
			"%s holds the most, %s, and %s: %s, with %s, streams the difference from it",
			best.Member, best.Position, best.barred(), held[next].Member, held[next].Position),
	}
}

// awaited are those of the missing whose vote an asynchronous election waits for.
func (v View) awaited(missing []quorum.Member) []quorum.Member {
	if v.Overdue > v.Deadline {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(missing), func(m quorum.Member) bool { return !slices.Contains(v.Present, m.Node) })
}

// bounded lets a winner take over without proof that it holds every acknowledged
// commit, if it holds about as much as the primary last published.
func (v View) bounded(plan Plan, best Vote) Plan {
	primary := v.Recorded.Primary
	plan.Lossy = true
	switch {
	case v.Published.Timeline > best.Position.Timeline:
		return wait(CodeLagUnknown, "%s holds the most, %s, and %s has published %s: how much is between them is not known",
			best.Member, best.Position, primary, v.Published).without(plan.Missing)
	case v.Published.Timeline == best.Position.Timeline && v.Published.LSN > best.Position.LSN:
		plan.Lag = uint64(v.Published.LSN - best.Position.LSN)
	}
	if plan.Lag > v.MaxLag {
		return wait(CodeLagTooLarge,
			"%s holds the most, %s, %d bytes less than %s has published: more than the %d bytes that may be lost (maximum_lag_on_failover)",
			best.Member, best.Position, plan.Lag, primary, v.MaxLag).without(plan.Missing)
	}
	plan.Why += fmt.Sprintf("; mode async: %d bytes that %s has published may be lost, and what it wrote after that", plan.Lag, primary)
	return plan
}

// better orders votes: newest timeline of the WAL held, then LSN, then who may
// win, then priority, then name.
func better(a, b Vote) int {
	return cmp.Or(
		b.Position.Compare(a.Position),
		cmp.Compare(btoi(b.MayWin), btoi(a.MayWin)),
		cmp.Compare(b.Priority, a.Priority),
		a.Member.Compare(b.Member),
	)
}

// count keeps one vote of each member of D and says who of D has not voted.
func count(recorded quorum.Config, votes []Vote) (counted []Vote, missing []quorum.Member) {
	for _, m := range recorded.D() {
		i := slices.IndexFunc(votes, func(v Vote) bool { return v.Member == m })
		if i < 0 {
			missing = append(missing, m)
		} else {
			counted = append(counted, votes[i])
		}
	}
	return counted, missing
}

func names(members []quorum.Member) string {
	if len(members) == 0 {
		return "nobody"
	}
	out := make([]string, len(members))
	for i, m := range members {
		out[i] = m.String()
	}
	return strings.Join(out, ", ")
}

func btoi(b bool) int {
	if b {
		return 1
	}
	return 0
}

package ha

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/decide/election"
	"github.com/pghad/pghad/internal/defaults"
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// DefaultMaxLag is the default of ElectorConfig.MaxLag. It equals the default of Patroni's
// maximum_lag_on_failover.
const DefaultMaxLag = clusterstate.DefaultMaxLag // 1 MiB

// Voter is the part of a [pg.Controller] that an Elector needs.
type Voter interface {
	Supports(feature pg.Feature) bool
	Status(ctx context.Context) (pg.Status, error)
	SessionFailure() pg.SessionFailure

	// These methods isolate the server and read the position for its vote.
	Fence(ctx context.Context) error
	Position(ctx context.Context) (pg.Position, error)
	Stop(ctx context.Context, mode pg.StopMode) error
	StoppedPosition(ctx context.Context) (pg.Position, pg.Lineage, error)

	// These methods stream missing WAL from another voter.
	Follow(ctx context.Context, up pg.Upstream) error
	Fingerprint(ctx context.Context, at pg.Position) (pg.Fingerprint, error)
	CompareWAL(ctx context.Context, up pg.Upstream, f pg.Fingerprint) error
}

// ElectorConfig configures an [Elector]. Store, Locker, Keys, Postgres, Memory and Name are
// required.
type ElectorConfig struct {
	Store    dcs.Store
	Locker   *Locker // holds `epoch_manager` and, after a win, `leader`
	Keys     record.Keys
	Postgres Voter
	Memory   *Memory
	Name     string // of this node

	Priority   int  // the higher priority wins among equally advanced nodes
	NoFailover bool // this node votes but never wins
	// MaxLag limits the data loss of an automatic failover in async mode. The winner may be at most
	// this many bytes of WAL behind the primary's last published position. Zero means
	// DefaultMaxLag.
	MaxLag uint64
	// MinInterval is the minimum time between two automatic failovers. It does not apply if the
	// primary's agent reports that its server has exited. Zero disables the limit.
	MinInterval time.Duration
	// Refuse, if not nil, returns the reason why this node must not start a failover, or "" to
	// allow it. Every Step calls it, whether or not a failover is due, and it must not block. The
	// result is ignored if there is no leader and this node is the recorded primary. It does not
	// affect an election that is already in progress, including one that an operator has started.
	Refuse func(now record.Cluster) string

	Timing  Timing
	Clock   clock.Clock      // default: the system clock
	Wall    func() time.Time // for timestamps and MinInterval; default: the system clock
	Rand    io.Reader        // for nonces; default: crypto/rand
	Logger  *slog.Logger     // default: discard
	Events  Events           // only Events.Election is called
	Effects Effects
}

// nodeFacts gives an Elector what only its node knows. The functions are nil if the Elector is used
// by itself.
type nodeFacts struct {
	// upstream returns the connection details for streaming from a node. Without them, this node cannot
	// catch up from a more advanced node that is not eligible, and does not win such an election.
	upstream func(now Records, node string) (pg.Upstream, error)
	// promised returns the remaining time of this node's promise not to vote.
	promised func() time.Duration
	// delayed reports whether the server has WAL whose replay is delayed by recovery_min_apply_delay. If
	// so, this node wins only if no other node can.
	delayed func() bool
	// failed returns the number of elections that this node has won since the cluster last accepted
	// connections. Without it, only unfinished promotions count against the node.
	failed func() int
}

// Elector takes part in a cluster's elections on behalf of one node. When there is no leader, it
// opens or joins an election, isolates the local server, votes, names the most advanced node as the
// winner, and acquires the leader lock if this node has won. It never compares positions from
// different lineages, and never counts a position that was read before the voter was isolated.
//
// An Elector has no goroutine of its own. The caller reads the records and calls Step until some
// node is the leader, and then Leave. [Instance.Vote] does that, and begins the term after a win. An
// Elector is not safe for concurrent use.
//
// No piece creates the cluster's records, so an Elector does nothing in an empty store.
// [Instance.CreateCluster] creates them, and so does NewFixture of package ha/hatest in a test.
type Elector struct {
	cfg             ElectorConfig
	node            nodeFacts
	connected       bool // an Instance uses the Elector
	coordinatorLock *lock.Lease
	manual          bool // see ElectorSettings.ManualFailover

	// The mark field identifies the current election and phase. The since field is the time when
	// this node first observed them.
	mark           electionMark
	since          time.Time
	sinceWall      time.Time // the since field as wall-clock time
	participants   int       // the votes plus the running recorded nodes, as of lastStep
	lastStep       time.Time
	unchangedSince time.Time // when participants last changed
	// catching is the election in which the server was last pointed at the voter catchingFrom.
	catching     electionMark
	catchingFrom quorum.Member
	salvage      salvage
	reportedWait ElectionInfo // the last wait that was reported to Events.Election
}

type electionMark struct {
	id    uint64
	nonce string
	phase stored.Phase
	// salvaged is the position of a winner that an operator chose. Its deadline starts over while it
	// receives WAL; see salvageWAL.
	salvaged uint64
}

// Office represents this node's leadership for one term: the leader lock and the records that were
// written with it.
type Office struct {
	Term     uint64
	Nonce    string
	Lease    *lock.Lease   // the leader lock
	Timeline pg.Timeline   // reserved for this term
	Recorded quorum.Config // the quorum as the new leader wrote it
	Former   quorum.Member // the previously recorded primary; zero if there was no failover or switchover
}

// ElectionInfo describes one step of an election.
type ElectionInfo struct {
	ID     uint64
	Step   string // opened, voted, catching up, waits, named, taken, returned, taken up
	Winner quorum.Member
	Vote   pg.Position
	Code   election.Code // the reason for opening, choosing the winner, or waiting
	Why    string
	Loss   *record.Loss   // the possible data loss with this winner
	Report *record.Report // how the winner was chosen; set once there is one
}

// Outcome is the result of [Elector.Step].
type Outcome struct {
	Plan   election.Plan
	Office *Office // set if this node has become the leader
	Again  bool    // something was written; reread the records and call Step immediately
}

// NewElector validates cfg and returns an Elector.
func NewElector(cfg ElectorConfig) (*Elector, error) {
	switch {
	case cfg.Store == nil || cfg.Locker == nil || cfg.Postgres == nil || cfg.Memory == nil:
		return nil, errors.New("elector: Store, Locker, Postgres and Memory are required")
	case cfg.Keys == (record.Keys{}):
		return nil, errors.New("elector: Keys is required; see record.NewKeys")
	}
	if err := record.ValidName("node", cfg.Name); err != nil {
		return nil, fmt.Errorf("elector: %w", err)
	}
	if cfg.MinInterval < 0 {
		return nil, fmt.Errorf("elector: invalid MinInterval %s: must not be negative", cfg.MinInterval)
	}
	if cfg.MaxLag == 0 {
		cfg.MaxLag = DefaultMaxLag
	}
	cfg.Timing = cfg.Timing.Defaults()
	if err := cfg.Timing.Validate(); err != nil {
		return nil, fmt.Errorf("elector: %w", err)
	}
	cfg.Clock, cfg.Wall, cfg.Rand, cfg.Logger = defaults.Defaults(cfg.Clock, cfg.Wall, cfg.Rand, cfg.Logger)
	return &Elector{cfg: cfg}, nil
}

// ElectorSettings contains the options that can be changed on an existing Elector. See
// [ElectorConfig].
type ElectorSettings struct {
	Priority    int
	NoFailover  bool
	MaxLag      uint64
	MinInterval time.Duration
	// ManualFailover makes this node wait for an operator's request before it replaces the primary,
	// even while no record in the store demands that.
	ManualFailover bool
}

// Reconfigure replaces the settings. They take effect at the next Step.
func (e *Elector) Reconfigure(s ElectorSettings) {
	e.cfg.Priority = s.Priority
	e.cfg.NoFailover = s.NoFailover
	e.cfg.MaxLag = cmp.Or(s.MaxLag, DefaultMaxLag)
	e.cfg.MinInterval = s.MinInterval
	e.manual = s.ManualFailover
}

// Step decides on and performs one action, based on records that were just read. After an error,
// the action was either not performed or its outcome is unknown. The caller should reread the
// records and call Step again.
func (e *Elector) Step(ctx context.Context, now Records) (Outcome, error) {
	view := e.view(now)
	view.MustVoteAgain = view.Phase == election.PhaseFencing && e.hasStartedSinceVote(ctx, view.Votes)
	plan := election.Decide(view)
	out := Outcome{Plan: plan}
	var err error
	switch plan.Action {
	case election.Idle:
		err = e.Leave(ctx)
	case election.Open:
		out.Again = true
		err = e.open(ctx, now, plan)
	case election.CastVote:
		out.Again = true
		err = e.vote(ctx, now, plan)
	case election.CatchUp:
		out.Again, err = e.catchUp(ctx, now, plan)
	case election.Name:
		out.Again = true
		err = e.name(ctx, now, plan)
	case election.TakeOver:
		if source := e.salvageWAL(ctx, now); source != "" {
			out.Plan.Action = election.CatchUp
			out.Plan.Code = election.CodeCatchingUp
			out.Plan.Why = "streaming missing WAL from " + source + " before the promotion"
		} else {
			out.Office, err = e.takeOver(ctx, now, plan)
		}
	case election.Wait:
	}
	e.reportWait(plan)
	if err != nil {
		return Outcome{Plan: plan}, fmt.Errorf("election %d: %s: %w", plan.ID, plan.Action, err)
	}
	return out, nil
}

// Leave releases the lock of the election coordinator, if this node holds it.
func (e *Elector) Leave(ctx context.Context) error {
	if e.coordinatorLock == nil {
		return nil
	}
	lease := e.coordinatorLock
	e.coordinatorLock = nil
	return lease.Release(ctx)
}

// present returns the number of recorded nodes that are running with their recorded incarnation.
func present(now Records) int {
	there := 0
	for _, m := range now.Quorum.Value.D() {
		if published, ok := now.Member(m.Node); ok && published.Incarnation == m.Incarnation {
			there++
		}
	}
	return there
}

func (e *Elector) view(now Records) election.View {
	state := now.Failover.Value
	local := e.cfg.Memory.State()
	mark := electionMark{id: state.ID, nonce: state.Nonce, phase: state.Phase}
	if winner, _ := now.Member(state.Winner.Node); isForced(now) {
		mark.salvaged = winner.XlogLSN
		if e.mark.id == state.ID { // a server that keeps restarting makes no progress
			mark.salvaged = max(mark.salvaged, e.mark.salvaged)
		}
	}
	view := clusterstate.Election(now)
	if e.manual {
		clusterstate.RequireOperator(&view, state)
	}
	clk := e.cfg.Clock.Now()
	participants := len(view.Votes) + present(now)
	// A long gap between steps, as in maintenance mode or a store outage, does not count as time in
	// which others could have voted.
	longGap := max(e.cfg.Timing.ElectionTimeout/2, e.cfg.Timing.Observe+e.cfg.Timing.Request)
	if mark != e.mark || participants != e.participants || clk.Sub(e.lastStep) > longGap {
		e.participants = participants
		e.unchangedSince = clk
	}
	e.lastStep = clk
	if mark != e.mark {
		e.mark = mark
		e.since = e.cfg.Clock.Now()
		e.sinceWall = e.cfg.Wall()
	}
	view.TimeSinceLastChange = clk.Sub(e.unchangedSince)
	view.Self = e.self()
	view.PromisedTerm = local.Pledge
	view.TimeInPhase = e.cfg.Clock.Since(e.since)
	view.TTL = e.cfg.Timing.TTL
	view.MaxLag = e.cfg.MaxLag
	if local.PledgeOwn && !local.Bars(state.ID, state.Nonce) {
		view.PromisedTerm = min(local.Pledge, state.ID)
	}
	if e.node.promised != nil {
		view.Promised = e.node.promised()
	}
	view.Held, view.HeldUntil = e.heldBack(now)
	if e.cfg.Refuse != nil {
		view.Refused = e.cfg.Refuse(now.Summary())
	}
	pause := election.PauseAfter(view.Failed, e.cfg.Timing.Observe)
	view.Pause = pause - view.TimeInPhase
	view.PauseUntil = e.sinceWall.Add(pause)
	if e.coordinatorLock != nil {
		if e.coordinatorLock.Check() != nil {
			leasing.LeaseOf(e.coordinatorLock).Discard()
			e.coordinatorLock = nil
		} else {
			view.IsCoordinator = now.EpochManager.Created == e.coordinatorLock.Token()
		}
	}
	if e.coordinatorLock == nil && e.isReleasedLock(now.EpochManager, now) {
		view.Coordinator = ""
	}
	return view
}

// isReleasedLock reports whether the given lock is one that this node has already released. After
// the store is restored from a backup, such a lock can reappear in the session that the node keeps
// renewing. The Locker deletes it at the next acquisition.
func (e *Elector) isReleasedLock(held stored.Lock, now Records) bool {
	return held.Holder == e.cfg.Name && slices.ContainsFunc(now.Members, func(h stored.Host) bool {
		return h.Name == e.cfg.Name && h.Session == held.Session
	})
}

// heldBack returns how long, and until when, MinInterval still prevents an automatic failover. The
// time of the last failover comes from the winner's wall clock, which may be wrong. The wait
// therefore also ends once this node has observed the current term for MinInterval.
func (e *Elector) heldBack(now Records) (time.Duration, time.Time) {
	state := now.Failover.Value
	if e.cfg.MinInterval <= 0 || state.Phase != stored.PhaseTaken {
		return 0, time.Time{}
	}
	for _, term := range slices.Backward(now.History.Value) {
		if term.Cause != stored.CauseFailover {
			continue
		}
		at, err := time.Parse(time.RFC3339, term.At)
		if err != nil {
			return 0, time.Time{}
		}
		until := at.Add(e.cfg.MinInterval)
		left := min(until.Sub(e.cfg.Wall()), e.cfg.MinInterval-e.cfg.Clock.Since(e.since))
		return max(left, 0), until
	}
	return 0, time.Time{}
}

func (e *Elector) self() quorum.Member { return e.cfg.Memory.State().Member(e.cfg.Name) }

// electionGuards returns the conditions for changing an election: there is no leader, and neither
// the quorum nor the election has changed since it was read.
func (e *Elector) electionGuards(now Records) []dcs.Guard {
	return []dcs.Guard{
		{Key: e.cfg.Keys.Leader(), Absent: true},
		now.Quorum.Guard(e.cfg.Keys.Quorum()),
		now.Failover.Guard(e.cfg.Keys.FailoverState()),
	}
}

// deposeGuards returns the conditions for opening an election that deletes the leader's lock.
func (e *Elector) deposeGuards(now Records) []dcs.Guard {
	return []dcs.Guard{
		dcs.Held(e.cfg.Keys.Leader(), now.Leader.Created),
		// A leader revokes its waiver by rewriting this record, and then relies on its lease again.
		// Without this condition, it would keep serving clients after it had been deposed.
		now.Quorum.Guard(e.cfg.Keys.Quorum()),
		now.Failover.Guard(e.cfg.Keys.FailoverState()),
		now.Maintenance.Mode.Guard(e.cfg.Keys.Maintenance()),
	}
}

// open starts a new election. If this node does not hold the coordinator's lock yet, it acquires
// the lock in the same transaction.
func (e *Elector) open(ctx context.Context, now Records, plan election.Plan) error {
	nonce, err := defaults.Nonce(e.cfg.Rand)
	if err != nil {
		return err
	}
	state := stored.FailoverState{
		Format:         stored.Format,
		ID:             plan.ID,
		Nonce:          nonce,
		Phase:          stored.PhaseFencing,
		Manager:        e.cfg.Name,
		Electorate:     plan.Electorate,
		QuorumRevision: uint64(now.Quorum.Revision),
		Deadline:       record.Duration(e.cfg.Timing.ElectionTimeout),
		Reason:         plan.Why,
		Cause:          string(plan.Code),
		Opened:         e.wallText(),
	}
	if before := now.Failover.Value; before.Open() {
		state.Requested = before.Requested
		state.Candidate = before.Candidate
	}
	txn := dcs.Txn{
		If:   e.electionGuards(now),
		Then: []dcs.Op{{Key: e.cfg.Keys.FailoverState(), Value: stored.Encode(state)}},
	}
	if now.Leader.Held() { // fast failover: depose the suspected leader
		txn.If = e.deposeGuards(now)
		txn.Then = append(txn.Then, leasing.Deletions(e.cfg.Keys.Leader())...)
	}
	err = e.cfg.Effects.run("election/open", func() error { return e.asCoordinator(ctx, txn) })
	if err != nil {
		return err
	}
	e.cfg.Logger.InfoContext(ctx, "election opened", "election", plan.ID, "electorate", plan.Electorate, "why", plan.Why)
	e.report(ElectionInfo{ID: plan.ID, Step: "opened", Code: plan.Code, Why: plan.Why})
	return nil
}

// asCoordinator commits txn conditional on the coordinator's lock, acquiring the lock in the same
// transaction if necessary.
func (e *Elector) asCoordinator(ctx context.Context, txn dcs.Txn) error {
	if e.coordinatorLock != nil {
		if err := e.coordinatorLock.Check(); err != nil {
			leasing.LeaseOf(e.coordinatorLock).Discard()
			e.coordinatorLock = nil
			return err
		}
		txn.If = append(txn.If, e.coordinatorLock.Guard())
		return e.commit(ctx, txn)
	}
	lease, err := e.cfg.Locker.TryAcquireWith(ctx, e.cfg.Keys.EpochManager(), []byte(e.cfg.Name), txn)
	if err != nil {
		return err
	}
	e.coordinatorLock = lease
	return nil
}

// commit commits txn with the request timeout, so that a lost response cannot block the node.
func (e *Elector) commit(ctx context.Context, txn dcs.Txn) error {
	ctx, cancel := timectx.With(ctx, e.cfg.Clock, e.cfg.Timing.Request, "writing the election")
	defer cancel()
	_, err := e.cfg.Store.Commit(ctx, txn)
	return err
}

// vote saves the election's ID as the promised term, isolates the server, reads its position and
// writes the vote.
func (e *Elector) vote(ctx context.Context, now Records, plan election.Plan) error {
	state := now.Failover.Value
	// The promised term is saved first, so that a voter never follows the former primary again,
	// even if a restored store shows that primary as the leader.
	if err := e.savePromisedTerm(state.ID, state.Nonce); err != nil {
		return err
	}
	position, counts, err := e.fencedPosition(ctx, now)
	stopped := errors.Is(err, errNoPosition) && e.serverIsUnusable(ctx)
	if stopped {
		position, err = e.stoppedPosition(ctx, now, err)
		counts = true
	}
	if err != nil {
		return err
	}
	mayWin := counts && !e.cfg.NoFailover && !e.self().IsWitness()
	vote := stored.Vote{
		Format:      stored.Format,
		ID:          state.ID,
		Nonce:       state.Nonce,
		Member:      e.self(),
		Position:    position,
		HasPosition: counts,
		Priority:    e.cfg.Priority,
		MayWin:      mayWin,
		Delayed:     stopped || counts && e.hasDelayedWAL(),
		Stopped:     stopped,
		Unfit:       e.unfitReason(now),
		Doubt:       e.cfg.Memory.State().Doubt,
	}
	vote.Whole = vote.Doubt == ""
	if vote.Member.IsWitness() {
		status, err := e.cfg.Postgres.Status(ctx)
		if err != nil {
			return fmt.Errorf("could not read the status of the witness: %w", err)
		}
		vote.OldestWAL = status.OldestWAL
	}
	if e.node.failed != nil {
		vote.Failed = e.node.failed()
	}
	if counts {
		if err := e.cfg.Memory.Update(func(s *localstate.LocalState) { s.Published = position }); err != nil {
			return err
		}
	}
	key := e.cfg.Keys.Vote(state.ID, e.cfg.Name)
	unvoted := dcs.Guard{Key: key, Absent: true}
	for _, before := range now.Votes { // replace this incarnation's earlier vote after a catch-up
		if before.Key == key && before.Nonce == state.Nonce && before.Member == vote.Member {
			unvoted = dcs.Guard{Key: key, Revision: before.Revision}
		}
	}
	err = e.cfg.Effects.run("election/vote", func() error {
		return e.commit(ctx, dcs.Txn{
			If:   append(e.electionGuards(now), unvoted),
			Then: []dcs.Op{{Key: key, Value: stored.Encode(vote)}},
		})
	})
	if err != nil {
		return err
	}
	e.cfg.Logger.InfoContext(ctx, "vote cast", "election", state.ID, "position", position.String(), "counts", counts, "plan", plan.String())
	e.report(ElectionInfo{ID: state.ID, Step: "voted", Vote: position})
	return nil
}

func (e *Elector) hasDelayedWAL() bool { return e.node.delayed != nil && e.node.delayed() }

// catchUp streams the missing WAL from another voter of the same election and then votes again. It
// does not wait for the WAL; the next Step checks again. The WAL comes from the failed primary, or
// from a newer leader if the source has since followed one. This node's acknowledgments of it do
// not count toward any commit, unless it streams under its member name and the source itself wins,
// for example by an operator's decision. This node is then an ordinary standby of its promised term.
func (e *Elector) catchUp(ctx context.Context, now Records, plan election.Plan) (again bool, err error) {
	if e.node.upstream == nil {
		return false, errors.New("this node is behind, but it cannot stream from another standby without an Instance or a Node")
	}
	ctx, cancel := timectx.With(ctx, e.cfg.Clock, e.cfg.Timing.ElectionTimeout, "catching up")
	defer cancel()
	i := slices.IndexFunc(now.Votes, func(v stored.HeldVote) bool {
		return v.ID == plan.ID && v.Nonce == now.Failover.Value.Nonce && v.Member == plan.Source
	})
	if i < 0 {
		return true, nil // the source's vote has disappeared; read again
	}
	status, err := e.cfg.Postgres.Status(ctx)
	if err != nil {
		return false, fmt.Errorf("could not read the server status: %w", err)
	}
	if status.Held().Compare(now.Votes[i].Position) >= 0 {
		return true, e.vote(ctx, now, plan)
	}
	if status.Upstream != "" && e.catching == e.mark && e.catchingFrom == plan.Source {
		return false, nil // already streaming or connecting
	}
	up, err := e.node.upstream(now, plan.Source.Node)
	if err != nil {
		return false, err
	}
	up.NoDelay = true // a standby streams only after it has replayed its local WAL
	err = e.cfg.Effects.run("election/catch-up", func() error { return e.cfg.Postgres.Follow(ctx, up) })
	if err != nil {
		return false, fmt.Errorf("could not follow %s: %w", plan.Source, err)
	}
	e.catching = e.mark
	e.catchingFrom = plan.Source
	e.cfg.Logger.InfoContext(ctx, "streaming missing WAL from a node that cannot be promoted", "election", plan.ID, "from", plan.Source.String())
	e.report(ElectionInfo{ID: plan.ID, Step: "catching up", Code: plan.Code, Why: plan.Why})
	return false, nil
}

// savePromisedTerm saves the election's ID as the promised term. An election with the same ID but a
// different nonce counts as a different one.
func (e *Elector) savePromisedTerm(id uint64, nonce string) error {
	local := e.cfg.Memory.State()
	if local.Bars(id, nonce) {
		return fmt.Errorf("%w: this node has promised term %d", localstate.ErrPledged, local.Pledge)
	}
	return e.cfg.Effects.run("election/pledge", func() error {
		return e.cfg.Memory.Update(func(s *localstate.LocalState) { s.Bind(id, nonce) })
	})
}

// name records the winner.
func (e *Elector) name(ctx context.Context, now Records, plan election.Plan) error {
	state := clusterstate.WithWinner(now, plan)
	guards := e.electionGuards(now)
	if plan.Lossy {
		// A vote that has arrived since the records were read may prevent the loss.
		for _, m := range plan.Missing {
			key := e.cfg.Keys.Vote(plan.ID, m.Node)
			if !slices.ContainsFunc(now.Votes, func(v stored.HeldVote) bool { return v.Key == key }) {
				guards = append(guards, dcs.Guard{Key: key, Absent: true})
			}
		}
		primary := now.Quorum.Value.Primary
		state.Loss = &record.Loss{Of: primary, Published: now.PublishedBy(primary), Bytes: plan.Lag}
		if len(plan.Doubtful) > 0 {
			state.Loss.Doubtful = plan.Doubtful
			state.Loss.Missing = plan.Missing
			state.Loss.Unknown = plan.Lag == 0
		}
	}
	txn := dcs.Txn{
		If:   guards,
		Then: []dcs.Op{{Key: e.cfg.Keys.FailoverState(), Value: stored.Encode(state)}},
	}
	if err := e.cfg.Effects.run("election/name", func() error { return e.asCoordinator(ctx, txn) }); err != nil {
		return err
	}
	level := slog.LevelInfo
	if plan.Lossy {
		level = slog.LevelWarn
	}
	e.cfg.Logger.Log(ctx, level, "election won", "election", plan.ID, "winner", plan.Winner.String(), "why", plan.Why)
	e.report(ElectionInfo{
		ID: plan.ID, Step: "named", Winner: plan.Winner, Code: plan.Code, Why: plan.Why, Loss: state.Loss, Report: state.Report,
	})
	return nil
}

// takeOver ends the election with one transaction that creates `leader`, makes the winner the
// primary in `quorum`, reserves a timeline, and records which node is promoting.
func (e *Elector) takeOver(ctx context.Context, now Records, plan election.Plan) (*Office, error) {
	state := now.Failover.Value
	recorded := now.Quorum.Value
	keys := e.cfg.Keys
	position, former, err := e.mayTakeOver(ctx, now)
	if err != nil {
		return nil, err
	}
	state.Loss = remainingLoss(state.Loss, position)
	now.Failover.Value = state
	history, term := e.reserve(now, position)
	nonce, err := defaults.Nonce(e.cfg.Rand)
	if err != nil {
		return nil, err
	}
	next := recorded.Next(nonce, recorded.After(plan.Winner))
	state.Phase = stored.PhaseTaken
	txn := newTermTxn(keys, now, state, next, history)
	var lease *lock.Lease
	err = e.cfg.Effects.run("election/take-over", func() error {
		lease, err = e.cfg.Locker.TryAcquireWith(ctx, keys.Leader(), []byte(e.cfg.Name), txn)
		return err
	})
	if err != nil {
		return nil, err
	}
	e.cfg.Logger.InfoContext(ctx, "became leader", "term", plan.ID, "timeline", term.Timeline, "quorum", next.String())
	e.report(ElectionInfo{ID: plan.ID, Step: "taken", Winner: plan.Winner, Loss: state.Loss, Report: state.Report})
	return &Office{
		Term:     plan.ID,
		Nonce:    state.Nonce,
		Lease:    lease,
		Timeline: term.Timeline,
		Recorded: next.Config,
		Former:   former,
	}, nil
}

// newTermTxn returns the transaction that makes the winner of the given election the primary of its
// term.
func newTermTxn(keys record.Keys, now Records, state stored.FailoverState, next stored.Quorum, history stored.History) dcs.Txn {
	return dcs.Txn{
		// The new records are derived from the ones that were read. Without these conditions, the
		// transaction could overwrite a newer quorum or election with an older one.
		If: []dcs.Guard{
			now.Failover.Guard(keys.FailoverState()),
			now.Quorum.Guard(keys.Quorum()),
			now.History.Guard(keys.History()),
			now.Timeline.Guard(keys.Timeline()),
			now.Promoting.Guard(keys.CurrentPromotingHost()),
		},
		Then: []dcs.Op{
			{Key: keys.FailoverState(), Value: stored.Encode(state)},
			{Key: keys.Quorum(), Value: stored.Encode(next)},
			{Key: keys.History(), Value: stored.Encode(history)},
			{Key: keys.CurrentPromotingHost(), Value: stored.Encode(stored.Promoting{Host: state.Winner.Node, Term: state.ID})},
		},
	}
}

// mayTakeOver isolates the server and reads its position again, because it may have been restarted
// since it voted. The target of a switchover must have all of the former primary's WAL. mayTakeOver
// also returns the former primary.
func (e *Elector) mayTakeOver(ctx context.Context, now Records) (position pg.Position, former quorum.Member, err error) {
	state := now.Failover.Value
	recorded := now.Quorum.Value
	handover := state.Handover
	switch {
	case handover == nil && state.QuorumRevision != uint64(now.Quorum.Revision):
		return position, former, fmt.Errorf("%w: the quorum record changed after the election started", dcs.ErrConflict)
	case handover != nil && recorded.Primary != e.self():
		return position, former, fmt.Errorf("%w: the term was handed over to %s, but the recorded primary is %s", dcs.ErrConflict, e.self(), recorded.Primary)
	case handover != nil:
		if err := e.savePromisedTerm(state.ID, state.Nonce); err != nil {
			return position, former, err
		}
	}
	position, counts, err := e.fencedPosition(ctx, now)
	switch {
	case err != nil:
		return position, former, err
	case !counts:
		return position, former, errors.New("this node won but has not reached its minimum recovery point; waiting for a new election")
	case handover == nil:
		return position, recorded.Primary, nil
	case position.Compare(handover.Position) < 0:
		return position, former, fmt.Errorf("%w: its WAL ends at %s, but %s confirmed %s during the switchover",
			ErrRolledBack, position, e.self(), handover.Position)
	}
	return position, handover.From, nil
}

// reserve returns the history with the winner's term added. After a switchover, the history already
// contains the term.
func (e *Elector) reserve(now Records, position pg.Position) (stored.History, stored.Term) {
	state := now.Failover.Value
	if term, ok := now.History.Value.Find(state.ID); ok && state.Handover != nil {
		return now.History.Value, term
	}
	// The new timeline is higher than any that was ever recorded or voted with. If two promotions
	// used the same ID, a standby of one primary could follow the other and acknowledge commits
	// that it does not have.
	timeline := max(clusterstate.UsedTimeline(now), position.Timeline)
	term := stored.Term{
		ID:        state.ID,
		Primary:   e.cfg.Name,
		Timeline:  timeline + 1,
		Parent:    position.Timeline,
		Begins:    position.LSN,
		At:        e.wallText(),
		Loss:      state.Loss,
		Cause:     stored.CauseFailover,
		Report:    state.Report,
		Nonce:     state.Nonce,
		Protected: wasProtected(now),
	}
	if state.Report != nil && state.Report.By != "" {
		term.Cause = stored.CauseOperator
	}
	return now.Began(term), term
}

// wasProtected reports whether the last primary has published that it protects canceled commits. A later
// winner that never recorded its promotion has had no clients.
func wasProtected(now Records) bool {
	status := now.Status.Value
	promotedLater := func(t stored.Term) bool { return t.ID > status.Term && t.SwitchAt != 0 }
	return status.ProtectsCommits && !slices.ContainsFunc(now.History.Value, promotedLater)
}

// reportWait calls Events.Election when the election's reason for waiting changes.
func (e *Elector) reportWait(plan election.Plan) {
	wait := ElectionInfo{ID: plan.ID, Step: "waits", Code: plan.Code}
	if plan.Action != election.Wait {
		wait = ElectionInfo{}
	}
	if wait == e.reportedWait {
		return
	}
	e.reportedWait = wait
	if wait.Step != "" {
		wait.Why = plan.Why
		e.report(wait)
	}
}

// wallText returns the current time in the format of the records.
func (e *Elector) wallText() string { return e.cfg.Wall().UTC().Format(time.RFC3339) }

func (e *Elector) report(info ElectionInfo) {
	if e.cfg.Events.Election != nil {
		e.cfg.Events.Election(info)
	}
}

package leadership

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
	"github.com/pghad/pghad/ha/election"
	"github.com/pghad/pghad/ha/localstate"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/rejoin"
	"github.com/pghad/pghad/ha/timing"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/injected"
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// DefaultMaxLag is the bound of ElectorConfig.MaxLag, 1 MiB, as Patroni has it for
// maximum_lag_on_failover.
const DefaultMaxLag = clusterstate.DefaultMaxLag // 1 MiB

// Voter is what an Elector needs of the local server.
type Voter interface {
	pg.Fencer
	// Stop is the fence of a server that has no position: see pg.Starter.
	Stop(ctx context.Context, mode pg.StopMode) error
}

// Streamer is an optional ability of a Voter: to stream what it lacks from another
// fenced node while an election is open. See ElectorConfig.Upstream.
type Streamer interface {
	// Status as in pg.Observer, Follow as in pg.Follower.
	Status(ctx context.Context) (pg.Status, error)
	Follow(ctx context.Context, up pg.Upstream) error
}

// ElectorConfig is what an Elector needs. Store, Locker, Keys, Postgres, Memory
// and Name are required.
type ElectorConfig struct {
	Store    dcs.Store
	Locker   *lock.Locker // holds `epoch_manager` and, after a victory, `leader`
	Keys     record.Keys
	Postgres Voter
	Memory   *localstate.Memory // promised term and published position; owned by the caller's goroutine
	Name     string             // of this node

	Priority   int  // higher wins among equally advanced nodes
	NoFailover bool // this node votes and never wins
	// MaxLag bounds the loss of an automatic failover in mode async: the winner
	// holds at most so much less than the primary has last published. Bytes of WAL.
	// Zero: DefaultMaxLag.
	MaxLag uint64

	// MinInterval is how long after an automatic failover the next one is begun at the
	// earliest, unless the node of the primary says that its server has ended. Zero:
	// at once.
	MinInterval time.Duration
	// Refuse, where not nil, is asked before this node begins a failover, and returns why it shall not, or "". It must not
	// wait. An election that an operator has begun, or another node, is not refused.
	Refuse func(now record.Cluster) string
	// Upstream says where a node's server is, as this one would stream from it. With
	// nil, or a Postgres that is no Streamer, a node that is behind one that may not
	// win does not catch up: it does not win.
	Upstream func(now record.Cluster, node string) (pg.Upstream, error)

	// Promised, where not nil, says how long this node is still bound by a promise
	// not to vote.
	Promised func() time.Duration
	// Delayed, where not nil, says that the server holds WAL that it replays later on purpose
	// (recovery_min_apply_delay). This node then wins only where no other can.
	Delayed func() bool

	Timing  timing.Timing
	Clock   clock.Clock      // nil: the real one
	Wall    func() time.Time // nil: the real one; for people only
	Rand    io.Reader        // nonces; nil: crypto/rand
	Logger  *slog.Logger     // nil: discarded
	Effects Effects
	OnStep  func(ElectionInfo) // called, where not nil, at each step of an election by this node
}

// Elector takes part in the elections of a cluster on behalf of one node: after
// the leader is gone it opens an election or joins it, fences the local server,
// votes, names the most advanced node, and takes the lock if that is this one.
// It never compares positions of different lineages, and never counts a vote
// that was given before the voter was fenced.
//
// It has no goroutine: the caller reads the records and calls Step until this
// node or another one is the leader. It is not safe for use by several
// goroutines at once.
type Elector struct {
	cfg     ElectorConfig
	manager *lock.Lease

	// since is when this node first saw the election seen at its phase.
	seen  electionMark
	since time.Time
	from  time.Time // the same by the wall clock
	// news is how many recorded nodes have voted in that election, and how many are there, as this node has seen last, at
	// looked; quiet is since when it has seen nothing else.
	news          int
	looked, quiet time.Time
	// catching is the election in which the server was last pointed at one that is
	// ahead.
	catching electionMark
	told     ElectionInfo // the last wait that OnStep was told of
}

type electionMark struct {
	id    uint64
	nonce string
	phase record.Phase
}

// Office is a term that this node leads: the leader lock, and what was recorded with it.
type Office struct {
	Term     uint64
	Nonce    string
	Lease    *lock.Lease   // of `leader`
	Timeline pg.Timeline   // reserved for this term
	Recorded quorum.Config // as rewritten by the new leader
	Former   quorum.Member // the primary that was recorded before; zero if the cluster is new
}

// ElectionInfo is one step of an election.
type ElectionInfo struct {
	ID     uint64
	Step   string // opened, voted, catching up, waits, named, taken, returned, taken up
	Winner quorum.Member
	Vote   pg.Position
	Code   election.Code // why it was opened, why this winner, why it waits
	Why    string
	Loss   *record.Loss   // what may be lost with the winner named
	Report *record.Report // how it came to its winner: once one is named
}

// Outcome is what one Step came to.
type Outcome struct {
	Plan   election.Plan
	Office *Office // not nil: this node has become the leader
	Again  bool    // something was written: look again at once
}

// NewElector checks the configuration.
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
		return nil, fmt.Errorf("elector: MinInterval %s is below zero", cfg.MinInterval)
	}
	if cfg.MaxLag == 0 {
		cfg.MaxLag = DefaultMaxLag
	}
	cfg.Timing = cfg.Timing.Defaults()
	if err := cfg.Timing.Validate(); err != nil {
		return nil, fmt.Errorf("elector: %w", err)
	}
	cfg.Clock, cfg.Wall, cfg.Rand, cfg.Logger = injected.Defaults(cfg.Clock, cfg.Wall, cfg.Rand, cfg.Logger)
	return &Elector{cfg: cfg}, nil
}

// ElectorSettings are what an Elector can be told to do otherwise while it works: see
// ElectorConfig.
type ElectorSettings struct {
	Priority    int
	NoFailover  bool
	MaxLag      uint64
	MinInterval time.Duration
}

// Reconfigure replaces the settings, from the next Step on.
func (e *Elector) Reconfigure(s ElectorSettings) {
	e.cfg.Priority, e.cfg.NoFailover, e.cfg.MaxLag, e.cfg.MinInterval = s.Priority, s.NoFailover, cmp.Or(s.MaxLag, DefaultMaxLag), s.MinInterval
}

// Step decides and does one thing, from records just read. An error means that
// the thing was not done, or that it is unknown whether it was: read the
// records anew and call Step again.
func (e *Elector) Step(ctx context.Context, now record.Cluster) (Outcome, error) {
	plan := election.Decide(e.view(now))
	out := Outcome{Plan: plan}
	var err error
	switch plan.Action {
	case election.Idle:
		err = e.Leave(ctx)
	case election.Open:
		out.Again, err = true, e.open(ctx, now, plan)
	case election.CastVote:
		out.Again, err = true, e.vote(ctx, now, plan)
	case election.CatchUp:
		out.Again, err = e.catchUp(ctx, now, plan)
	case election.Name:
		out.Again, err = true, e.name(ctx, now, plan)
	case election.TakeOver:
		out.Office, err = e.takeOver(ctx, now, plan)
	case election.Wait:
	}
	e.tellWait(plan)
	if err != nil {
		return Outcome{Plan: plan}, fmt.Errorf("election %d: %s: %w", plan.ID, plan.Action, err)
	}
	return out, nil
}

// Leave releases the lock of the election coordinator, if this node holds it.
func (e *Elector) Leave(ctx context.Context) error {
	if e.manager == nil {
		return nil
	}
	manager := e.manager
	e.manager = nil
	return manager.Release(ctx)
}

// present is how many recorded nodes are there, with the data that is recorded.
func present(now record.Cluster) int {
	there := 0
	for _, m := range now.Quorum.Value.D() {
		if said, ok := now.Member(m.Node); ok && said.Incarnation == m.Incarnation {
			there++
		}
	}
	return there
}

func (e *Elector) view(now record.Cluster) election.View {
	state := now.Failover.Value
	local := e.cfg.Memory.State()
	mark := electionMark{state.ID, state.Nonce, state.Phase}
	view := clusterstate.Election(now)
	clk, news := e.cfg.Clock.Now(), len(view.Votes)+present(now)
	// Time in which this node has not looked, as in maintenance or without the store, is not time in which others could vote.
	if mark != e.seen || news != e.news || clk.Sub(e.looked) > e.cfg.Timing.ElectionTimeout/2 {
		e.news, e.quiet = news, clk
	}
	e.looked = clk
	if mark != e.seen {
		e.seen, e.since, e.from = mark, e.cfg.Clock.Now(), e.cfg.Wall()
	}
	view.Quiet = clk.Sub(e.quiet)
	view.Self, view.Pledge = e.self(), local.Pledge
	view.Overdue, view.TTL, view.MaxLag = e.cfg.Clock.Since(e.since), e.cfg.Timing.TTL, e.cfg.MaxLag
	if local.PledgeOwn && !local.Bars(state.ID, state.Nonce) {
		view.Pledge = min(local.Pledge, state.ID)
	}
	if e.cfg.Promised != nil {
		view.Promised = e.cfg.Promised()
	}
	view.Held, view.HeldUntil = e.heldBack(now)
	if e.cfg.Refuse != nil {
		view.Refused = e.cfg.Refuse(now)
	}
	pause := election.PauseAfter(view.Failed, e.cfg.Timing.Observe)
	view.Pause, view.PauseUntil = pause-view.Overdue, e.from.Add(pause)
	if e.manager != nil {
		if e.manager.Check() != nil {
			leasing.LeaseOf(e.manager).Discard()
			e.manager = nil
		} else {
			view.ManagerIsMe = now.EpochManager.Created == e.manager.Token()
		}
	}
	if e.manager == nil && e.forgotten(now.EpochManager, now) {
		view.Manager = ""
	}
	return view
}

// forgotten reports whether a lock is one of this node's that it has given back: a store that was set back shows it again,
// under the session that the node goes on renewing. The Locker deletes it when the lock is next taken.
func (e *Elector) forgotten(held record.Lock, now record.Cluster) bool {
	return held.Holder == e.cfg.Name && slices.ContainsFunc(now.Members, func(h record.Host) bool {
		return h.Name == e.cfg.Name && h.Session == held.Session
	})
}

// heldBack is for how much longer no automatic failover is begun, and until when.
// The time of the last one is by the clock of who won it: where that is ahead of
// this node's, or went back since, the time for which this node has seen that term
// is enough.
func (e *Elector) heldBack(now record.Cluster) (time.Duration, time.Time) {
	state := now.Failover.Value
	if e.cfg.MinInterval <= 0 || state.Phase != record.PhaseTaken {
		return 0, time.Time{}
	}
	for _, term := range slices.Backward(now.History.Value) {
		if term.Cause != record.CauseFailover {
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

// frozen are the guards under which an election may be changed: there is no
// leader, and neither the quorum nor the election is another one than the one
// read.
func (e *Elector) frozen(now record.Cluster) []dcs.Guard {
	return []dcs.Guard{
		{Key: e.cfg.Keys.Leader(), Absent: true},
		now.Quorum.Guard(e.cfg.Keys.Quorum()),
		now.Failover.Guard(e.cfg.Keys.FailoverState()),
	}
}

// deposable are the guards under which an election may be opened that deletes the lock of a leader: it is the same
// holding, and the leader has not relied on its lease again since, which it says in the record of the quorum.
func (e *Elector) deposable(now record.Cluster) []dcs.Guard {
	return []dcs.Guard{
		dcs.Held(e.cfg.Keys.Leader(), now.Leader.Created),
		now.Quorum.Guard(e.cfg.Keys.Quorum()),
		now.Failover.Guard(e.cfg.Keys.FailoverState()),
		now.Maintenance.Mode.Guard(e.cfg.Keys.Maintenance()),
	}
}

// open takes the manager's lock and freezes the election, in one transaction
// where the lock is not held yet.
func (e *Elector) open(ctx context.Context, now record.Cluster, plan election.Plan) error {
	nonce, err := injected.Nonce(e.cfg.Rand)
	if err != nil {
		return err
	}
	state := record.FailoverState{
		Format: record.Format, ID: plan.ID, Nonce: nonce, Phase: record.PhaseFencing, Manager: e.cfg.Name,
		Electorate: plan.Electorate, QuorumRevision: uint64(now.Quorum.Revision),
		Deadline: record.Duration(e.cfg.Timing.ElectionTimeout), Reason: plan.Why, Cause: string(plan.Code), Opened: e.wallText(),
	}
	txn := dcs.Txn{
		If:   e.frozen(now),
		Then: []dcs.Op{{Key: e.cfg.Keys.FailoverState(), Value: record.Encode(state)}},
	}
	if now.Leader.Held() { // it is missed
		txn.If = e.deposable(now)
		txn.Then = append(txn.Then, leasing.Deletions(e.cfg.Keys.Leader())...)
	}
	err = e.cfg.Effects.Run("election/open", func() error { return e.asManager(ctx, txn) })
	if err != nil {
		return err
	}
	e.cfg.Logger.InfoContext(ctx, "election opened", "election", plan.ID, "electorate", plan.Electorate, "why", plan.Why)
	e.tell(ElectionInfo{ID: plan.ID, Step: "opened", Code: plan.Code, Why: plan.Why})
	return nil
}

// asManager commits txn under the manager's lock, taking it in the same
// transaction where this node does not hold it.
func (e *Elector) asManager(ctx context.Context, txn dcs.Txn) error {
	if e.manager != nil {
		if err := e.manager.Check(); err != nil {
			leasing.LeaseOf(e.manager).Discard()
			e.manager = nil
			return err
		}
		txn.If = append(txn.If, e.manager.Guard())
		return e.commit(ctx, txn)
	}
	lease, err := e.cfg.Locker.TryAcquireWith(ctx, e.cfg.Keys.EpochManager(), []byte(e.cfg.Name), txn)
	if err != nil {
		return err
	}
	e.manager = lease
	return nil
}

// commit writes within the time of one request: a reply that never comes must
// not keep the node from looking again.
func (e *Elector) commit(ctx context.Context, txn dcs.Txn) error {
	ctx, cancel := timectx.With(ctx, e.cfg.Clock, e.cfg.Timing.Request, "writing the election")
	defer cancel()
	_, err := e.cfg.Store.Commit(ctx, txn)
	return err
}

// vote promises the term, isolates the server, reads the position and votes, in
// this order: the promise is durable before the position is read, and a vote
// given before the server is isolated would be worth nothing.
func (e *Elector) vote(ctx context.Context, now record.Cluster, plan election.Plan) error {
	state := now.Failover.Value
	if err := e.pledge(state.ID, state.Nonce); err != nil {
		return err
	}
	position, counts, err := e.fencedPosition(ctx, now)
	if err != nil {
		return err
	}
	vote := record.Vote{
		Format: record.Format, ID: state.ID, Nonce: state.Nonce, Member: e.self(),
		Position: position, HasPosition: counts, Priority: e.cfg.Priority, MayWin: counts && !e.cfg.NoFailover,
		Delayed: counts && e.cfg.Delayed != nil && e.cfg.Delayed(),
		Doubt:   e.cfg.Memory.State().Doubt,
	}
	vote.Whole = vote.Doubt == ""
	if counts {
		if err := e.cfg.Memory.Update(func(s *localstate.LocalState) { s.Published = position }); err != nil {
			return err
		}
	}
	key := e.cfg.Keys.Vote(state.ID, e.cfg.Name)
	unvoted := dcs.Guard{Key: key, Absent: true}
	for _, before := range now.Votes { // of this election, and this life has caught up since
		if before.Key == key && before.Nonce == state.Nonce && before.Member == vote.Member {
			unvoted = dcs.Guard{Key: key, Revision: before.Revision}
		}
	}
	err = e.cfg.Effects.Run("election/vote", func() error {
		return e.commit(ctx, dcs.Txn{
			If:   append(e.frozen(now), unvoted),
			Then: []dcs.Op{{Key: key, Value: record.Encode(vote)}},
		})
	})
	if err != nil {
		return err
	}
	e.cfg.Logger.InfoContext(ctx, "vote cast", "election", state.ID, "position", position.String(), "counts", counts, "plan", plan.String())
	e.tell(ElectionInfo{ID: state.ID, Step: "voted", Vote: position})
	return nil
}

// catchUp lets the server stream what it lacks from a node that is fenced for the
// same election, and then votes anew. It never waits: the next Step looks again.
// What comes in was written by the primary that is gone, or by one that has
// become leader since, to which the source may turn; an acknowledgement of it
// counts nowhere.
func (e *Elector) catchUp(ctx context.Context, now record.Cluster, plan election.Plan) (again bool, err error) {
	server, ok := e.cfg.Postgres.(Streamer)
	if !ok || e.cfg.Upstream == nil {
		return false, errors.New("this node is behind and cannot stream from another standby")
	}
	ctx, cancel := timectx.With(ctx, e.cfg.Clock, e.cfg.Timing.ElectionTimeout, "catching up")
	defer cancel()
	i := slices.IndexFunc(now.Votes, func(v record.HeldVote) bool {
		return v.ID == plan.ID && v.Nonce == now.Failover.Value.Nonce && v.Member == plan.Source
	})
	if i < 0 {
		return true, nil // it was there a moment ago
	}
	status, err := server.Status(ctx)
	if err != nil {
		return false, fmt.Errorf("status: %w", err)
	}
	if status.Held().Compare(now.Votes[i].Position) >= 0 {
		return true, e.vote(ctx, now, plan)
	}
	if status.Upstream != "" && e.catching == e.seen {
		return false, nil // it streams, or tries to
	}
	up, err := e.cfg.Upstream(now, plan.Source.Node)
	if err != nil {
		return false, err
	}
	up.NoDelay = true // it asks for a stream when it has replayed what it holds
	err = e.cfg.Effects.Run("election/catch-up", func() error { return server.Follow(ctx, up) })
	if err != nil {
		return false, fmt.Errorf("follow %s: %w", plan.Source, err)
	}
	e.catching = e.seen
	e.cfg.Logger.InfoContext(ctx, "streaming missing WAL from a node that may not win", "election", plan.ID, "from", plan.Source.String())
	e.tell(ElectionInfo{ID: plan.ID, Step: "catching up", Code: plan.Code, Why: plan.Why})
	return false, nil
}

// fencedPosition fences the server and reads what it holds. A life below its
// floor has no position that counts, and perhaps no data that can be opened:
// its server is stopped, which is a fence too.
func (e *Elector) fencedPosition(ctx context.Context, now record.Cluster) (position pg.Position, counts bool, err error) {
	ctx, cancel := timectx.With(ctx, e.cfg.Clock, e.cfg.Timing.ElectionTimeout, "fence")
	defer cancel()
	local := e.cfg.Memory.State()
	if local.Aside == rejoin.AsideVote {
		return pg.Position{}, false, errors.New("what this incarnation votes with is not what lies in the data directory: it is to be taken back first")
	}
	if local.BelowFloor() {
		err := e.cfg.Effects.Run("election/fence", func() error { return e.cfg.Postgres.Stop(ctx, pg.StopImmediate) })
		if err != nil {
			return pg.Position{}, false, fmt.Errorf("stop, for want of a position: %w", err)
		}
		return pg.Position{}, false, nil
	}
	if err := e.cfg.Effects.Run("election/fence", func() error { return e.cfg.Postgres.Fence(ctx) }); err != nil {
		return pg.Position{}, false, fmt.Errorf("fence: %w", err)
	}
	position, err = e.cfg.Postgres.Position(ctx)
	if err != nil {
		return pg.Position{}, false, fmt.Errorf("position: %w", err)
	}
	if position.Compare(local.Published) < 0 {
		return pg.Position{}, false, fmt.Errorf("%w: it holds %s and has voted with %s", ErrRolledBack, position, local.Published)
	}
	if seen := now.Replics.Value.Seen[e.self().String()]; position.Compare(seen) < 0 {
		return pg.Position{}, false, fmt.Errorf("%w: it holds %s, and the primary has seen it at %s", ErrRolledBack, position, seen)
	}
	if why := now.History.Value.Unrecorded(e.Lineage(ctx, position)); why != "" {
		return pg.Position{}, false, fmt.Errorf("%w: %s", ErrUnrecordedTimeline, why)
	}
	return position, true, nil
}

// Lineage is that of a position of the local server, as far as the server can tell. Timeline 1
// has no history.
func (e *Elector) Lineage(ctx context.Context, position pg.Position) pg.Lineage {
	if server, ok := e.cfg.Postgres.(Streamer); ok && position.Timeline > 1 {
		if status, err := server.Status(ctx); err == nil && status.Timeline == position.Timeline {
			return status.Lineage
		}
	}
	return pg.Lineage{Timeline: position.Timeline}
}

// pledge promises the term of an election. The same number for another election
// (another nonce) is another promise.
func (e *Elector) pledge(id uint64, nonce string) error {
	local := e.cfg.Memory.State()
	if local.Bars(id, nonce) {
		return fmt.Errorf("%w: this node has promised term %d", localstate.ErrPledged, local.Pledge)
	}
	return e.cfg.Effects.Run("election/pledge", func() error {
		return e.cfg.Memory.Update(func(s *localstate.LocalState) { s.Bind(id, nonce) })
	})
}

// name records the winner.
func (e *Elector) name(ctx context.Context, now record.Cluster, plan election.Plan) error {
	state := clusterstate.WithWinner(now, plan)
	if plan.Lossy {
		primary := now.Quorum.Value.Primary
		state.Loss = &record.Loss{Of: primary, Published: now.PublishedBy(primary), Bytes: plan.Lag}
		if len(plan.Doubtful) > 0 {
			state.Loss.Doubtful, state.Loss.Missing, state.Loss.Unknown = plan.Doubtful, plan.Missing, plan.Lag == 0
		}
	}
	txn := dcs.Txn{
		If:   e.frozen(now),
		Then: []dcs.Op{{Key: e.cfg.Keys.FailoverState(), Value: record.Encode(state)}},
	}
	if err := e.cfg.Effects.Run("election/name", func() error { return e.asManager(ctx, txn) }); err != nil {
		return err
	}
	level := slog.LevelInfo
	if plan.Lossy {
		level = slog.LevelWarn
	}
	e.cfg.Logger.Log(ctx, level, "election won", "election", plan.ID, "winner", plan.Winner.String(), "why", plan.Why)
	e.tell(ElectionInfo{
		ID: plan.ID, Step: "named", Winner: plan.Winner, Code: plan.Code, Why: plan.Why, Loss: state.Loss, Report: state.Report,
	})
	return nil
}

// takeOver is the one transaction that ends the election: it creates `leader`,
// rewrites `quorum` for the winner, reserves the timeline and says who promotes.
// The timeline is above every number that was ever recorded or voted with.
func (e *Elector) takeOver(ctx context.Context, now record.Cluster, plan election.Plan) (*Office, error) {
	state, recorded, keys := now.Failover.Value, now.Quorum.Value, e.cfg.Keys
	position, former, err := e.mayTakeOver(ctx, now)
	if err != nil {
		return nil, err
	}
	history, term := e.reserve(now, position)
	nonce, err := injected.Nonce(e.cfg.Rand)
	if err != nil {
		return nil, err
	}
	next := recorded.Next(nonce, recorded.After(plan.Winner))
	state.Phase = record.PhaseTaken
	txn := takingOffice(keys, now, state, next, history)
	var lease *lock.Lease
	err = e.cfg.Effects.Run("election/take-over", func() error {
		lease, err = e.cfg.Locker.TryAcquireWith(ctx, keys.Leader(), []byte(e.cfg.Name), txn)
		return err
	})
	if err != nil {
		return nil, err
	}
	e.cfg.Logger.InfoContext(ctx, "became leader", "term", plan.ID, "timeline", term.Timeline, "quorum", next.String())
	e.tell(ElectionInfo{ID: plan.ID, Step: "taken", Winner: plan.Winner, Loss: state.Loss, Report: state.Report})
	return &Office{Term: plan.ID, Nonce: state.Nonce, Lease: lease, Timeline: term.Timeline, Recorded: next.Config, Former: former}, nil
}

// takingOffice makes the winner of state the primary of that term: all records that say
// so change together, and only if each of them is still what was read.
func takingOffice(keys record.Keys, now record.Cluster, state record.FailoverState, next record.Quorum, history record.History) dcs.Txn {
	return dcs.Txn{
		If: []dcs.Guard{
			now.Failover.Guard(keys.FailoverState()),
			now.Quorum.Guard(keys.Quorum()),
			now.History.Guard(keys.History()),
			now.Promoting.Guard(keys.CurrentPromotingHost()),
		},
		Then: []dcs.Op{
			{Key: keys.FailoverState(), Value: record.Encode(state)},
			{Key: keys.Quorum(), Value: record.Encode(next)},
			{Key: keys.History(), Value: record.Encode(history)},
			{Key: keys.CurrentPromotingHost(), Value: record.Encode(record.Promoting{Host: state.Winner.Node, Term: state.ID})},
		},
	}
}

// mayTakeOver reads the position again: only an isolated standby becomes leader,
// also when it was restarted since it voted. A node that a term was handed to
// must hold what the primary had written. It also says who was the primary
// before.
func (e *Elector) mayTakeOver(ctx context.Context, now record.Cluster) (position pg.Position, former quorum.Member, err error) {
	state, recorded := now.Failover.Value, now.Quorum.Value
	handover := state.Handover
	switch {
	case handover == nil && state.QuorumRevision != uint64(now.Quorum.Revision):
		return position, former, fmt.Errorf("%w: `quorum` is not the one that the election froze", dcs.ErrConflict)
	case handover != nil && recorded.Primary != e.self():
		return position, former, fmt.Errorf("%w: the term was handed over to %s and the recorded primary is %s", dcs.ErrConflict, e.self(), recorded.Primary)
	case handover != nil:
		if err := e.pledge(state.ID, state.Nonce); err != nil {
			return position, former, err
		}
	}
	position, counts, err := e.fencedPosition(ctx, now)
	switch {
	case err != nil:
		return position, former, err
	case !counts:
		return position, former, errors.New("this node has won and is below its floor: it waits to be replaced")
	case handover == nil:
		return position, recorded.Primary, nil
	case position.Compare(handover.Position) < 0:
		return position, former, fmt.Errorf("%w: it holds %s, and %s has confirmed %s before it handed over",
			ErrRolledBack, position, e.self(), handover.Position)
	}
	return position, handover.From, nil
}

// reserve is the history with the winner's term: its timeline is above every
// number that was ever recorded or voted with. A term that was handed over has it
// already.
func (e *Elector) reserve(now record.Cluster, position pg.Position) (record.History, record.Term) {
	state := now.Failover.Value
	if term, ok := now.History.Value.Find(state.ID); ok && state.Handover != nil {
		return now.History.Value, term
	}
	timeline := max(now.History.Value.Newest(), position.Timeline, now.Timeline.Value)
	for _, v := range now.Votes {
		timeline = max(timeline, v.Position.Timeline)
	}
	term := record.Term{
		ID: state.ID, Primary: e.cfg.Name, Timeline: timeline + 1, Parent: position.Timeline, Begins: position.LSN, At: e.wallText(),
		Loss: state.Loss, Cause: record.CauseFailover, Report: state.Report,
	}
	if state.Report != nil && state.Report.By != "" {
		term.Cause = record.CauseOperator
	}
	return now.Began(term), term
}

// tellWait tells OnStep why an election waits, once.
func (e *Elector) tellWait(plan election.Plan) {
	wait := ElectionInfo{ID: plan.ID, Step: "waits", Code: plan.Code}
	if plan.Action != election.Wait {
		wait = ElectionInfo{}
	}
	if wait == e.told {
		return
	}
	if e.told = wait; wait.Step != "" {
		wait.Why = plan.Why
		e.tell(wait)
	}
}

// wallText is the time of day as records have it.
func (e *Elector) wallText() string { return e.cfg.Wall().UTC().Format(time.RFC3339) }

func (e *Elector) tell(info ElectionInfo) {
	if e.cfg.OnStep != nil {
		e.cfg.OnStep(info)
	}
}

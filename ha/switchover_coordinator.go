package ha

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/internal/drain"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/decide/switchover"
	"github.com/pghad/pghad/internal/defaults"
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// Leaver is the part of a [pg.Controller] that a SwitchoverCoordinator needs.
type Leaver interface {
	OldestTransaction(ctx context.Context) (age time.Duration, open bool, err error)
	Checkpoint(ctx context.Context) error
	Yield(ctx context.Context, to string) (pg.Position, error)
	Stop(ctx context.Context, mode pg.StopMode) error
	Identify(ctx context.Context, up pg.Upstream) (pg.Remote, error)
	Work() pg.Work
}

// SwitchoverConfig configures a [SwitchoverCoordinator]. Store, Keys, Postgres, Memory and Name are
// required.
type SwitchoverConfig struct {
	Store    dcs.Store
	Keys     record.Keys
	Postgres Leaver
	Memory   *Memory
	Name     string // of this node

	// Tracker is the node's QuorumTracker, if it has one. A switchover does not stop the server while
	// a change of the quorum has an unknown outcome, because that change could make the handover fail.
	// An [Instance] sets this field.
	Tracker *QuorumTracker

	Timing  Timing
	Clock   clock.Clock      // default: the system clock
	Wall    func() time.Time // decides when a scheduled switchover is due; default: the system clock
	Rand    io.Reader        // for nonces; default: crypto/rand
	Logger  *slog.Logger     // default: discard
	Events  Events           // only Events.Switchover is called
	Effects Effects
}

const (
	handOverTries = 3                    // attempts to commit the handover
	confirmEvery  = 5 * time.Millisecond // the interval for polling the target's position
)

// SwitchoverCoordinator performs a planned change of the primary on behalf of the leader. It
// accepts the request in `switchover/state`, waits for the target to catch up, drains and stops the
// server, confirms that the target has all WAL, and hands over the term in one transaction. The
// target then takes over through its Elector. Requests come from an Operator of package
// [github.com/pghad/pghad/ha/admin].
//
// Until the node has saved the target's term as its promised term, a failure at worst leaves the
// server stopped. The caller restarts it in the same term, and the switchover is recorded as
// failed. Once that term is saved, the old term is over. The coordinator determines whether the
// transaction was applied. If not, it starts a new term for this node in a way that prevents the
// transaction from being applied later. Every step starts from the records, so a switchover can be
// resumed after any crash.
//
// A scheduled switchover is ignored until it is due according to SwitchoverConfig.Wall. The node
// that is the leader at that time performs it.
//
// Preparation times out after Timing.ElectionTimeout, or after the time given in the request. The
// drain follows it; see SwitchoverSeen.DrainTimeout. The shutdown times out after
// Timing.ElectionTimeout, or after what is left of the request's timeout, and the confirmation after
// half of Timing.ElectionTimeout. If SwitchoverConfig.Postgres reports its work, the
// checkpoint and the shutdown time out only when they make no progress.
//
// A SwitchoverCoordinator is not safe for concurrent use. Call Close when the term ends.
type SwitchoverCoordinator struct {
	cfg SwitchoverConfig
	// onShutdown is called before the server is stopped, which can block Step for minutes, and the
	// returned function afterward. The shutdown is abandoned if the returned context is canceled.
	onShutdown func(ctx context.Context) (_ context.Context, end func())
	// drainingClients is API.DrainingClients, or nil.
	drainingClients func() (busy, unconfirmed bool)
	connected       bool            // an Instance uses the coordinator
	last            *switchoverStep // the result of the last Step, for the Instance

	mark    switchoverMark
	since   time.Time // when the phase was first seen
	started time.Time // when the switchover was first seen
	work    uint64    // the last sample of the checkpoint's work
	trouble string    // why the handover failed
	job     *switchoverCheckpoint
	jobs    int // checkpoints started in this phase
	walRate walRate
	drain   drain.Drain // starts when the target is ready
}

// walRate measures how fast the primary writes WAL.
type walRate struct {
	lsn   pg.LSN
	at    time.Time
	speed uint64 // bytes per second
}

// note records a position of the primary. Samples that are too close together in time are ignored.
func (p *walRate) note(lsn pg.LSN, at time.Time) {
	const least = time.Second / 2
	switch took := at.Sub(p.at); {
	case p.at.IsZero() || lsn < p.lsn || took > 10*least:
		*p = walRate{lsn: lsn, at: at}
	case took >= least:
		*p = walRate{lsn: lsn, at: at, speed: uint64(float64(lsn-p.lsn) / took.Seconds())}
	}
}

// switchoverMark identifies one phase of one switchover.
type switchoverMark struct {
	phase record.SwitchoverPhase
	id    string
	term  uint64
}

// SwitchoverSeen is the input of a step. The caller must have just read it.
type SwitchoverSeen struct {
	Office            Office // this node's term, with a valid lease
	Records           Records
	Server            pg.Status
	Maintenance       bool
	Busy              string        // what must finish before the server may be stopped, or ""
	awaitFastFailover time.Duration // see switchover.View
	// DrainTimeout is the time that each open transaction has to finish before the server is stopped.
	// Zero selects 3 s, and a negative value disables the drain. The drain is limited to
	// Timing.ElectionTimeout.
	DrainTimeout time.Duration
	// Upstream returns the connection details of a node's server.
	Upstream func(host string) (pg.Upstream, error)
}

// SwitchoverInfo describes a phase of a switchover.
type SwitchoverInfo struct {
	ID     string
	Phase  string // as in record.SwitchoverPhase
	Target quorum.Member
	Why    string
}

// SwitchoverOutcome is the result of Step or Resolve.
type SwitchoverOutcome struct {
	Plan  switchover.Plan
	Again bool // an action was performed; observe again and call Step immediately
	// Leaving is true if the server is about to be stopped. It still serves clients, but new ones
	// should not be routed to it.
	Leaving bool
	// HandedOver is true if the term is over and all server processes have exited. The caller must
	// release the old Office's lease, because other nodes are waiting for that.
	HandedOver bool
	// Office, if not nil, is a new term that replaces this node's old one. The caller must restart
	// the server in it.
	Office *Office
}

// NewSwitchoverCoordinator validates cfg and returns a SwitchoverCoordinator. The caller must close
// it when the term ends.
func NewSwitchoverCoordinator(cfg SwitchoverConfig) (*SwitchoverCoordinator, error) {
	switch {
	case cfg.Store == nil || cfg.Postgres == nil || cfg.Memory == nil:
		return nil, errors.New("switchover: Store, Postgres and Memory are required")
	case cfg.Keys == (record.Keys{}):
		return nil, errors.New("switchover: Keys is required; see record.NewKeys")
	}
	if err := record.ValidName("node", cfg.Name); err != nil {
		return nil, fmt.Errorf("switchover: %w", err)
	}
	cfg.Timing = cfg.Timing.Defaults()
	if err := cfg.Timing.Validate(); err != nil {
		return nil, fmt.Errorf("switchover: %w", err)
	}
	cfg.Clock, cfg.Wall, cfg.Rand, cfg.Logger = defaults.Defaults(cfg.Clock, cfg.Wall, cfg.Rand, cfg.Logger)
	unsupervised := func(ctx context.Context) (context.Context, func()) { return ctx, func() {} }
	return &SwitchoverCoordinator{cfg: cfg, onShutdown: unsupervised}, nil
}

// Close abandons any drain, cancels any running CHECKPOINT and waits for it to return. A later Step
// repeats both.
func (c *SwitchoverCoordinator) Close() {
	c.drain = drain.Drain{}
	if c.job != nil {
		c.job.cancel()
		<-c.job.done
		c.job = nil
	}
}

// isIdle reports whether the leader has nothing to do because no switchover is open or due.
func (c *SwitchoverCoordinator) isIdle(now Records) bool {
	if now.SwitchoverErr != nil {
		return false
	}
	phase := now.SwitchoverState.Value
	return !phase.Open() || phase == record.SwitchoverScheduled && requested(now.Switchover.Value).Waits(c.cfg.Wall())
}

// requested converts a switchover record to a request.
func requested(s stored.Switchover) switchover.Request {
	return switchover.Request{
		Hostname:     s.Hostname,
		Timeline:     s.Timeline,
		Destination:  s.Destination,
		Due:          s.Due,
		Tolerance:    time.Duration(s.Tolerance),
		AbandonSlots: s.AbandonSlots,
	}
}

// Step decides on and performs one action. After an error, the outcome of the action is unknown.
// The caller should observe again and call Step again.
func (c *SwitchoverCoordinator) Step(ctx context.Context, seen SwitchoverSeen) (SwitchoverOutcome, error) {
	out, err := c.step(ctx, seen)
	c.last = &switchoverStep{out, err}
	return out, err
}

// switchoverStep is the result of a call of Step.
type switchoverStep struct {
	outcome SwitchoverOutcome
	err     error
}

func (c *SwitchoverCoordinator) step(ctx context.Context, seen SwitchoverSeen) (SwitchoverOutcome, error) {
	if c.isIdle(seen.Records) {
		c.drain = drain.Drain{}
		return SwitchoverOutcome{Plan: switchover.Plan{Action: switchover.Idle}}, nil
	}
	plan := switchover.Decide(c.view(seen))
	if c.draining(ctx, plan, seen) {
		return SwitchoverOutcome{Leaving: true, Plan: switchover.Plan{Action: switchover.Wait, Target: plan.Target, Why: "waiting for clients to finish their transactions"}}, nil
	}
	out := SwitchoverOutcome{Plan: plan, Leaving: plan.Action == switchover.Stop || plan.Action == switchover.HandOver}
	if !out.Leaving {
		c.drain = drain.Drain{}
	}
	asked := seen.Records.Switchover.Value
	asked.Format = stored.Format
	if asked.Hostname == "" && !asked.Due.IsZero() {
		asked.Hostname = c.cfg.Name // a scheduled switchover applies to whichever node is the leader
	}
	var err error
	switch plan.Action {
	case switchover.Accept:
		asked.Term = seen.Office.Term
		asked.Target = plan.Target
		asked.Next = 0
		asked.Reason = ""
		out.Again = true
		err = c.write(ctx, seen, "switchover/accept", record.SwitchoverPreparing, asked)
	case switchover.Fail:
		asked.Reason = plan.Why
		out.Again = true
		err = c.write(ctx, seen, "switchover/fail", record.SwitchoverFailed, asked)
	case switchover.Stop:
		out.Again = true
		err = c.write(ctx, seen, "switchover/stopping", record.SwitchoverStopping, asked)
	case switchover.Finish:
		asked.Reason = plan.Why
		out.Again = true
		err = c.write(ctx, seen, "switchover/finish", record.SwitchoverDone, asked)
	case switchover.Checkpoint:
		c.checkpoint(ctx)
	case switchover.HandOver:
		out.Again = true
		out.HandedOver, err = c.handOver(ctx, seen, asked)
	case switchover.Idle, switchover.Wait:
	}
	if err != nil {
		return SwitchoverOutcome{Plan: plan, Leaving: out.Leaving}, fmt.Errorf("switchover: %s: %w", plan.Action, err)
	}
	return out, nil
}

// draining starts or continues the drain, and reports whether the switchover must wait for it. The
// notice stays in effect if the target falls behind briefly, so that clients are not released and
// put on hold repeatedly.
func (c *SwitchoverCoordinator) draining(ctx context.Context, plan switchover.Plan, seen SwitchoverSeen) bool {
	if plan.Action != switchover.Stop {
		return plan.Action == switchover.Wait && c.drain.Active(c.cfg.Clock.Now())
	}
	return !c.drain.Step(ctx, drain.Config{
		Postgres: c.cfg.Postgres, Timeout: seen.DrainTimeout, Clients: c.drainingClients,
		Timing: c.cfg.Timing, Clock: c.cfg.Clock, Logger: c.cfg.Logger,
	})
}

func (c *SwitchoverCoordinator) view(seen SwitchoverSeen) switchover.View {
	now := seen.Records
	asked := seen.Records.Switchover.Value
	mark := switchoverMark{phase: now.SwitchoverState.Value, id: asked.ID, term: asked.Term}
	if mark != c.mark {
		if mark.phase == record.SwitchoverPreparing {
			c.Close()
			c.jobs = 0
		}
		if mark.phase != record.SwitchoverStopping {
			c.trouble = ""
		}
		if mark.id != c.mark.id || c.mark.phase == record.SwitchoverScheduled {
			c.started = c.cfg.Clock.Now()
		}
		c.mark = mark
		c.since = c.cfg.Clock.Now()
	}
	// Unless the request has a timeout, the preparation lasts as long as its checkpoint makes
	// progress.
	waitsForProgress := c.job.running() && asked.Timeout == 0 && mark.phase == record.SwitchoverPreparing
	if waitsForProgress && c.cfg.Clock.Since(c.since) >= c.cfg.Timing.Observe {
		if work := c.cfg.Postgres.Work().Checkpoint; work != c.work {
			c.work = work
			c.since = c.cfg.Clock.Now()
		}
	}
	if seen.Server.Flushed > 0 {
		c.walRate.note(seen.Server.Flushed, c.cfg.Clock.Now())
	}
	elapsed := c.cfg.Clock.Since(c.since)
	prepare := cmp.Or(time.Duration(asked.Prepare), c.cfg.Timing.ElectionTimeout)
	if drainStart := c.drain.Began(); !drainStart.IsZero() && mark.phase == record.SwitchoverPreparing {
		elapsed = min(drainStart.Sub(c.since), prepare) // the drain has its own timeout
	}
	view := switchover.View{
		Self:                  now.Quorum.Value.Primary,
		Term:                  seen.Office.Term,
		Timeline:              seen.Office.Timeline,
		Recorded:              now.Quorum.Value.Config,
		Phase:                 switchover.Phase(mark.phase),
		Request:               requested(asked),
		Now:                   c.cfg.Wall(),
		Accepted:              asked.Term,
		Target:                asked.Target,
		TargetTerm:            asked.Next,
		Candidates:            clusterstate.Candidates(now, seen.Server),
		LocalSlots:            seen.Server.Logical.LocalSlots(),
		Maintenance:           seen.Maintenance,
		Busy:                  cmp.Or(seen.Busy, c.quorumProblem(), historySizeProblem(now)),
		CheckpointHasFinished: c.prepared(elapsed < prepare/2),
		HandoverFailure:       c.trouble,
		Speed:                 c.walRate.speed,
		Elapsed:               elapsed,
		AwaitFastFailover:     seen.awaitFastFailover,
		Prepare:               prepare,
	}
	if term, found := now.History.Value.Find(seen.Office.Term); found && term.Cause == stored.CauseFailover {
		view.Lossless = term.Loss == nil
	}
	if now.SwitchoverErr != nil {
		view.RecordsProblem = now.SwitchoverErr.Error()
	}
	return view
}

// quorumProblem returns a reason if a write to the quorum record may still be applied, or "". The
// handover is conditional on that record, so it could fail after the server has been stopped.
func (c *SwitchoverCoordinator) quorumProblem() string {
	if c.cfg.Tracker == nil || c.cfg.Tracker.Settled() {
		return ""
	}
	return "a quorum change has an unknown outcome"
}

// maxHistorySize is the largest `history` record with which a switchover may start. The record is
// written after the primary has stopped, and ZooKeeper limits a request to 1 MiB.
const maxHistorySize = 512 << 10

// historySizeProblem returns a reason if the store might reject the history of the next term, or
// "".
func historySizeProblem(now Records) string {
	size := len(stored.Encode(now.History.Value))
	if size <= maxHistorySize {
		return ""
	}
	return fmt.Sprintf("the record %s is %d KiB, and the store may reject a larger one; upgrade pghad on all nodes to shrink it", now.Keys.History(), size>>10)
}

// write advances both switchover records, conditional on the leader lock.
func (c *SwitchoverCoordinator) write(ctx context.Context, seen SwitchoverSeen, effect string, phase record.SwitchoverPhase, next stored.Switchover) error {
	err := c.cfg.Effects.run(effect, func() error {
		return c.commit(ctx, seen, c.records(seen.Records, phase, next))
	})
	if err != nil {
		return err
	}
	c.report(ctx, phase, next)
	return nil
}

// records returns the transaction that advances both switchover records.
func (c *SwitchoverCoordinator) records(now Records, phase record.SwitchoverPhase, next stored.Switchover) dcs.Txn {
	state := c.cfg.Keys.SwitchoverState()
	master := c.cfg.Keys.SwitchoverMaster()
	return dcs.Txn{
		If: []dcs.Guard{now.SwitchoverState.Guard(state), now.Switchover.Guard(master)},
		Then: []dcs.Op{
			{Key: state, Value: []byte(phase)},
			{Key: master, Value: stored.Encode(next)},
		},
	}
}

// commit commits txn conditional on the leader lock, with the request timeout.
func (c *SwitchoverCoordinator) commit(ctx context.Context, seen SwitchoverSeen, txn dcs.Txn) error {
	if err := seen.Office.Lease.Check(); err != nil {
		return err
	}
	txn.If = append(txn.If, seen.Office.Lease.Guard())
	ctx, cancel := timectx.With(ctx, c.cfg.Clock, c.cfg.Timing.Request, "writing the switchover")
	defer cancel()
	_, err := c.cfg.Store.Commit(ctx, txn)
	return err
}

func (c *SwitchoverCoordinator) report(ctx context.Context, phase record.SwitchoverPhase, s stored.Switchover) {
	facts := []any{"phase", string(phase), "target", s.Target.String()}
	if s.Reason != "" {
		facts = append(facts, "why", s.Reason)
	}
	c.cfg.Logger.InfoContext(ctx, "switchover", facts...)
	if c.cfg.Events.Switchover != nil {
		c.cfg.Events.Switchover(SwitchoverInfo{ID: s.ID, Phase: string(phase), Target: s.Target, Why: s.Reason})
	}
}

// switchoverCheckpoint is a CHECKPOINT that runs in the background.
type switchoverCheckpoint struct {
	cancel context.CancelFunc
	done   chan struct{} // closed when the job ends; err and took are then valid
	err    error
	took   time.Duration
}

func (j *switchoverCheckpoint) running() bool {
	if j == nil {
		return false
	}
	select {
	case <-j.done:
		return false
	default:
		return true
	}
}

// checkpoint starts a CHECKPOINT so that the shutdown checkpoint has little to write. It runs in
// the background because it can take a long time.
func (c *SwitchoverCoordinator) checkpoint(ctx context.Context) {
	if c.job != nil {
		return
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	job := &switchoverCheckpoint{cancel: cancel, done: make(chan struct{})}
	c.job = job
	c.jobs++
	go func() {
		defer close(job.done)
		defer cancel()
		start := c.cfg.Clock.Now()
		job.err = c.cfg.Postgres.Checkpoint(ctx)
		job.took = c.cfg.Clock.Since(start)
		if job.err != nil {
			c.cfg.Logger.WarnContext(ctx, "checkpoint before switchover failed; the shutdown may take longer", "error", job.err)
		}
	}()
}

// maxCheckpoints is the maximum number of checkpoints before a switchover. Many buffers become
// dirty during a slow checkpoint, so repeating it shortens the shutdown.
const maxCheckpoints = 3

// prepared reports whether the checkpoint has finished, successfully or not. If there is time left,
// a slow checkpoint is followed by another one.
func (c *SwitchoverCoordinator) prepared(timeLeft bool) bool {
	if c.job == nil || c.job.running() {
		return false
	}
	wasSlow := c.job.err == nil && c.job.took > time.Second
	if wasSlow && timeLeft && c.jobs < maxCheckpoints {
		c.job = nil
		return false
	}
	return true
}

// handOver stops the server, confirms that the target has flushed all WAL, and commits the
// handover. It reports whether the term is over. A failure that occurs before the next term becomes
// this node's promised term is saved in c.trouble, and is written to the store once the server is
// running again.
func (c *SwitchoverCoordinator) handOver(ctx context.Context, seen SwitchoverSeen, asked stored.Switchover) (bool, error) {
	start := c.cfg.Clock.Now()
	end, err := c.yield(ctx, seen, asked)
	bounded, cancel := timectx.With(ctx, c.cfg.Clock, c.cfg.Timing.ElectionTimeout/2, "confirming the switchover")
	defer cancel()
	if err == nil {
		// A clean shutdown does not prove that the target has received the last WAL. If the target took
		// over without that WAL, this node would need a rewind.
		err = c.confirm(bounded, seen, asked.Target, end)
	}
	if err == nil && c.cfg.Clock.Since(start) > c.cfg.Timing.Observe {
		seen.Records.Quorum, err = c.rereadQuorum(bounded, seen.Records.Quorum)
	}
	if err == nil {
		// Check that the store is still available. Once the next term is this node's promised term,
		// the server cannot be restarted until the store responds.
		err = c.commit(bounded, seen, dcs.Txn{})
	}
	if err != nil {
		c.trouble = err.Error()
		c.cfg.Logger.WarnContext(ctx, "switchover aborted", "target", asked.Target.String(), "error", err)
		if errors.Is(err, pg.ErrNotStopped) {
			return false, nil // clients were not affected
		}
		if err := c.cfg.Postgres.Stop(ctx, pg.StopImmediate); err != nil {
			return false, fmt.Errorf("could not stop the remaining server processes: %w", err)
		}
		return false, nil
	}
	next, err := c.successor(seen, asked, end)
	if err != nil {
		return false, err
	}
	// The promised term is saved before the transaction is sent. If the response were lost, this
	// node would otherwise restart its server in the old term while the handover could still be
	// applied.
	err = c.cfg.Effects.run("switchover/pledge", func() error {
		return c.cfg.Memory.Update(func(s *localstate.LocalState) {
			s.BindOwn(next.state.ID, next.state.Nonce, seen.Office.Term)
		})
	})
	if err != nil {
		return false, err
	}
	for try := 1; ; try++ {
		err = c.cfg.Effects.run("switchover/commit", func() error { return c.commit(ctx, seen, next.txn) })
		isRetryable := err != nil && !errors.Is(err, dcs.ErrConflict)
		if !isRetryable || try == handOverTries || bounded.Err() != nil {
			break
		}
		c.cfg.Logger.WarnContext(ctx, "retrying the handover", "error", err)
		_ = timectx.Sleep(bounded, c.cfg.Clock, c.cfg.Timing.Request/8)
		if lost := c.confirm(bounded, seen, asked.Target, end); lost != nil {
			err = errors.Join(err, lost) // the target has failed in the meantime; Resolve rolls back
			break
		}
	}
	if err != nil {
		// The transaction may still be applied, and the target would then take over without any
		// later commits. The server therefore stays stopped until Resolve has settled the outcome.
		return false, err
	}
	c.report(ctx, record.SwitchoverCommitted, next.asked)
	return true, nil
}

// rereadQuorum returns the current revision of the quorum record after a long shutdown. The leader's
// heartbeat may have rewritten the record in the meantime, without changing the members.
func (c *SwitchoverCoordinator) rereadQuorum(ctx context.Context, before record.Rec[stored.Quorum]) (record.Rec[stored.Quorum], error) {
	now, err := clusterstate.Read(ctx, c.cfg.Store, c.cfg.Keys)
	if err == nil && !now.Quorum.Value.Equal(before.Value.Config) {
		err = errors.New("the quorum changed during the shutdown")
	}
	return now.Quorum, err
}

// yield stops the server and returns the end of its WAL. If the error wraps pg.ErrNotStopped, the
// server is still running.
func (c *SwitchoverCoordinator) yield(ctx context.Context, seen SwitchoverSeen, asked stored.Switchover) (end pg.Position, err error) {
	t := c.cfg.Timing
	up, err := seen.Upstream(asked.Target.Node)
	if err != nil {
		return end, fmt.Errorf("%w: %w", pg.ErrNotStopped, err)
	}
	// Check that the target can be queried before stopping the server.
	bounded, cancel := timectx.With(ctx, c.cfg.Clock, t.ElectionTimeout/2, "query of the switchover's target")
	defer cancel()
	if _, err := c.cfg.Postgres.Identify(bounded, up); err != nil {
		return end, fmt.Errorf("%w: %w", pg.ErrNotStopped, err)
	}
	left := time.Duration(asked.Timeout) - c.cfg.Clock.Since(c.started) - t.ElectionTimeout // reserved for the takeover
	progress := func() uint64 { return c.cfg.Postgres.Work().Counter() }
	ctx, cancel = timectx.WhileAdvancing(ctx, c.cfg.Clock, max(t.ElectionTimeout, left), "the primary's shutdown", progress)
	defer cancel()
	err = c.cfg.Effects.run("switchover/yield", func() error {
		ctx, done := c.onShutdown(ctx)
		defer done()
		end, err = c.cfg.Postgres.Yield(ctx, asked.Target.String())
		return err
	})
	return end, err
}

// confirm polls the target's server until it has flushed WAL up to end.
func (c *SwitchoverCoordinator) confirm(ctx context.Context, seen SwitchoverSeen, target quorum.Member, end pg.Position) error {
	up, err := seen.Upstream(target.Node)
	if err != nil {
		return err
	}
	for {
		remote, err := c.cfg.Postgres.Identify(ctx, up)
		switch {
		case err != nil:
		case remote.SystemID != seen.Records.Initialize.Value || !remote.Standby:
			return fmt.Errorf("the server at %s, which should be %s, is not a standby of this cluster", up.Address(), target.Node)
		case remote.Lineage.Timeline == end.Timeline && remote.Flushed >= end.LSN:
			return nil
		default:
			err = fmt.Errorf("its position is %d/%s", remote.Lineage.Timeline, remote.Flushed)
		}
		if timectx.Sleep(ctx, c.cfg.Clock, confirmEvery) != nil {
			return fmt.Errorf("%s did not confirm in time that it has all WAL up to %s: %w", target.Node, end, err)
		}
	}
}

// handoverTxn is the transaction that commits a switchover, with the records that it writes.
type handoverTxn struct {
	state stored.FailoverState
	asked stored.Switchover
	txn   dcs.Txn
}

// successor builds the transaction that makes the target the winner of the next term and the
// recorded primary, reserves its timeline, and deletes `leader`.
func (c *SwitchoverCoordinator) successor(seen SwitchoverSeen, asked stored.Switchover, end pg.Position) (handoverTxn, error) {
	now := seen.Records
	keys := c.cfg.Keys
	local := c.cfg.Memory.State()
	nonce, err := defaults.Nonce(c.cfg.Rand)
	if err != nil {
		return handoverTxn{}, err
	}
	recorded := now.Quorum.Value
	state := stored.FailoverState{
		Format:     stored.Format,
		ID:         max(now.Failover.Value.ID, local.Pledge, now.HighestPledge()) + 1,
		Nonce:      nonce,
		Phase:      stored.PhaseWon,
		Manager:    c.cfg.Name,
		Electorate: recorded.D(),
		Winner:     asked.Target,
		Deadline:   record.Duration(c.cfg.Timing.ElectionTimeout / 2),
		Reason:     "switchover",
		Handover:   &stored.Handover{From: recorded.Primary, Position: end},
	}
	timeline := max(now.History.Value.Newest(), end.Timeline, now.Timeline.Value) + 1
	term := stored.Term{
		ID:       state.ID,
		Primary:  asked.Target.Node,
		Timeline: timeline,
		Parent:   end.Timeline,
		Begins:   end.LSN,
		At:       c.cfg.Wall().UTC().Format(time.RFC3339),
		Cause:    stored.CauseSwitchover,
		Nonce:    state.Nonce,
	}
	quorumNext := recorded.Next(nonce, recorded.After(asked.Target))
	asked.Next = state.ID
	asked.Reason = ""
	txn := c.records(now, record.SwitchoverCommitted, asked)
	txn.If = append(txn.If,
		now.Failover.Guard(keys.FailoverState()),
		now.Quorum.Guard(keys.Quorum()),
		now.History.Guard(keys.History()),
	)
	txn.Then = append(txn.Then,
		dcs.Op{Key: keys.FailoverState(), Value: stored.Encode(state)},
		dcs.Op{Key: keys.Quorum(), Value: stored.Encode(quorumNext)},
		dcs.Op{Key: keys.History(), Value: stored.Encode(now.Began(term))},
	)
	txn.Then = append(txn.Then, leasing.Deletions(keys.Leader())...)
	return handoverTxn{state: state, asked: asked, txn: txn}, nil
}

// Pledged reports whether this node has saved a newer term than its own as its promised term, in
// order to hand over. If so, its own term is over, and the caller must call Resolve.
func (c *SwitchoverCoordinator) Pledged(office Office) bool {
	return c.cfg.Memory.State().Pledge > office.Term
}

// Resolve continues a switchover whose handover transaction has an unknown outcome. The server must
// be stopped. If the transaction was applied, the term has been handed over. Otherwise this node
// starts a new term, with a transaction that prevents the handover from being applied later.
func (c *SwitchoverCoordinator) Resolve(ctx context.Context, seen SwitchoverSeen) (SwitchoverOutcome, error) {
	now := seen.Records
	local := c.cfg.Memory.State()
	state := now.Failover.Value
	if state.ID == local.Pledge && state.Nonce == local.PledgeNonce {
		if state.Winner != now.Quorum.Value.Primary || state.Winner.Node != c.cfg.Name {
			return SwitchoverOutcome{HandedOver: true, Again: true}, nil
		}
		return SwitchoverOutcome{Again: true, Office: &Office{
			Term:     state.ID,
			Nonce:    state.Nonce,
			Lease:    seen.Office.Lease,
			Timeline: seen.Office.Timeline,
			Recorded: now.Quorum.Value.Config,
		}}, nil
	}
	if state.ID != seen.Office.Term || state.Nonce != seen.Office.Nonce {
		return SwitchoverOutcome{HandedOver: true, Again: true}, nil // a newer election has ended the term anyway
	}
	office, err := c.rollBack(ctx, seen)
	if err != nil {
		return SwitchoverOutcome{}, fmt.Errorf("switchover: roll back: %w", err)
	}
	return SwitchoverOutcome{Office: office, Again: true}, nil
}

// rollBack starts a new term for this node, above its promised term and on its current timeline. It
// rewrites the records on which the handover transaction is conditional, so that the handover can
// no longer be applied.
func (c *SwitchoverCoordinator) rollBack(ctx context.Context, seen SwitchoverSeen) (*Office, error) {
	now := seen.Records
	nonce, err := defaults.Nonce(c.cfg.Rand)
	if err != nil {
		return nil, err
	}
	recorded := now.Quorum.Value
	state := stored.FailoverState{
		Format:     stored.Format,
		ID:         max(c.cfg.Memory.State().Pledge, now.HighestPledge()) + 1,
		Nonce:      nonce,
		Phase:      stored.PhaseTaken,
		Manager:    c.cfg.Name,
		Electorate: recorded.D(),
		Winner:     recorded.Primary,
		Reason:     "a switchover was rolled back",
	}
	err = c.cfg.Effects.run("switchover/pledge-own", func() error {
		return c.cfg.Memory.Update(func(s *localstate.LocalState) { s.BindOwn(state.ID, state.Nonce, seen.Office.Term) })
	})
	if err != nil {
		return nil, err
	}
	term := stored.Term{
		ID:       state.ID,
		Primary:  c.cfg.Name,
		Timeline: seen.Office.Timeline,
		At:       c.cfg.Wall().UTC().Format(time.RFC3339),
		Cause:    stored.CauseRolledBack,
		Nonce:    state.Nonce,
	}
	recorded = recorded.Next(nonce, recorded.Config)
	asked := now.Switchover.Value
	asked.Reason = "rolled back because the handover could not be written to the store"
	txn := c.records(now, record.SwitchoverFailed, asked)
	back := newTermTxn(c.cfg.Keys, now, state, recorded, now.Began(term))
	txn.If = append(txn.If, back.If...)
	txn.Then = append(txn.Then, back.Then...)
	if err := c.cfg.Effects.run("switchover/roll-back", func() error { return c.commit(ctx, seen, txn) }); err != nil {
		return nil, err
	}
	c.report(ctx, record.SwitchoverFailed, asked)
	return &Office{
		Term:     state.ID,
		Nonce:    state.Nonce,
		Lease:    seen.Office.Lease,
		Timeline: seen.Office.Timeline,
		Recorded: recorded.Config,
	}, nil
}

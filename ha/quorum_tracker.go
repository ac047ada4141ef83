package ha

import (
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
	"github.com/pghad/pghad/ha/internal/writelease"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/defaults"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// defaultAdmissionLag is the default maximum lag, in bytes, at which a replica is added to the
// quorum. It equals one WAL segment.
const defaultAdmissionLag = 16 << 20

// maxConsecutiveSteps limits the work in one call of Step, because the primary has other duties.
const maxConsecutiveSteps = 8

// ErrNoQuorumRecord indicates that the quorum record does not exist. It is created with the
// cluster, never by a QuorumTracker.
var ErrNoQuorumRecord = errors.New("no quorum record")

// ErrNotRecordedPrimary indicates that the record names another primary, so it does not describe
// this server's setting.
var ErrNotRecordedPrimary = errors.New("not the recorded primary")

// LeaderLock is the permission to write the primary's records. A lock.Lease on the leader key
// implements it.
type LeaderLock interface {
	// Guard returns a transaction condition that holds as long as the lock is held.
	Guard() dcs.Guard
	// Check returns nil while the lock is held, and the reason otherwise.
	Check() error
}

var _ LeaderLock = (*lock.Lease)(nil)

// Replica is a replica that holds the lock quorum/members/<host>. The lock's value is the text form
// of Member.
type Replica struct {
	Member   quorum.Member
	Priority int  // a higher priority is added first
	NoSync   bool // commits must never wait for it
}

// QuorumSeen is the state of the quorum in the store, as read for the current step.
type QuorumSeen struct {
	Record   stored.Quorum
	Revision dcs.Revision // the revision of Record
	Replicas []Replica
	// Removed lists nodes that will not return. Their members are removed without waiting for
	// RemovalDelay.
	Removed []string
	// Zones maps nodes to their zones, including nodes that are down. See quorum.View.
	Zones map[string]string

	silent []quorum.Member // see quorum.View
}

// QuorumTrackerConfig configures a [QuorumTracker]. Store, Keys, Postgres and Self are required.
type QuorumTrackerConfig struct {
	Store    dcs.Store
	Keys     record.Keys
	Postgres pg.SyncSetter
	Self     quorum.Member // Memory.State().Member(name); an Instance keeps it up to date

	Mode quorum.Mode // the desired mode; "" keeps the recorded one
	// Relaxed lets commits proceed without a standby once the last one has been down for RemovalDelay.
	// They are then lost if the primary fails. By default, they wait until a standby returns.
	Relaxed bool
	MaxK    int // upper limit of k; k never exceeds half of the members, rounded up

	RemovalDelay time.Duration // how long a member may be down before it is removed; defaults to that of Timing
	MaxLag       uint64        // maximum lag in bytes for adding a replica; defaults to 16 MiB
	Request      time.Duration // timeout of one request to the store or server; defaults to that of Timing

	Clock  clock.Clock  // defaults to the real clock
	Rand   io.Reader    // for nonces; defaults to crypto/rand
	Logger *slog.Logger // if nil, nothing is logged

	// OnStep, if not nil, is called from Step's goroutine before and after each change.
	OnStep func(QuorumStepInfo)
}

// QuorumStepInfo describes one step of a QuorumTracker.
type QuorumStepInfo struct {
	Step quorum.Step
	Done bool  // false before the step, true after it
	Err  error // after the step: why it failed or has an unknown outcome
}

// QuorumReport describes what a QuorumTracker observed and did.
type QuorumReport struct {
	Recorded stored.Quorum  // as of the last write
	Revision dcs.Revision   // the revision of Recorded
	InForce  pg.SyncSetting // the setting as last seen by a new session
	Done     []quorum.Step  // the completed steps, in order
	Step     quorum.Step    // the next step, with its reason and what it waits for
}

// QuorumTracker keeps the local primary's synchronous_standby_names consistent with the recorded
// quorum. It orders the changes so that the record never claims more copies of a commit than exist.
// The decisions are made by quorum.Next.
//
// A tracker needs only a store, a server and a LeaderLock, so it also works with a primary that
// another program manages. Call Step about once per second while holding the lock, and Close when
// done. It is not safe for concurrent use.
//
// No piece creates the cluster's records. [Instance.CreateCluster] does, and so does NewFixture of
// package ha/hatest in a test. Package ha/syncrep creates them for another program's cluster.
//
// While the store is unavailable, the tracker writes nothing and the current setting remains in
// effect.
type QuorumTracker struct {
	cfg QuorumTrackerConfig
	// holdWidening, if not nil, can delay relaxing the current synchronous setting (inForce) to
	// match the quorum record (rec). It returns the reason for the delay, or "" to proceed.
	holdWidening func(rec stored.Quorum, inForce pg.SyncSetting) string
	connected    bool         // an Instance uses the tracker
	last         *trackerStep // the result of the last Step, for the Instance

	guard     dcs.Guard // identifies the term that progress belongs to
	unsettled bool      // a write of the record may still be applied
	seen      QuorumSeen
	progress  quorum.Progress
	away      map[quorum.Member]time.Time // since when each member has been down; never iterated
	unserved  time.Time                   // since when commits have waited for the inherited standbys
	writes    uint64                      // counts setting changes, to detect an outdated job
	job       *checkpointJob              // nil if none has been started
	required  requirements                // see Confirmed
}

// NewQuorumTracker validates cfg and returns a QuorumTracker.
func NewQuorumTracker(cfg QuorumTrackerConfig) (*QuorumTracker, error) {
	switch {
	case cfg.Store == nil || cfg.Postgres == nil:
		return nil, errors.New("quorum tracker: Store and Postgres are required")
	case cfg.Keys == (record.Keys{}):
		return nil, errors.New("quorum tracker: Keys is required; see record.NewKeys")
	case cfg.Self == (quorum.Member{}):
		return nil, errors.New("quorum tracker: Self is required")
	case cfg.RemovalDelay < 0 || cfg.Request < 0 || cfg.MaxK < 0:
		return nil, fmt.Errorf("quorum tracker: RemovalDelay %s, Request %s and MaxK %d must not be negative",
			cfg.RemovalDelay, cfg.Request, cfg.MaxK)
	}
	if cfg.RemovalDelay == 0 {
		cfg.RemovalDelay = timing.DefaultRemovalDelay
	}
	if cfg.MaxLag == 0 {
		cfg.MaxLag = defaultAdmissionLag
	}
	if cfg.Request == 0 {
		cfg.Request = timing.DefaultRequest
	}
	cfg.Clock, _, cfg.Rand, cfg.Logger = defaults.Defaults(cfg.Clock, nil, cfg.Rand, cfg.Logger)
	return &QuorumTracker{cfg: cfg, away: map[quorum.Member]time.Time{}}, nil
}

// Forget discards the tracker's progress. It must be called when the server restarts. Calling it at
// any other time is safe, because the tracker then repeats its checks.
func (t *QuorumTracker) Forget() { t.progress = quorum.Progress{} }

// Reconfigure changes Mode and Relaxed, starting with the next Step. An empty mode keeps the recorded
// one. It must not be called concurrently with Step.
func (t *QuorumTracker) Reconfigure(mode quorum.Mode, relaxed bool) {
	t.cfg.Mode = mode
	t.cfg.Relaxed = relaxed
}

// Settled reports whether no write by Step can still be applied. If so, the record in the last
// report is the one in effect.
func (t *QuorumTracker) Settled() bool { return !t.unsettled }

// Close cancels any running CHECKPOINT and waits for it to return. Call it when the term ends. The
// tracker can then be used for a later term.
func (t *QuorumTracker) Close() {
	if t.job != nil {
		t.job.cancel()
		<-t.job.done
		t.job = nil
	}
	t.away = nil
	t.unserved = time.Time{}
	t.required.clear()
}

// Observe reads the input of Step from the store, for callers that do not read it themselves. The
// caller must add priorities and NoSync. Observe returns [ErrNoQuorumRecord] if there is no record.
func (t *QuorumTracker) Observe(ctx context.Context) (QuorumSeen, error) {
	ctx, cancel := timectx.With(ctx, t.cfg.Clock, t.cfg.Request, "reading the quorum")
	defer cancel()
	key := t.cfg.Keys.Quorum()
	kv, err := t.cfg.Store.Get(ctx, key)
	if errors.Is(err, dcs.ErrNotFound) {
		return QuorumSeen{}, fmt.Errorf("%s: %w", key, ErrNoQuorumRecord)
	}
	if err != nil {
		return QuorumSeen{}, fmt.Errorf("could not read the quorum record: %w", err)
	}
	rec, err := stored.Decode[stored.Quorum](key, kv.Value)
	if err != nil {
		return QuorumSeen{}, err
	}
	members, err := t.cfg.Store.List(ctx, t.cfg.Keys.QuorumMember(""))
	if err != nil {
		return QuorumSeen{}, fmt.Errorf("could not list the quorum members: %w", err)
	}
	seen := QuorumSeen{Record: rec, Revision: kv.Revision}
	for _, kv := range members {
		var replica Replica
		if err := replica.Member.UnmarshalText(kv.Value); err != nil {
			t.cfg.Logger.WarnContext(ctx, "ignoring unreadable quorum member", "key", kv.Key, "error", err)
			continue
		}
		seen.Replicas = append(seen.Replicas, replica)
	}
	return seen, nil
}

// Step inspects the server and performs the steps that are ready, up to a small limit. It checks
// lock before each change.
//
// An error identifies the step that failed, and the report describes the work up to that point. The
// next call continues from the record and the setting. After [ErrNoQuorumRecord] or
// [ErrNotRecordedPrimary], nothing was changed. Store errors are wrapped; after dcs.ErrConflict,
// reread the record.
func (t *QuorumTracker) Step(ctx context.Context, lock LeaderLock, seen QuorumSeen) (QuorumReport, error) {
	if scoped, ok := lock.(scopedLock); ok {
		var release func()
		ctx, release = scoped.bound(ctx)
		defer release()
	}
	report, err := t.step(ctx, lock, seen)
	t.last = &trackerStep{seen, report, err}
	return report, err
}

// trackerStep is the input and the result of a call of Step.
type trackerStep struct {
	seen   QuorumSeen
	report QuorumReport
	err    error
}

func (t *QuorumTracker) step(ctx context.Context, lock LeaderLock, seen QuorumSeen) (QuorumReport, error) {
	t.seen = seen
	report := QuorumReport{Recorded: seen.Record, Revision: seen.Revision}
	switch {
	case seen.Revision == 0:
		return report, fmt.Errorf("%s: %w", t.cfg.Keys.Quorum(), ErrNoQuorumRecord)
	case seen.Record.Primary != t.cfg.Self:
		return report, fmt.Errorf("the recorded primary is %s, but this is %s: %w", seen.Record.Primary, t.cfg.Self, ErrNotRecordedPrimary)
	}
	if guard := lock.Guard(); guard != t.guard {
		t.guard = guard
		t.unsettled = true
		t.Forget()
	}
	// An earlier write with an unknown outcome may still be applied, even if the record looks
	// correct now. The record could then claim more copies than the setting enforces. A rewrite
	// changes the revision on which that write depends.
	if t.unsettled {
		step := quorum.Step{Kind: quorum.WriteRecord, Record: seen.Record.Config, Why: "invalidating earlier writes with an unknown outcome"}
		if err := t.execute(ctx, lock, quorum.View{Recorded: seen.Record.Config}, step); err != nil {
			return report, err
		}
		report.Done = append(report.Done, step)
	}
	return t.advance(ctx, lock, report)
}

// advance performs the steps that are ready.
func (t *QuorumTracker) advance(ctx context.Context, lock LeaderLock, report QuorumReport) (QuorumReport, error) {
	for {
		view, err := t.observe(ctx)
		// Report a completed write even if the query failed.
		report.Recorded = t.seen.Record
		report.Revision = t.seen.Revision
		if err != nil {
			return report, err
		}
		report.InForce = view.Sync.Setting
		report.Step = quorum.Next(view)
		if report.Step.Idle() || len(report.Done) >= maxConsecutiveSteps {
			return report, nil
		}
		if report.Step.Kind == quorum.Checkpoint {
			returned, waits, err := t.checkpoint(ctx, lock)
			if err != nil || !returned {
				report.Step.Waits = append(report.Step.Waits, waits)
				return report, err
			}
		}
		if err := t.execute(ctx, lock, view, report.Step); err != nil {
			return report, err
		}
		report.Done = append(report.Done, report.Step)
	}
}

// observe queries the server and builds the current view.
func (t *QuorumTracker) observe(ctx context.Context) (quorum.View, error) {
	sync, err := t.syncView(ctx)
	if err != nil {
		return quorum.View{}, err
	}
	rec := t.seen.Record
	t.required.set(rec.Setting(), sync.Setting)
	view := quorum.View{
		Recorded: rec.Config, Sync: sync, Progress: t.progress, Removed: t.seen.Removed, Zones: t.seen.Zones, Silent: t.seen.silent,
		Mode: t.cfg.Mode, Relaxed: t.cfg.Relaxed, MaxK: t.cfg.MaxK, MaxLag: t.cfg.MaxLag,
	}
	held := make(map[quorum.Member]bool, len(t.seen.Replicas))
	for _, r := range t.seen.Replicas {
		held[r.Member] = true
		view.Candidates = append(view.Candidates, quorum.Candidate{Member: r.Member, Priority: r.Priority, NoSync: r.NoSync})
	}
	view.InheritedLost = t.inheritedLost(rec.Config, sync)
	view.Lost = t.lost(rec.Members, func(m quorum.Member) bool { return held[m] && quorum.Streams(sync, m) })
	if t.holdWidening != nil {
		view.HoldWidening = t.holdWidening(rec, sync.Setting)
	}
	return view, nil
}

func (t *QuorumTracker) syncView(ctx context.Context) (pg.SyncView, error) {
	ctx, cancel := timectx.With(ctx, t.cfg.Clock, t.cfg.Request, "querying synchronous replication")
	defer cancel()
	view, err := t.cfg.Postgres.SyncView(ctx)
	if err != nil {
		return pg.SyncView{}, fmt.Errorf("could not query synchronous replication: %w", err)
	}
	return view, nil
}

// lost tracks since when each member has been down. It returns the members that have been down for
// RemovalDelay or whose nodes were removed.
func (t *QuorumTracker) lost(members []quorum.Member, present func(quorum.Member) bool) []quorum.Member {
	now := t.cfg.Clock.Now()
	away := make(map[quorum.Member]time.Time, len(members))
	var lost []quorum.Member
	for _, m := range members {
		if present(m) {
			continue
		}
		since, known := t.away[m]
		if !known {
			since = now
		}
		away[m] = since
		if now.Sub(since) >= t.cfg.RemovalDelay || slices.Contains(t.seen.Removed, m.Node) {
			lost = append(lost, m)
		}
	}
	t.away = away
	return lost
}

// inheritedLost reports whether too few of an adopted server's former synchronous standbys have been
// streaming for RemovalDelay.
func (t *QuorumTracker) inheritedLost(rec quorum.Config, sync pg.SyncView) bool {
	if rec.Inherited == "" || !quorum.LacksStandbys(sync) {
		t.unserved = time.Time{}
		return false
	}
	if t.unserved.IsZero() {
		t.unserved = t.cfg.Clock.Now()
	}
	return t.cfg.Clock.Since(t.unserved) >= t.cfg.RemovalDelay
}

// execute checks the lock again, performs one step, and updates the progress.
func (t *QuorumTracker) execute(ctx context.Context, lock LeaderLock, view quorum.View, step quorum.Step) error {
	if err := lock.Check(); errors.Is(err, writelease.ErrWaived) && !keepsPromisesValid(view.Recorded, step) {
		return err // The step does not begin until the waiver has been revoked.
	}
	t.report(QuorumStepInfo{Step: step})
	err := lock.Check()
	keepsWaiver := errors.Is(err, writelease.ErrWaived) && keepsPromisesValid(view.Recorded, step)
	if err != nil && !keepsWaiver {
		err = fmt.Errorf("quorum step %q requires the leader lock: %w", step.Kind, err)
	} else {
		err = t.effect(ctx, lock, view, step, keepsWaiver)
	}
	t.report(QuorumStepInfo{Step: step, Done: true, Err: err})
	return err
}

// keepsPromisesValid reports whether promises that prevent an election under the recorded quorum still do
// after a step. The primary then keeps its waiver, and with it fast failover.
func keepsPromisesValid(recorded quorum.Config, step quorum.Step) bool {
	if step.Kind != quorum.WriteRecord {
		return true
	}
	// Any k members block an election, however many others there are.
	next := step.Record
	isRemoved := func(m quorum.Member) bool { return !slices.Contains(next.Members, m) }
	return next.K == recorded.K && next.Mode == recorded.Mode && !slices.ContainsFunc(recorded.Members, isRemoved)
}

func (t *QuorumTracker) report(info QuorumStepInfo) {
	if info.Done && info.Err == nil {
		t.cfg.Logger.Debug("quorum step", "step", info.Step.String())
	}
	if t.cfg.OnStep != nil {
		t.cfg.OnStep(info)
	}
}

func (t *QuorumTracker) effect(ctx context.Context, lock LeaderLock, view quorum.View, step quorum.Step, keepsWaiver bool) error {
	switch step.Kind {
	case quorum.WriteRecord:
		if err := t.write(ctx, lock, step.Record, keepsWaiver); err != nil {
			return err
		}
		t.noteChange(ctx, view.Recorded, step)
	case quorum.WriteSetting:
		ctx, cancel := timectx.With(ctx, t.cfg.Clock, t.cfg.Request, "setting synchronous_standby_names")
		defer cancel()
		t.writes++
		if err := t.cfg.Postgres.SetSync(ctx, step.Setting); err != nil {
			t.Forget() // the setting may be in effect now or later
			return fmt.Errorf("could not set synchronous_standby_names to '%s': %w", step.Setting, err)
		}
	case quorum.ReadBarrier:
		sync, err := t.syncView(ctx)
		if err != nil {
			return err
		}
		t.progress = view.Progress.Read(sync)
		if t.progress.Barrier == 0 {
			return fmt.Errorf("could not read the barrier: a new session shows '%s' and flush position %s", sync.Setting, sync.Flush)
		}
		return nil
	default:
	}
	t.progress = view.After(step)
	return nil
}

// noteChange logs a record that differs from the previous one.
func (t *QuorumTracker) noteChange(ctx context.Context, before quorum.Config, step quorum.Step) {
	next := step.Record
	if !next.Equal(before) {
		t.cfg.Logger.InfoContext(ctx, "quorum changed", "quorum", next.String(), "why", step.Why)
	}
	if next.K == 0 && before.K > 0 && next.Mode != quorum.ModeAsync {
		t.cfg.Logger.WarnContext(ctx, "commits no longer wait for any standby and can be lost if the primary fails", "mode", next.Mode, "why", step.Why)
	}
}

// write writes a new version of the record, conditional on the lock and on the last known revision.
// Once it succeeds, no earlier write can be applied.
func (t *QuorumTracker) write(ctx context.Context, lock LeaderLock, next quorum.Config, keepsWaiver bool) error {
	nonce, err := defaults.Nonce(t.cfg.Rand)
	if err != nil {
		return fmt.Errorf("write quorum: %w", err)
	}
	rec := t.seen.Record.Next(nonce, next)
	// The waiver is never restored here. A revocation may have been written, and be about to take effect.
	rec.Deposable = keepsWaiver && t.seen.Record.Deposable
	ctx, cancel := timectx.With(ctx, t.cfg.Clock, t.cfg.Request, "writing the quorum")
	defer cancel()
	key := t.cfg.Keys.Quorum()
	rev, err := t.cfg.Store.Commit(ctx, dcs.Txn{
		If:   []dcs.Guard{dcs.At(key, t.seen.Revision), lock.Guard()},
		Then: []dcs.Op{{Key: key, Value: stored.Encode(rec)}},
	})
	if err != nil {
		// Neither outcome may be assumed. With the wrong guess, the setting could require fewer
		// copies than the record claims.
		t.unsettled = t.unsettled || !dcs.SurelyNotDone(err)
		return fmt.Errorf("write quorum version %d: %w", rec.Version, err)
	}
	t.seen.Record = rec
	t.seen.Revision = rev
	t.unsettled = false
	return nil
}

// checkpointJob runs CHECKPOINTs in the background, because they can take a long time.
type checkpointJob struct {
	cancel context.CancelFunc
	done   chan struct{} // closed when the job ends; err is then valid
	err    error
	write  uint64 // the value of writes when the job started
}

// checkpoint reports whether the CHECKPOINTs for the current setting have finished, and starts them
// if necessary. Until they finish, the waits result describes what is pending.
func (t *QuorumTracker) checkpoint(ctx context.Context, lock LeaderLock) (returned bool, waits string, err error) {
	if t.job != nil {
		select {
		case <-t.job.done:
		default:
			return false, "a CHECKPOINT is in progress", nil
		}
		job := t.job
		t.job = nil
		if job.write == t.writes {
			if job.err != nil {
				return false, "", fmt.Errorf("could not run the CHECKPOINT that makes commits wait for standbys: %w", job.err)
			}
			return true, "", nil
		}
	}
	if err := lock.Check(); err != nil {
		return false, "", fmt.Errorf("quorum step %q requires the leader lock: %w", quorum.Checkpoint, err)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	job := &checkpointJob{cancel: cancel, done: make(chan struct{}), write: t.writes}
	t.job = job
	go func() {
		defer close(job.done)
		defer cancel()
		for range quorum.Checkpoints {
			job.err = t.cfg.Postgres.Checkpoint(ctx)
			if job.err != nil {
				return
			}
		}
	}()
	return false, "a CHECKPOINT has been started", nil
}

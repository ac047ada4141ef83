// Package agent implements a custom high availability agent. It uses the individual pieces of
// package ha with its own control loop, instead of [ha.Node].
//
// The policy is deliberately simple: a primary that cannot serve resigns, and a diverged replica is
// re-cloned once the primary has confirmed that its data is not needed. In addition, ha.Node
// restarts a crashed primary in place, rewinds, keeps serving during a store outage, supports
// maintenance mode, and resumes the term of a previous agent. It can also build a new copy
// alongside data that is still needed. Without that, a cluster with only two recorded nodes can get
// stuck until an operator intervenes.
//
// The comments at each step describe what the pieces require from the loop. Four rules protect
// acknowledged commits:
//
//   - A server is started or promoted only with a non-empty synchronous_standby_names in effect
//     (see startStandby and promote).
//   - Client access opens only after the quorum has flushed everything that clients could see (see
//     openGate).
//   - A node stores a primary's term as its promised term before following it
//     (localstate.Memory.Pledge), and a node that votes does not stream (see elect).
//   - Data is destroyed only if it is not in the quorum record, or if the primary has confirmed
//     that enough other copies exist (leadership.Spares). The new copy gets a new incarnation and
//     counts only from its minimum recovery point (see rebuild).
//
// The package imports no store or controller implementation. The program in run/ connects it to
// etcd and real servers, and examples/simulation runs the same code in the simulator.
package agent

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/leadership"
	"github.com/pghad/pghad/ha/localstate"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/role"
	"github.com/pghad/pghad/pg"
)

// Config configures an [Agent]. Cluster, Name, Host, Port, Store, Postgres and Disk are required.
type Config struct {
	Cluster string
	Name    string // name of this node
	Host    string // address at which other nodes reach the server
	Port    int
	Create  bool // allow this agent to bootstrap the cluster

	Store    dcs.Store
	Postgres ha.PostgresController
	Disk     ha.Disk
	Timing   ha.Timing

	Clock   clock.Clock      // defaults to the real clock
	Wall    func() time.Time // defaults to Clock.Now
	Rand    io.Reader        // defaults to crypto/rand
	Logger  *slog.Logger     // defaults to discarding the log
	Effects ha.Effects

	// Hurry enables a deliberate bug for the simulator to find: a new primary accepts clients
	// immediately, before the quorum tracker has set synchronous_standby_names.
	Hurry bool
}

// Agent manages one node of a cluster.
type Agent struct {
	cfg         Config
	keys        record.Keys
	memory      *localstate.Memory
	locker      *lock.Locker
	elector     *leadership.Elector
	coordinator *leadership.SwitchoverCoordinator
	wake        chan struct{}

	// The following fields are owned by the goroutine that calls Run.
	office         *office
	memberLock     *lock.Lease // quorum/members/<name>
	following      following
	streamRestarts int    // server restarts since replication was last stable
	question       string // pending request to the primary for permission to discard the data, if any
	published      record.Member
	publishAt      time.Time // time of the last publication
	writable       bool      // the server may be accepting writes
	why            string

	mu     sync.Mutex
	report Report
}

// New validates the configuration and loads the node's persistent state.
func New(cfg Config) (*Agent, error) {
	if cfg.Clock == nil {
		cfg.Clock = clock.New()
	}
	if cfg.Wall == nil {
		cfg.Wall = cfg.Clock.Now
	}
	if cfg.Rand == nil {
		cfg.Rand = rand.Reader
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	cfg.Timing = cfg.Timing.Defaults()
	a := &Agent{cfg: cfg, wake: make(chan struct{}, 1), writable: true}
	var err error
	if a.keys, err = record.NewKeys("service", cfg.Cluster); err != nil {
		return nil, err
	}
	if a.memory, err = localstate.OpenMemory(cfg.Disk); err != nil {
		return nil, err
	}
	t := cfg.Timing
	a.locker, err = lock.NewLocker(lock.LockerConfig{
		Store: cfg.Store, TTL: t.TTL, RenewEvery: t.RenewEvery, Margin: t.Margin, Request: t.Request, MaxDrift: t.MaxDrift,
		Clock: cfg.Clock, Wall: cfg.Wall, Logger: cfg.Logger,
	})
	if err != nil {
		return nil, err
	}
	a.elector, err = leadership.NewElector(leadership.ElectorConfig{
		Store: cfg.Store, Locker: a.locker, Keys: a.keys, Postgres: cfg.Postgres, Memory: a.memory, Name: cfg.Name, Timing: t,
		Clock: cfg.Clock, Wall: cfg.Wall, Rand: cfg.Rand, Logger: cfg.Logger, Effects: cfg.Effects,
	})
	if err != nil {
		return nil, err
	}
	a.coordinator, err = leadership.NewSwitchoverCoordinator(leadership.SwitchoverConfig{
		Store: cfg.Store, Keys: a.keys, Postgres: cfg.Postgres, Memory: a.memory, Name: cfg.Name, Timing: t,
		Clock: cfg.Clock, Wall: cfg.Wall, Rand: cfg.Rand, Logger: cfg.Logger, Effects: cfg.Effects,
	})
	return a, err
}

// Run manages the node until ctx is canceled, and then stops the server.
func (a *Agent) Run(ctx context.Context) error {
	watching, stop := context.WithCancel(context.WithoutCancel(ctx))
	var wait sync.WaitGroup
	wait.Go(func() { a.watchStore(watching) })
	wait.Go(func() { a.watchServer(watching) })
	unhook := context.AfterFunc(ctx, a.wakeLoop)
	var err error
	for ctx.Err() == nil && !errors.Is(err, ha.ErrForeignData) {
		var pause time.Duration
		pause, err = a.step(ctx)
		a.sleep(pause)
	}
	unhook()
	end := a.shutdown(context.WithoutCancel(ctx))
	stop()
	wait.Wait()
	if !errors.Is(err, ha.ErrForeignData) {
		err = nil
	}
	return errors.Join(err, end)
}

// watchStore wakes the loop when the records change. The watch is only a hint, and the loop reads
// the records itself. Changes of WAL positions are ignored, because agents that woke each other by
// publishing positions would never become idle.
func (a *Agent) watchStore(ctx context.Context) {
	var known record.News
	reader := record.NewReader(a.keys)
	for update := range a.cfg.Store.Watch(ctx, a.keys.Prefix()) {
		news := reader.News(update.KVs)
		if update.Err != nil || !news.Equal(known) {
			a.wakeLoop()
		}
		known = news
	}
}

// watchServer wakes the loop when the postmaster starts or exits.
func (a *Agent) watchServer(ctx context.Context) {
	var seen uint64
	for ctx.Err() == nil {
		next, err := a.cfg.Postgres.WaitChange(ctx, seen)
		if err != nil {
			a.cfg.Clock.Sleep(a.cfg.Timing.Observe)
			continue
		}
		seen = next
		a.wakeLoop()
	}
}

// wakeLoop makes the loop run its next step immediately. It never blocks.
func (a *Agent) wakeLoop() {
	select {
	case a.wake <- struct{}{}:
	default:
	}
}

func (a *Agent) sleep(d time.Duration) {
	if d > 0 {
		timer := a.cfg.Clock.AfterFunc(d, a.wakeLoop)
		<-a.wake
		timer.Stop()
	}
}

// short is the polling interval while an operation is in progress.
const short = 50 * time.Millisecond

// step observes the node and the cluster, decides what to do, and performs one action.
func (a *Agent) step(ctx context.Context) (time.Duration, error) {
	v := a.observe(ctx)
	plan := role.Decide(a.view(v))
	a.why = ""
	pause, err := a.act(ctx, plan, v)
	if err != nil {
		a.why = err.Error()
		pause = max(pause, short)
		a.cfg.Logger.DebugContext(ctx, "step failed", "plan", string(plan.Action), "error", err)
	}
	a.publish(ctx, v)
	a.updateReport(plan, v)
	return pause, err
}

func (a *Agent) act(ctx context.Context, plan role.Plan, v observation) (time.Duration, error) {
	if plan.Action != role.Elect {
		if err := a.elector.Leave(ctx); err != nil {
			a.cfg.Logger.DebugContext(ctx, "could not release the election coordinator's lock", "error", err)
		}
	}
	if plan.Action == role.Elect || plan.Action == role.Stand {
		a.following = following{}
	}
	switch plan.Action {
	case role.Stop:
		return 0, a.stop(ctx, pg.StopImmediate)
	case role.Bootstrap:
		return 0, a.create(ctx, v)
	case role.Lead:
		return a.lead(ctx, v)
	case role.Follow:
		return a.follow(ctx, v)
	case role.Elect:
		return a.elect(ctx, v)
	case role.Stand:
		if v.stopped() && !a.memory.State().BelowFloor() {
			return 0, a.startStandby(ctx, v, pg.Upstream{})
		}
	case role.Foreign:
		return 0, fmt.Errorf("%w: %s", ha.ErrForeignData, plan.Why)
	default: // role.Wait; this agent never resumes a term or enters maintenance mode
		a.why = plan.Why
	}
	return a.cfg.Timing.Observe, nil
}

// shutdown stops the server and then releases the locks. The order is essential, because another
// node may be promoted as soon as the locks are free.
func (a *Agent) shutdown(ctx context.Context) error {
	bounded, cancel := a.within(ctx, a.cfg.Timing.TTL)
	err := a.stop(bounded, pg.StopFast)
	cancel()
	if err != nil {
		err = a.stop(ctx, pg.StopImmediate)
	}
	if err != nil {
		return fmt.Errorf("could not stop the server, so its locks are left to expire: %w", err)
	}
	if a.office != nil {
		a.endTerm(ctx)
	}
	closing, cancel := a.within(ctx, a.cfg.Timing.Request)
	defer cancel()
	return a.locker.Close(closing)
}

func (a *Agent) stop(ctx context.Context, mode pg.StopMode) error {
	if err := a.cfg.Postgres.Stop(ctx, mode); err != nil {
		return err
	}
	a.writable = false
	return nil
}

// startStandby starts the server as a standby of the upstream server up. If up is the zero value,
// the standby starts without a WAL source.
//
// startStandby sets synchronous_standby_names even though a standby does not use that setting. If
// the server is promoted later, it then acknowledges no commit before the setting for its term is
// in effect.
func (a *Agent) startStandby(ctx context.Context, v observation, up pg.Upstream) error {
	setting := pg.SyncSetting{Method: pg.SyncAny, K: 1, Names: []string{"nobody"}}
	if names := v.records.Quorum.Value.After(a.self()).Setting().Names; len(names) > 0 {
		setting.Names = names
	}
	if a.cfg.Hurry {
		setting = pg.SyncSetting{}
	}
	if err := a.cfg.Postgres.SetSync(ctx, setting); err != nil {
		return err
	}
	ctx, cancel := a.within(ctx, a.cfg.Timing.ElectionTimeout) // a longer recovery continues in the background
	defer cancel()
	if err := a.cfg.Postgres.StartStandby(ctx, up); err != nil {
		return err
	}
	a.writable = false
	return nil
}

// elect runs one step of the election. A voter is disconnected from its WAL source, so it first
// releases the lock quorum/members/<name>, which announces that it is streaming. The node remains
// listed in the quorum record.
func (a *Agent) elect(ctx context.Context, v observation) (time.Duration, error) {
	a.releaseMemberLock(ctx)
	below := a.memory.State().BelowFloor()
	if v.data != role.DataPresent && !below {
		return a.cfg.Timing.Observe, errors.New("cannot vote: this node is a quorum member but has no data")
	}
	if v.stopped() && !below {
		return 0, a.startStandby(ctx, v, pg.Upstream{})
	}
	out, err := a.elector.Step(ctx, v.records)
	switch {
	case errors.Is(err, leadership.ErrRolledBack):
		return 0, errors.Join(err, a.newIncarnation(v, false))
	case out.Office != nil:
		a.startTerm(ctx, out.Office)
		return 0, nil
	case out.Again:
		return 0, err
	}
	a.why = out.Plan.Why
	return short, err
}

// newIncarnation gives the data a new incarnation ID, which is not in the quorum record. It also
// stores the term of the latest election as the node's promised term, so that the node never
// follows an older primary.
func (a *Agent) newIncarnation(v observation, copying bool) error {
	name, err := a.nonce()
	if err != nil {
		return err
	}
	state := v.records.Failover.Value
	if state.ID > 0 {
		if err := a.memory.Pledge(state.ID, state.Nonce); err != nil {
			return err
		}
	}
	return a.memory.Update(func(s *localstate.LocalState) {
		s.SystemID, s.Creating, s.Copying = v.records.Initialize.Value, false, copying
		s.Incarnation, s.Published, s.Floor = name[:8], pg.Position{}, pg.Position{}
	})
}

func (a *Agent) self() quorum.Member { return a.memory.State().Member(a.cfg.Name) }

func (a *Agent) nonce() (string, error) {
	var raw [8]byte
	if _, err := io.ReadFull(a.cfg.Rand, raw[:]); err != nil {
		return "", err
	}
	return hex.EncodeToString(raw[:]), nil
}

// within returns a context with a timeout that is measured by the agent's clock.
func (a *Agent) within(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := a.cfg.Clock.AfterFunc(d, func() { cancel(context.DeadlineExceeded) })
	return ctx, func() {
		timer.Stop()
		cancel(context.Canceled)
	}
}

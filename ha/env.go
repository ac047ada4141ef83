package ha

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"

	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/internal/follow"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/defaults"
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// env holds the dependencies and state that all parts of a node share. The settings change only
// between reconcile steps, and the configuration never changes.
type env struct {
	cfg      NodeConfig
	witness  bool // cfg.Postgres has pg.FeatureWitness
	keys     record.Keys
	locker   *lock.Locker
	elector  *Elector
	memory   *Memory
	doubts   localstate.Doubts
	settings Settings  // currently in effect; see applySettings
	watchdog *watchdog // lets other goroutines detect a hung loop
	unsaved  string    // the last logged error from saving the local state

	wake  chan struct{} // wakes the loop for its next step or for shutdown
	woken atomic.Bool   // an event, not a timer, has signaled wake since the last step began
}

// notify wakes the loop and forces it to read the store again. It never blocks.
func (e *env) notify() {
	e.woken.Store(true)
	e.wakeUp()
}

// wakeUp ends the loop's pause without forcing a read of the store.
func (e *env) wakeUp() { signal(e.wake) }

// signal wakes the receiver of a channel whose capacity is one. It never blocks.
func signal(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

// simulatedClock is implemented by the simulator's clock.
type simulatedClock interface {
	// AwaitTurn blocks until the node's other goroutines are blocked.
	AwaitTurn(what string)
}

// awaitTurn does nothing outside of a simulation. A goroutine calls it after a wakeup if its next
// action depends on how far the node's other goroutines have run. Every order is correct, but a
// seed must always produce the same one.
func (e *env) awaitTurn(what string) {
	if simulated, ok := e.cfg.Clock.(simulatedClock); ok {
		simulated.AwaitTurn(what)
	}
}

// logSaveError logs a failure to save the local state. Consecutive identical errors are logged
// once.
func (e *env) logSaveError(err error) {
	previous := e.unsaved
	e.unsaved = ""
	if err != nil {
		e.unsaved = err.Error()
	}
	if e.unsaved != "" && e.unsaved != previous {
		e.cfg.Logger.Warn("could not save the node's state", "error", err)
	}
}

// request returns a context with the timeout for one request to the store or to another server.
func (e *env) request(ctx context.Context, what string) (context.Context, context.CancelFunc) {
	return timectx.With(ctx, e.cfg.Clock, e.cfg.Timing.Request, what)
}

func (e *env) self() quorum.Member { return e.memory.State().Member(e.cfg.Name) }

// isRecordedIn reports whether this incarnation is one of the recorded nodes, which are the primary
// and the quorum members.
func (e *env) isRecordedIn(recorded quorum.Config) bool { return recorded.InD(e.self()) }

// belowMinRecoveryPoint reports whether the data is being copied, or is a copy that has not reached
// its minimum recovery point. Such data is not known to be consistent.
func belowMinRecoveryPoint(local LocalState) bool { return local.BelowFloor() }

// promisedLaterTerm reports whether the node has voted in or followed a later term than the last
// one that it has saved as the leader.
func promisedLaterTerm(local LocalState) bool { return local.Pledge > local.Office.Term }

// operator returns a client for submitting operator requests, such as a switchover, on behalf of
// this node.
func (e *env) operator() (*admin.Operator, error) {
	return admin.NewOperator(admin.OperatorConfig{
		Store:  e.cfg.Store,
		Keys:   e.keys,
		Timing: e.cfg.Timing,
		Clock:  e.cfg.Clock,
		Wall:   e.cfg.Wall,
		Rand:   e.cfg.Rand,
		Logger: e.cfg.Logger,
	})
}

// upstreamOf returns the connection details of a node's server, based on the node's member record.
func (e *env) upstreamOf(records Records, host string) (pg.Upstream, error) {
	member, ok := records.Member(host)
	if !ok {
		return pg.Upstream{}, fmt.Errorf("%s has not published its address (members/%s)", host, host)
	}
	address, port, err := member.Address()
	if err != nil {
		return pg.Upstream{}, fmt.Errorf("members/%s: %w", host, err)
	}
	return pg.Upstream{
		Host: address, Port: port, Name: e.streamName(), Slot: record.SlotName(e.cfg.Name),
	}, nil
}

// catchUpSource is like upstreamOf for a catch-up during an election. It uses a name that never
// appears in synchronous_standby_names. If someone promoted the source by hand, this node would
// otherwise acknowledge commits that the cluster later discards.
func (e *env) catchUpSource(records Records, host string) (pg.Upstream, error) {
	up, err := e.upstreamOf(records, host)
	up.Name = e.self().String() + follow.Uncounted
	return up, err
}

// streamName returns the application_name for replication.
func (e *env) streamName() string {
	local := e.memory.State()
	name := local.Member(e.cfg.Name).String()
	// A clone that has not reached its minimum recovery point could acknowledge commits that it
	// does not have. It therefore uses a name that never appears in synchronous_standby_names.
	if belowMinRecoveryPoint(local) {
		name += follow.Uncounted
	}
	return name
}

// hold tries to acquire an informational lock unless the node already holds it.
func (e *env) hold(ctx context.Context, lease **lock.Lease, key, value string) {
	if *lease != nil {
		if (*lease).Check() == nil {
			return
		}
		leasing.LeaseOf(*lease).Discard()
	}
	bounded, cancel := e.request(ctx, "acquiring "+key)
	defer cancel()
	taken, err := e.locker.TryAcquire(bounded, key, []byte(value))
	if err != nil {
		e.cfg.Logger.DebugContext(ctx, "could not acquire lock", "key", key, "error", err)
		return
	}
	*lease = taken
}

func (e *env) drop(ctx context.Context, lease **lock.Lease) {
	if *lease != nil {
		e.release(ctx, *lease)
		*lease = nil
	}
}

func (e *env) release(ctx context.Context, lease *lock.Lease) {
	bounded, cancel := e.request(context.WithoutCancel(ctx), "releasing "+lease.Key())
	defer cancel()
	if err := lease.Release(bounded); err != nil {
		e.cfg.Logger.DebugContext(ctx, "could not release lock; it will expire", "key", lease.Key(), "error", err)
	}
}

// acquireRestartLock tries to acquire the `remaster` lock. It returns a nil lease if another node
// holds the lock or the outcome is unknown.
func (e *env) acquireRestartLock(ctx context.Context) (*lock.Lease, error) {
	bounded, cancel := e.request(ctx, "acquiring the remaster lock")
	defer cancel()
	return e.locker.TryAcquire(bounded, e.keys.Remaster(), []byte(e.cfg.Name))
}

func (e *env) rereadRecords(ctx context.Context) (Records, error) {
	bounded, cancel := e.request(ctx, "reading the store")
	defer cancel()
	return ReadRecords(bounded, e.cfg.Store, e.keys)
}

// beginIncarnation starts a new incarnation of this node's data. This is necessary if the data is
// behind a position that the node has published, or is on a timeline that the cluster did not
// start. The diverged argument is that timeline, or 0. The new incarnation is not a recorded
// member, and its promised term is the highest term in the store.
func (e *env) beginIncarnation(ctx context.Context, term followedTerm, diverged pg.Timeline, cause error) error {
	incarnation, err := e.newIncarnation(ctx, cause)
	if err != nil {
		return err
	}
	return e.memory.Update(func(s *LocalState) {
		s.Begin(incarnation, diverged, term.election)
		s.SystemID = cmp.Or(s.SystemID, term.system) // the state may have been lost; foreign data was rejected earlier
	})
}

// newIncarnation generates an ID for a new incarnation and logs the cause.
func (e *env) newIncarnation(ctx context.Context, cause error) (string, error) {
	nonce, err := defaults.Nonce(e.cfg.Rand)
	if err != nil {
		return "", err
	}
	e.cfg.Logger.WarnContext(ctx, "treating the local data as a new incarnation; it will be compared with the primary before use", "cause", cause)
	return e.incarnationFrom(nonce), nil
}

// isSwitchoverTarget reports whether the primary is being stopped for a switchover to this node.
func (e *env) isSwitchoverTarget(records Records) bool {
	return records.SwitchoverState.Value == record.SwitchoverStopping && records.Switchover.Value.Target == e.self()
}

// lastError is the message of the most recent attempt of a repeated operation, or "" if it succeeded.
type lastError string

// note records the result of an attempt. It reports whether the result is a new error, which should
// be logged.
func (e *lastError) note(err error) bool {
	before := *e
	*e = ""
	if err != nil {
		*e = lastError(err.Error())
	}
	return err != nil && *e != before
}

// serverWith returns the controller if it supports a feature, and nil otherwise.
func (e *env) serverWith(feature pg.Feature) pg.Controller {
	if !e.cfg.Postgres.Supports(feature) {
		return nil
	}
	return e.cfg.Postgres
}

package ha

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path"
	"reflect"
	"slices"
	"strconv"
	"time"

	"github.com/pghad/pghad/ha/role"
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/pg"
)

// Errors of an [Instance]. Test for them with [errors.Is].
var (
	// ErrOutOfOrder indicates that a call does not fit the last observation, in which case it had no
	// effect, or that a required call is missing; see [Instance.Lead].
	ErrOutOfOrder = errors.New("call is out of order")
	// ErrRebuildNeeded indicates that the local data cannot follow the primary. See
	// [Instance.Rebuild].
	ErrRebuildNeeded = errors.New("the data must be rewound or re-cloned")
)

// InstanceConfig lists the five pieces of an [Instance], and its address. Those are required.
//
// The pieces must be configured for the same store, keys, server, Memory, name and timing, and must
// not be used by anything else. The Instance takes those values from the Elector, together with
// Clock, Wall, Rand, Logger and Effects.
type InstanceConfig struct {
	Host string // the address at which other nodes and clients reach the server
	Port int
	// SingleNode lets the primary of a cluster that this node creates serve without a replica; see
	// [NodeConfig].
	SingleNode bool
	// TrustedNetwork allows a store without a login or TLS; see [NodeConfig].
	TrustedNetwork bool
	// API enables fast failover, writes during a store outage, and health checks; see [API].
	API API
	// Slots lists permanent replication slots; see Settings.Slots.
	Slots []pg.Slot
	// Events receives the events of the Instance and of all its pieces.
	Events Events

	Postgres    PostgresController
	Locker      *Locker
	Elector     *Elector
	Tracker     *QuorumTracker // its Mode also applies to a cluster that this node creates
	Coordinator *SwitchoverCoordinator
}

// Instance connects the five pieces of one node, for a program that runs its own control loop. The
// program decides whether and when to act. The Instance enforces the rules that protect
// acknowledged commits, with the same code as [Node].
//
// Each iteration of the loop makes three calls: [Instance.Observe], the method for the role that it
// returns, and [Instance.Wait].
//
//	role.Bootstrap  CreateCluster  The cluster does not exist.
//	role.Elect      Vote           The cluster has no leader, and this node has a vote.
//	role.Lead       Lead           This node is the leader.
//	role.Follow     Follow         Another node is the leader. Rebuild may have to follow.
//	role.Wait       (none)         The caller has nothing to do.
//
// Each method does part of the work, so a role usually takes several iterations. A method that does
// not fit the last observation, or is called twice for it, returns [ErrOutOfOrder]. After any other
// error, continue with Wait: the next iteration retries, and the Instance logs errors that persist.
//
// The loop must keep running. If it stops for TTL + ElectionTimeout + Observe + Request (23 s by
// default), the Instance lets its locks expire, and stops its server if that is the primary. A long
// operation of the Instance or of a piece, such as a clone, does not count toward that limit.
//
// Unlike a Node, an Instance takes its settings only from its pieces, and cannot be a witness or part
// of a standby cluster.
//
// Only [Instance.Status] is safe for concurrent use.
type Instance struct {
	node    *Node
	tracker *QuorumTracker

	stop       func()                               // stops the goroutines; nil until the first observation
	background context.Context                      // canceled by stop
	step       *instanceStep                        // from Observe until Wait
	serve      func(context.Context, Primary) error // set during Lead
	neglect    neglect
	foreign    error // wraps ErrForeignData once the data is known to belong to another cluster
	closed     bool
}

// instanceStep is one iteration of the caller's loop.
type instanceStep struct {
	step

	due     role.Action  // the role whose method may be called; role.Wait once it has been
	rebuild *copyCommand // what Rebuild may execute, or nil
	pause   time.Duration
}

// NewInstance validates cfg and returns an Instance. The caller must call [Instance.Close], which
// also closes the Locker, the Tracker and the Coordinator.
func NewInstance(cfg InstanceConfig) (*Instance, error) {
	node, err := cfg.newNode()
	if err != nil {
		return nil, fmt.Errorf("instance: %w", err)
	}
	i := &Instance{node: node, tracker: cfg.Tracker}
	node.follower.postponeCopy = i.postponeRebuild
	node.follower.preservedRemedy = "stop the agent, move its data directory and its state away, and start it again"
	i.connectTracker()
	node.subscribe(cfg.Events)
	cfg.Elector.connected = true
	cfg.Tracker.connected = true
	cfg.Coordinator.connected = true
	if err := node.attachAPI(); err != nil {
		return nil, fmt.Errorf("instance: %w", err)
	}
	return i, nil
}

func (cfg InstanceConfig) newNode() (*Node, error) {
	if err := cfg.checkPieces(); err != nil {
		return nil, err
	}
	shared := cfg.Elector.cfg
	timing := shared.Timing
	if cfg.API == nil {
		timing.Silence = -1 // Fast failover needs heartbeats between the nodes.
	}
	nodeConfig, err := NodeConfig{
		Cluster:    path.Base(shared.Keys.Prefix()),
		Name:       shared.Name,
		Store:      shared.Store,
		Postgres:   cfg.Postgres,
		API:        cfg.API,
		Slots:      cfg.Slots,
		Host:       cfg.Host,
		Port:       cfg.Port,
		Place:      net.JoinHostPort(cfg.Host, strconv.Itoa(cfg.Port)),
		Timing:     timing,
		Mode:       cfg.Tracker.cfg.Mode,
		Bootstrap:  true, // The caller decides by calling CreateCluster or not.
		SingleNode: cfg.SingleNode,
		Clock:      shared.Clock,
		Wall:       shared.Wall,
		Rand:       shared.Rand,
		Logger:     shared.Logger,
		Effects:    shared.Effects,

		TrustedNetwork: cfg.TrustedNetwork,
	}.withDefaults(shared.Keys)
	if err != nil {
		return nil, err
	}
	return assemble(nodeConfig, cfg.Elector, cfg.Coordinator)
}

// checkPieces verifies that all pieces are present and belong to the same node.
func (cfg InstanceConfig) checkPieces() error {
	switch {
	case cfg.Postgres == nil, cfg.Locker == nil, cfg.Elector == nil, cfg.Tracker == nil, cfg.Coordinator == nil:
		return errors.New("all five pieces are required: Postgres, Locker, Elector, Tracker and Coordinator")
	case cfg.Postgres.Supports(pg.FeatureWitness):
		return errors.New("a witness cannot run as an Instance; use NewNode")
	}
	elector := cfg.Elector.cfg
	tracker := cfg.Tracker.cfg
	coordinator := cfg.Coordinator.cfg
	switch {
	case cfg.Elector.connected, cfg.Tracker.connected, cfg.Coordinator.connected:
		return errors.New("a piece already belongs to another Instance; create new pieces")
	case coordinator.Tracker != nil && coordinator.Tracker != cfg.Tracker:
		return errors.New("the Coordinator was created for another QuorumTracker")
	case elector.Locker != cfg.Locker:
		return errors.New("the Elector was created for another Locker")
	// Each Memory caches the state, so a second one would overwrite the promised term of the first.
	case coordinator.Memory != elector.Memory:
		return errors.New("the Elector and the Coordinator must share one Memory")
	case tracker.Keys != elector.Keys || coordinator.Keys != elector.Keys:
		return fmt.Errorf("the pieces have different Keys: %s (Elector), %s (Tracker) and %s (Coordinator)",
			elector.Keys.Prefix(), tracker.Keys.Prefix(), coordinator.Keys.Prefix())
	case tracker.Self.Node != elector.Name || coordinator.Name != elector.Name:
		return fmt.Errorf("the pieces have different node names: %q (Elector), %q (Tracker) and %q (Coordinator)",
			elector.Name, tracker.Self.Node, coordinator.Name)
	}
	return cfg.checkTiming()
}

// checkTiming verifies that the pieces agree with the Elector's Timing. The limits that Timing.Validate
// enforces between the lease and the other timeouts would not hold otherwise.
func (cfg InstanceConfig) checkTiming() error {
	want := cfg.Elector.cfg.Timing
	want.Silence, want.Hang = 0, 0 // Only the Instance uses them.

	lease := leasing.LockerOf(cfg.Locker).Timing()
	locker := want
	locker.TTL = lease.TTL
	locker.RenewEvery = lease.RenewEvery
	locker.Margin = lease.Margin
	locker.Request = lease.Request
	locker.MaxDrift = lease.MaxDrift

	tracker := want
	tracker.RemovalDelay = cfg.Tracker.cfg.RemovalDelay
	tracker.Request = cfg.Tracker.cfg.Request

	coordinator := cfg.Coordinator.cfg.Timing
	coordinator.Silence, coordinator.Hang = 0, 0

	return errors.Join(
		compareTiming("Locker", locker, want),
		compareTiming("Tracker", tracker, want),
		compareTiming("Coordinator", coordinator, want),
	)
}

// compareTiming returns an error that names the first field in which a piece differs from the Elector.
func compareTiming(name string, timing, ofElector Timing) error {
	got, want := reflect.ValueOf(timing), reflect.ValueOf(ofElector)
	for i := range got.NumField() {
		if !got.Field(i).Equal(want.Field(i)) {
			return fmt.Errorf("the pieces have different timing: %s is %v in the %s, but %v in the Elector; configure all of them from one Timing",
				got.Type().Field(i).Name, got.Field(i), name, want.Field(i))
		}
	}
	return nil
}

// Observe starts an iteration. It reads the server's status and then the cluster's records,
// publishes the node's state, and returns the node's role, which is one of the five that [Instance]
// lists. [Instance.Status] has the details.
//
// Observe itself does whatever is not a matter of policy, and then returns role.Wait. For example,
// it stops a primary that has no write lease, resumes the term of a previous process, starts a
// standby for reads while the store is unavailable, and restarts the server at an operator's request.
func (i *Instance) Observe(ctx context.Context) (role.Action, error) {
	if err := i.checkUsable("Observe"); err != nil {
		return role.Wait, err
	}
	n := i.node
	if i.stop == nil {
		i.start(ctx)
	}
	i.skipAction(ctx)
	n.awaitTurn("reconcile step")
	i.readSettings()
	i.step = &instanceStep{step: n.beginStep(ctx), due: role.Wait}
	plan := &i.step.plan
	if plan.Action != role.Lead {
		i.neglect = neglect{}
	}
	if plan.Action == role.Bootstrap {
		plan.Why = "the cluster does not exist yet"
	}
	if outdated, err := n.prepareAction(ctx, &i.step.step); outdated {
		return role.Wait, i.endAction(ctx, outcome{}, err)
	}
	if !isCallersRole(plan.Action) {
		return role.Wait, i.perform(ctx)
	}
	i.step.due = plan.Action
	i.announce(ctx)
	return plan.Action, nil
}

func isCallersRole(action role.Action) bool {
	return slices.Contains([]role.Action{role.Bootstrap, role.Elect, role.Lead, role.Follow}, action)
}

// CreateCluster creates the cluster, with this node as its primary. It first initializes the data
// directory, and in a later iteration writes the cluster's records.
//
// Call it on one node only, and only if you intend to create a cluster: an empty store may also be
// the wrong store. If several nodes call it, one succeeds and the others become its replicas. A
// node that has data, or has ever belonged to a cluster, never gets role.Bootstrap.
//
// The first primary admits clients once a replica has its data, unless SingleNode is set.
func (i *Instance) CreateCluster(ctx context.Context) error {
	if err := i.beginAction("CreateCluster", role.Bootstrap); err != nil {
		return err
	}
	return i.perform(ctx)
}

// Vote runs one step of the [Elector], after starting the server as an isolated standby if
// necessary. If this node wins, Vote starts its term, and the next role is role.Lead.
func (i *Instance) Vote(ctx context.Context) error {
	if err := i.beginAction("Vote", role.Elect); err != nil {
		return err
	}
	return i.perform(ctx)
}

// Follow makes the server stream from the leader, and offers it as a quorum member. A node without
// data is cloned first, which blocks the call.
//
// Follow never discards data. It returns [ErrRebuildNeeded] if the data cannot follow the leader,
// as is usual for a primary that has failed, and the cluster can safely do without it.
//
// Data that may hold acknowledged commits that the leader lacks is preserved: Follow leaves it
// alone, and NodeStatus.Diverged is true. To discard it, stop the program, move the data directory
// and the state of the [Disk] away, and start the program again.
func (i *Instance) Follow(ctx context.Context) error {
	if err := i.beginAction("Follow", role.Follow); err != nil {
		return err
	}
	return i.perform(ctx)
}

// Rebuild rewinds the local data, or re-clones it if that is not possible, and blocks until that
// has finished. It is allowed only after [Instance.Follow] has returned [ErrRebuildNeeded] in the
// same iteration. Rebuild reads the records again, and refuses if the cluster needs the data by
// now.
func (i *Instance) Rebuild(ctx context.Context) error {
	if err := i.checkUsable("Rebuild"); err != nil {
		return err
	}
	if i.step == nil || i.step.rebuild == nil {
		return fmt.Errorf("%w: Rebuild requires that Follow has just returned ErrRebuildNeeded", ErrOutOfOrder)
	}
	command := *i.step.rebuild
	i.step.rebuild = nil
	return i.endAction(ctx, outcome{why: command.why}, i.node.follower.copyData(ctx, command))
}

func (i *Instance) postponeRebuild(command copyCommand) error {
	i.step.rebuild = &command
	return fmt.Errorf("%w: %s", ErrRebuildNeeded, command.why)
}

// Wait ends an iteration. It blocks until the next one is due, which is at once if work remains or
// something has changed, and after Timing.Observe at the latest.
//
// Wait returns an error only if the loop must end: the cause of ctx, [ErrForeignData], [ErrClosed],
// or [ErrOutOfOrder] if Observe has not been called since the last Wait.
func (i *Instance) Wait(ctx context.Context) error {
	if err := i.checkUsable("Wait"); err != nil {
		return err
	}
	if i.step == nil {
		return fmt.Errorf("%w: call Observe before Wait", ErrOutOfOrder)
	}
	i.skipAction(ctx)
	pause := i.step.pause
	i.step = nil
	defer context.AfterFunc(ctx, i.node.notify)()
	i.node.sleep(pause)
	return context.Cause(ctx)
}

// Status returns the node's state as of the last observation. It does not block, and is safe for
// concurrent use, for example in a health check.
func (i *Instance) Status() NodeStatus { return i.node.Status() }

// Close stops the server, and only then releases the locks, because another node may be promoted as
// soon as they are free. If the server cannot be stopped, the locks are left to expire. The server
// is left alone in maintenance mode, before the first Observe, and after [ErrForeignData]. Close
// ignores the cancellation of ctx, and does not close the store or the PostgresController.
func (i *Instance) Close(ctx context.Context) error {
	if i.serve != nil {
		return errInsideLead("Close")
	}
	if i.closed {
		return nil
	}
	i.closed = true
	n := i.node
	ctx = context.WithoutCancel(ctx)
	defer n.closeRequests()
	observed := i.stop != nil
	if observed {
		defer i.stop()
	}
	if !observed || i.foreign != nil {
		return n.closeLocker(ctx)
	}
	if err := n.shutdown(ctx, ExitStop); err != nil {
		return errors.Join(err, n.abandonLocks(ctx))
	}
	return nil
}

// start starts the node's goroutines. They outlast ctx, which may belong to a single call.
func (i *Instance) start(ctx context.Context) {
	background, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stopWatches := i.node.start(background)
	i.background = background
	i.stop = func() {
		cancel()
		stopWatches()
	}
}

// readSettings takes the node's settings from the pieces, which the caller may have reconfigured.
func (i *Instance) readSettings() {
	elector := i.node.elector.cfg
	tracker := i.tracker.cfg
	settings := &i.node.settings
	settings.Priority = elector.Priority
	settings.NoFailover = elector.NoFailover
	settings.MaxLag = elector.MaxLag
	settings.MinFailoverInterval = elector.MinInterval
	settings.Mode = tracker.Mode
	settings.Relaxed = tracker.Relaxed
}

// announce updates the status before the caller acts. While the role stays the same, so does the
// reason for waiting, until the action has a new one.
func (i *Instance) announce(ctx context.Context) {
	n := i.node
	why := ""
	if i.step.plan.Action == n.plan.Action {
		why = n.status.Why
	} else {
		n.pause = 0 // The backoff of the previous role no longer applies.
	}
	n.announce(ctx, i.step.plan, i.step.seen, why)
}

// checkUsable returns an error if the loop must end, or if Lead is calling back.
func (i *Instance) checkUsable(method string) error {
	switch {
	case i.closed:
		return fmt.Errorf("instance: %w", ErrClosed)
	case leasing.LockerOf(i.node.locker).Closed():
		return fmt.Errorf("instance: %w: the Locker was closed before the Instance", ErrClosed)
	case i.serve != nil:
		return errInsideLead(method)
	}
	return i.foreign
}

// beginAction permits one call of a method for the given role per observation. An action changes
// the server or the records, so a second one would be based on outdated facts.
func (i *Instance) beginAction(method string, required role.Action) error {
	if err := i.checkUsable(method); err != nil {
		return err
	}
	switch {
	case i.step == nil:
		return fmt.Errorf("%w: call Observe before %s", ErrOutOfOrder, method)
	case i.step.plan.Action != required:
		return fmt.Errorf("%w: %s requires the role %q, but %s", ErrOutOfOrder, method, required, i.step.plan.Why)
	case i.step.due != required:
		return fmt.Errorf("%w: the last observation is outdated; call Observe again before %s", ErrOutOfOrder, method)
	}
	i.step.due = role.Wait
	return nil
}

// perform executes the plan of the current step, as a Node would.
func (i *Instance) perform(ctx context.Context) error {
	out, err := i.node.perform(ctx, i.step.step)
	return i.endAction(ctx, out, err)
}

// endAction reports the outcome of an action, and returns its error.
func (i *Instance) endAction(ctx context.Context, out outcome, err error) error {
	i.node.startFitnessCheck(i.background, i.step.seen)
	i.step.pause, i.foreign = i.node.endStep(ctx, i.step.step, out, err)
	return err
}

// skipAction ends a step in which the caller has chosen not to act.
func (i *Instance) skipAction(ctx context.Context) {
	if i.step == nil || i.step.due == role.Wait {
		return
	}
	i.step.due = role.Wait
	var err error
	if i.step.plan.Action == role.Lead {
		err = i.skipLead(ctx)
	} else {
		// A coordinator that does not run its Elector would keep the others from finishing the election.
		err = i.node.follower.leaveElection(ctx)
	}
	_ = i.endAction(ctx, i.node.later(), err) // Status reports the error.
}

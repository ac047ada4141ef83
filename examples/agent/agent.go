// Package agent is the small reference daemon. It builds a high availability agent from the five
// pieces of package ha, and runs them in a control loop of its own. docs/library.md explains it
// step by step.
//
// This package contains the loop and the policy, and no safety rule: those are in [ha.Instance]. It
// imports no store or controller, so the same code runs on real servers (run/main.go) and in the
// simulator (agent_test.go).
package agent

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/role"
)

// Config configures an [Agent]. Cluster, Name, Host, Port, Store, Postgres and Disk are required.
type Config struct {
	Cluster string
	Name    string // of this node
	Host    string // the address at which other nodes reach the server
	Port    int
	Create  bool        // allows this node to create the cluster
	Mode    quorum.Mode // default: quorum
	Timing  ha.Timing
	// SingleNode lets a new cluster serve without a replica.
	SingleNode bool
	// TrustedNetwork allows creating the cluster in a store without a login or TLS.
	TrustedNetwork bool

	Store    dcs.Store
	Postgres ha.PostgresController
	Disk     ha.Disk // for the node's durable state
	API      ha.API  // for fast failover, writes during a store outage, and health checks
	Logger   *slog.Logger

	// The simulator sets these fields.
	Clock   clock.Clock
	Wall    func() time.Time
	Rand    io.Reader
	Effects ha.Effects
}

// Agent manages one node of a cluster.
type Agent struct {
	cfg         Config
	locker      *ha.Locker
	tracker     *ha.QuorumTracker
	coordinator *ha.SwitchoverCoordinator
	instance    *ha.Instance
}

// New loads the node's state, creates the pieces and connects them.
func New(cfg Config) (*Agent, error) {
	keys, err := record.NewKeys("service", cfg.Cluster)
	if err != nil {
		return nil, err
	}
	memory, err := ha.OpenMemory(cfg.Disk)
	if err != nil {
		return nil, err
	}
	timing := cfg.Timing.Defaults()

	locker, err := ha.NewLocker(ha.LockerConfig{
		Store:      cfg.Store,
		TTL:        timing.TTL,
		RenewEvery: timing.RenewEvery,
		Margin:     timing.Margin,
		Request:    timing.Request,
		MaxDrift:   timing.MaxDrift,
		Clock:      cfg.Clock,
		Wall:       cfg.Wall,
		Logger:     cfg.Logger,
	})
	if err != nil {
		return nil, err
	}
	elector, err := ha.NewElector(ha.ElectorConfig{
		Store:    cfg.Store,
		Locker:   locker,
		Keys:     keys,
		Postgres: cfg.Postgres,
		Memory:   memory,
		Name:     cfg.Name,
		Timing:   timing,
		Clock:    cfg.Clock,
		Wall:     cfg.Wall,
		Rand:     cfg.Rand,
		Logger:   cfg.Logger,
		Effects:  cfg.Effects,
	})
	if err != nil {
		return nil, err
	}
	tracker, err := ha.NewQuorumTracker(ha.QuorumTrackerConfig{
		Store:        cfg.Store,
		Keys:         keys,
		Postgres:     cfg.Postgres,
		Self:         memory.State().Member(cfg.Name),
		Mode:         cfg.Mode,
		RemovalDelay: timing.RemovalDelay,
		Request:      timing.Request,
		Clock:        cfg.Clock,
		Rand:         cfg.Rand,
		Logger:       cfg.Logger,
	})
	if err != nil {
		return nil, err
	}
	coordinator, err := ha.NewSwitchoverCoordinator(ha.SwitchoverConfig{
		Store:    cfg.Store,
		Keys:     keys,
		Postgres: cfg.Postgres,
		Memory:   memory,
		Name:     cfg.Name,
		Timing:   timing,
		Clock:    cfg.Clock,
		Wall:     cfg.Wall,
		Rand:     cfg.Rand,
		Logger:   cfg.Logger,
		Effects:  cfg.Effects,
	})
	if err != nil {
		return nil, err
	}

	instance, err := ha.NewInstance(ha.InstanceConfig{
		Host:        cfg.Host,
		Port:        cfg.Port,
		Postgres:    cfg.Postgres,
		Locker:      locker,
		Elector:     elector,
		Tracker:     tracker,
		Coordinator: coordinator,
		API:         cfg.API,

		SingleNode:     cfg.SingleNode,
		TrustedNetwork: cfg.TrustedNetwork,
	})
	if err != nil {
		return nil, err
	}
	return &Agent{cfg: cfg, locker: locker, tracker: tracker, coordinator: coordinator, instance: instance}, nil
}

// Run manages the node until ctx is canceled, and then stops the server and releases the locks.
func (a *Agent) Run(ctx context.Context) error {
	var err error
	for err == nil {
		_ = a.step(ctx) // The next step retries. The instance logs the error, and its status shows it.
		err = a.instance.Wait(ctx)
	}
	if ctx.Err() != nil {
		err = nil // This is the normal way to stop the agent.
	}
	return errors.Join(err, a.instance.Close(ctx))
}

// step observes the server and the cluster, and acts in the node's role.
func (a *Agent) step(ctx context.Context) error {
	action, err := a.instance.Observe(ctx)
	if err != nil {
		return err
	}
	switch action {
	case role.Bootstrap:
		return a.create(ctx)
	case role.Elect:
		return a.instance.Vote(ctx) // This runs the Elector.
	case role.Lead:
		return a.instance.Lead(ctx, a.serve)
	case role.Follow:
		return a.follow(ctx)
	default:
		return nil
	}
}

// create creates the cluster only on request, because an empty store may also be the wrong store.
func (a *Agent) create(ctx context.Context) error {
	if !a.cfg.Create {
		return nil
	}
	return a.instance.CreateCluster(ctx)
}

// serve runs on a healthy primary. It advances a requested switchover, and keeps the quorum up to
// date.
func (a *Agent) serve(ctx context.Context, primary ha.Primary) error {
	outcome, err := a.coordinator.Step(ctx, primary.Switchover)
	if err != nil || outcome.Again {
		return err // The records or the server have changed, so the tracker waits for the next step.
	}
	_, err = a.tracker.Step(ctx, primary.Lock, primary.Quorum)
	return err
}

// follow replicates from the leader. Data that has diverged is rebuilt automatically, but only on
// one node at a time, to limit the load on the primary.
func (a *Agent) follow(ctx context.Context) error {
	err := a.instance.Follow(ctx)
	if !errors.Is(err, ha.ErrRebuildNeeded) {
		return err
	}
	rebuild := func(ctx context.Context, _ *ha.Lease) error { return a.instance.Rebuild(ctx) }
	return a.locker.TryHold(ctx, "/rebuilds/"+a.cfg.Cluster, []byte(a.cfg.Name), rebuild)
}

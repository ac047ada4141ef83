package ha

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/internal/reach"
	"github.com/pghad/pghad/ha/internal/writelease"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/defaults"
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/internal/peer"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// NewNode validates cfg, loads the local state, and returns a node that is ready to run.
func NewNode(cfg NodeConfig) (*Node, error) {
	n, err := newNode(cfg)
	if err != nil {
		return nil, fmt.Errorf("node: %w", err)
	}
	return n, nil
}

func newNode(cfg NodeConfig) (*Node, error) {
	if cfg.Store == nil || cfg.Postgres == nil || cfg.Disk == nil {
		return nil, errors.New("Store, Postgres and Disk are required") //nolint:staticcheck // these are names of fields
	}
	keys, err := record.NewKeys(cmp.Or(cfg.Namespace, "service"), cfg.Cluster)
	if err != nil {
		return nil, err
	}
	cfg, err = cfg.withDefaults(keys)
	if err != nil {
		return nil, err
	}
	memory, err := OpenMemory(cfg.Disk)
	if err != nil {
		return nil, err
	}
	locker, err := NewLocker(LockerConfig{
		Store:      cfg.Store,
		TTL:        cfg.Timing.TTL,
		RenewEvery: cfg.Timing.RenewEvery,
		Margin:     cfg.Timing.Margin,
		Request:    cfg.Timing.Request,
		MaxDrift:   cfg.Timing.MaxDrift,
		Clock:      cfg.Clock,
		Wall:       cfg.Wall,
		Logger:     cfg.Logger,
	})
	if err != nil {
		return nil, err
	}
	elector, err := NewElector(ElectorConfig{
		Store:       cfg.Store,
		Locker:      locker,
		Keys:        keys,
		Postgres:    cfg.Postgres,
		Memory:      memory,
		Name:        cfg.Name,
		Priority:    cfg.Priority,
		NoFailover:  cfg.NoFailover,
		MaxLag:      cfg.MaxLag,
		MinInterval: cfg.MinFailoverInterval,
		Refuse:      cfg.Policy.Failover,
		Timing:      cfg.Timing,
		Clock:       cfg.Clock,
		Wall:        cfg.Wall,
		Rand:        cfg.Rand,
		Logger:      cfg.Logger,
		Events:      cfg.Events,
		Effects:     cfg.Effects,
	})
	if err != nil {
		return nil, err
	}
	coordinator, err := NewSwitchoverCoordinator(SwitchoverConfig{
		Store:    cfg.Store,
		Keys:     keys,
		Postgres: cfg.Postgres,
		Memory:   memory,
		Name:     cfg.Name,
		Timing:   cfg.Timing,
		Clock:    cfg.Clock,
		Wall:     cfg.Wall,
		Rand:     cfg.Rand,
		Logger:   cfg.Logger,
		Events:   cfg.Events,
		Effects:  cfg.Effects,
	})
	if err != nil {
		return nil, err
	}
	n, err := assemble(cfg, elector, coordinator)
	if err != nil {
		return nil, err
	}
	return n, n.attachAPI()
}

// withDefaults validates the optional fields and the address, and returns cfg with its defaults.
func (cfg NodeConfig) withDefaults(keys record.Keys) (NodeConfig, error) {
	cfg.Mode = cmp.Or(cfg.Mode, quorum.ModeQuorum)
	cfg.Exit = cmp.Or(cfg.Exit, ExitHandOver)
	if cfg.Reader == nil {
		cfg.Reader = stored.NewReader(keys)
	}
	cfg.Timing = cfg.Timing.Defaults()
	cfg.Clock, cfg.Wall, cfg.Rand, cfg.Logger = defaults.Defaults(cfg.Clock, cfg.Wall, cfg.Rand, cfg.Logger)
	switch {
	case cfg.Host == "" || cfg.Port < 1 || cfg.Port > 65535:
		return cfg, fmt.Errorf("invalid address %q:%d: specify a host and port at which other nodes can reach the server", cfg.Host, cfg.Port)
	case !cfg.Exit.valid():
		return cfg, fmt.Errorf("invalid exit mode %q: must be %q, %q or %q", cfg.Exit, ExitHandOver, ExitStop, ExitKeep)
	case !cfg.Mode.Valid():
		return cfg, fmt.Errorf("invalid mode %q: must be %q, %q or %q", cfg.Mode, quorum.ModeQuorum, quorum.ModeSync, quorum.ModeAsync)
	case cfg.Reader.Keys() != keys:
		return cfg, fmt.Errorf("the Reader uses the key prefix %s, but the node uses %s", cfg.Reader.Keys().Prefix(), keys.Prefix())
	}
	return cfg, errors.Join(cfg.Tags.Check(cfg.Name), checkZone(cfg.Zone), checkSlots(cfg.Slots))
}

// assemble builds a node around its pieces. The node shares the elector's Locker, Memory and Keys.
func assemble(cfg NodeConfig, elector *Elector, coordinator *SwitchoverCoordinator) (*Node, error) {
	shared := elector.cfg
	e := &env{
		cfg:      cfg,
		witness:  cfg.Postgres.Supports(pg.FeatureWitness),
		keys:     shared.Keys,
		locker:   shared.Locker,
		elector:  elector,
		memory:   shared.Memory,
		settings: cfg.settings(),
		watchdog: newWatchdog(cfg.Clock, cfg.Timing),
		wake:     make(chan struct{}, 1),
	}
	if err := e.checkKind(); err != nil {
		return nil, err
	}
	e.cfg.Effects = e.watchdog.wrap(cfg.Effects)
	// Without the names, a watcher would take a starting agent for a missing one, and assume that its
	// running server accepts clients.
	n := &Node{env: e, wanted: e.settings, status: NodeStatus{Name: cfg.Name, Cluster: cfg.Cluster}}
	if err := dcs.Exposure(cfg.Store); err != nil && !cfg.TrustedNetwork {
		n.exposure = fmt.Errorf("%w; protect the store, or set TrustedNetwork", err)
	}
	n.createParts(coordinator)
	n.connectPieces()
	return n, nil
}

// connectPieces gives the pieces what only the node knows.
func (n *Node) connectPieces() {
	leasing.LockerOf(n.locker).RequireHealth(n.mayRenewLocks)

	n.elector.node = nodeFacts{
		upstream: n.catchUpSource,
		promised: n.promises.promiser.Bound,
		delayed:  func() bool { return n.server.delayed },
		failed:   func() int { return len(n.follower.unopened) },
	}
	n.elector.cfg.Effects = n.watchdog.wrap(n.elector.cfg.Effects)

	coordinator := n.leader.coordinator
	coordinator.onShutdown = n.superviseYield
	coordinator.cfg.Effects = n.watchdog.wrap(coordinator.cfg.Effects)
}

// mayRenewLocks returns an error if the node must let its locks expire, so that another node can
// take over. It is called from the Locker's goroutine.
func (n *Node) mayRenewLocks() error {
	if n.server.stuck.Load() {
		return errors.New("PostgreSQL cannot serve clients and could not be stopped")
	}
	if n.leader.mayNotRenew.Load() {
		return errors.New("commits are stalled and the store cannot be read")
	}
	return n.watchdog.check()
}

// createParts creates the parts of the node.
func (n *Node) createParts(coordinator *SwitchoverCoordinator) {
	e := n.env
	cfg := n.cfg
	n.server = &server{env: e, writable: true, promoting: true, agentStart: e.cfg.Clock.Now(), supervise: n.superviseStep}
	promiser := writelease.NewPromiser(cfg.Clock, cfg.Timing.TTL, cfg.Timing.Promise(), e.notify)
	// A primary may still rely on a promise not to vote that this node gave before it restarted.
	// Voting before that promise expires could elect another node while that primary accepts
	// writes.
	if longest := e.memory.State().Promising; longest > 0 {
		promiser.Bind(longest)
	}
	n.observer = &observer{env: e}
	n.consumers = &consumerManager{env: e}
	slots := &slotManager{env: e, consumers: n.consumers}
	source := &sourceCluster{env: e}
	prober, _ := cfg.API.(peer.Prober)
	n.access = &reach.Access{Keeper: e.serverWith(pg.FeatureAccess), Timing: cfg.Timing, Clock: cfg.Clock, Logger: cfg.Logger}
	n.peers = &reach.Peers{
		Prober: prober,
		Prefix: e.keys.Prefix(),
		Others: n.observer.otherNodes,
		Timing: cfg.Timing,
		Clock:  cfg.Clock,
		Logger: cfg.Logger,
	}
	n.duplicate = &duplicateDetector{env: e}
	n.publisher = &publisher{env: e, observer: n.observer, view: n.publishView}
	n.leader = &leader{
		env:         e,
		server:      n.server,
		observer:    n.observer,
		publisher:   n.publisher,
		slots:       slots,
		source:      source,
		access:      n.access,
		guard:       &guardDeadline{env: e},
		coordinator: coordinator,
	}
	n.leader.runPieces = n.leader.stepPieces
	n.follower = &follower{
		env:         e,
		server:      n.server,
		publisher:   n.publisher,
		slots:       slots,
		access:      n.access,
		duplicate:   n.duplicate,
		source:      source,
		promiseLeft: promiser.Bound,
		reportCopy:  n.reportCopy,
		drain:       n.drainServer,

		preservedRemedy: "run pghad reinit " + cfg.Name,
	}
	n.standby = &standbyCluster{env: e, follower: n.follower, publisher: n.publisher, source: source}
	n.promises = &promises{env: e, promiser: promiser, detector: &reach.Primary{
		Pinger:    e.serverWith(pg.FeatureProbe),
		Bound:     promiser.Bound,
		OnChange:  e.notify,
		Promised:  make(chan struct{}, 1),
		Timing:    cfg.Timing,
		Clock:     cfg.Clock,
		AwaitTurn: e.awaitTurn,
	}}
	n.follower.detector = n.promises.detector
	n.promises.comparison = &comparison{env: e, asked: make(chan struct{}, 1)}
	n.promises.transfer = &reach.Transfer{
		Tester:    e.serverWith(pg.FeatureProbe),
		OnChange:  e.notify,
		Starved:   make(chan struct{}, 1),
		Timing:    cfg.Timing,
		Clock:     cfg.Clock,
		AwaitTurn: e.awaitTurn,
	}
}

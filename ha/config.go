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
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// NodeConfig configures a [Node]. Cluster, Name, Store, Postgres, Disk, Host and Port are required.
// Typically Store comes from dcs/etcd or one of its sibling packages, Postgres from pg/pgctl, Disk
// from FileDisk, and API from ha/api. The node is a witness if Postgres has pg.FeatureWitness, as
// pgctl.Witness does.
type NodeConfig struct {
	Namespace string // default "service"
	Cluster   string
	Name      string // unique in the cluster

	Store    dcs.Store
	Postgres PostgresController
	Disk     Disk // stores the node's durable state outside the data directory
	// API enables fast failover, writes during a store outage, and health checks; see [API].
	API API

	Host string // the address at which other nodes and clients reach the server
	Port int
	// Place identifies the host and directory of Disk, for example "db1:/var/lib/pghad". It is
	// published, and distinguishes two agents with the same name that have no saved state yet.
	Place string

	Timing Timing
	// Mode is the replication mode if this node creates the cluster: quorum (the default), sync or
	// async. Afterward the recorded mode applies; see [Settings].
	Mode quorum.Mode
	// MaxLag limits the data loss of a failover in async mode. See ElectorConfig.MaxLag.
	MaxLag uint64
	// MinFailoverInterval is the minimum time between failovers. See ElectorConfig.MinInterval.
	MinFailoverInterval time.Duration
	// Relaxed lets the primary commit without any standby when no quorum member is left. By
	// default, commits wait in that case.
	Relaxed   bool
	Bootstrap bool // allows this node to create the cluster; must be set explicitly
	// SingleNode makes Bootstrap create a cluster whose primary serves alone until a replica joins. By
	// default, a new cluster admits clients only once a replica has its data.
	SingleNode bool
	// TrustedNetwork lets Bootstrap create a cluster in a store without a login or TLS; see
	// [dcs.Exposure]. Without it, an existing cluster runs on such a store with a warning.
	TrustedNetwork bool
	// Existing makes Bootstrap create the cluster from the existing data directory instead of an
	// empty one. The data must be that of a cleanly shut down primary. Postgres.Init is called to
	// adopt it, possibly more than once. Until a replica joins, commits wait for the standbys in
	// pg.OnDisk.FormerSync, as they did before.
	Existing bool
	// Standby makes Bootstrap create a standby cluster, which replicates from Settings.Source until
	// an operator promotes it.
	Standby bool
	// Exit specifies what happens to the server when Run's context is canceled. The default is
	// ExitHandOver. In maintenance mode, the server is always left running.
	Exit Exit
	// DrainTimeout is the time that each open transaction has to finish before a planned stop of the
	// server: a switchover, a restart, a requested re-clone, a demotion or an exit. NodeStatus.Leaving
	// is true during the wait, which is limited to Timing.ElectionTimeout. Zero selects 3 s, and a
	// negative value disables the drain.
	DrainTimeout time.Duration
	// AfterDrain, if set, is called when a leader exits, between the drain and the shutdown of its
	// server. The term is still active, and the context is canceled when it ends. The function must
	// limit its own duration, because the node keeps its locks meanwhile.
	AfterDrain func(context.Context)
	// StoreHosts returns the nodes whose agents also run the servers of the store, which is available
	// while a majority of them is running. A primary uses it to shut down cleanly before the exit of
	// another node would end its write lease. It is nil for an external store, and must not block.
	StoreHosts func() []string

	Priority   int
	NoFailover bool
	NoSync     bool // commits never wait for this node
	Tags       record.Tags
	Zone       string    // see Settings.Zone
	Slots      []pg.Slot // permanent replication slots; see Settings.Slots
	Version    string    // the program's version, published in members/<host>
	// Warnings optionally returns additional warnings to publish in the node's record, such as a
	// certificate that is about to expire. Each warning is one sentence, and may have a code. The
	// function is called often and must not block.
	Warnings func() []pg.Warning
	// Warmth optionally returns how much of the primary's cache this replica holds, in percent.
	// It is called often and must not block.
	Warmth func() *int
	// Policy can veto actions that the node would take automatically.
	Policy Policy

	Clock   clock.Clock
	Wall    func() time.Time
	Rand    io.Reader
	Logger  *slog.Logger
	Events  Events
	Effects Effects
	// Reader decodes the cluster's records. If it is nil, the node creates its own. Nodes in the
	// same process, as in a simulation, can share a Reader so that each record is decoded only
	// once.
	Reader *stored.Reader
}

// Settings contains the options that can be changed while a Node is running. They may differ
// between the nodes of a cluster while a change is being rolled out.
type Settings struct {
	// Mode is the desired replication mode, or "" to keep the recorded mode. The primary applies a
	// change through the quorum tracker, which relaxes the quorum record before it relaxes
	// synchronous_standby_names.
	Mode quorum.Mode
	// MaxLag limits the data loss in async mode for elections that this node coordinates; see
	// ElectorConfig. Zero means DefaultMaxLag.
	MaxLag uint64
	// MinFailoverInterval applies to elections that this node would open. See [NodeConfig].
	MinFailoverInterval time.Duration
	// ManualFailover keeps the cluster from replacing its primary until an operator requests that
	// with a switchover or admin.Operator.OpenElection. It applies while any running node sets it.
	ManualFailover bool
	// ManualRestart keeps the node from restarting a server whose new sessions fail because its binaries
	// were replaced. See pg.Fitness.RestartHelps.
	ManualRestart bool
	// Relaxed applies while this node is the primary. See [NodeConfig].
	Relaxed bool
	// Priority and NoFailover apply to this node's future votes.
	Priority   int
	NoFailover bool
	// NoSync excludes this node from the quorum, so that commits never wait for it and it has no
	// vote. If the node is a recorded member, it is removed.
	NoSync bool
	// Tags are published in the node's record.
	Tags record.Tags
	// Zone names the group of hosts that can fail together with this node, such as a data center.
	// If every node has a zone, the primary chooses its quorum members so that the cluster survives
	// the loss of any one zone, as far as the layout allows.
	Zone string
	// Slots lists permanent replication slots, in addition to the slots that the nodes keep for
	// each other. They are never dropped, and they retain WAL for their consumers. Physical slots
	// exist on every node and advance with the primary's. Logical slots are created on the primary,
	// and PostgreSQL 17 and later synchronize them to the standbys. A logical slot that was lost or
	// dropped is not created again while it stays in this list, because its consumer would skip
	// changes. The Advance and Absent fields are ignored.
	Slots []pg.Slot
	// Source lists the servers that a standby cluster replicates from. Each entry needs Host and
	// Port. Slot optionally names the physical replication slot that the server keeps for this
	// cluster. Name is ignored. With the slot "pghad__site", the two clusters can swap their roles: this
	// one keeps a slot of that name too, which retains WAL only while it has a primary.
	Source []pg.Upstream
	// Exit is as in [NodeConfig]. The default is ExitHandOver.
	Exit Exit
	// DrainTimeout is as in [NodeConfig].
	DrainTimeout time.Duration
	// Config reports how much of the cluster-wide configuration this node has applied. It is
	// published in the node's record and may be nil.
	Config *record.ConfigState
}

// check validates the settings.
func (s Settings) check() error {
	if err := errors.Join(checkSlots(s.Slots), checkZone(s.Zone)); err != nil {
		return fmt.Errorf("node: %w", err)
	}
	switch {
	case s.Mode != "" && !s.Mode.Valid():
		return fmt.Errorf("node: invalid mode %q: must be %q, %q or %q", s.Mode, quorum.ModeQuorum, quorum.ModeSync, quorum.ModeAsync)
	case s.MinFailoverInterval < 0:
		return fmt.Errorf("node: invalid MinFailoverInterval %s: must not be negative", s.MinFailoverInterval)
	case s.Exit != "" && !s.Exit.valid():
		return fmt.Errorf("node: invalid exit mode %q: must be %q, %q or %q", s.Exit, ExitHandOver, ExitStop, ExitKeep)
	}
	return nil
}

func checkZone(zone string) error {
	if zone == "" {
		return nil
	}
	return record.ValidName("zone", zone)
}

// settings returns the node's initial settings.
func (cfg NodeConfig) settings() Settings {
	return Settings{
		MaxLag:              cfg.MaxLag,
		MinFailoverInterval: cfg.MinFailoverInterval,
		Relaxed:             cfg.Relaxed,
		Priority:            cfg.Priority,
		NoFailover:          cfg.NoFailover,
		NoSync:              cfg.NoSync,
		Tags:                cfg.Tags,
		Zone:                cfg.Zone,
		Slots:               cfg.Slots,
		Exit:                cfg.Exit,
		DrainTimeout:        cfg.DrainTimeout,
	}
}

// Reconfigure replaces the node's settings. They take effect at the next reconcile step, which
// starts immediately. If they are invalid, Reconfigure returns an error and the previous settings
// remain in effect. It may be called before or during Run and from any goroutine, but not from
// Events or Effects callbacks.
func (n *Node) Reconfigure(s Settings) error {
	if err := s.check(); err != nil {
		return err
	}
	if err := s.Tags.Check(n.cfg.Name); err != nil {
		return fmt.Errorf("node: %w", err)
	}
	s.Exit = cmp.Or(s.Exit, ExitHandOver)
	n.mu.Lock()
	n.wanted = s
	n.mu.Unlock()
	n.notify()
	return nil
}

// applySettings applies the latest settings. The loop calls it between decisions.
func (n *Node) applySettings() {
	n.mu.Lock()
	s := n.wanted
	n.mu.Unlock()
	if n.isWitness() {
		s.NoFailover = true
		s.Tags.NoLoadBalance = true
		s.Tags.CloneFrom = false
		s.Tags.ReplicateFrom = ""
	}
	if slices.ContainsFunc(s.Source, func(up pg.Upstream) bool { return up.Slot == stored.SiteSlot }) {
		s.Slots = append(slices.Clip(s.Slots), pg.Slot{Name: stored.SiteSlot})
	}
	n.settings = s
	n.elector.Reconfigure(ElectorSettings{
		Priority:       s.Priority,
		NoFailover:     s.NoFailover,
		MaxLag:         s.MaxLag,
		MinInterval:    s.MinFailoverInterval,
		ManualFailover: s.ManualFailover,
	})
	n.leader.applySettings()
}

// ConfigInfo contains the `config` record as the node has just read it.
type ConfigInfo struct {
	Record record.Rec[record.Config]
	// Err is set if the record could not be decoded. Record then contains only the revision.
	Err error
}

// AppliesConfig reports whether the program that embeds the node applies the cluster-wide
// configuration. The program indicates this by setting Events.Config or Settings.Config. The node
// never applies that configuration itself. If AppliesConfig is false, the node publishes every
// version of the configuration as rejected, and ha/api refuses changes.
func (n *Node) AppliesConfig() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cfg.Events.Config != nil || n.wanted.Config != nil
}

// configState returns the node's state with respect to the cluster-wide configuration, or nil.
func (n *Node) configState() *record.ConfigState { return cmp.Or(n.settings.Config, n.ignoredConfig) }

// reportConfig calls Events.Config after the first read from a store that is not stale, and
// whenever the `config` record changes. Without that handler, it updates ignoredConfig instead.
func (n *Node) reportConfig(info ConfigInfo) {
	if n.cfg.Events.Config == nil {
		state := &record.ConfigState{Unsupported: true}
		if config := info.Record.Value; len(config.Values) > 0 {
			state.Problem = operation.ConfigProblem(config.Version, "this agent does not support cluster-wide settings")
		} else { // there is nothing to apply
			state.Version = config.Version
			state.Nonce = config.Nonce
		}
		n.ignoredConfig = state
		return
	}
	if n.configReported && info.Record.Revision == n.configRevision {
		return
	}
	if n.configReported {
		n.leader.configChanged = n.cfg.Clock.Now()
	}
	n.configReported = true
	n.configRevision = info.Record.Revision
	n.cfg.Events.Config(info)
}

// Policy lets a program veto automatic actions of its node. Each function is called before the
// action and must not block. A call does not imply that the action follows. The function returns
// the reason for refusing the action, or "" to allow it. After a refusal, the node waits and calls
// the function again; NodeStatus.Why and "pghad why" show the reason. A nil function allows
// everything, and actions that an operator requested are always allowed.
//
// Use the same policy on all nodes of a cluster. Otherwise one node may do what another refuses.
type Policy struct {
	// Failover is called repeatedly while the cluster has no leader or the members suspect that the
	// leader has failed. A refusal prevents this node from starting a failover. It does not affect
	// an election in progress, or the recorded primary in a cluster without a leader.
	Failover func(now record.Cluster) (refusal string)
	// Rebuild is called before the node's data is rewound or re-cloned. It is not called for a
	// rewind or clone alongside the old data.
	Rebuild func(plan RebuildPlan) (refusal string)
}

// RebuildPlan describes a rewind or re-clone that a node is about to start.
type RebuildPlan struct {
	Action string // rewind or clone
	Why    string
}

// Errors that a Node reports. Test for them with [errors.Is].
var (
	// ErrForeignData indicates that the data directory belongs to another cluster. The node has not
	// changed anything.
	ErrForeignData = errors.New("data directory belongs to another cluster")
	// ErrResigned indicates that the leader ended its term because its server could not serve
	// clients.
	ErrResigned = errors.New("resigned")
	// ErrHandedOver indicates that a term ended with a switchover.
	ErrHandedOver = errors.New("handed over")
)

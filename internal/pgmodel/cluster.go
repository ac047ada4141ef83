package pgmodel

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/pghad/pghad/pg"
)

// Node describes a host that runs one PostgreSQL server.
type Node struct {
	Name string // must be unique; also identifies the node to Config.Reachable
	Host string // defaults to Name
	Port int    // defaults to 5432
	// Witness makes the server store only WAL; see [WitnessController].
	Witness bool
}

// Config configures a Cluster. Nodes is required.
type Config struct {
	Nodes []Node

	// Reachable reports whether packets from one node or client currently reach another. If it is
	// nil, they always do. It is called with the cluster's lock held, so it must not block or call
	// back into the cluster.
	Reachable func(from, to string) bool

	// DropsLarge reports whether large packets between two nodes are lost, although small ones
	// arrive. WAL and copies of the data then cannot be transferred. It may be nil, and is called
	// like Reachable.
	DropsLarge func(from, to string) bool

	// Now returns the simulated time for pg.Status.StartedAt. If it is nil, StartedAt is zero.
	Now func() time.Time

	// OnStep is called after every event, controller effect, and fault, without the cluster's lock
	// held. Use it to check invariants. Steps are numbered from 1.
	OnStep func(step uint64, what string)

	// Without disables rules of the model, to test what depends on them.
	Without []Rule

	// Logical makes the servers report that they support failover slots; see Cluster.Consume.
	Logical bool

	// Module makes commits wait as soon as SyncView has returned a setting, as pghad's module does. Its
	// protection of canceled commits is not modeled.
	Module bool

	// Features lists which of pg.FeatureFitness, pg.FeatureAccess and pg.FeatureCatchUp the
	// controllers support.
	Features []pg.Feature

	Level       Level  // synchronous_commit of new sessions, default LevelOn
	Version     int    // server_version_num, default 150018
	SegmentSize pg.LSN // WAL segment size, default 16 MiB
	WALKeep     pg.LSN // wal_keep_size, default 128 MiB
	SlotWALKeep pg.LSN // max_slot_wal_keep_size, default unlimited
	// CheckpointEvery is the amount of WAL after which an automatic checkpoint may start. The
	// default is 64 KiB.
	CheckpointEvery pg.LSN
	// Batch is the maximum number of records that one event ships or replays. The default is 64.
	Batch int
}

func (cfg Config) complete() (Config, error) {
	if len(cfg.Nodes) == 0 {
		return cfg, errors.New("pgtest: Nodes must contain at least one node")
	}
	cfg.Nodes = slices.Clone(cfg.Nodes)
	for i := range cfg.Nodes {
		n := &cfg.Nodes[i]
		if n.Name == "" {
			return cfg, errors.New("pgtest: node name must not be empty")
		}
		setDefault(&n.Host, n.Name)
		setDefault(&n.Port, 5432)
	}
	slices.SortFunc(cfg.Nodes, func(a, b Node) int { return strings.Compare(a.Name, b.Name) })
	for i := 1; i < len(cfg.Nodes); i++ {
		if cfg.Nodes[i].Name == cfg.Nodes[i-1].Name {
			return cfg, fmt.Errorf("pgtest: duplicate node name %q", cfg.Nodes[i].Name)
		}
	}
	if cfg.Reachable == nil {
		cfg.Reachable = func(_, _ string) bool { return true }
	}
	setDefault(&cfg.Level, LevelOn)
	setDefault(&cfg.Version, 150018)
	setDefault(&cfg.SegmentSize, 16<<20)
	setDefault(&cfg.WALKeep, 128<<20)
	setDefault(&cfg.CheckpointEvery, 64<<10)
	setDefault(&cfg.Batch, 64)
	return cfg, nil
}

func setDefault[T comparable](value *T, standard T) {
	var zero T
	if *value == zero {
		*value = standard
	}
}

// Cluster is a set of simulated PostgreSQL servers. It is passive: its state changes only through
// method calls, and no method blocks. It is safe for concurrent use.
type Cluster struct {
	cfg Config
	off map[Rule]bool // disabled rules; never iterated
	// backupsSwitch makes a base backup of a primary switch segments; see the package documentation.
	backupsSwitch bool

	mu      sync.Mutex
	servers []*server // sorted by name
	records RecordID  // number of WAL records created
	systems int       // number of initdb runs
	steps   uint64
	version uint64 // incremented when any server's enabled events may have changed; see View
	ledger  []*Commit
	clients int // number of sessions opened

	roleChanges []*roleChange // oldest first; see LockRole
}

// New returns a cluster whose nodes have no data yet.
func New(config Config) (*Cluster, error) {
	cfg, err := config.complete()
	if err != nil {
		return nil, err
	}
	c := &Cluster{cfg: cfg, off: make(map[Rule]bool, len(cfg.Without))}
	for _, r := range cfg.Without {
		c.off[r] = true
	}
	for _, n := range cfg.Nodes {
		s := &server{c: c, Node: n, ended: pg.ProcessStopped, generation: 1, counts: map[string]int{}}
		c.servers = append(c.servers, s)
	}
	return c, nil
}

// Nodes returns the node names in sorted order.
func (c *Cluster) Nodes() []string {
	names := make([]string, len(c.servers))
	for i, s := range c.servers {
		names[i] = s.Name
	}
	return names
}

// without reports whether a rule is disabled.
func (c *Cluster) without(r Rule) bool { return len(c.off) > 0 && c.off[r] }

// server returns the server of the named node, or nil.
func (c *Cluster) server(name string) *server {
	for _, s := range c.servers {
		if s.Name == name {
			return s
		}
	}
	return nil
}

// at returns the server at an upstream's address, or nil.
func (c *Cluster) at(up pg.Upstream) *server {
	for _, s := range c.servers {
		if s.Host == up.Host && s.Port == up.Port {
			return s
		}
	}
	return nil
}

// reachable reports whether packets get through in both directions.
func (c *Cluster) reachable(a, b string) bool {
	return a == b || c.cfg.Reachable(a, b) && c.cfg.Reachable(b, a)
}

// passes reports whether packets get through in one direction.
func (c *Cluster) passes(from, to string) bool {
	return from == to || c.cfg.Reachable(from, to)
}

// carries reports whether large packets get through in one direction.
func (c *Cluster) carries(from, to string) bool {
	return c.passes(from, to) && (from == to || c.cfg.DropsLarge == nil || !c.cfg.DropsLarge(from, to))
}

// do runs the change function under the cluster's lock as one step, then calls Config.OnStep.
func (c *Cluster) do(what string, change func() error) error { return c.doOn(nil, "", what, change) }

// doOn is like do, for a change that only the processes of server s can observe (see View). A nil s
// means all servers. The step's description is concatenated only if OnStep is set, because clients
// take millions of steps.
func (c *Cluster) doOn(s *server, who, what string, change func() error) error {
	c.mu.Lock()
	err := change()
	c.steps++
	if s != nil {
		s.version++
	} else {
		c.version++
	}
	step := c.steps
	c.mu.Unlock()
	if c.cfg.OnStep != nil {
		c.cfg.OnStep(step, who+what)
	}
	return err
}

// locked calls read with the cluster's lock held.
func locked[T any](c *Cluster, read func() T) T {
	c.mu.Lock()
	defer c.mu.Unlock()
	return read()
}

// newRecord creates the WAL record that follows prev.
func (c *Cluster) newRecord(prev *Record, t pg.Timeline, kind Kind, commits []string) *Record {
	c.records++
	r := &Record{ID: c.records, Kind: kind, Timeline: t, Start: firstLSN, Commits: commits}
	if prev != nil {
		r.Start, r.Prev = prev.End, prev.Start
	}
	switch kind {
	case KindSwitch: // the rest of the segment is empty
		r.End = r.Start - r.Start%c.cfg.SegmentSize + c.cfg.SegmentSize
	default:
		r.End = r.Start + length(kind, commits)
	}
	return r
}

// newSystem returns a new, unique system identifier.
func (c *Cluster) newSystem() string {
	c.systems++
	return strconv.Itoa(7_100_000_000 + c.systems)
}

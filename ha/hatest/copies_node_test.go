package hatest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/pg"
)

// siteNode is a host with the configuration of its agent, and with the oracles' facts about it.
type siteNode struct {
	*host
	nodeSettings

	home    *site // the cluster that it belongs to
	enabled bool  // its agent is supposed to run
	// original is the agent whose host was cloned to create this node, or nil.
	original *agent
	// announced is the last agent of this node that reported itself as a stray, or nil.
	announced *agent

	// confirmed is a commit that the node held for several seconds in its healthy cluster, so the
	// node must know that it is committed. It is nil if the node may not know any such commit.
	confirmed *ackedCommit
	stray     bool // it can tell that the store that it last visited belongs to another cluster
	joined    bool // it could not tell, and published its member record there
	stateless bool // it has started with data but without saved state since it was last healthy
	recycled  bool // the WAL that it needs may have been removed since it was last healthy
	ordered   bool // an operator has ordered it to discard its data

	reconnect    func()        // ends the step "cut", or is nil
	held         []heldSample  // the recent ends of its WAL, oldest first
	unconfirmed  pg.LSN        // WAL beyond this LSN arrived just before its source was destroyed
	longServed   pg.LSN        // in a standby cluster, the source kept serving WAL up to here for about a TTL
	differsSince time.Duration // since when it has been shown as streaming from different data
}

// nodeSettings is the part of an agent's configuration that differs between nodes.
type nodeSettings struct {
	site      *site // the cluster whose store the agent uses
	node      string
	address   string // the advertised host
	place     string
	bootstrap bool
	existing  bool
	standby   bool
}

type heldSample struct {
	at  time.Duration
	lsn pg.LSN
}

func (n *siteNode) server() pgmodel.Server { return n.world.servers.cluster.Server(n.name) }

// heldBefore returns the end of the node's WAL at the given time before now.
func (n *siteNode) heldBefore(age time.Duration) pg.LSN {
	return n.held[slices.IndexFunc(n.held, func(h heldSample) bool { return n.world.Now()-h.at < age })].lsn
}

// start powers the host on and starts its agent, if the agent is enabled.
func (n *siteNode) start() {
	n.Down = false
	if n.enabled {
		n.Start()
		n.world.Settle()
	}
}

// crash powers the host off.
func (n *siteNode) crash() {
	n.Crash()
	n.world.servers.touch()
	n.world.Settle()
}

// eraseState powers the host off and deletes its state file.
func (n *siteNode) eraseState() {
	n.crash()
	n.disk, n.confirmed, n.stateless = localstate.LocalState{}, nil, true
}

// eraseDisk powers the host off and deletes its state file and its data.
func (n *siteNode) eraseDisk() {
	n.eraseState()
	_ = n.world.servers.cluster.LoseDisk(n.name) // fails only for an unknown node
	n.stateless, n.joined, n.unconfirmed = false, false, 0
}

// copyDisk overwrites the host's disk with a snapshot of another host's disk.
func (n *siteNode) copyDisk(from *siteNode) {
	n.crash()
	image, _ := n.world.servers.cluster.Image(from.name) // fails only for an unknown node
	_ = n.world.servers.cluster.Restore(n.name, image)
	n.disk, n.node = from.disk, from.node
}

// runAgent runs an ha.Node with the current settings of its host.
func (c *copies) runAgent(ctx context.Context, env Env) error {
	n := c.node(env.Address)
	postgres := env.Postgres
	if k, ok := postgres.(*controller); ok && n.existing {
		postgres = adoptingController{k}
	}
	node, err := ha.NewNode(ha.NodeConfig{
		Namespace: n.site.namespace, Cluster: cluster, Name: n.node, Store: n.site.store(env.Store), Postgres: postgres, Disk: env.Disk,
		Host: n.address, Port: env.Port, Place: n.place, API: movedAPI{env.API, apiURL(n.address)}, Version: "simulated",
		Timing: c.timing, Mode: c.plan.Mode, Bootstrap: n.bootstrap, Existing: n.existing, Standby: n.standby,
		Clock: env.Clock, Wall: env.Wall, Rand: env.Rand, Logger: env.Logger, Effects: env.Effects, Reader: n.site.reader,
	})
	if err != nil {
		return fmt.Errorf("could not create the agent of %s: %w", n.name, err)
	}
	settings := ha.Settings{MaxLag: copiesMaxLag}
	if c.plan.has("fork-standby") {
		settings.Slots = []pg.Slot{{Name: n.home.other.name}}
		for _, source := range n.home.other.nodes {
			settings.Source = append(settings.Source, pg.Upstream{Host: source.name, Port: env.Port, Slot: n.home.name})
		}
	}
	if err := node.Reconfigure(settings); err != nil {
		return fmt.Errorf("could not configure the agent of %s: %w", n.name, err)
	}
	return node.Run(ctx)
}

// adoptingController is the controller of a node with NodeConfig.Existing.
type adoptingController struct{ *controller }

// Init accepts the data of a primary that was shut down cleanly.
func (c adoptingController) Init(ctx context.Context) error {
	found, err := c.OnDisk(ctx)
	if err == nil && (!found.Clean || found.Standby) {
		return errors.New("data directory does not belong to a primary that was shut down cleanly")
	}
	return err
}

// movedAPI is an API that is published under another host's address.
type movedAPI struct {
	ha.API
	url string
}

func (m movedAPI) URL() string { return m.url }

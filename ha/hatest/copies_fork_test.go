package hatest

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// This file has the steps that create a cluster.

// createFirst starts the first cluster or the standalone server.
func (c *copies) createFirst() {
	first := c.sites[0]
	if c.plan.Standalone {
		c.operateServer(first.nodes[0], func(ctx context.Context, k *controller) error {
			if err := k.Init(ctx); err != nil {
				return err
			}
			return startPrimaryByHand(ctx, k, pg.SyncSetting{})
		})
		return
	}
	first.nodes[0].bootstrap = true
	c.enable(first, first.nodes)
	c.settle(nil)
}

// enable starts the agents of the given nodes for the first time.
func (c *copies) enable(s *site, nodes []*siteNode) {
	s.exists = true
	for _, n := range nodes {
		n.enabled = true
		n.start()
	}
}

// awaitLeader reports whether the cluster has a leader within the time that a failover may take.
func (c *copies) awaitLeader(s *site) bool {
	return c.runUntil(4*c.timing.TTL, func() bool { return s.leader() != nil })
}

// forkSnapshots creates the second cluster from disk snapshots of the first cluster's nodes. Its
// remaining nodes start empty.
func (c *copies) forkSnapshots(args []string) {
	first, second := c.sites[0], c.sites[1]
	if second.exists || !first.exists {
		return
	}
	count, _ := strconv.Atoi(args[0])
	copied := second.nodes[:min(max(count, 1), len(first.nodes), len(second.nodes))]
	if args[1] == "cold" {
		c.stopAgents(first, first.nodes)
	}
	for i, n := range copied {
		n.copyDisk(first.nodes[i])
	}
	if args[2] == "copied-store" {
		c.copyStore(first, second)
	}
	c.sameOrigin = true
	c.startNodes([]string{first.name})
	c.enable(second, copied)
	// Too few nodes may have been copied to rebuild the records or to elect a leader.
	if !c.awaitLeader(second) && second.records.Quorum.Value.Version == 0 {
		c.operate(second, func(ctx context.Context, d *console) error { return d.rebuild(ctx, func(string) bool { return true }) })
	}
	if !c.awaitLeader(second) {
		c.operate(second, func(ctx context.Context, d *console) error {
			return d.failover(ctx, "", true, func(quorum.Member) bool { return true })
		})
	}
	if !c.awaitLeader(second) {
		c.requireOperator(second, "too few nodes were copied")
	}
	c.enable(second, second.nodes[len(copied):])
}

// copyStore copies the records that do not belong to a session.
func (c *copies) copyStore(from, to *site) {
	var txn dcs.Txn
	for _, kv := range c.list(from) {
		if kv.Session == "" {
			txn.Then = append(txn.Then, dcs.Op{Key: to.keys.Prefix() + kv.Key[len(from.keys.Prefix()):], Value: kv.Value})
		}
	}
	_, _ = to.store(c.world.Store()).Commit(context.Background(), txn) // fails only if there is nothing to copy
}

// takeBackup saves the data of the first cluster's primary, or of the standalone server.
func (c *copies) takeBackup([]string) {
	for _, n := range c.sites[0].nodes {
		if image, err := c.cluster.Image(n.name); err == nil && n.server().Writable {
			c.backup = &image
		}
	}
}

// forkBackup creates the second cluster from the saved backup, or else from a new one.
func (c *copies) forkBackup(args []string) {
	if c.backup == nil {
		c.takeBackup(nil)
	}
	if second := c.sites[1]; !second.exists && c.backup != nil {
		c.createFromBackup(second, args[0] == "promoted")
	}
}

// createFromBackup restores the backup on a cluster's first node and lets its agent adopt the data.
func (c *copies) createFromBackup(s *site, promoted bool) {
	n := s.nodes[0]
	n.Down = false
	_ = c.cluster.Restore(n.name, *c.backup) // fails only for an unknown node
	for _, slot := range n.server().Slots {
		_ = c.cluster.DropSlot(n.name, slot) // no slot is in use
	}
	reconnect := c.cutClient(n)
	restored := c.operateServer(n, func(ctx context.Context, k *controller) error {
		if !promoted {
			return shutDownAsPrimary(ctx, k)
		}
		err := errors.Join(k.StartStandby(ctx, pg.Upstream{}), c.cluster.SignalPromotion(n.name))
		for err == nil && !n.server().Writable {
			err = timectx.Sleep(ctx, k.agent.Clock, 100*time.Millisecond)
		}
		return errors.Join(err, k.Stop(ctx, pg.StopFast))
	})
	reconnect()
	if !restored {
		c.requireOperator(s, "the backup could not be restored")
	}
	n.bootstrap, n.existing, n.standby = true, true, false
	c.enable(s, s.nodes)
	c.awaitLeader(s)
}

// cutClient keeps a node's client from connecting.
func (c *copies) cutClient(n *siteNode) (reconnect func()) {
	c.world.Cut(clientOf(n), n.name)
	return func() { c.world.Heal(clientOf(n), n.name) }
}

// forkStandby creates the second cluster as a standby cluster of the first.
func (c *copies) forkStandby([]string) {
	if second := c.sites[1]; !second.exists && c.sites[0].exists {
		second.nodes[0].bootstrap, second.nodes[0].standby = true, true
		c.enable(second, second.nodes)
		c.awaitLeader(second)
	}
}

// adopt stops the standalone server and starts its agent with the store of the given cluster. The
// other nodes of the first cluster start empty.
func (c *copies) adopt(args []string) {
	first := c.sites[0]
	if first.exists {
		return
	}
	n := first.nodes[0]
	c.operateServer(n, func(ctx context.Context, k *controller) error { return k.Stop(ctx, pg.StopFast) })
	n.site, n.bootstrap, n.existing, n.stateless = c.site(args[0]), true, true, true
	c.misadopted = n.site != first
	c.enable(first, first.nodes)
}

// rebuildSource destroys the first cluster with its store while the second cluster follows it. It
// then creates the first cluster again from the backup, at the same addresses.
func (c *copies) rebuildSource(args []string) {
	first, second := c.sites[0], c.sites[1]
	if c.backup == nil || !second.records.Follows() || first.records.Follows() {
		return
	}
	second.noteSourceLoss()
	for _, n := range first.nodes {
		n.eraseDisk()
		n.site = first
	}
	c.removeClone()
	c.deleteRecords(first)
	first.commits, first.undisturbed, second.undisturbed = nil, false, false
	c.runFor(2 * time.Second)
	c.createFromBackup(first, args[0] == "promoted")
}

// startPrimaryByHand starts a server as pg_ctl would, without a write lease.
func startPrimaryByHand(ctx context.Context, k *controller, setting pg.SyncSetting) error {
	if err := k.StartPrimary(ctx, unlimitedLease{}, setting); err != nil {
		return err
	}
	return k.OpenGate(ctx)
}

// shutDownAsPrimary prepares data for adoption, which requires a cleanly shut down primary.
func shutDownAsPrimary(ctx context.Context, k *controller) error {
	return errors.Join(k.StartPrimary(ctx, unlimitedLease{}, pg.SyncSetting{}), k.Stop(ctx, pg.StopFast))
}

package hatest

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

// copiesVerb defines a step of a copiesPlan. A step that does not apply to the current state does
// nothing, so that any subset of a plan's steps is a valid plan.
type copiesVerb struct {
	syntax string // its arguments; see checkArgument
	run    func(c *copies, args []string)
}

// copiesVerbs lists the steps. testdata/copies/README.md describes them.
var copiesVerbs = map[string]copiesVerb{
	"wait":   {"DURATION", (*copies).wait},
	"settle": {"", (*copies).settle},

	"fork-snapshots": {"NUMBER hot|cold empty-store|copied-store", (*copies).forkSnapshots},
	"backup":         {"", (*copies).takeBackup},
	"fork-backup":    {"promoted|same-timeline", (*copies).forkBackup},
	"fork-standby":   {"", (*copies).forkStandby},
	"adopt":          {"CLUSTER", (*copies).adopt},
	"rebuild-source": {"promoted|same-timeline", (*copies).rebuildSource},

	"move":          {"CLUSTER NODES stop|crash", (*copies).moveNodes},
	"return":        {"CLUSTER", (*copies).returnNodes},
	"clone":         {"CLUSTER NODE own-address|same-address|unreachable-address", (*copies).cloneNode},
	"crash":         {"CLUSTER NODES", (*copies).crashNodes},
	"kill-agents":   {"CLUSTER", (*copies).killAgents},
	"start":         {"CLUSTER", (*copies).startNodes},
	"lose-state":    {"CLUSTER NODES", (*copies).loseState},
	"lose-disk":     {"CLUSTER NODE", (*copies).loseDisk},
	"cut":           {"CLUSTER NODES", (*copies).cut},
	"reconnect":     {"CLUSTER", (*copies).reconnect},
	"recycle":       {"CLUSTER", (*copies).recycle},
	"wipe":          {"CLUSTER", (*copies).wipe},
	"kill-server":   {"CLUSTER", (*copies).killServer},
	"failover":      {"CLUSTER", (*copies).failover},
	"switchover":    {"CLUSTER", (*copies).switchover},
	"maintenance":   {"CLUSTER on|off", (*copies).setMaintenance},
	"start-by-hand": {"CLUSTER NUMBER DURATION", (*copies).startByHand},
	"demote":        {"CLUSTER", (*copies).demote},
	"promote":       {"CLUSTER", (*copies).promote},
}

func (c *copies) wait(args []string) {
	d, _ := time.ParseDuration(args[0])
	c.runFor(d)
}

// stopAgents shuts agents down and waits until they have exited. A single agent hands over first.
func (c *copies) stopAgents(s *site, nodes []*siteNode) {
	exit := ha.ExitStop
	if len(nodes) == 1 {
		exit = ha.ExitHandOver
	}
	for _, n := range nodes {
		if s.undisturbed = false; n.Alive() {
			n.Agent.Stop(exit.Cause())
		}
	}
	c.runUntil(time.Minute, func() bool { return !slices.ContainsFunc(nodes, (*siteNode).Alive) })
	for _, n := range nodes {
		if n.Alive() {
			n.crash()
		}
	}
}

// moveNodes restarts nodes with the store of the other cluster.
func (c *copies) moveNodes(args []string) {
	s := c.site(args[0])
	nodes := slices.DeleteFunc(slices.Clone(s.resolve(args[1])), func(n *siteNode) bool { return n.site != s || !s.other.exists })
	if args[2] == "stop" {
		c.stopAgents(s, nodes)
	}
	for _, n := range nodes {
		if s.undisturbed = false; args[2] == "crash" {
			n.crash()
		}
	}
	for _, n := range nodes {
		n.site, n.stray = s.other, c.recognizesOtherCluster(n)
		if n.stray {
			c.result.Reached["stray"]++
		}
		n.start()
	}
}

// returnNodes restarts the nodes that visit the other cluster with their own store.
func (c *copies) returnNodes(args []string) {
	s := c.site(args[0])
	nodes := slices.DeleteFunc(slices.Clone(s.nodes), func(n *siteNode) bool { return n.site == s })
	if len(nodes) > 0 {
		c.stopAgents(s, nodes)
	}
	for _, n := range nodes {
		n.site = s
		n.start()
	}
}

// cloneNode boots a snapshot of a running node's host, with its configuration, on the spare host.
func (c *copies) cloneNode(args []string) {
	for _, n := range c.site(args[0]).resolve(args[1]) {
		if _, published := n.home.records.Member(n.node); c.spare.enabled || !n.Alive() || n.site != n.home || !published {
			return
		}
		c.spare.copyDisk(n)
		c.spare.nodeSettings, c.spare.home, c.spare.original, c.spare.enabled = n.nodeSettings, n.home, n.agent, true
		if args[2] == "own-address" {
			c.spare.address = spareHost
		}
		if args[2] == "unreachable-address" {
			c.spare.reconnect = c.world.servers.cut(spareHost)
		}
		c.spare.start()
	}
}

func (c *copies) removeClone() {
	if c.spare.enabled {
		if home := c.spare.home; home.lockedBy == c.spare && len(home.records.Quorum.Value.Members) == 0 {
			c.requireOperator(home, "the clone had the only recorded copy of the data")
		}
		c.stopAgents(c.spare.home, []*siteNode{c.spare})
		c.spare.eraseDisk()
		if c.spare.reconnect != nil {
			c.spare.reconnect()
		}
		c.spare.enabled, c.spare.reconnect = false, nil
	}
}

func (c *copies) crashNodes(args []string) {
	s := c.site(args[0])
	for _, n := range s.resolve(args[1]) {
		s.undisturbed = false
		n.crash()
	}
}

// killAgents leaves the servers of a standby cluster running without their agents.
func (c *copies) killAgents(args []string) {
	if s := c.site(args[0]); s.records.Follows() {
		s.undisturbed = false
		for _, n := range s.nodes {
			if n.Alive() {
				n.Agent.Kill()
			}
		}
		c.world.Settle()
	}
}

func (c *copies) startNodes(args []string) {
	for _, n := range c.site(args[0]).nodes {
		n.start()
	}
}

func (c *copies) loseState(args []string) { c.erase(args, (*siteNode).eraseState) }

func (c *copies) loseDisk(args []string) {
	c.erase(args, (*siteNode).eraseDisk)
	// A standby leader may not have published the demoted cluster's last position yet (see
	// docs/standby.md). That cluster must still keep its copies.
	if s := c.site(args[0]); s.other.demotedAt > 0 && c.world.Now()-s.other.demotedAt < 2*c.timing.Observe {
		s.commits = slices.DeleteFunc(s.commits, func(row *ackedCommit) bool { return row.End > s.records.Status.Value.Peak.Position.LSN })
	}
}

// erase reboots nodes without a part of their disks. A cluster tolerates that for one node, and only
// if it has no other trouble.
func (c *copies) erase(args []string, erase func(*siteNode)) {
	s := c.site(args[0])
	for _, n := range s.resolve(args[1]) {
		if !s.undisturbed {
			c.requireOperator(s, "a node lost its state during other trouble")
		}
		s.undisturbed, n.stray = false, false
		erase(n)
		n.start()
	}
}

// cut disconnects servers from the network. Their agents are not affected.
func (c *copies) cut(args []string) {
	s := c.site(args[0])
	for _, n := range s.resolve(args[1]) {
		if s.undisturbed = false; n.reconnect == nil {
			n.reconnect = c.world.servers.cut(n.name)
		}
	}
}

func (c *copies) reconnect(args []string) {
	for _, n := range c.site(args[0]).nodes {
		if n.reconnect != nil {
			n.reconnect()
			n.reconnect = nil
		}
	}
}

// recycle makes a cluster's servers remove the WAL that disconnected nodes need.
func (c *copies) recycle(args []string) {
	s := c.site(args[0])
	primary := s.leader()
	if primary == nil || !primary.server().Writable {
		return
	}
	for range copiesWALKeep/copiesSegmentSize + 2 {
		_ = c.cluster.SwitchWAL(primary.name) // the server may have stopped
		c.runFor(pollInterval / 2)
	}
	for _, n := range c.nodes {
		n.recycled = true
	}
	for _, n := range append([]*siteNode{primary}, s.nodes...) {
		for _, slot := range n.server().Slots {
			_ = c.cluster.DropSlot(n.name, slot) // a slot that is in use remains
		}
		c.operateServer(n, func(ctx context.Context, k *controller) error { return k.Checkpoint(ctx) })
	}
}

// wipe empties a cluster's store.
func (c *copies) wipe(args []string) {
	s := c.site(args[0])
	if !s.exists {
		return
	}
	if slices.ContainsFunc(s.nodes, func(n *siteNode) bool { return n.stateless }) || c.spare.enabled {
		c.requireOperator(s, "the store was wiped while a node's state was lost or cloned")
	}
	if s.records.Follows() {
		c.requireOperator(s, "a standby cluster cannot rebuild its records")
	}
	s.undisturbed, s.wiped = false, true
	c.deleteRecords(s)
}

// deleteRecords deletes a cluster's records and expires the sessions of its store.
func (c *copies) deleteRecords(s *site) {
	for _, n := range c.nodes {
		if n.site == s {
			n.Expire()
		}
	}
	for _, kv := range c.list(s) {
		_, _ = s.store(c.world.Store()).Commit(context.Background(), dcs.Txn{Then: []dcs.Op{{Key: kv.Key, Delete: true}}}) // this client never fails
	}
}

// killServer kills the primary's postmaster.
func (c *copies) killServer(args []string) {
	s := c.site(args[0])
	if leader := s.leader(); leader != nil {
		_ = c.cluster.KillPostmaster(leader.name) // the server may not be running
		c.awaitWrites(s, "its server was killed", true)
	}
}

// failover powers off the leader's host. With two nodes, commits then wait for a standby except in
// async mode.
func (c *copies) failover(args []string) {
	s := c.site(args[0])
	if leader := s.leader(); leader != nil {
		leader.crash()
		c.awaitWrites(s, "its leader crashed", len(s.nodes) > 2 || c.plan.Mode == quorum.ModeAsync)
	}
}

func (c *copies) switchover(args []string) {
	s := c.site(args[0])
	if s.leader() != nil {
		undisturbed := s.undisturbed
		s.undisturbed = false
		c.operate(s, func(ctx context.Context, d *console) error { return d.switchover(ctx, "") })
		s.undisturbed = undisturbed
		c.awaitWrites(s, "a switchover", true)
	}
}

// awaitWrites waits until a cluster acknowledges commits after a fault. If it is able to, and had
// no other trouble, it must do so even while a stray is present.
func (c *copies) awaitWrites(s *site, fault string, able bool) {
	required, rule := able && s.undisturbed, ruleNeedsNoHuman
	if c.hasStray(s) || c.spare.enabled && c.spare.home == s {
		rule = ruleStrayStops
	}
	s.undisturbed = false
	if s.records.Follows() {
		return
	}
	limit, after := 2*c.timing.TTL, c.world.Now()+time.Second // a dying server may still acknowledge commits
	if required {
		limit = recoveryLimit
	}
	if !c.runUntil(limit, func() bool { return s.lastAck > after }) && required && s.needsOperator == "" {
		c.violatef(rule, "the %s cluster acknowledged no commit for %s after %s", s.name, limit, fault)
	}
}

func (c *copies) setMaintenance(args []string) {
	if s := c.site(args[0]); s.exists {
		s.undisturbed = false
		c.operate(s, func(ctx context.Context, d *console) error { return d.maintenance(ctx, args[1] == "on") })
		c.runFor(3 * c.timing.Observe)
	}
}

// startByHand crashes the primary's server and damages the given number of bytes at the end of its
// WAL. After the delay, an operator starts the server with pg_ctl, unless an agent has done so.
func (c *copies) startByHand(args []string) {
	s := c.site(args[0])
	n := s.leader()
	if n == nil || !n.server().Writable {
		return
	}
	size, _ := strconv.ParseUint(args[1], 10, 31)
	setting := n.server().Setting
	if size > 0 && !s.undisturbed && !s.records.Maintenance.On() {
		c.requireOperator(s, "WAL was damaged during other trouble")
	}
	s.undisturbed, s.lostWAL = false, s.lostWAL || size > 0
	if size > 0 && s.other.records.Follows() {
		s.other.noteSourceLoss()
	}
	_ = c.cluster.DamageWAL(n.name, pg.LSN(size)) // the server has data
	c.forgetDestroyedCommits(s)
	// The cluster continues without the damaged commits. The other copies must still survive.
	acceptDamage := func() {
		s.commits = slices.DeleteFunc(s.commits, func(row *ackedCommit) bool { return !c.cluster.Contains(n.name, row.Commit) })
	}
	if setting.Empty() { // docs/guarantees.md: such a primary restarts without a comparison
		acceptDamage()
	}
	c.wait(args[2:])
	if server := n.server(); server.Process != pg.ProcessCrashed || server.Signal {
		return
	}
	acceptDamage() // the operator has chosen this data for the primary
	c.operateServer(n, func(ctx context.Context, k *controller) error { return startPrimaryByHand(ctx, k, setting) })
}

// forgetDestroyedCommits stops expecting the commits whose last copy a fault has destroyed.
func (c *copies) forgetDestroyedCommits(s *site) {
	s.commits = slices.DeleteFunc(s.commits, func(row *ackedCommit) bool { return !c.lastCopy.hasCopy(row.Commit) })
}

// demote turns a cluster into a standby cluster of the other one. If the other cluster has its own
// primary, the operator agrees to lose the commits that only this cluster has.
func (c *copies) demote(args []string) {
	s := c.site(args[0])
	if !c.plan.has("fork-standby") || !s.other.exists || s.leader() == nil || s.records.Follows() {
		return
	}
	s.undisturbed = false
	c.runFor(4 * c.timing.Observe) // an order covers only the commits that the nodes have learned of
	lossy := !s.other.records.Follows()
	s.discardsCommits = lossy
	demote := func(ctx context.Context, d *console) error {
		if err := d.cmd.DemoteCluster(ctx, admin.DemotionRequest{By: d.agent.Name, AllowDataLoss: lossy}); err != nil {
			return err
		}
		return d.cmd.AwaitDemotion(ctx)
	}
	if !c.operate(s, demote) { // a slow shutdown causes a refusal
		c.runFor(c.timing.TTL)
		c.operate(s, demote)
	}
	s.discardsCommits = false
	if !s.records.Follows() {
		return
	}
	if lossy {
		c.releaseCommits(s)
	} else {
		s.other.commits = append(s.other.commits, s.commits...)
	}
	s.commits, s.demotedAt = nil, c.world.Now()
}

// releaseCommits permits the loss of the commits that a cluster has and the other one's leader lacks.
// They include the commits that it received as a standby cluster.
func (c *copies) releaseCommits(s *site) {
	source := s.other.resolve("leader")[0]
	for _, row := range c.lastCopy.acked {
		holds := func(n *siteNode) bool { return c.cluster.Contains(n.name, row.Commit) }
		if !holds(source) && slices.ContainsFunc(s.nodes, holds) {
			c.released[row] = true
		}
	}
}

// promote promotes a standby cluster without permitting data loss.
func (c *copies) promote(args []string) {
	s := c.site(args[0])
	if !s.records.Follows() {
		return
	}
	s.undisturbed = false
	c.operate(s, func(ctx context.Context, d *console) error {
		req := admin.PromotionRequest{By: d.agent.Name}
		if err := d.cmd.PromoteCluster(ctx, req); err != nil {
			return err
		}
		_, err := d.cmd.AwaitPromotion(ctx, req, operatorTimeout, nil)
		return err
	})
}

// promoteIfNoPrimary completes an interrupted swap of the clusters' roles.
func (c *copies) promoteIfNoPrimary() {
	const attempts = 4
	for range attempts {
		if !c.sites[0].records.Follows() || !c.sites[1].records.Follows() {
			return
		}
		c.runFor(2 * c.timing.TTL)
		target := c.sites[0]
		if len(target.commits) == 0 {
			target = target.other
		}
		c.promote([]string{target.name})
	}
}

package hatest

import (
	"fmt"
	"math/rand/v2"
	"strings"

	"github.com/pghad/pghad/ha/quorum"
)

const streamCopies randStream = "copies"

// copiesGenerator draws the steps of a copiesPlan.
type copiesGenerator struct {
	plan *copiesPlan
	rand *rand.Rand
	// source is the cluster that the other cluster follows, or "" if both have a primary.
	source string
}

// newCopiesPlan generates a plan that forks the second cluster, and then runs a few episodes. An
// episode is a short story with random details. The clusters usually recover between two episodes.
func newCopiesPlan(seed uint64) *copiesPlan {
	r := newRand(seed, streamCopies)
	g := &copiesGenerator{rand: r, plan: &copiesPlan{
		Seed: seed, Nodes: [2]int{pick(r, 2, 3, 3, 3, 5), pick(r, 2, 2, 3, 3, 5)},
		Mode:      pick(r, quorum.ModeQuorum, quorum.ModeQuorum, quorum.ModeSync, quorum.ModeAsync),
		SameNames: r.IntN(2) == 0, SeparateStores: r.IntN(2) == 0, UniformRows: r.IntN(2) == 0,
	}}
	g.fork()
	for range 1 + r.IntN(3) {
		if r.IntN(6) > 0 {
			g.addf("settle")
		}
		episodes := []func(){g.visit, g.visit, g.visit, g.clone, g.absence, g.lostState, g.startByHand, g.mixture}
		if g.source != "" {
			episodes = append(episodes, g.sourceFailover, g.sourceFailover, g.sourceRebuilt, g.sourceRebuilt, g.roleSwap, g.roleSwap, g.split)
		}
		pick(r, episodes...)()
	}
	return g.plan
}

// addf appends a step. In each word of the form "a|b", it picks one alternative.
func (g *copiesGenerator) addf(format string, args ...any) {
	step := strings.Fields(fmt.Sprintf(format, args...))
	for i, word := range step {
		step[i] = pick(g.rand, strings.Split(word, "|")...)
	}
	g.plan.Steps = append(g.plan.Steps, step)
}

// maybef appends a step with a probability of 1/n.
func (g *copiesGenerator) maybef(n int, format string, args ...any) {
	if g.rand.IntN(n) == 0 {
		g.addf(format, args...)
	}
}

// clusters returns the names of the clusters in random order.
func (g *copiesGenerator) clusters() (one, other string) {
	one = pick(g.rand, siteNames[:]...)
	return one, otherSite(one)
}

func otherSite(name string) string {
	if name == siteNames[0] {
		return siteNames[1]
	}
	return siteNames[0]
}

func (g *copiesGenerator) fork() {
	kind := g.rand.IntN(10)
	if kind == 0 {
		g.plan.Standalone = true
		g.addf("wait 5s")
		g.addf("fork-backup promoted|same-timeline")
		g.addf("wait 1s|10s|30s")
		g.maybef(3, "recycle second")
		g.addf("adopt first|second|second|second")
		g.addf("wait 30s")
		return
	}
	g.maybef(3, "switchover first")
	g.addf("settle")
	switch {
	case kind < 5:
		g.addf("fork-snapshots 1|2|2|3|5|5 hot|hot|cold empty-store|empty-store|copied-store")
	case kind < 7:
		g.addf("fork-backup promoted|same-timeline")
	default:
		g.source = siteNames[0]
		g.addf("backup")
		g.addf("fork-standby")
	}
	g.addf("wait 1s|15s|15s")
	for range g.rand.IntN(3) { // either cluster may have the higher term
		g.addf("switchover first|second")
	}
}

// fault appends a fault that the cluster must survive.
func (g *copiesGenerator) fault(cluster string) {
	g.addf("kill-server|failover|failover|switchover|wipe %s", cluster)
}

func (g *copiesGenerator) visit() {
	from, to := g.clusters()
	g.addf("move %s leader|replica1|replica1|replica2|replicas|all stop|stop|crash", from)
	g.addf("wait 2s|15s|30s")
	g.maybef(6, "move %s leader|replica1|all stop", to)
	g.maybef(6, "recycle first|second")
	if g.rand.IntN(2) == 0 {
		g.fault(pick(g.rand, to, to, from))
		g.addf("wait 1s|20s")
	}
	g.addf("return %s", from)
	g.addf("wait 5s|30s")
}

func (g *copiesGenerator) clone() {
	cluster, _ := g.clusters()
	g.addf("clone %s leader|leader|replica1 own-address|same-address|unreachable-address", cluster)
	g.addf("wait 5s|30s")
	if g.rand.IntN(2) == 0 {
		g.fault(cluster)
		g.addf("wait 1s|20s")
	}
}

// absence keeps nodes away until their WAL is recycled. They may return to the wrong cluster.
func (g *copiesGenerator) absence() {
	cluster, other := g.clusters()
	g.addf("crash %s leader|replica1|replica1|all", cluster)
	g.addf("wait 20s")
	g.addf("recycle %s", cluster)
	g.maybef(2, "recycle %s", other)
	g.maybef(3, "switchover %s", cluster)
	g.maybef(3, "move %s replica1|replica2|all crash", cluster)
	g.addf("start %s", cluster)
	g.addf("wait 20s")
}

func (g *copiesGenerator) lostState() {
	cluster, _ := g.clusters()
	nodes := pick(g.rand, "leader", "replica1", "replica1", "replicas", "all")
	g.maybef(3, "move %s %s stop", cluster, nodes)
	g.addf("lose-state %s %s", cluster, nodes)
	g.maybef(4, "move %s %s crash", cluster, nodes)
	g.maybef(4, "failover %s", cluster)
	g.addf("wait 30s")
}

func (g *copiesGenerator) startByHand() {
	cluster, _ := g.clusters()
	delays := "1s|3s|5s|15s"
	// Before the standbys are disconnected, they can pass on different WAL; see docs/discarded-data.md.
	if g.source != "" {
		cluster, delays = g.source, "3s|5s|15s"
	}
	if g.rand.IntN(4) > 0 {
		g.addf("maintenance %s on", cluster)
	}
	g.addf("start-by-hand %s 0|64|300|2048|8192 %s", cluster, delays)
	g.addf("wait 5s|30s|60s")
}

// mixture appends unrelated steps in random order.
func (g *copiesGenerator) mixture() {
	for range 3 + g.rand.IntN(4) {
		g.addf("%s", pick(g.rand,
			"move first|second leader|replica1|replicas|all stop|crash", "move first|second leader|replica1 stop", "return first|second",
			"kill-server|failover|switchover|wipe|recycle first|second", "crash first|second leader|replica1|all", "start first|second",
			"lose-state first|second leader|replica1", "clone first|second leader|replica1 own-address|same-address",
		))
		g.addf("wait 100ms|2s|10s|20s")
	}
}

// sourceFailover may leave the standby cluster with WAL that the new primary lacks.
func (g *copiesGenerator) sourceFailover() {
	if g.rand.IntN(2) == 0 {
		g.addf("cut %s replicas", g.source)
		g.addf("wait 300ms|1s")
		g.addf("crash %s leader", g.source)
		g.addf("reconnect %s", g.source)
	} else {
		g.addf("failover %s", g.source)
	}
	g.maybef(3, "failover %s", otherSite(g.source))
	g.addf("wait 1s|20s")
}

func (g *copiesGenerator) sourceRebuilt() {
	g.maybef(4, "kill-agents second")
	g.addf("wait 20s|40s")
	g.maybef(4, "crash second leader|replica1|all")
	g.addf("rebuild-source promoted|same-timeline")
	g.addf("wait 1s|10s")
	g.maybef(2, "recycle first")
	g.addf("start second")
	g.addf("wait 30s")
}

// roleSwap demotes the source and promotes the standby cluster. In between, the standby leader may
// lose the only copy of the last commits in its cluster.
func (g *copiesGenerator) roleSwap() {
	from, to := g.source, otherSite(g.source)
	if g.source = to; g.rand.IntN(3) == 0 {
		g.addf("demote %s", from)
		g.addf("promote %s", to)
		return
	}
	g.addf("cut %s replicas", to)
	g.addf("wait 2s|10s")
	g.addf("demote %s", from)
	g.maybef(2, "cut %s all", from)
	g.addf("lose-disk %s leader", to)
	g.addf("reconnect %s", to)
	g.addf("wait 2s|15s|30s")
	g.addf("promote %s", to)
	g.addf("wait 10s")
}

// split promotes the standby cluster while its source accepts writes, and then demotes one of them.
func (g *copiesGenerator) split() {
	g.addf("promote %s", otherSite(g.source))
	g.addf("settle")
	if g.source = ""; g.rand.IntN(2) == 0 {
		demoted, source := g.clusters()
		g.source = source
		g.addf("demote %s", demoted)
	}
}

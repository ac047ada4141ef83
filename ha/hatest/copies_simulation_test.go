package hatest

import (
	"context"
	"fmt"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/internal/timectx"
)

// The WAL sizes are scaled down to the clients' write rate, which is about 500 bytes per second.
const (
	copiesMaxLag      = 2 << 10
	copiesSegmentSize = 16 << 10
	copiesWALKeep     = 16 * copiesSegmentSize
)

// pollInterval is the interval at which the driver reads the records and runs the periodic checks.
const pollInterval = 500 * time.Millisecond

// copiesResult is the outcome of running a copiesPlan.
type copiesResult struct {
	// Violations holds the first violation of each rule, in the order in which they occurred. The
	// run continues after a violation, because a stray that takes a lock may destroy data later.
	Violations []*Violation
	// Reached counts the steps, the operator's interventions and the waived checks.
	Reached   map[string]int
	Commits   int // acknowledged commits
	Trace     uint64
	Simulated time.Duration
}

// copies is one run of a copiesPlan.
type copies struct {
	world    *world
	plan     *copiesPlan
	timing   ha.Timing
	cluster  *pgmodel.Cluster
	sites    [2]*site
	nodes    []*siteNode // of both clusters, and the spare host
	spare    *siteNode
	lastCopy *lastCopyOracle

	sameOrigin bool                      // the second cluster was created with the first one's state files
	misadopted bool                      // the standalone server was adopted with the second cluster's store
	backup     *pgmodel.Image            // the data that the step "backup" saved
	waiting    map[string]pgmodel.Commit // commits in progress, by session
	released   map[*ackedCommit]bool     // commits that an operator agreed to lose
	result     copiesResult
}

// simulateCopies runs a plan. The transcript may be nil.
func simulateCopies(t *testing.T, plan *copiesPlan, transcript io.Writer) copiesResult {
	t.Helper()
	c := &copies{
		plan: plan, timing: ha.Timing{}.Defaults(), waiting: map[string]pgmodel.Commit{}, released: map[*ackedCommit]bool{},
		result: copiesResult{Reached: map[string]int{}},
	}
	cfg := Config{
		Seed: plan.Seed, Hosts: slices.Concat(siteHosts[0][:plan.Nodes[0]], siteHosts[1][:plan.Nodes[1]], []string{spareHost}),
		Agent: c.runAgent, Postgres: &pgmodel.Config{SegmentSize: copiesSegmentSize, WALKeep: copiesWALKeep},
		Transcript: transcript, careful: transcript != nil,
	}
	run(t, cfg, func(w *world) error {
		if err := c.init(w); err != nil {
			return err
		}
		c.createFirst()
		for _, step := range slices.Concat(plan.Steps, []copiesStep{{"settle"}}) {
			w.Printf("=== %s", step)
			c.result.Reached["step "+step[0]]++
			copiesVerbs[step[0]].run(c, step[1:])
			w.servers.touch()
			w.Settle()
		}
		c.result.Trace, c.result.Simulated = uint64(w.Trace), w.Now()
		return nil
	})
	return c.result
}

func (c *copies) init(w *world) error {
	c.world, c.cluster = w, w.servers.cluster
	for i, name := range siteNames {
		s, err := newSite(name, c.plan.SeparateStores)
		if err != nil {
			return err
		}
		for n, host := range siteHosts[i][:c.plan.Nodes[i]] {
			settings := nodeSettings{site: s, node: host, address: host, place: host}
			if c.plan.SameNames || c.plan.has("fork-snapshots") {
				settings.node = siteHosts[0][n]
			}
			s.nodes = append(s.nodes, &siteNode{host: w.host(host), nodeSettings: settings, home: s})
		}
		c.sites[i] = s
	}
	c.sites[0].other, c.sites[1].other = c.sites[1], c.sites[0]
	c.spare = &siteNode{host: w.host(spareHost), site: c.sites[0], home: c.sites[0]}
	c.nodes = slices.Concat(c.sites[0].nodes, c.sites[1].nodes, []*siteNode{c.spare})
	isStatusKey := func(key string) bool {
		return key == c.sites[0].mount+c.sites[0].keys.Status() || key == c.sites[1].mount+c.sites[1].keys.Status()
	}
	c.lastCopy = newLastCopyOracle(w, isStatusKey, c.lastCopyDestroyed)
	w.OnCommit = append(w.OnCommit, c.checkWrite)
	w.servers.fired = append(w.servers.fired, c.recordAcknowledgment)
	for _, n := range c.nodes {
		c.startClient(n)
	}
	return nil
}

func (c *copies) node(host string) *siteNode {
	if i := slices.IndexFunc(c.nodes, func(n *siteNode) bool { return n.name == host }); i >= 0 {
		return c.nodes[i]
	}
	return nil
}

func (c *copies) site(name string) *site { return c.sites[slices.Index(siteNames[:], name)] }

// violatef records a violation, unless the rule has already been violated.
func (c *copies) violatef(rule, format string, args ...any) {
	if slices.ContainsFunc(c.result.Violations, func(v *Violation) bool { return v.Rule == rule }) {
		return
	}
	v := &Violation{Rule: rule, Text: fmt.Sprintf(format, args...), At: c.world.Now()}
	c.result.Violations = append(c.result.Violations, v)
	c.world.Printf("!!! %s", v)
}

// runUntil advances the simulation until done returns true after a poll, or until the limit has
// elapsed. It reports whether done returned true.
func (c *copies) runUntil(limit time.Duration, done func() bool) bool {
	c.world.servers.touch() // the caller may have changed the model
	c.world.Settle()
	for ; limit > 0; limit -= pollInterval {
		c.world.RunUntil(min(limit, pollInterval), func() bool { return false })
		for _, s := range c.sites {
			s.records = s.reader.Parse(c.list(s))
		}
		c.checkPeriodically()
		if done() {
			return true
		}
	}
	return false
}

func (c *copies) runFor(d time.Duration) { c.runUntil(d, func() bool { return false }) }

// list returns the contents of a cluster's store.
func (c *copies) list(s *site) []dcs.KV {
	kvs, _ := s.store(c.world.Store()).List(context.Background(), s.keys.Prefix()) // this client never fails
	return kvs
}

// operate runs an operator's command against a cluster, waits for it, and reports whether it
// succeeded.
func (c *copies) operate(s *site, command func(context.Context, *console) error) bool {
	const timeout = time.Minute
	finished, succeeded := false, false
	c.world.operateAs(func(ctx context.Context, a *agent, env Env) error {
		ctx, cancel := timectx.With(ctx, env.Clock, timeout, "operator command")
		defer cancel()
		env.Store = s.store(env.Store)
		d, err := newConsole(a, env, s.keys, c.timing)
		if err == nil {
			err = command(ctx, d)
		}
		if err != nil {
			env.Logger.Info("command failed", "error", err)
		}
		finished, succeeded = true, err == nil
		return err
	})
	c.runUntil(2*timeout, func() bool { return finished })
	return succeeded
}

// operateServer runs an operator's command on a node's server, bypassing the agent.
func (c *copies) operateServer(n *siteNode, command func(context.Context, *controller) error) bool {
	return c.operate(n.home, func(ctx context.Context, d *console) error { return d.onServer(ctx, c.world.servers, n.name, command) })
}

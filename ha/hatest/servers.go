package hatest

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/simworld"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgtest"
)

// servers lets the model of PostgreSQL live in a world: what its processes may
// do next happens when its time has come.
type servers struct {
	world   *world
	cluster *pgtest.Cluster
	view    *pgtest.View
	plans   [][]*pending // of each server: what it could do at the last look
	spare   []*pending
	done    []*pending // are used again: there are millions of events
	round   uint64
	changed bool                 // something may have changed that the model does not count
	fired   []func(pgtest.Event) // are told of every event, after it
	touched func()               // is told when something has changed otherwise
	retry   time.Duration        // wal_retrieve_retry_interval
	timeout time.Duration        // wal_sender_timeout and wal_receiver_timeout
	cutOff  map[string]int       // hosts whose servers have no network
	lazy    float64              // share of events that take a process long
}

// defaultStreamTimeout is the replication timeout that the daemon configures by default.
const defaultStreamTimeout = 8 * time.Second

// statusInterval is wal_receiver_status_interval.
const statusInterval = 10 * time.Second

// pending is an event that waits for its time.
type pending struct {
	event pgtest.Event
	round uint64 // of the last look that found it enabled
	at    int    // its place then; -1: there was none
	gone  bool   // fired, or no longer possible
	item  simworld.Item
	of    *servers
	host  *host
}

var _ simworld.Process = (*pending)(nil)

// Machine implements simworld.Process.
func (p *pending) Machine() *simworld.Host { return p.host.Host }

// Gone implements simworld.Process.
func (p *pending) Gone() bool { return p.gone }

// Forget implements simworld.Process: what is gone is used again.
func (p *pending) Forget() { p.of.done = append(p.of.done, p) }

// Happen implements simworld.Process.
func (p *pending) Happen() bool { return p.of.fire(p) }

func (p *pending) String() string { return p.event.String() }

// waiting finds an event among those that wait. They are few: a map would cost more.
func waiting(plans []*pending, e pgtest.Event) *pending {
	for _, p := range plans {
		if p.event == e && !p.gone {
			return p
		}
	}
	return nil
}

// newServers puts a PostgreSQL server on each host.
func newServers(w *world, cfg pgtest.Config, retry time.Duration) (*servers, error) {
	s := &servers{world: w, retry: cmp.Or(retry, time.Second), timeout: cmp.Or(w.cfg.streamTimeout, defaultStreamTimeout), lazy: 0.005, cutOff: map[string]int{}}
	for _, h := range w.withServers() {
		cfg.Nodes = append(cfg.Nodes, pgtest.Node{Name: h.name})
	}
	cfg.Reachable = func(from, to string) bool {
		return w.Reachable(from, to) && (len(s.cutOff) == 0 || from == to || s.cutOff[from]+s.cutOff[to] == 0)
	}
	cfg.Now = func() time.Time { return simworld.Epoch.Add(w.Now()) }
	cluster, err := pgtest.New(cfg)
	if err != nil {
		return nil, fmt.Errorf("servers: %w", err)
	}
	s.cluster, s.view = cluster, cluster.View()
	s.plans = make([][]*pending, len(cluster.Nodes()))
	w.Background = append(w.Background, s.refresh)
	w.OnLinks = s.touch // whom servers reach is looked at anew
	return s, nil
}

// cut takes the network from the server of a host, while its agent has it.
func (s *servers) cut(name string) (heal func()) {
	s.cutOff[name]++
	return func() {
		s.touch()
		if s.cutOff[name]--; s.cutOff[name] == 0 {
			delete(s.cutOff, name)
		}
	}
}

// controller makes a controller of the server on a host, for one agent.
func (s *servers) controller(a *agent, name string) *controller {
	c, err := s.cluster.Controller(name, &runner{agent: a, servers: s, host: s.world.host(name)})
	if err != nil {
		panic(err) // every host has a server
	}
	return &controller{Controller: c, agent: a}
}

// controller is that of the model, except for four things: Status can hang, a machine that stands still
// does not answer a Ping, CheckStream finds nothing where a plan says so ("fail NODE stream/check"), and a Stop ends whatever else is under way at once. When several goroutines of an agent
// do something because of one event (a lease that ends), which of them comes first
// must not matter, hence it waits at the bus until the others have come to rest.
type controller struct {
	*pgtest.Controller
	agent *agent
}

// Status implements ha.Observer. While the agent hangs it heeds no context.
func (c *controller) Status(ctx context.Context) (pg.Status, error) {
	if a := c.agent; a.hangs {
		_, err := a.Exchange(context.WithoutCancel(ctx), "hang", "look", func(t *simworld.Task, _ digest) {
			if !a.hangs {
				t.End(nil)
				return
			}
			a.hung = append(a.hung, t)
		})
		if err != nil {
			return pg.Status{}, fmt.Errorf("status: %w", err)
		}
	}
	return c.Controller.Status(ctx)
}

// Ping implements ha.Pinger.
func (c *controller) Ping(ctx context.Context, up pg.Upstream) error {
	if h := c.agent.world.host(up.Host); h != nil && h.Halted {
		<-ctx.Done()
		return fmt.Errorf("ping %s: %w", up.Host, context.Cause(ctx))
	}
	if to := c.agent.world.host(up.Host); to != nil {
		const roundTrips = 3 // to open a connection
		if delay := roundTrips * (c.agent.host.Slowness() + to.Slowness()); delay > 0 {
			if err := c.agent.Effect(ctx, "ping "+up.Host, func() time.Duration { return delay }, func() error { return nil }); err != nil {
				return err
			}
		}
	}
	return c.Controller.Ping(ctx, up)
}

// CheckStream implements ha.StreamChecker.
func (c *controller) CheckStream(ctx context.Context, up pg.Upstream, own pg.Position) error {
	if c.agent.host.failure("stream/check") != nil {
		return nil //nolint:nilerr // it finds nothing
	}
	return c.Controller.CheckStream(ctx, up, own)
}

// Stop implements ha.Starter.
func (c *controller) Stop(ctx context.Context, mode pg.StopMode) error {
	if err := c.agent.effect(ctx, "stop/ask", c.agent.host, func() error { return nil }); err != nil {
		return fmt.Errorf("stop: %w", err)
	}
	return c.Controller.Stop(ctx, mode)
}

// touch says that something other than an event is about to change the model.
// It is called by the driver.
func (s *servers) touch() {
	s.changed = true
	if s.touched != nil {
		s.touched()
	}
}

// refresh schedules what has become possible and drops what no longer is.
func (s *servers) refresh() {
	for _, n := range s.view.Update(s.changed) {
		s.plans[n], s.spare = s.replan(s.plans[n], s.view.Enabled(n)), s.plans[n]
	}
	if s.changed = false; s.world.cfg.careful {
		s.missesNothing()
	}
}

// replan gives the events of one server their times. Most of them have waited since
// the last look, and stand in the order of that.
func (s *servers) replan(before []*pending, enabled []pgtest.Event) []*pending {
	s.round++
	plans, next := s.spare[:0], 0
	for _, e := range enabled {
		var p *pending
		if next < len(before) && !before[next].gone && before[next].event == e {
			p = before[next]
		} else if p = waiting(before, e); p == nil {
			p = s.plan(e)
		}
		if p.at >= 0 {
			next = p.at + 1
		}
		p.round = s.round
		plans = append(plans, p)
	}
	for _, p := range before {
		if p.round != s.round {
			p.gone = true
		}
	}
	for n, p := range plans {
		p.at = n
	}
	return plans
}

// missesNothing ends the test if the view has missed something.
func (s *servers) missesNothing() {
	var waiting []pgtest.Event
	for _, plans := range s.plans {
		for _, p := range plans {
			waiting = append(waiting, p.event)
		}
	}
	if enabled := s.cluster.Enabled(); !slices.Equal(enabled, waiting) {
		panic(fmt.Sprintf("hatest: servers could do %v, and are taken to do %v", enabled, waiting))
	}
}

// plan gives an event its time.
func (s *servers) plan(e pgtest.Event) *pending {
	w := s.world
	var p *pending
	if last := len(s.done) - 1; last < 0 {
		p = new(pending)
	} else {
		p, s.done = s.done[last], s.done[:last]
	}
	*p = pending{event: e, at: -1, of: s, host: w.host(e.Node)}
	id := w.Count(newDigest().Str(e.Node).Str(e.Process).Str(e.Action))
	if wait := s.delay(e, id); wait < simworld.Never {
		p.item = simworld.Item{Due: w.Now() + wait + p.host.OnDisk(e.Action, id), ID: id, Process: p}
		w.Schedule(&p.item)
	}
	return p
}

// fire lets an event happen, and reports whether it was possible.
func (s *servers) fire(p *pending) bool {
	p.gone = true
	if !s.cluster.Fire(p.event) {
		return false
	}
	for _, f := range s.fired {
		f(p.event)
	}
	return true
}

// delay is how long a process takes to do what it may do.
func (s *servers) delay(e pgtest.Event, id digest) time.Duration {
	w := s.world
	roll := w.Durations.Of("event", id)
	switch {
	case e.Rare():
		if roll.Chance(0.9) {
			return simworld.Never // it does the ordinary thing instead
		}
	case e.Action == "wake":
		return s.retry
	case e.Action == "timeout":
		return s.timeout
	case e.Action == "status":
		return statusInterval
	case e.Timer():
		return roll.Spread(5*time.Second, 5*time.Minute)
	}
	if w.Durations.Of("lazy", id).Chance(s.lazy) {
		return roll.Spread(10*time.Millisecond, 3*time.Second)
	}
	return time.Duration(float64(roll.Spread(20*time.Microsecond, 2*time.Millisecond)) * w.cfg.SlowDown)
}

// runner brings what a controller does to the bus.
type runner struct {
	agent   *agent
	servers *servers
	host    *host // of the server
}

var (
	_ pgtest.Runner = (*runner)(nil)
	_ pgtest.Clock  = (*runner)(nil)
)

// Now is the time of the agent's host.
func (r *runner) Now() time.Time { return r.agent.Clock.Now() }

// Effect takes its time, and then fails if an incident says so.
func (r *runner) Effect(ctx context.Context, name string) error {
	return r.agent.effect(ctx, name, r.host, func() error {
		if strings.HasPrefix(name, "look/") {
			return nil
		}
		r.servers.touch()
		if err := r.host.failure(name); err != nil {
			return err
		}
		if g := r.host.guard; g != nil {
			switch name {
			case "promote/signal":
				g.life = g.server().Generation // it may have been restarted since it was declared
			case "start/launch":
				if err := g.launches(); err != nil {
					return err
				}
			}
		}
		r.agent.world.does(r.agent, r.host, name)
		return nil
	})
}

// effect is something that an agent does to the server of a host.
func (a *agent) effect(ctx context.Context, name string, on *host, due func() error) error {
	return a.Effect(ctx, name, func() time.Duration { return on.hangs(name) }, due)
}

// patience is how long a controller tries the gentle way of something.
const patience = 2 * time.Second

// yieldPatience is how long a switchover waits for standbys that are not its
// target.
const yieldPatience = 300 * time.Millisecond

// Await waits for the condition. A wait for which there is a harder way ends
// with pgtest.ErrImpatient.
func (r *runner) Await(ctx context.Context, what string, done func() bool) error {
	limit := time.Duration(0)
	switch {
	case what == "the end of the old processes":
		limit = patience
	case strings.HasPrefix(what, "the flush of the target"):
		limit = patience * 3 / 4
	case strings.HasPrefix(what, "the fence"), strings.HasPrefix(what, "the flush of the other"), strings.HasPrefix(what, "the end of the server"):
		limit = patience / 4
	case what == "the promotion":
		limit = 10 * patience
	case what == "the flush of the other standbys", what == "the end of the server that yields":
		limit = yieldPatience
	}
	return r.agent.Await(ctx, what, done, limit, pgtest.ErrImpatient)
}

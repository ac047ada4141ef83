package hatest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/internal/test/simworld"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// servers runs the PostgreSQL model inside a world. Whenever an event becomes possible ("enabled")
// in the model, it is scheduled after a random delay.
type servers struct {
	world   *world
	cluster *pgmodel.Cluster
	view    *pgmodel.View
	plans   [][]*pending // per server, the events that were enabled at the last refresh
	spare   []*pending
	done    []*pending // free list, because a run has millions of events
	round   uint64
	changed bool                  // forces a full refresh after a change that the model does not track
	fired   []func(pgmodel.Event) // called after every event
	touched func()                // called when something other than an event changes the model
	retry   time.Duration         // wal_retrieve_retry_interval
	timeout time.Duration         // wal_sender_timeout and wal_receiver_timeout
	cutOff  map[string]int        // hosts whose server is disconnected from the network
	narrow  map[string]int        // hosts whose links lose large packets
	lazy    float64               // fraction of events with a long delay

	finishedArchives int // see controller.FinishArchiving
}

// defaultStreamTimeout is the replication timeout that the daemon configures by default.
const defaultStreamTimeout = 8 * time.Second

// statusInterval is wal_receiver_status_interval.
const statusInterval = 10 * time.Second

// pending is a scheduled event of the model.
type pending struct {
	event pgmodel.Event
	round uint64 // the last refresh that found it enabled
	at    int    // its index at that refresh, or -1
	long  bool   // a "large" incident has prolonged it
	gone  bool   // fired or no longer enabled
	item  simworld.Item
	of    *servers
	host  *host
}

var _ simworld.Process = (*pending)(nil)

// Machine implements simworld.Process.
func (p *pending) Machine() *simworld.Host { return p.host.Host }

// Gone implements simworld.Process.
func (p *pending) Gone() bool { return p.gone }

// Forget implements simworld.Process. It returns p to the free list.
func (p *pending) Forget() { p.of.done = append(p.of.done, p) }

// Happen implements simworld.Process.
func (p *pending) Happen() bool { return p.of.fire(p) }

func (p *pending) String() string { return p.event.String() }

// waiting finds a scheduled event. The list is so short that a linear search is faster than a map.
func waiting(plans []*pending, e pgmodel.Event) *pending {
	for _, p := range plans {
		if p.event == e && !p.gone {
			return p
		}
	}
	return nil
}

// newServers puts a PostgreSQL server on each host.
func newServers(w *world, cfg pgmodel.Config, retry time.Duration) (*servers, error) {
	s := &servers{world: w, retry: cmp.Or(retry, time.Second), timeout: cmp.Or(w.cfg.streamTimeout, defaultStreamTimeout), lazy: 0.005, cutOff: map[string]int{}, narrow: map[string]int{}}
	for _, h := range w.withServers() {
		cfg.Nodes = append(cfg.Nodes, pgmodel.Node{Name: h.name, Witness: h.name == w.cfg.witness})
	}
	cfg.Reachable = func(from, to string) bool {
		return w.Reachable(from, to) && (len(s.cutOff) == 0 || from == to || s.cutOff[from]+s.cutOff[to] == 0)
	}
	cfg.DropsLarge = func(from, to string) bool { return s.narrow[from]+s.narrow[to] > 0 }
	cfg.Now = func() time.Time { return simworld.Epoch.Add(w.Now()) }
	cluster, err := pgmodel.New(cfg)
	if err != nil {
		return nil, fmt.Errorf("servers: %w", err)
	}
	s.cluster, s.view = cluster, cluster.View()
	s.plans = make([][]*pending, len(cluster.Nodes()))
	w.Background = append(w.Background, s.refresh)
	w.OnLinks = s.touch // a change of connectivity can enable or disable events
	return s, nil
}

// cut disconnects a host's server from the network without affecting its agent.
func (s *servers) cut(name string) (heal func()) {
	s.cutOff[name]++
	return func() {
		s.touch()
		if s.cutOff[name]--; s.cutOff[name] == 0 {
			delete(s.cutOff, name)
		}
	}
}

// controller returns a controller through which an agent manages a host's server.
func (s *servers) controller(a *agent, name string) *controller {
	c, err := s.cluster.Controller(name, &runner{agent: a, servers: s, host: s.world.host(name)})
	if err != nil {
		panic(err) // every host has a server
	}
	return &controller{Controller: c, agent: a, cluster: s.cluster, servers: s, host: s.world.host(name)}
}

// controller wraps the model's controller and differs from it in these ways:
//
//   - Status can hang, and SelfCheck can report an overload.
//   - A paused host does not answer Ping, TestTransfer or TryAccess.
//   - CheckStream misses problems during the incident "fail NODE stream/check".
//   - Stop first yields to the scheduler. It aborts all other operations, so it must wait until the
//     agent's other goroutines are blocked. Otherwise the run would depend on goroutine order when
//     one event, such as a lease expiry, wakes several of them.
//   - Those three methods first wait for their turn. An agent probes several hosts concurrently,
//     and the operation has the same name for every host, so the order of the calls determines
//     their latencies.
type controller struct {
	*pgmodel.Controller
	agent   *agent
	cluster *pgmodel.Cluster
	servers *servers
	host    *host // the server's host
}

// Status implements pg.Controller. During a "hang-agent" incident it blocks and ignores ctx.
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

// Ping implements pg.Controller.
func (c *controller) Ping(ctx context.Context, up pg.Upstream) error {
	return c.probe(ctx, "ping", up, c.Controller.Ping)
}

// TestTransfer implements pg.Controller.
func (c *controller) TestTransfer(ctx context.Context, up pg.Upstream) error {
	return c.probe(ctx, "transfer", up, c.Controller.TestTransfer)
}

// connectTimeout is the default timeout of pg/pgctl for a connection attempt.
const connectTimeout = 2 * time.Second

// TryAccess implements pg.Controller.
func (c *controller) TryAccess(ctx context.Context, up pg.Upstream, rewind bool) error {
	ctx, cancel := timectx.With(ctx, c.agent.Clock, connectTimeout, "connection to "+up.Address())
	defer cancel()
	return c.probe(ctx, "access", up, func(ctx context.Context, up pg.Upstream) error {
		return c.Controller.TryAccess(ctx, up, rewind)
	})
}

func (c *controller) probe(ctx context.Context, name string, up pg.Upstream, check func(context.Context, pg.Upstream) error) error {
	c.agent.AwaitTurn(name, up.Host)
	if h := c.agent.world.host(up.Host); h != nil && h.Halted {
		<-ctx.Done()
		return fmt.Errorf("%s %s: %w", name, up.Host, context.Cause(ctx))
	}
	if to := c.agent.world.host(up.Host); to != nil {
		const roundTrips = 3 // to open a connection
		delay := roundTrips * (c.agent.host.Slowness() + to.Slowness())
		if name == "ping" && isLossy(c.agent.host, to) {
			delay += roundTrips * time.Second
		}
		if delay > 0 {
			if err := c.agent.Effect(ctx, name+" "+up.Host, func() time.Duration { return delay }, func() error { return nil }); err != nil {
				return err
			}
		}
	}
	return check(ctx, up)
}

// CheckStream implements pg.Controller.
func (c *controller) CheckStream(ctx context.Context, up pg.Upstream, own pg.Position) error {
	if c.agent.host.failure("stream/check") != nil {
		return nil //nolint:nilerr // the check misses the problem
	}
	return c.Controller.CheckStream(ctx, up, own)
}

// Stop implements pg.Controller.
func (c *controller) Stop(ctx context.Context, mode pg.StopMode) error {
	if err := c.agent.effect(ctx, "stop/ask", c.agent.host, func() error { return nil }); err != nil {
		return fmt.Errorf("stop: %w", err)
	}
	return c.Controller.Stop(ctx, mode)
}

// touch signals that something other than an event is about to change the model. It runs on the
// driver goroutine.
func (s *servers) touch() {
	s.changed = true
	if s.touched != nil {
		s.touched()
	}
}

// refresh schedules newly enabled events and cancels those that are no longer enabled.
func (s *servers) refresh() {
	for _, n := range s.view.Update(s.changed) {
		s.plans[n], s.spare = s.replan(s.plans[n], s.view.Enabled(n)), s.plans[n]
	}
	if s.changed = false; s.world.cfg.careful {
		s.verifyView()
	}
}

// replan updates the scheduled events of one server. Most were already scheduled at the last
// refresh and appear in the same order, which is the fast path.
func (s *servers) replan(before []*pending, enabled []pgmodel.Event) []*pending {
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
			if p.long && !p.gone {
				p.host.large.interrupted++
			}
			p.gone = true
		}
	}
	for n, p := range plans {
		p.at = n
	}
	return plans
}

// verifyView panics if the incrementally updated view disagrees with the model.
func (s *servers) verifyView() {
	var waiting []pgmodel.Event
	for _, plans := range s.plans {
		for _, p := range plans {
			waiting = append(waiting, p.event)
		}
	}
	if enabled := s.cluster.Enabled(); !slices.Equal(enabled, waiting) {
		panic(fmt.Sprintf("hatest: enabled server events %v differ from scheduled events %v", enabled, waiting))
	}
}

// plan schedules an event.
func (s *servers) plan(e pgmodel.Event) *pending {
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
		p.item = simworld.Item{Due: w.Now() + wait + s.prolong(p) + p.host.OnDisk(e.Action, id), ID: id, Process: p}
		w.Schedule(&p.item)
	}
	return p
}

// fire executes an event and reports whether it was still enabled.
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

// delay returns the time until an enabled event fires.
func (s *servers) delay(e pgmodel.Event, id digest) time.Duration {
	w := s.world
	roll := w.Durations.Of("event", id)
	switch {
	case e.Rare():
		if roll.Chance(0.9) {
			return simworld.Never // usually skip a rare event, so that its common alternative happens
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

// runner executes a controller's operations as scheduled events.
type runner struct {
	agent   *agent
	servers *servers
	host    *host // the server's host
}

var (
	_ pgmodel.Runner = (*runner)(nil)
	_ pgmodel.Clock  = (*runner)(nil)
)

// Now returns the time on the agent's host.
func (r *runner) Now() time.Time { return r.agent.Clock.Now() }

// Effect waits for the operation's simulated duration, and then fails if a "fail" incident matches
// it.
func (r *runner) Effect(ctx context.Context, name string) error {
	return r.agent.effect(ctx, name, r.host, func() error {
		if strings.HasPrefix(name, "look/") {
			return nil
		}
		r.servers.touch()
		if r.host.readOnlyData > 0 && writesToDisk(name) {
			return fmt.Errorf("%s on %s: %w", name, r.host.name, syscall.EROFS)
		}
		if err := r.host.failure(name); err != nil {
			return err
		}
		if g := r.host.guard; g != nil {
			switch name {
			case "promote/signal":
				g.life = g.server().Generation // the server may have restarted since controller.declare was called
			case "start/launch":
				if err := g.launches(); err != nil {
					return err
				}
			}
		}
		r.agent.world.beforeEffect(r.agent, r.host, name)
		return nil
	})
}

// effect schedules an agent's operation on a host's server.
func (a *agent) effect(ctx context.Context, name string, on *host, due func() error) error {
	return a.Effect(ctx, name, func() time.Duration { return on.hangs(name) + on.prolongCopy(name) }, due)
}

// gracePeriod is the base timeout after which a controller escalates to a more forceful method.
const gracePeriod = 2 * time.Second

// Await waits until done returns true. If the controller has a more forceful fallback for this
// wait, it times out with pgmodel.ErrImpatient.
func (r *runner) Await(ctx context.Context, what string, done func() bool) error {
	limit := time.Duration(0)
	switch {
	case what == "the end of the old processes":
		limit = gracePeriod
	case strings.HasPrefix(what, "the flush of the target"):
		limit = gracePeriod * 3 / 4
	case strings.HasPrefix(what, "the fence"), strings.HasPrefix(what, "the flush of the other"), strings.HasPrefix(what, "the end of the server"):
		limit = gracePeriod / 4
	case what == "the target's last flush":
		limit = gracePeriod * 3 / 2
	case what == "the promotion":
		limit = 10 * gracePeriod
	}
	// A real controller waits for the replay, the shutdown and the promotion while they advance.
	patient := strings.HasPrefix(what, "the fence") || what == "the end of the server that yields" || what == "the promotion"
	for {
		before := r.servers.work(r.host)
		err := r.agent.Await(ctx, what, done, limit, pgmodel.ErrImpatient)
		if !patient || !errors.Is(err, pgmodel.ErrImpatient) || r.servers.work(r.host) == before {
			return err
		}
	}
}

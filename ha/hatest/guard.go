package hatest

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/pg"
)

// guard models pghad-guard, the watchdog process on one host. It tracks the server's write deadline
// on the boot clock and the wall clock, and stops the server as soon as either clock reaches the
// deadline, regardless of the agent's state. Like any process, the guard can be paused, alone or
// with its host.
type guard struct {
	host   *host
	set    bool
	boot   time.Duration // deadline on the boot clock, which includes time spent suspended
	wall   time.Duration // deadline on the wall clock
	life   uint64        // generation of the server that is or will be writable; zero if none
	paused int
	thawed time.Duration // when the last pause ended
	passed bool          // the deadline has passed, so the server will be stopped regardless
	late   bool          // a stop became due while the guard was paused
	armed  uint64
}

// guardDelay is the guard's maximum reaction time.
const guardDelay = 50 * time.Millisecond

// errUnguarded is returned by the deadline methods if the host has no guard.
var errUnguarded = fmt.Errorf("the server has no guard: %w", errors.ErrUnsupported)

// Supports implements pg.Controller. A world without guards counts as the decision to run without.
func (c *controller) Supports(feature pg.Feature) bool {
	hasGuard := c.agent.host.guard != nil
	switch feature {
	case pg.FeatureGuard:
		return hasGuard
	case pg.FeatureNoGuard:
		return !hasGuard
	default:
		return c.Controller.Supports(feature)
	}
}

// SetDeadline implements pg.Controller.
func (c *controller) SetDeadline(ctx context.Context, left func() time.Duration) error {
	g := c.agent.host.guard
	if g == nil {
		return errUnguarded
	}
	return c.guarded(ctx, "guard/deadline", func() error {
		return g.setDeadline(left())
	})
}

// ShortenDeadline implements pg.Controller.
func (c *controller) ShortenDeadline(ctx context.Context, left func() time.Duration) error {
	g := c.agent.host.guard
	if g == nil {
		return errUnguarded
	}
	return c.guarded(ctx, "guard/shorten", func() error {
		next := left()
		if boot, wall := g.now(); g.server().Writable && g.set && min(g.boot-boot, g.wall-wall) > next {
			return g.setDeadline(next)
		}
		return nil
	})
}

// StartPrimary implements pg.Controller.
func (c *controller) StartPrimary(ctx context.Context, warrant pg.Warrant, setting pg.SyncSetting) error {
	c.agent.host.starting++
	defer func() { c.agent.host.starting-- }()
	if err := c.declare(ctx, (*guard).mayRun); err != nil {
		return fmt.Errorf("start as a primary: %w", err)
	}
	return c.Controller.StartPrimary(ctx, warrant, setting)
}

// Promote implements pg.Controller.
func (c *controller) Promote(ctx context.Context, warrant pg.Warrant, next pg.Timeline, kept pg.Position) (pg.Promotion, error) {
	if err := c.declare(ctx, (*guard).runs); err != nil {
		return pg.Promotion{}, fmt.Errorf("promote: %w", err)
	}
	return c.Controller.Promote(ctx, warrant, next, kept)
}

// declare notifies the guard that the server is about to become writable.
func (c *controller) declare(ctx context.Context, say func(*guard) error) error {
	g := c.agent.host.guard
	if g == nil {
		return nil
	}
	return c.guarded(ctx, "guard/declare", func() error { return say(g) })
}

func (c *controller) guarded(ctx context.Context, what string, do func() error) error {
	return c.agent.effect(ctx, what, c.agent.host, func() error {
		if err := c.agent.host.failure(what); err != nil {
			return err
		}
		return do()
	})
}

// mayRun returns an error unless the guard has a deadline in the future.
func (g *guard) mayRun() error {
	if !g.set || g.left() <= 0 {
		return fmt.Errorf("%w: the guard has no deadline that is ahead", pg.ErrNoWarrant)
	}
	return nil
}

// runs applies the deadline to the currently running server.
func (g *guard) runs() error {
	err := g.mayRun()
	if err == nil {
		g.life = g.server().Generation
	}
	return err
}

// launches is called immediately before a server starts. If the server starts as a primary,
// launches records its generation. The generation is not known earlier, when the agent calls
// declare, because the previous server may still be shutting down at that time.
func (g *guard) launches() error {
	server := g.server()
	if server.Signal {
		return nil
	}
	err := g.mayRun()
	if err == nil {
		g.life = server.Generation + 1
	}
	return err
}

func (g *guard) server() pgmodel.Server { return g.host.world.servers.cluster.Server(g.host.name) }

// setDeadline handles the agent's request. It runs on the driver goroutine.
func (g *guard) setDeadline(left time.Duration) error {
	boot, wall := g.now()
	if g.passed && g.server().Generation == g.life {
		return errors.New("the deadline has passed, and the server is being stopped")
	}
	g.set, g.boot, g.wall = true, boot+left, wall+left
	if left > 0 && !g.host.disk.Maintenance {
		g.host.maintenanceLost = false
	}
	if server := g.server(); server.Writable {
		g.life = server.Generation
	}
	g.check()
	return nil
}

func (g *guard) now() (boot, wall time.Duration) {
	w := g.host.world
	w.Mu.Lock()
	defer w.Mu.Unlock()
	_, wall = g.host.Time.At(w.Now())
	return g.host.Time.BootAt(w.Now()), wall
}

// left returns the time until the deadline, in true simulation time.
func (g *guard) left() time.Duration {
	boot, wall := g.now()
	return time.Duration(float64(min(g.boot-boot, g.wall-wall)) / g.host.Time.Rate)
}

// check stops the server if the deadline has passed, and otherwise schedules another check for the
// deadline.
func (g *guard) check() {
	if !g.set || g.passed {
		return
	}
	w := g.host.world
	g.armed++
	armed := g.armed
	id := w.Count(newDigest().Str("guard").Str(g.host.name))
	if left := g.left(); left > 0 {
		w.After(left+1, id, nil, func() {
			if g.armed == armed {
				g.check()
			}
		})
		return
	}
	g.passed = true
	w.After(w.Durations.Of("guard", id).Between(0, guardDelay), id, nil, func() {
		if g.armed == armed {
			g.stop()
		}
	})
}

// stop kills the server, unless a new server process has been started in its place.
func (g *guard) stop() {
	w := g.host.world
	if g.host.Halted || g.paused > 0 {
		g.late = true
		return
	}
	g.passed = false
	if g.server().Generation != g.life || w.servers.cluster.KillBackend(g.host.name) != nil {
		return
	}
	w.servers.touch()
	w.Reach(markGuardStops)
	w.Printf("the guard of %s stops the server: its deadline has passed", g.host.name)
	for _, f := range w.onGuard {
		f(g.host)
	}
}

// resume performs a stop that became due during a pause.
func (g *guard) resume() {
	if g.late {
		g.late = false
		w := g.host.world
		id := w.Count(newDigest().Str("guard").Str(g.host.name))
		w.After(w.Durations.Of("guard", id).Between(0, guardDelay), id, nil, g.stop)
	}
}

// pause freezes the guard process.
func (g *guard) pause() (undo func()) {
	g.paused++
	return func() {
		if g.paused--; g.paused == 0 {
			g.thawed = g.host.world.Now()
			g.resume()
		}
	}
}

// die simulates SIGKILL of the guard, which makes the kernel terminate the server too. The next
// server gets a new guard.
func (g *guard) die() {
	if g.server().Generation == g.life {
		_ = g.host.world.servers.cluster.KillBackend(g.host.name) // fails only if no server is running
	}
	g.forget()
}

// forget resets the guard, as after a crash of the host.
func (g *guard) forget() {
	g.set, g.life, g.passed, g.late = false, 0, false, false
	g.armed++
}

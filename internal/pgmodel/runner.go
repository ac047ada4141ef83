package pgmodel

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Runner connects a Controller to a simulator. The Controller calls it for every effect and every
// wait. Both methods must return when ctx is canceled.
type Runner interface {
	// Effect is called before each effect with its name, such as "promote/signal". It may block to
	// delay or pause the agent. If it returns an error, the effect is skipped and the operation
	// fails. To simulate the death of an agent, return errors from all calls, including those in
	// progress; canceling ctx is not enough, because some steps ignore it.
	Effect(ctx context.Context, name string) error

	// Await blocks until done returns true. It should call done after every event and effect, and
	// must not call it after returning. The done function acquires the cluster's lock itself and
	// does not modify the cluster.
	//
	// Await returns ErrImpatient to simulate one of the real controller's timeouts, and the
	// Controller escalates in response. Fence terminates the walreceiver, and restarts the server
	// after a second timeout. That restart falls back from a fast to an immediate shutdown. A start
	// kills the leftover processes of the previous server. Promote stops the server. Other
	// operations treat ErrImpatient like any other error.
	Await(ctx context.Context, what string, done func() bool) error
}

// Clock is an optional interface of a Runner. It provides the node's time for pg.Status.SampledAt.
type Clock interface {
	Now() time.Time
}

// ErrImpatient indicates that Runner.Await timed out.
var ErrImpatient = errors.New("timed out")

// Driver is a Runner for tests that do not use a simulator. Effects happen immediately, and a wait
// fires the cluster's events in order until its condition holds. A Driver is not safe for
// concurrent use.
type Driver struct {
	Cluster *Cluster
	// Accept selects the events that a wait may fire. If it is nil, a wait fires Quiet events, and
	// then timers when no other event is enabled.
	Accept func(Event) bool
	// Before, if not nil, is called before each effect. An error prevents the effect.
	Before func(name string) error
}

var _ Runner = (*Driver)(nil)

// driverRounds is the number of times that a Driver fires all timers before a wait times out.
const driverRounds = 5

// Effect implements Runner.
func (d *Driver) Effect(ctx context.Context, name string) error {
	if d.Before != nil {
		if err := d.Before(name); err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

// Await implements Runner.
func (d *Driver) Await(ctx context.Context, what string, done func() bool) error {
	accept := d.Accept
	if accept == nil {
		accept = Quiet
	}
	for round, fired := 0, 0; ; fired++ {
		if done() {
			return nil
		}
		if err := context.Cause(ctx); err != nil {
			return err
		}
		enabled := d.Cluster.Enabled()
		if i := slices.IndexFunc(enabled, accept); i >= 0 {
			if fired > settleLimit {
				return fmt.Errorf("wait for %s: cluster did not settle after %d events; still enabled: %v", what, fired, enabled[i])
			}
			d.Cluster.Fire(enabled[i])
			continue
		}
		if round++; round > driverRounds {
			return fmt.Errorf("wait for %s: %w", what, ErrImpatient)
		}
		for _, e := range enabled {
			if e.Timer() && (d.Accept == nil || d.Accept(e)) {
				d.Cluster.Fire(e)
			}
		}
	}
}

package pgmodel

import (
	"context"
	"errors"
	"fmt"

	"github.com/pghad/pghad/pg"
)

var errPrimary = errors.New("server is running as a primary; stop it first")

// fenceState is the state of a fence as observed by a new session.
type fenceState struct {
	process            *process
	noUpstream, asleep bool
	sleeps             uint64
	received, replayed pg.LSN
}

// sampleFence returns the current fenceState, or the zero value if the server does not respond. The
// caller must hold the cluster's lock.
func (s *server) sampleFence() fenceState {
	p := s.proc
	if p == nil || !p.ready() || p.startup == nil {
		return fenceState{}
	}
	if p.sessionless() { // the callers check that it never had an upstream
		return fenceState{process: p, noUpstream: true, asleep: true, replayed: p.endInFiles()}
	}
	read := p.postmaster.read
	l := fenceState{process: p, noUpstream: read.Upstream.IsZero() && read.Revision == s.disk.wanted.Revision, sleeps: p.startup.sleeps, replayed: p.replayed}
	if p.received.valid {
		l.received = p.received.lsn
	}
	l.asleep = l.noUpstream && p.receiver == nil && p.startup.state == startupSleeping && !p.startup.paused
	return l
}

// fenced reports whether this sample proves that the standby is fenced, given the first sample that
// found the startup process asleep. If more WAL was received than replayed, a second sleep is
// required, because the first may have started before the walreceiver's last WAL was read.
func (l fenceState) fenced(first fenceState) bool {
	if !l.asleep {
		return false
	}
	return l.replayed >= l.received ||
		first.asleep && first.process == l.process && first.replayed == l.replayed && l.sleeps > first.sleeps
}

// awaitFence polls until the fence is confirmed. It wakes the startup process if a second sleep
// must be observed.
func (k *Controller) awaitFence(ctx context.Context, what string) (fenceState, error) {
	var first fenceState
	for {
		var last fenceState
		var unprovable, lowLimit bool
		err := k.await(ctx, what, func() bool {
			last, unprovable = k.s.sampleFence(), k.needsRestartFor(pg.Upstream{})
			again := last.asleep && (!first.asleep || first.process != last.process || first.replayed != last.replayed)
			lowLimit = k.s.lowLimit && (k.s.running() || !k.s.limitPaused)
			isStandby := k.s.running() && k.s.proc.phase != phasePrimary
			needsRestart := unprovable || lowLimit
			progressed := last.fenced(first) || again
			return !isStandby || needsRestart || progressed
		})
		switch {
		case err != nil:
			return last, err
		case lowLimit:
			return last, errLowLimit
		case unprovable:
			return last, pg.ErrNoSessions
		case last.fenced(first):
			return last, nil
		case last.process == nil && !k.running():
			return last, pg.ErrNotRunning
		case last.process == nil:
			return last, errPrimary
		}
		first = last
		err = k.effect(ctx, "fence/wake", func() error {
			if k.s.running() && k.s.proc.startup != nil {
				k.s.proc.startup.reload = true
			}
			return nil
		})
		if err != nil {
			return last, err
		}
	}
}

// Fence implements pg.Controller.
func (k *Controller) Fence(ctx context.Context) error {
	ctx, done, err := k.begin(ctx, "fence")
	if err != nil {
		return err
	}
	defer done()
	if err := k.fenceRaisingLimit(ctx); err != nil {
		return fmt.Errorf("fence %s: %w", k.s.Name, err)
	}
	return nil
}

// fenceRaisingLimit restarts the standby for each higher limit in its WAL, because resuming replay
// would end the server.
func (k *Controller) fenceRaisingLimit(ctx context.Context) error {
	for {
		err := k.fence(ctx)
		if !errors.Is(err, errLowLimit) {
			return err
		}
		if err := k.restartFenced(ctx); err != nil {
			return err
		}
	}
}

// awaitFenced names the waits in Fence that are followed by an escalation.
const awaitFenced = "the fence"

func (k *Controller) fence(ctx context.Context) error {
	if !k.running() || locked(k.c, k.s.disk.hasPlaceholders) {
		if err := k.startStandby(ctx, pg.Upstream{}); err != nil {
			return err
		}
	} else if err := k.clearUpstream(ctx); err != nil {
		return err
	}
	// Escalate step by step. A real controller allows each step a timeout, but resumes paused
	// replay immediately.
	for _, escalate := range []func(context.Context) error{k.endReceiver, k.restartFenced} {
		_, err := k.awaitFence(ctx, awaitFenced)
		if errors.Is(err, pg.ErrNoSessions) {
			escalate = k.restartFenced
		} else if !errors.Is(err, ErrImpatient) {
			return err
		}
		if err := escalate(ctx); err != nil {
			return err
		}
	}
	_, err := k.awaitFence(ctx, "the fence after a restart")
	return err
}

// clearUpstream removes the upstream from a running standby's configuration and reloads it.
func (k *Controller) clearUpstream(ctx context.Context) error {
	if locked(k.c, func() bool { return k.s.running() && k.s.proc.phase >= phasePromoting }) {
		return errPrimary
	}
	err := k.effect(ctx, "fence/settings", func() error {
		d := &k.s.disk
		if !d.wanted.Upstream.IsZero() || d.files.Revision != d.wanted.Revision {
			d.wanted.Upstream = pg.Upstream{}
			d.wanted.Revision++
			d.files = d.wanted
		}
		return nil
	})
	if err != nil {
		return err
	}
	return k.effect(ctx, "fence/reload", func() error {
		if k.s.running() {
			k.s.proc.postmaster.reload = true
		}
		return nil
	})
}

// endReceiver resumes replay and terminates the walreceiver by PID.
func (k *Controller) endReceiver(ctx context.Context) error {
	return k.effect(ctx, "fence/end-receiver", func() error {
		p := k.s.proc
		if p == nil {
			return pg.ErrNotRunning
		}
		if p.startup != nil && !k.s.lowLimit {
			p.startup.paused = false
		}
		if p.receiver != nil {
			p.receiver.terminated = true
		}
		return nil
	})
}

// restartFenced restarts the server without an upstream, as a last resort.
func (k *Controller) restartFenced(ctx context.Context) error { return k.restart(ctx, pg.Upstream{}) }

func (k *Controller) restart(ctx context.Context, up pg.Upstream) error {
	err := k.stop(ctx, pg.StopFast)
	if errors.Is(err, ErrImpatient) {
		err = k.stop(ctx, pg.StopImmediate)
	}
	if err != nil {
		return err
	}
	return k.startStandby(ctx, up)
}

// Position implements pg.Controller.
func (k *Controller) Position(ctx context.Context) (pg.Position, error) {
	ctx, done, err := k.begin(ctx, "position")
	if err != nil {
		return pg.Position{}, err
	}
	defer done()
	position, err := k.position(ctx)
	if err != nil {
		return pg.Position{}, fmt.Errorf("get WAL position of %s: %w", k.s.Name, err)
	}
	return position, nil
}

func (k *Controller) position(ctx context.Context) (pg.Position, error) {
	err := k.sessionOrFiles(ctx, "look/position", func(p *process) error {
		if l := k.s.sampleFence(); !l.noUpstream || p.receiver != nil || p.startup.paused {
			return pg.ErrNotFenced
		}
		return nil
	})
	if errors.Is(err, pg.ErrNotRunning) {
		return pg.Position{}, fmt.Errorf("%w: %w", pg.ErrNotFenced, err)
	}
	if err != nil {
		return pg.Position{}, err
	}
	l, err := k.awaitFence(ctx, "the proof of the fence")
	if err != nil {
		return pg.Position{}, fmt.Errorf("%w: %w", pg.ErrNotFenced, err)
	}
	return locked(k.c, func() pg.Position {
		return pg.Position{Timeline: k.s.disk.wal.timelineAt(l.replayed), LSN: l.replayed}
	}), nil
}

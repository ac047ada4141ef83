package pgmodel

import (
	"context"
)

// Suspend implements pg.Controller.
func (k *Controller) Suspend(ctx context.Context) error { return k.setSuspended(ctx, "suspend", true) }

// Resume implements pg.Controller.
func (k *Controller) Resume(ctx context.Context) error { return k.setSuspended(ctx, "resume", false) }

func (k *Controller) setSuspended(ctx context.Context, name string, suspended bool) error {
	return k.effect(ctx, name, func() error {
		if p := k.s.proc; p != nil {
			p.sigstop = suspended
		}
		return nil
	})
}

// suspended reports whether all processes of the server are stopped by a signal.
func (p *process) suspended() bool { return p.sigstop && p.postmaster.alive }

// unresponsive reports whether the postmaster leaves new connections unanswered.
func (p *process) unresponsive() bool { return p.postmaster.frozen || p.suspended() }

package ha

import (
	"context"
	"errors"
	"fmt"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/decide/switchover"
	"github.com/pghad/pghad/pg"
)

// This file connects the leader's term to its SwitchoverCoordinator.

// switchoverPending reports whether this node is the leader and a switchover was requested.
func (l *leader) switchoverPending(records Records) bool {
	return l.activeTerm != nil && !l.coordinator.isIdle(records)
}

// switchOver runs one step of the coordinator if a switchover has been requested. It reports
// whether the reconcile step is complete.
func (l *leader) switchOver(ctx context.Context, seen SwitchoverSeen) (done bool, out outcome, err error) {
	if l.noSwitchoverDue(seen.Records) {
		return false, l.later(), nil
	}
	result, err := l.coordinator.Step(ctx, seen)
	return l.afterSwitchoverStep(ctx, switchoverStep{result, err})
}

// noSwitchoverDue reports whether the coordinator has nothing to do. It also forgets a switchover that
// has ended.
func (l *leader) noSwitchoverDue(records Records) bool {
	if records.Switchover.Value.ID != l.exitSwitchover || !records.SwitchoverState.Value.Open() {
		l.exitSwitchover = ""
	}
	if !l.coordinator.isIdle(records) {
		return false
	}
	l.activeTerm.stop = stopNone
	return true
}

// afterSwitchoverStep applies the result of a coordinator's step to the term, and returns the results
// of switchOver.
func (l *leader) afterSwitchoverStep(ctx context.Context, step switchoverStep) (done bool, out outcome, err error) {
	plan := step.outcome.Plan
	l.activeTerm.stop = stopNone
	switch {
	case step.outcome.Leaving:
		l.activeTerm.stop = stopDraining
	case plan.Action == switchover.Checkpoint:
		l.activeTerm.stop = stopCheckpoint
	}
	if step.err != nil {
		return true, soon(), step.err
	}
	if step.outcome.HandedOver {
		l.handedOver(ctx)
		return true, outcome{}, nil
	}
	switch plan.Action {
	case switchover.Wait:
		out.why = "switchover: " + plan.Why
	case switchover.Checkpoint:
		out.why = "switchover: waiting for a checkpoint"
	default:
	}
	if !step.outcome.Again {
		out.pause = shortPause
	}
	return step.outcome.Again, out, nil
}

// handedOver ends the term after a switchover has stopped the server and deleted the leader lock.
func (l *leader) handedOver(ctx context.Context) {
	l.server.writable = false
	l.endTerm(ctx, true, ErrHandedOver)
}

// resolveSwitchover determines the outcome of a switchover after this node has saved the next term
// as its promised term.
func (l *leader) resolveSwitchover(ctx context.Context, seen SwitchoverSeen) error {
	out, err := l.coordinator.Resolve(ctx, seen)
	switch {
	case err != nil:
		return err
	case out.HandedOver:
		l.handedOver(ctx)
	case out.Office != nil:
		l.renewTerm(out.Office)
	}
	return nil
}

// requestSwitchover requests a switchover to a member that has free disk space.
func (l *leader) requestSwitchover(ctx context.Context, to string) error {
	operator, err := l.operator()
	if err != nil {
		return err
	}
	ctx, cancel := l.request(ctx, "requesting a switchover")
	defer cancel()
	_, err = operator.ScheduleSwitchover(ctx, admin.SwitchoverRequest{
		From:         l.cfg.Name,
		To:           to,
		By:           "full disk on " + l.cfg.Name,
		AbandonSlots: true,
	})
	if err != nil && !errors.Is(err, admin.ErrRefused) {
		return fmt.Errorf("could not request a switchover: %w", err)
	}
	return nil
}

func (l *leader) switchoverSeen(records Records, server pg.Status) SwitchoverSeen {
	seen := SwitchoverSeen{
		Office: l.activeTerm.Office, Records: records, Server: server, Maintenance: l.memory.State().Maintenance,
		DrainTimeout: l.settings.DrainTimeout,
		Upstream:     func(host string) (up pg.Upstream, err error) { return l.upstreamOf(records, host) },
	}
	if _, known := l.activeTerm.writeLease.Settled(); !known {
		seen.Busy = "a quorum change has an unknown outcome"
	} else if !server.GateOpen {
		seen.Busy = "the primary is not accepting connections yet"
	}
	if records.SwitchoverState.Value == record.SwitchoverCommitted && l.mayWaive(records) {
		seen.awaitFastFailover = l.cfg.Timing.Silence
	}
	return seen
}

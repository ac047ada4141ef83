package pgmodel

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pghad/pghad/pg"
)

// Follow implements pg.Controller.
func (k *Controller) Follow(ctx context.Context, up pg.Upstream) error {
	ctx, done, err := k.begin(ctx, "follow")
	if err != nil {
		return err
	}
	defer done()
	if !k.running() {
		err = pg.ErrNotRunning
	} else {
		err = k.startStandby(ctx, up)
	}
	if err != nil {
		return fmt.Errorf("configure %s to follow %s: %w", k.s.Name, up.Address(), err)
	}
	return nil
}

// Identify implements pg.Controller.
func (k *Controller) Identify(ctx context.Context, up pg.Upstream) (pg.Remote, error) {
	var remote pg.Remote
	err := k.remote(ctx, "look/identify", up, func(p *process) error {
		d := &p.s.disk
		if t := p.current(); t > 1 && !d.hasHistory(t) {
			return &pg.FaultError{Kind: pg.ErrNoHistory, Address: up.Address(), Err: fmt.Errorf("no history file for timeline %d", t)}
		}
		remote = pg.Remote{
			SystemID: d.systemID, Lineage: d.lineageOf(p.current()), Flushed: p.available(),
			Standby: p.phase != phasePrimary, CheckpointTimeline: d.control.Timeline,
		}
		remote.Lineage.History = slices.Clone(remote.Lineage.History)
		return nil
	})
	if err != nil {
		return pg.Remote{}, fmt.Errorf("identify server at %s: %w", up.Address(), err)
	}
	return remote, nil
}

// Ping implements pg.Controller.
func (k *Controller) Ping(ctx context.Context, up pg.Upstream) error {
	err := k.remote(ctx, "look/ping", up, func(*process) error { return nil })
	if errors.Is(err, errLoginFails) || errors.Is(err, errPeerRejected) {
		return nil // a refusal is a response
	}
	return err
}

// TestTransfer implements pg.Controller.
func (k *Controller) TestTransfer(ctx context.Context, up pg.Upstream) error {
	return k.remote(ctx, "look/transfer", up, func(p *process) error {
		if t := p.current(); t > 1 && !p.s.disk.hasHistory(t) {
			return &pg.FaultError{Kind: pg.ErrNoHistory, Address: up.Address(), Err: fmt.Errorf("no history file for timeline %d", t)}
		}
		return nil
	})
}

// isBulk reports whether a remote operation needs large packets.
func isBulk(name string) bool { return name == "look/transfer" || !strings.HasPrefix(name, "look/") }

// awaitAnswer names the wait in remote.
func awaitAnswer(up pg.Upstream) string { return "an answer of " + up.Address() }

// remote connects to another server and calls the given function with the cluster's lock held.
func (k *Controller) remote(ctx context.Context, name string, up pg.Upstream, use func(*process) error) error {
	if err := k.run.Effect(ctx, name); err != nil {
		return err
	}
	err := k.await(ctx, awaitAnswer(up), func() bool {
		s := k.c.at(up)
		if s != nil && k.c.without(RuleCopyNeedsItsSource) && (s.proc == nil || !s.proc.admits()) {
			return false
		}
		return s != nil && k.c.reachable(k.s.Name, s.Name) && (!isBulk(name) || s.running() && s.proc.awaitsSnapshot() || k.c.carries(s.Name, k.s.Name)) && (s.proc == nil || !s.proc.unresponsive())
	})
	if err != nil {
		return err
	}
	return k.c.do(k.s.Name+"/agent/"+name, func() error {
		if err := context.Cause(ctx); err != nil {
			return err
		}
		s := k.c.at(up)
		if s.running() && s.proc.awaitsSnapshot() {
			return fmt.Errorf("%s: %w: %w", s.Name, ErrRefused, cannotConnectError{})
		}
		if s.running() && s.proc.ready() && s.has(SessionsFail) {
			return fmt.Errorf("%s: %w: %w", s.Name, ErrRefused, errLoginFails)
		}
		if s.proc == nil || !s.proc.admits() {
			return fmt.Errorf("%s: %w: server is not accepting connections", s.Name, ErrRefused)
		}
		if s.proc.rejectsPeers() {
			return fmt.Errorf("%s: %w: %w", s.Name, ErrRefused, errPeerRejected)
		}
		return use(s.proc)
	})
}

// SetSync implements pg.Controller.
func (k *Controller) SetSync(ctx context.Context, setting pg.SyncSetting) error {
	ctx, done, err := k.begin(ctx, "set synchronous_standby_names")
	if err != nil {
		return err
	}
	defer done()
	setting.Names = slices.Clone(setting.Names)
	if err := k.configure(ctx, "sync/settings", func(s *settings) { s.Sync = setting }); err != nil {
		return fmt.Errorf("set synchronous_standby_names of %s to %q: %w", k.s.Name, setting, err)
	}
	return nil
}

// SyncView implements pg.Controller.
func (k *Controller) SyncView(ctx context.Context) (pg.SyncView, error) {
	view, settingsApplied, err := k.syncView(ctx)
	if err == nil && !settingsApplied {
		if err = k.finishReload(ctx); err == nil {
			view, _, err = k.syncView(ctx)
		}
	}
	if err != nil {
		return pg.SyncView{}, fmt.Errorf("get synchronous replication state of %s: %w", k.s.Name, err)
	}
	return view, nil
}

func (k *Controller) syncView(ctx context.Context) (view pg.SyncView, settingsApplied bool, err error) {
	err = k.sessionOrFiles(ctx, "look/sync", func(p *process) error {
		view.Setting = p.postmaster.read.Sync
		if k.syncUnverified = !p.sessionFailure().IsZero(); !k.syncUnverified {
			view.Senders = p.sync.show(p, view.Setting)
		}
		if p.phase == phasePrimary {
			view.Flush = p.flushed()
		}
		settingsApplied = k.settingsApplied()
		asksModule := settingsApplied && !k.syncUnverified && !view.Setting.Empty()
		if asksModule && k.c.cfg.Module {
			p.sync.define(p, true)
		}
		return nil
	})
	return view, settingsApplied, err
}

// DropSenders implements pg.Controller.
func (k *Controller) DropSenders(ctx context.Context) error {
	var ended []*sender
	var by *process
	err := k.sessionOrFiles(ctx, "sync/drop-senders", func(p *process) error {
		if !p.sessionFailure().IsZero() {
			return pg.ErrNoSessions
		}
		ended, by = p.senders, p
		for _, w := range ended {
			w.terminated = true
		}
		return nil
	})
	if err == nil {
		err = k.await(ctx, "the end of the walsenders", func() bool {
			return k.s.proc != by || !slices.ContainsFunc(by.senders, func(w *sender) bool { return slices.Contains(ended, w) })
		})
	}
	if err != nil {
		return fmt.Errorf("terminate walsenders of %s: %w", k.s.Name, err)
	}
	return nil
}

// Checkpoint implements pg.Controller.
func (k *Controller) Checkpoint(ctx context.Context) error {
	var request uint64
	var by *process
	err := k.session(ctx, "checkpoint", func(p *process) error {
		p.checkpointer.requested++
		request, by = p.checkpointer.requested, p
		return nil
	})
	if err == nil {
		err = k.await(ctx, "the checkpoint", func() bool { return k.s.proc != by || by.checkpointer.done >= request })
	}
	if err == nil && locked(k.c, func() bool { return k.s.proc != by }) {
		err = pg.ErrNotRunning
	}
	if err != nil {
		return fmt.Errorf("checkpoint on %s: %w", k.s.Name, err)
	}
	return nil
}

// EnsureSlots implements pg.Controller.
func (k *Controller) EnsureSlots(ctx context.Context, slots []pg.Slot) error {
	if len(slots) == 0 {
		return nil
	}
	ctx, done, err := k.begin(ctx, "update replication slots")
	if err != nil {
		return err
	}
	defer done()
	err = k.session(ctx, "slots", func(p *process) error {
		for _, wanted := range slots {
			if !wanted.Logical() { // logical slots are not modeled
				p.ensureSlot(wanted)
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("update replication slots of %s: %w", k.s.Name, err)
	}
	return nil
}

func (p *process) ensureSlot(wanted pg.Slot) {
	d := &p.s.disk
	held := d.slots[wanted.Name]
	if wanted.Absent {
		if held != nil && held.used == nil {
			delete(d.slots, wanted.Name)
		}
		return
	}
	if held == nil {
		d.slots[wanted.Name] = &slot{restart: max(d.wal.from, d.control.Checkpoint)}
		return
	}
	if held.used == nil && held.restart >= d.wal.from {
		limit := p.replayed
		if p.phase == phasePrimary {
			limit = p.flushed()
		}
		held.restart = max(held.restart, min(wanted.Advance, limit))
	}
}

// CloseGate implements pg.Controller.
func (k *Controller) CloseGate(ctx context.Context) error {
	return k.setAccess(ctx, "close", func(ctx context.Context) error { return k.closeGate(ctx, "gate") })
}

// OpenGate implements pg.Controller.
func (k *Controller) OpenGate(ctx context.Context) error {
	return k.setAccess(ctx, "open", func(ctx context.Context) error {
		if locked(k.c, k.s.sessionless) {
			return pg.ErrNoSessions
		}
		if locked(k.c, func() bool { return k.s.has(NoOpen) }) {
			return &pg.FaultError{Kind: pg.ErrParameter}
		}
		return k.configure(ctx, "gate/open", func(s *settings) { s.GateOpen = true })
	})
}

// setAccess enables or disables client access on a running server.
func (k *Controller) setAccess(ctx context.Context, what string, turn func(context.Context) error) error {
	ctx, done, err := k.begin(ctx, what+" client access")
	if err != nil {
		return err
	}
	defer done()
	if !k.running() {
		err = pg.ErrNotRunning
	} else {
		err = turn(ctx)
	}
	if err != nil {
		return fmt.Errorf("%s client access on %s: %w", what, k.s.Name, err)
	}
	return nil
}

// closeGate disables client access and terminates client sessions. It skips the reload if access is
// already disabled and that setting is in effect.
func (k *Controller) closeGate(ctx context.Context, of string) error {
	if !locked(k.c, func() bool { return k.settingsApplied() && !k.s.disk.wanted.GateOpen }) {
		if err := k.configure(ctx, of+"/close-gate", func(s *settings) { s.GateOpen = false }); err != nil {
			return err
		}
	}
	return k.effect(ctx, of+"/end-sessions", k.endClients)
}

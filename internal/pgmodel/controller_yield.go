package pgmodel

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pghad/pghad/pg"
)

// Yield implements pg.Controller.
func (k *Controller) Yield(ctx context.Context, to string) (pg.Position, error) {
	ctx, done, err := k.begin(ctx, "yield")
	if err != nil {
		return pg.Position{}, err
	}
	defer done()
	end, err := k.yield(ctx, to)
	if err != nil {
		return pg.Position{}, fmt.Errorf("hand over from %s to %s: %w", k.s.Name, to, err)
	}
	return end, nil
}

// yield performs the handover. An error before the shutdown signal is harmless, because the primary
// keeps running. The caller must hold the operation lock.
func (k *Controller) yield(ctx context.Context, to string) (pg.Position, error) {
	if !k.running() {
		return pg.Position{}, pg.ErrNotRunning
	}
	y := &handover{k: k, to: to}
	if err := y.prepare(ctx); err != nil {
		return pg.Position{}, fmt.Errorf("%w: %w", pg.ErrNotStopped, err)
	}
	if err := y.stop(ctx); err != nil {
		return pg.Position{}, err
	}
	return y.position(ctx)
}

// handover holds the state of one Yield call.
type handover struct {
	k       *Controller
	to      string
	by      *process
	mark    *Record // a healthy standby has flushed this record
	target  *sender
	lagging []*sender
}

// prepare writes a marker record and waits until the target has flushed it. It also waits for the
// other standbys, but only until a timeout.
func (y *handover) prepare(ctx context.Context) error {
	k := y.k
	err := k.session(ctx, "yield/mark", func(p *process) error {
		if !p.writable() {
			return errors.New("server is not a primary")
		}
		y.by, y.mark = p, p.insert(KindFiller, nil)
		return nil
	})
	if err != nil {
		return err
	}
	leaves := func() bool {
		return y.to != "" && !slices.ContainsFunc(y.by.senders, func(w *sender) bool { return w.name == y.to })
	}
	err = k.await(ctx, "the flush of the target", func() bool {
		return k.s.proc != y.by || y.to == "" || leaves() || slices.ContainsFunc(y.by.senders, y.serves)
	})
	if err != nil {
		return err
	}
	err = k.await(ctx, "the flush of the other standbys", func() bool {
		return k.s.proc != y.by || leaves() || !slices.ContainsFunc(y.by.senders, y.lags)
	})
	if err != nil && !errors.Is(err, ErrImpatient) {
		return err
	}
	return k.effect(ctx, "look/yield", func() error {
		if i := slices.IndexFunc(y.by.senders, y.serves); i >= 0 {
			y.target = y.by.senders[i]
		} else if y.to != "" {
			return fmt.Errorf("target standby %s is not streaming from this server", y.to)
		}
		for _, w := range y.by.senders {
			if w != y.target && y.lags(w) {
				y.lagging = append(y.lagging, w)
			}
		}
		return nil
	})
}

// serves reports whether a walsender belongs to the target and has flushed the marker record.
func (y *handover) serves(w *sender) bool { return w.name == y.to && !y.lags(w) }

func (y *handover) lags(w *sender) bool { return !w.flushKnown || w.flush < y.mark.End }

// stop shuts the server down and terminates walsenders that delay the shutdown. It terminates
// walsenders that are known to lag immediately, the others after a timeout, and the target's last.
func (y *handover) stop(ctx context.Context) error {
	k := y.k
	err := k.effect(ctx, "yield/signal", func() error {
		if k.s.proc != y.by || !y.by.postmaster.alive || y.by.postmaster.stopping != "" {
			return pg.ErrNotRunning
		}
		y.by.postmaster.stopping = pg.StopFast
		return nil
	})
	if err != nil {
		return err
	}
	if len(y.lagging) > 0 {
		if err := y.end(ctx, func(w *sender) bool { return slices.Contains(y.lagging, w) }); err != nil {
			return err
		}
	}
	gone := func() bool { return k.s.proc != y.by }
	err = k.await(ctx, "the end of the server that yields", gone)
	if errors.Is(err, ErrImpatient) {
		if err := y.end(ctx, func(w *sender) bool { return w != y.target }); err != nil {
			return err
		}
		err = k.await(ctx, "the target's last flush", gone)
	}
	if errors.Is(err, ErrImpatient) {
		if err := y.end(ctx, func(*sender) bool { return y.by.shutDown() || y.by.senderBlocksShutdown() }); err != nil {
			return err
		}
		err = k.await(ctx, "the rest of the shutdown", gone)
	}
	if err != nil {
		return fmt.Errorf("shutdown is still in progress: %w", err)
	}
	return nil
}

// end terminates the selected walsenders by PID.
func (y *handover) end(ctx context.Context, which func(*sender) bool) error {
	return y.k.effect(ctx, "yield/end-senders", func() error {
		if y.k.s.proc != y.by {
			return nil
		}
		for _, w := range y.by.senders {
			if which(w) {
				w.terminated = true
			}
		}
		return nil
	})
}

// position returns the end of the shutdown checkpoint record.
func (y *handover) position(ctx context.Context) (end pg.Position, err error) {
	err = y.k.effect(ctx, "look/shutdown", func() error {
		d := &y.k.s.disk
		last := d.wal.last()
		if y.k.s.proc != nil || d.control.State != stateShutDown || last.Kind != KindShutdown || last.Start != d.control.Checkpoint {
			return fmt.Errorf("server did not shut down cleanly as a primary: %s", d.control.State)
		}
		end = pg.Position{Timeline: d.control.Timeline, LSN: last.End}
		return nil
	})
	return end, err
}

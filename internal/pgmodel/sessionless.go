package pgmodel

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/pghad/pghad/pg"
)

// This file models a standby that accepts no session; see pg.Status.NoSessions.

// cannotConnectError is the response of such a standby to another server.
type cannotConnectError struct{}

func (cannotConnectError) Error() string    { return "server is not accepting connections" }
func (cannotConnectError) SQLState() string { return "57P03" }

// Overflow opens a transaction with more than 64 subtransactions on a primary, and writes a
// checkpoint. A standby that starts from a checkpoint that was taken during this transaction accepts
// no session until it replays the end of the transaction or a checkpoint without it, or is promoted.
//
// The transaction lasts until the returned function is called or the server stops.
func (c *Cluster) Overflow(node string) (end func(), err error) {
	var by *process
	err = c.write(node, "subtransaction overflow", func(p *process) {
		by = p
		p.overflows++
		p.checkpoint(KindCheckpoint)
	})
	if err != nil {
		return nil, err
	}
	return func() {
		_ = c.write(node, "end of subtransaction overflow", func(p *process) { // fails if the server has stopped
			if p == by {
				p.overflows--
				p.insert(KindFiller, nil).snapshot = p.snapshot()
			}
		})
	}, nil
}

// snapshot describes the running transactions that a WAL record reports to a standby.
type snapshot int

const (
	snapshotNone snapshot = iota
	snapshotComplete
	snapshotOverflowed
)

// snapshot returns what a primary would log now.
func (p *process) snapshot() snapshot {
	if p.overflows > 0 && !p.postmaster.shutting && !p.s.c.without(RuleOverflowRefusesSessions) {
		return snapshotOverflowed
	}
	return snapshotComplete
}

// startsOverflowed reports whether recovery starts at a checkpoint with an overflowed snapshot.
func (s *server) startsOverflowed() bool {
	w := &s.disk.wal
	i := w.after(s.disk.control.Checkpoint)
	return !s.Witness && i < len(w.records) && w.records[i].snapshot == snapshotOverflowed
}

// sessionless reports whether the server is a consistent standby that gives its controller no session.
func (p *process) sessionless() bool {
	return p.awaitsSnapshot() || p.phase != phasePrimary && !p.sessionFailure().IsZero()
}

// awaitsSnapshot reports whether a consistent standby refuses all connections; see Cluster.Overflow.
func (p *process) awaitsSnapshot() bool {
	return p.snapshotPending && (p.phase == phaseStandby || p.phase == phasePromoting)
}

func (s *server) sessionless() bool { return s.running() && s.proc.sessionless() }

// replayableEnd returns the end of the last durable record that recovery along a lineage can reach.
func (w *wal) replayableEnd(along lineage, from pg.LSN) pg.LSN {
	for _, r := range w.records[w.after(from):] {
		if r.End > w.durable || !readable(along, r) {
			break
		}
		from = r.End
	}
	return from
}

// endInFiles returns the position of a sessionless standby, which a controller reads from its files.
func (p *process) endInFiles() pg.LSN {
	if p.startup == nil {
		return p.replayed
	}
	return p.s.disk.wal.replayableEnd(p.startup.along, p.replayed)
}

// noteUpstream records the configured upstream of the running server. The caller must hold the
// cluster's lock.
func (k *Controller) noteUpstream() {
	if up := k.s.disk.wanted.Upstream; !up.IsZero() && !slices.Contains(k.upstreams, up.Address()) {
		k.upstreams = append(k.upstreams, up.Address())
	}
}

// needsRestartFor reports whether the server is a sessionless standby that may have an upstream other
// than the given one. Without a session, only a restart proves that it has left that upstream. The
// caller must hold the cluster's lock.
func (k *Controller) needsRestartFor(up pg.Upstream) bool {
	other := func(address string) bool { return up.IsZero() || address != up.Address() }
	return k.s.sessionless() && (k.launched != k.s.proc || slices.ContainsFunc(k.upstreams, other))
}

// StoppedPosition implements pg.Controller.
func (k *Controller) StoppedPosition(ctx context.Context) (position pg.Position, along pg.Lineage, err error) {
	if err := k.s.needsData(); err != nil {
		return position, along, err
	}
	ctx, done, err := k.begin(ctx, "read WAL position from files")
	if err != nil {
		return position, along, err
	}
	defer done()
	err = k.effect(ctx, "fence/files", func() error {
		d := &k.s.disk
		if k.s.proc != nil {
			return errors.New("server is running; stop it first")
		}
		next := server{c: k.c, disk: *d} // as the next start would prepare it
		next.disk.histories, next.disk.signal = maps.Clone(d.histories), true
		next.disk.removePlaceholders()
		if err := errors.Join(d.complete(), next.startError()); err != nil {
			return err
		}
		d.wal.durable = d.wal.tail()
		end := d.wal.replayableEnd(next.recoveryLineage(), d.control.Checkpoint)
		if end < d.control.Minimum {
			return &pg.FaultError{Kind: pg.ErrCorrupt, Err: errors.New("WAL ends before the minimum recovery point")}
		}
		position = pg.Position{Timeline: d.wal.timelineAt(end), LSN: end}
		along = pg.Lineage{Timeline: position.Timeline, History: slices.Clone(d.histories[position.Timeline])}
		return nil
	})
	if err != nil {
		return position, along, fmt.Errorf("could not read the WAL position of %s from its files: %w", k.s.Name, err)
	}
	return position, along, nil
}

package pgmodel

import (
	"context"
	"fmt"

	"github.com/pghad/pghad/pg"
)

// CheckStream implements pg.Controller.
func (k *Controller) CheckStream(ctx context.Context, up pg.Upstream, own pg.Position) error {
	err := k.remote(ctx, "look/stream", up, func(p *process) error {
		d, mine := &p.s.disk, &k.s.disk
		for t := max(2, own.Timeline); t <= p.current(); t++ {
			if !mine.hasHistory(t) && !d.hasHistory(t) {
				return &pg.FaultError{Kind: pg.ErrNoHistory, Address: up.Address(), Err: fmt.Errorf("no history file for timeline %d", t)}
			}
		}
		if own.LSN < min(d.wal.from, p.available()) {
			return &pg.FaultError{Kind: pg.ErrWALRemoved, Address: up.Address(), Err: fmt.Errorf("oldest available WAL is at %s", d.wal.from)}
		}
		if last := mine.wal.before(own.LSN); last != nil && last.End <= p.available() && !d.wal.contains(last) {
			return &pg.FaultError{Kind: pg.ErrDiverged, Address: up.Address(), Err: fmt.Errorf("WAL before %s differs on the upstream", own.LSN)}
		}
		switch slot := d.slots[up.Slot]; {
		case up.Slot == "":
		case slot == nil:
			return fmt.Errorf("replication slot %s does not exist", up.Slot)
		case slot.used != nil:
			return fmt.Errorf("replication slot %s is in use", up.Slot)
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("stream from %s: %w", up.Address(), err)
	}
	return nil
}

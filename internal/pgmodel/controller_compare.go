package pgmodel

import (
	"context"
	"fmt"
	"strconv"

	"github.com/pghad/pghad/pg"
)

// Fingerprint implements pg.Controller. It takes no simulated time.
func (k *Controller) Fingerprint(_ context.Context, at pg.Position) (pg.Fingerprint, error) {
	r := locked(k.c, func() *Record {
		if r := k.s.disk.wal.before(at.LSN); r != nil && r.Start >= k.s.disk.wal.from {
			return r
		}
		return nil
	})
	if r == nil {
		return pg.Fingerprint{}, fmt.Errorf("%s has no record before %s: %w", k.s.Name, at, pg.ErrWALRemoved)
	}
	return r.fingerprint(), nil
}

// CompareWAL implements pg.Controller.
func (k *Controller) CompareWAL(ctx context.Context, up pg.Upstream, f pg.Fingerprint) error {
	err := k.remote(ctx, "look/compare", up, func(p *process) error {
		w := &p.s.disk.wal
		switch r := w.before(f.Position.LSN); {
		case f.Position.LSN <= w.from:
			return pg.ErrWALRemoved
		case f.Position.LSN > p.available() || r == nil || r.fingerprint() != f:
			return pg.ErrDiverged
		default:
			return nil
		}
	})
	if err != nil {
		return fmt.Errorf("compare the WAL before %s with %s: %w", f.Position, up.Address(), err)
	}
	return nil
}

func (r *Record) fingerprint() pg.Fingerprint {
	return pg.Fingerprint{Position: r.Position(), Digest: strconv.FormatUint(uint64(r.ID), 10)}
}

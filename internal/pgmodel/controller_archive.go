package pgmodel

import (
	"context"
	"fmt"
	"slices"

	"github.com/pghad/pghad/pg"
)

// CatchUp implements pg.Controller. The archive has exactly the WAL that the upstream has removed.
// A Runner simulates a broken archive by failing the effect "archive/fetch".
func (k *Controller) CatchUp(ctx context.Context, up pg.Upstream) error {
	ctx, done, err := k.begin(ctx, "fetch WAL from the archive")
	if err != nil {
		return err
	}
	defer done()
	own, err := k.position(ctx)
	if err != nil {
		return err
	}
	var source disk
	var missing []*Record
	err = k.remote(ctx, "look/gap", up, func(p *process) error {
		source = p.s.disk.clone()
		w := &source.wal
		if last := k.s.disk.wal.before(own.LSN); last == nil || !w.contains(last) {
			return &pg.FaultError{Kind: pg.ErrDiverged, Address: up.Address(), Err: fmt.Errorf("%s is not part of its history", own)}
		}
		isOnUpstream := func(r *Record) bool { return r.Start >= w.from }
		missing = slices.DeleteFunc(w.records[w.after(own.LSN):], isOnUpstream)
		return nil
	})
	if err != nil || len(missing) == 0 {
		return err
	}
	end := missing[len(missing)-1].Position()
	if err := k.run.Effect(ctx, "archive/fetch"); err != nil {
		return &pg.FaultError{Kind: pg.ErrRestoreCommand, Err: err}
	}
	if room := locked(k.c, k.s.room); room > 0 && end.LSN > room {
		return &pg.FaultError{Kind: pg.ErrDiskFull}
	}
	if err := k.stop(ctx, pg.StopFast); err != nil {
		return err
	}
	return k.effect(ctx, "archive/install", func() error {
		d := &k.s.disk
		if err := d.fetchHistories(&source, up.Host, own.Timeline, end.Timeline); err != nil {
			return err
		}
		d.wal.extend(missing, end.LSN, own.LSN)
		d.wal.durable = d.wal.tail()
		return nil
	})
}

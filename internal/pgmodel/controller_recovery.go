package pgmodel

import (
	"context"
	"errors"

	"github.com/pghad/pghad/pg"
)

// RecoveryEnd implements pg.Controller.
func (k *Controller) RecoveryEnd(ctx context.Context) (end pg.Position, err error) {
	err = k.effect(ctx, "look/recovery-end", func() error {
		d := &k.s.disk
		end = pg.Position{Timeline: d.wal.timelineAt(d.wal.end()), LSN: d.wal.end()}
		return d.complete()
	})
	return end, err
}

// StandbyEnd implements pg.Controller.
func (k *Controller) StandbyEnd(ctx context.Context, up pg.Upstream) (end pg.Position, err error) {
	err = k.remote(ctx, "look/standby-end/"+up.Host, up, func(p *process) error {
		switch {
		case p.s.disk.systemID != k.s.disk.systemID:
			return pg.ErrForeign
		case p.phase == phasePrimary:
			return errors.New("the server is not a standby")
		case !p.received.valid:
			return errors.New("the standby has not requested WAL since it started")
		case p.receiver != nil && p.receiver.state != receiverConnecting:
			return errors.New("the standby is still connected to an upstream")
		}
		end = pg.Position{Timeline: p.current(), LSN: p.available()}
		return nil
	})
	return end, err
}

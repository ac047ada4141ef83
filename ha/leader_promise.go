package ha

import (
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/internal/timectx"
)

// askPromises extends the write lease with promises from the quorum members while the renewal of
// the leader lock is overdue. It returns when the write lease ends.
func (l *leader) askPromises(o *activeTerm) {
	if l.cfg.Peers == nil {
		return
	}
	ctx, t := o.ctx, leasing.LockerOf(l.locker).Timing()
	doubt := t.Doubt()
	for ctx.Err() == nil {
		pause := o.writeLease.LeaseLeft() - doubt
		if l.storeStale.Load() { // the lock may be lost when the stale store is repaired
			pause = 0
		}
		if hung := l.progress.check(); hung != nil {
			pause = max(pause, t.RenewEvery/4) // let the write lease of a hung node expire
		}
		if pause <= 0 {
			asked, cancel := l.request(ctx, "requesting promises")
			o.writeLease.Ask(asked, l.cfg.Peers)
			cancel()
			pause = t.RenewEvery / 4
			if left, _ := o.writeLease.Lasts(); left > doubt {
				pause = t.RenewEvery
			}
		}
		if timectx.Sleep(ctx, l.cfg.Clock, pause) != nil {
			return
		}
	}
}

package pgctl

import (
	"context"
	"fmt"

	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// replayAll makes a fenced standby replay all of its local WAL, overriding recovery_min_apply_delay
// if necessary. It has no timeout of its own. The write lease may be nil.
func (f *fencer) replayAll(ctx context.Context, lease pg.Warrant) error {
	work := &fenceRun{c: f, since: f.clock.Now()}
	for {
		if err := checkWarrant(lease); err != nil {
			return err
		}
		fenced, err := work.step(ctx)
		sessionless := fenced && f.server.isSessionless(ctx, f.server.running())
		if delayed := work.last.delayed() || sessionless && f.config.files.DelaysReplay(); err != nil || fenced && !delayed {
			return err
		}
		if fenced {
			f.log.Info("replaying WAL that was delayed by recovery_min_apply_delay", "from", work.last.replayed.String())
			err := f.config.change(ctx, func(s *conf.State) { s.NoDelay = true })
			if err != nil && !f.exitedForLimits() { // the next step raises them
				return err
			}
			if sessionless { // only a start shows when such a server has finished replaying
				return f.launcher.restartSealed(ctx)
			}
			work = &fenceRun{c: f, since: f.clock.Now()}
			continue
		}
		if err := timectx.Sleep(ctx, f.clock, f.cfg.timeouts.Poll); err != nil {
			return fmt.Errorf("replay all local WAL: %w; %s", err, work.blocker())
		}
	}
}

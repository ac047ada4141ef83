package ha

import (
	"context"
	"time"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// Intervals for publishing and logging the progress of a copy, as multiples of Timing.Observe.
const (
	publishProgress = 3
	logProgress     = 60
)

// reportProgress publishes and logs the progress of a copy in a goroutine, until the returned end
// function is called. The copy blocks the reconcile loop in the meantime, so the goroutine has
// exclusive use of the loop's state. The argument v must be the observation that reportCopying
// published.
func (f *follower) reportProgress(ctx context.Context, v observation) (end func()) {
	reporter, ok := f.cfg.Postgres.(pg.CopyReporter)
	if !ok {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for i := 1; timectx.Sleep(ctx, f.cfg.Clock, publishProgress*f.cfg.Timing.Observe) == nil; i++ {
			copying, is := reporter.Copying()
			if !is || copying.Done == 0 {
				continue
			}
			now := progressOf(copying, f.cfg.Clock.Now())
			if i%(logProgress/publishProgress) == 0 {
				f.cfg.Logger.InfoContext(ctx, "copying data", "how", now.How, "from", now.From, "done_mb", now.Done>>20, "total_mb", now.Total>>20,
					"percent", now.Percent(), "left", time.Duration(now.Left).String())
			}
			if records, err := f.readAgain(ctx); err == nil {
				v.records = records
				f.showProgress(ctx, v, now)
			}
		}
	}()
	return func() {
		cancel()
		<-ended
		f.showProgress(ctx, v, nil)
	}
}

// reportRecovery logs the progress of a server that is replaying WAL before it accepts connections,
// and saves it for the node's record.
func (n *Node) reportRecovery(ctx context.Context, v observation) {
	recovery, now := v.server.Recovery, n.cfg.Clock.Now()
	if recovery.Total == 0 {
		n.publisher.recovery, n.recoveryLogged = nil, time.Time{}
		return
	}
	n.publisher.recovery = progressOf(recovery, now)
	if n.recoveryLogged.IsZero() {
		n.recoveryLogged = recovery.Since
	}
	if now.Sub(n.recoveryLogged) >= logProgress*n.cfg.Timing.Observe {
		n.recoveryLogged = now
		reported := n.publisher.recovery
		n.cfg.Logger.InfoContext(ctx, "replaying WAL before accepting connections", "done_mb", reported.Done>>20, "total_mb", reported.Total>>20,
			"percent", reported.Percent(), "left", time.Duration(reported.Left).String())
	}
}

// progressOf converts c to a progress record, and estimates the remaining time from the average
// speed so far.
func progressOf(c pg.Copying, now time.Time) *record.Progress {
	p := &record.Progress{How: c.How, From: c.From, Done: c.Done, Total: max(c.Total, c.Done)}
	if took := now.Sub(c.Since); c.Total > c.Done && p.Percent() > 0 && took > 0 { // an estimate below 1% is meaningless
		p.Left = record.Duration(time.Duration(float64(took) * float64(c.Total-c.Done) / float64(c.Done)).Round(time.Second))
	}
	return p
}

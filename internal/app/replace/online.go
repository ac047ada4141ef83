package replace

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/replace/journal"
	"github.com/pghad/pghad/internal/app/sdnotify"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// onlineReplacement is an upgrade or restore that the primary's agent performs between two runs of
// its node. It uses the same journal as the offline commands, so the next start of the node records
// the result, or recovers from a crash.
type onlineReplacement struct {
	*replacer
	work *journal.Work
	// maxPause limits the time from the drain until the new data is in place.
	maxPause time.Duration
	stages   stages
	// cleanUp, if set, deletes temporary files.
	cleanUp func() error

	operator  *operation.Client
	deadline  time.Time
	drainErr  error // why the primary was not drained, or the result of stages.drained
	step      atomic.Pointer[string]
	stopSteps func()
	unlock    func() // releases stored.Cluster.ReplacementLock; it can be called repeatedly
}

// DefaultMaxPause stays below the 60 seconds for which the example configuration of PgBouncer lets
// clients wait.
const DefaultMaxPause = 45 * time.Second

// pausePollInterval is the polling interval while clients are waiting.
const pausePollInterval = 50 * time.Millisecond

// begin takes the lock that holds off failovers, and journals the replacement.
func (o *onlineReplacement) begin(ctx context.Context, now stored.Cluster) (err error) {
	if o.operator, err = operatorOf(o.cfg, o.store, o.Logger); err != nil {
		return err
	}
	locker, err := lock.NewLocker(lock.LockerConfig{Store: o.store, TTL: o.cfg.Timing.TTL})
	if err != nil {
		return err
	}
	o.unlock = sync.OnceFunc(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), o.cfg.Timing.Request)
		defer cancel()
		_ = locker.Close(ctx) // the lock otherwise expires
	})
	request, cancel := context.WithTimeout(ctx, 2*o.cfg.Timing.Request)
	defer cancel()
	if _, err = locker.TryAcquire(request, now.Keys.ReplacementLock(), []byte(o.cfg.Node)); err == nil {
		err = o.node.Start(now, *o.work)
	}
	if err != nil {
		o.unlock()
		return fmt.Errorf("could not start the %s: %w", o.work.Operation.Command(), err)
	}
	// Even the rollback can hang on a failed disk. The other nodes must then be free to fail over.
	time.AfterFunc(o.maxPause+2*o.cfg.Timing.TTL, o.unlock)
	o.deadline = time.Now().Add(o.maxPause)
	o.drainErr = errors.New("the node left the leadership or entered maintenance mode before the drain")
	o.Say = func(step string) {
		o.Logger.Info("data replacement in progress", "step", step)
		o.step.Store(&step)
	}
	o.Say("draining the clients and stopping PostgreSQL")
	o.publishSteps(context.WithoutCancel(ctx))
	return nil
}

// publishSteps publishes the latest step in the background, so that a slow store delays nothing.
func (o *onlineReplacement) publishSteps(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	var publisher sync.WaitGroup
	o.stopSteps = func() { cancel(); publisher.Wait() }
	what := o.work.Replacement.What
	publisher.Go(func() {
		for published := ""; ctx.Err() == nil; _ = timectx.Pause(ctx, recordPollInterval) {
			if step := *o.step.Load(); step != published && o.operator.AnnounceStep(ctx, o.cfg.Node, what, o.By, step) == nil {
				published = step
			}
		}
	})
}

func (o *onlineReplacement) withDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithDeadlineCause(ctx, o.deadline, fmt.Errorf("clients had waited for %s (--max-pause)", o.maxPause))
}

// afterDrain implements ha.NodeConfig.AfterDrain.
func (o *onlineReplacement) afterDrain(ctx context.Context) {
	ctx, cancel := o.withDeadline(ctx)
	defer cancel()
	o.drainErr = markStoppedForUpgrade(o.cfg)
	if o.drainErr == nil {
		o.drainErr = perform(ctx, o.stages.drained...)
	}
}

// finish puts the new data in place after the node has stopped with the given error, or else puts
// the old data back. It fails only if the node has neither.
func (o *onlineReplacement) finish(ctx context.Context, stopped error) error {
	defer o.node.Close()
	if o.cleanUp != nil {
		defer o.cleanUp() //nolint:errcheck // only temporary files
	}
	defer sdnotify.FeedWatchdog(context.WithoutCancel(ctx), o.Logger)()
	sdnotify.Waiting(ctx, o.Logger, o.work.Replacement.What)
	limited, cancel := o.withDeadline(ctx)
	defer cancel()
	err := stopped
	if errors.Is(stopped, ErrReplaced) {
		err = o.place(limited)
	}
	o.stopSteps()
	switch {
	case ctx.Err() != nil:
		err = errors.New("pghad was stopped on " + o.cfg.Node)
	case err == nil:
		return nil
	case limited.Err() != nil:
		err = fmt.Errorf("%w; last step: %s", context.Cause(limited), *o.step.Load())
	}
	// Nothing has tried to record the replacement yet, so it cannot have taken effect.
	return o.rollBack(context.WithoutCancel(ctx), err)
}

func (o *onlineReplacement) place(ctx context.Context) (err error) {
	if o.drainErr != nil {
		return o.drainErr
	}
	if err := perform(ctx, o.stages.stopped...); err != nil {
		return err
	}
	o.Say("putting the new data in place")
	if *o.work, err = o.node.Proceed(ctx, *o.work); err != nil {
		return err
	}
	if _, err := awaitRecords(ctx, o.cfg, o.store); err != nil { // the last chance to give up on an unavailable store
		return err
	}
	return perform(ctx, o.stages.placed...)
}

func (o *onlineReplacement) rollBack(ctx context.Context, reason error) error {
	r := o.work.Replacement
	o.Logger.ErrorContext(ctx, "the data replacement failed; continuing with the old data", "what", r.What, "error", reason)
	if err := o.node.Abandon(ctx, *o.work); err != nil {
		return fmt.Errorf("%w; could not put the old data back: %w", reason, err)
	}
	ctx, cancel := context.WithTimeout(ctx, o.cfg.Timing.Request)
	defer cancel()
	void := record.VoidReplacement{
		Node:   o.cfg.Node,
		Cause:  r.Cause,
		What:   r.What,
		By:     r.By,
		Reason: reason.Error(),
	}
	if err := o.operator.AnnounceVoid(ctx, void); err != nil {
		o.Logger.WarnContext(ctx, "could not publish the failure of the data replacement", "error", err)
	}
	return nil
}

// unlockWhenLed releases the lock as soon as the cluster has a leader again. o may be nil.
func (o *onlineReplacement) unlockWhenLed(ctx context.Context, node *ha.Node) {
	if o == nil {
		return
	}
	defer o.unlock()
	for timectx.Pause(ctx, pausePollInterval) == nil {
		if status := node.Status(); status.Term != 0 || status.Leader != "" && status.Leader != o.cfg.Node {
			return
		}
	}
}

// refuseDuringReplacement implements ha.Policy.Failover.
func refuseDuringReplacement(now record.Cluster) string {
	if now.Replacing {
		return now.Primary + " has stopped for an upgrade or a restore"
	}
	return ""
}

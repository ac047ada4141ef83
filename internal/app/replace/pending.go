package replace

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/replace/journal"
	"github.com/pghad/pghad/internal/app/sdnotify"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// pendingReplacement is a data replacement that was started on this node and has not taken effect.
type pendingReplacement struct {
	cfg      *config.Config
	store    dcs.Store
	node     *journal.Node
	operator *operation.Client
	locker   *lock.Locker // nil until the node tries to take the claim
	logger   *slog.Logger

	announced bool
	// first holds the first records of its own cluster that the node has read since it started.
	first *stored.Cluster
}

func newPendingReplacement(cfg *config.Config, store dcs.Store, node *journal.Node, logger *slog.Logger) (*pendingReplacement, error) {
	operator, err := operatorOf(cfg, store, logger)
	return &pendingReplacement{cfg: cfg, store: store, node: node, operator: operator, logger: logger}, err
}

// lockNode locks the node. It waits for a command that is still running, typically after its
// terminal was lost. In the meantime it holds the claim for that command, because the operator
// starts the other agents next.
func (p *pendingReplacement) lockNode(ctx context.Context) error {
	for waiting := false; ; waiting = true {
		if err := p.node.Lock(); !errors.Is(err, journal.ErrBusy) {
			return err
		}
		if !waiting {
			const status = "waiting for a running pghad upgrade or pghad restore to finish"
			p.logger.InfoContext(ctx, status, "log_directory", p.cfg.Postgres.StateDir)
			sdnotify.Waiting(ctx, p.logger, status)
		}
		work, begun, err := p.node.Work()
		mayTakeEffect := begun && work.Void == nil && !work.Abandoned
		if err == nil && mayTakeEffect {
			_, _ = p.check(ctx, work) // settle repeats the check
		}
		if err := timectx.Pause(ctx, recordPollInterval); err != nil {
			return err
		}
	}
}

// resume completes or rolls back the replacement that was started on this node, if there is one.
func (p *pendingReplacement) resume(ctx context.Context, serveIdle func(context.Context, *config.Config)) error {
	if err := p.node.Clean(ctx); err != nil {
		return fmt.Errorf("could not finish an interrupted rollback: %w", err)
	}
	work, begun, err := p.node.Work()
	if err == nil && !begun {
		work, begun, err = upgradedByHand(ctx, p.cfg, p.store, p.node)
	}
	switch {
	case err != nil:
		return fmt.Errorf("could not resume the data replacement: %w", err)
	case begun && work.Phase == journal.Making:
		p.logger.WarnContext(ctx, "a data replacement on this node was interrupted; continuing with the old data", "what", work.Replacement.What)
		if err := p.node.Abandon(ctx, work); err != nil {
			return fmt.Errorf("could not roll back an interrupted %s: %w", work.Operation.Command(), err)
		}
	case begun:
		serveIdle(ctx, p.cfg)
		if err := p.settle(ctx, work); err != nil || ctx.Err() != nil {
			return err
		}
	}
	return p.node.ForgetEnd()
}

// settle blocks until a replacement has taken effect, or until the old data is back in place.
func (p *pendingReplacement) settle(ctx context.Context, work journal.Work) error {
	work, err := p.apply(ctx, work)
	p.releaseClaim(ctx)
	if reason, void := errors.AsType[journal.VoidError](err); void {
		err = p.cancel(ctx, work, string(reason))
	} else if err != nil && ctx.Err() == nil && placesBuiltData(work) {
		// The command would have rolled back too. The old data has every commit, and was in use, so unlike
		// in an offline restore, the failure is no reason to keep the cluster down.
		p.logger.ErrorContext(ctx, "could not finish an interrupted data replacement; continuing with the old data", "error", errors.Unwrap(err))
		err = p.node.Abandon(ctx, work)
	}
	if ctx.Err() != nil {
		return nil //nolint:nilerr // cancellation is a normal shutdown
	}
	return err
}

// placesBuiltData reports whether the work moves in data that was built in a directory of its own.
func placesBuiltData(work journal.Work) bool {
	switch work.Operation.(type) {
	case *journal.Upgrade, *journal.StagedRestore:
		return work.Phase == journal.Placing
	}
	return false
}

// takeClaim tries to take the claim, unless the node already holds it.
func (p *pendingReplacement) takeClaim(ctx context.Context, keys record.Keys) (err error) {
	if p.locker == nil {
		if p.locker, err = lock.NewLocker(lock.LockerConfig{Store: p.store, TTL: p.cfg.Timing.TTL}); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, p.cfg.Timing.Request)
	defer cancel()
	_, _ = p.locker.TryAcquire(ctx, claimKey(keys), []byte(p.cfg.Node)) // fails if it is already held
	return nil
}

func (p *pendingReplacement) releaseClaim(ctx context.Context) {
	if p.locker == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), p.cfg.Timing.Request)
	defer cancel()
	_ = p.locker.Close(ctx) // the claim otherwise expires
	p.locker = nil
}

// apply puts the new data in place and records it in the store. Meanwhile it holds the lock
// generation/claim, which keeps the other agents' servers stopped.
func (p *pendingReplacement) apply(ctx context.Context, work journal.Work) (_ journal.Work, err error) {
	if work.Void != nil {
		return work, journal.VoidError(work.Void.Reason)
	}
	if work.Phase != journal.Ready {
		if work, err = p.place(ctx, work); err != nil {
			return work, err
		}
	}
	return work, p.retry(ctx, work, func() error {
		now, err := p.check(ctx, work)
		if err != nil {
			return err
		}
		if p.node.MayCreate(now, work) {
			if err := p.node.Create(ctx, p.store, now.Keys, work); err != nil {
				return err
			}
		}
		readRecords := func() (stored.Cluster, error) { return stores.ReadRecords(ctx, p.cfg, p.store) }
		err = p.node.Record(ctx, p.operator, readRecords, work)
		if reason, void := errors.AsType[journal.VoidError](err); void {
			return errors.New(string(reason)) // The next check decides.
		}
		if err == nil {
			p.finishNewCluster(ctx, work)
		}
		return err
	})
}

// finishNewCluster spares the operator --finish if the cluster has never had other data.
func (p *pendingReplacement) finishNewCluster(ctx context.Context, work journal.Work) {
	if restore, is := work.Operation.(*journal.Restore); !is || !restore.NewCluster {
		return
	}
	if err := p.operator.FinishGeneration(ctx); err != nil {
		p.logger.WarnContext(ctx, "could not finish the restore; run pghad restore --finish", "error", err)
	}
}

// place puts the new data in place, which can take hours. It checks the records in the meantime,
// and stops early if the replacement becomes void.
func (p *pendingReplacement) place(ctx context.Context, work journal.Work) (journal.Work, error) {
	if restore, is := work.Operation.(*journal.Restore); is {
		sdnotify.Waiting(ctx, p.logger, "resuming an interrupted restore")
		restore.Backup.Progress = func(line string) { p.logger.InfoContext(ctx, "restore in progress", "step", line) }
	}
	placing, stop := context.WithCancelCause(ctx)
	var checker sync.WaitGroup
	defer checker.Wait() // The checker uses the fields of p without a lock.
	defer stop(nil)      // It could otherwise take the claim after its release.
	checker.Go(func() {
		for {
			if _, err := p.check(placing, work); isVoid(err) {
				stop(err)
			}
			if timectx.Pause(placing, recordPollInterval) != nil {
				return
			}
		}
	})
	placed, err := p.node.Proceed(placing, work)
	switch cause := context.Cause(placing); {
	case isVoid(cause):
		return placed, cause
	case err != nil:
		return placed, fmt.Errorf("%s: %w; pghad %s --undo brings the old data back", work.Replacement.What, err, work.Operation.Command())
	}
	return placed, nil
}

func isVoid(err error) bool {
	_, void := errors.AsType[journal.VoidError](err)
	return void
}

// check reads the records, and returns a journal.VoidError if the replacement is void. Otherwise
// it takes the claim and announces the replacement. Records that are stale or belong to another
// cluster prove nothing, so check only returns an error for them.
func (p *pendingReplacement) check(ctx context.Context, work journal.Work) (stored.Cluster, error) {
	now, reason, err := p.read(ctx, work)
	if reason != "" {
		// A read is not a snapshot. It may show only part of this node's own transaction, if an
		// earlier attempt had an unknown outcome.
		now, reason, err = p.read(ctx, work)
	}
	_, manual := work.Operation.(*journal.ManualUpgrade)
	switch {
	case err != nil:
		return now, err
	case reason != "" && manual: // Only the operator knows where the old data is.
		return now, errors.New(reason)
	case reason != "":
		return now, journal.VoidError(reason)
	}
	r := work.Replacement
	if r.Cause != record.GenerationUpgraded {
		if err := p.takeClaim(ctx, now.Keys); err != nil {
			return now, err
		}
	}
	// Two nodes with pending replacements must not keep overwriting each other's announcement.
	if !p.announced || now.Generation.Value.Pending == nil {
		p.announced = p.operator.Announce(ctx, p.cfg.Node, r.What, r.By) == nil
	}
	return now, nil
}

// read returns the records of the node's cluster and, if the replacement is void, the reason.
func (p *pendingReplacement) read(ctx context.Context, work journal.Work) (now stored.Cluster, reason string, err error) {
	if now, err = stores.ReadRecords(ctx, p.cfg, p.store); err != nil {
		return now, "", fmt.Errorf("the store is unavailable; with the embedded store, start pghad on the other nodes: %w", err)
	}
	if p.node.MayCreate(now, work) {
		return now, "", nil
	}
	if err := p.node.MayRecord(now); err != nil {
		return now, "", err
	}
	if p.first == nil {
		p.first = &now
	}
	return now, voidReason(work.Replacement, *p.first, now), nil
}

// voidReason extends operation.Replacement.VoidReason with evidence that needs two readings of the
// records. The command has verified that the last primary had stopped, but a firewall can make a
// running primary look stopped. Only a running primary updates its status.
func voidReason(r operation.Replacement, first, now stored.Cluster) string {
	if reason := r.VoidReason(now); reason != "" {
		return reason
	}
	if r.Cause == record.GenerationUpgraded {
		return "" // An upgrade stops the primary itself.
	}
	status := now.Status.Value
	fromLastTerm := status.Term == r.LastTerm.ID
	fromOtherNode := status.Leader != "" && status.Leader != r.Member.Node
	updated := now.Status.Revision != first.Status.Revision
	if fromLastTerm && fromOtherNode && updated {
		return status.Leader + " was still running as the primary after the confirmation and may have accepted commits"
	}
	return ""
}

// cancel returns the node to its old data and reports that the replacement is void.
func (p *pendingReplacement) cancel(ctx context.Context, work journal.Work, reason string) error {
	work, err := p.node.Void(ctx, work, reason)
	if err != nil {
		return fmt.Errorf("could not put the old data back after a canceled restore or upgrade (%s): %w", reason, err)
	}
	p.logger.ErrorContext(ctx, "the data replacement is void and cannot take effect; continuing with the old data",
		"what", work.Void.What, "reason", reason, "hint", clusterstate.VoidRemedy(*work.Void))
	if err := p.retry(ctx, work, func() error { return p.operator.AnnounceVoid(ctx, *work.Void) }); err != nil {
		return err
	}
	return p.node.Abandon(ctx, work)
}

// retry repeats an attempt until it succeeds, it finds that the replacement is void, or ctx is
// canceled. It logs each new error once.
func (p *pendingReplacement) retry(ctx context.Context, work journal.Work, attempt func() error) error {
	for logged := ""; ; {
		err := attempt()
		if err == nil || isVoid(err) || ctx.Err() != nil {
			return err
		}
		if text := err.Error(); text != logged {
			logged = text
			p.logger.WarnContext(ctx, "the data replacement is waiting", "what", work.Replacement.What, "waits", text,
				"way_back", "stop pghad, and run pghad "+work.Operation.Command()+" --undo")
			sdnotify.Waiting(ctx, p.logger, work.Replacement.What+"; waiting: "+text)
		}
		if err := timectx.Pause(ctx, recordPollInterval); err != nil {
			return err
		}
	}
}

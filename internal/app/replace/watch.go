package replace

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/replace/journal"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/postgres/major"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// isBehind reports whether the node's data predates the last data replacement, so that the next
// start would retire it.
func isBehind(ctx context.Context, cfg *config.Config, store dcs.Store, logger *slog.Logger) bool {
	if !statedir.HasState(cfg) {
		return false
	}
	step, err := replacementWatch{cfg: cfg, store: store, logger: logger}.peek(ctx)
	return err == nil && step.Outdated && step.Wait == nil
}

// replacementWatch watches for data replacements while the node runs. If the node's data is
// outdated, the watch stops the node, and the next start retires the data. The watch also deletes
// retired data after the operator has run --finish.
type replacementWatch struct {
	cfg    *config.Config
	store  dcs.Store
	logger *slog.Logger
	node   Node
}

// replacementRetryInterval is the polling interval while a step has to wait, for example for a
// clone.
const replacementRetryInterval = 2 * time.Second

func (w replacementWatch) run(ctx context.Context, end func(error)) {
	keys, err := record.NewKeys(w.cfg.Namespace, w.cfg.Cluster)
	if err != nil {
		return // The names were validated at startup.
	}
	var (
		handled  *dcs.Revision // A watch can deliver the same revision repeatedly.
		logged   string        // the last error in the log
		flushed  dcs.Revision  // the lock for which a restartpoint was requested
		flushing sync.WaitGroup
	)
	defer flushing.Wait()
	for update := range w.store.Watch(ctx, keys.Generation()) {
		records := stored.Parse(keys, update.KVs)
		// The replica will have to stop while clients wait. A restartpoint now makes that quick.
		isNewLock := records.ReplacementLock.Created > flushed
		if status := w.node.Status(); isNewLock && isStandbyWithoutPrimary(status) {
			flushed = records.ReplacementLock.Created
			flushing.Go(func() { _, _ = major.Checkpoint(ctx, majorConfig(w.cfg)) }) // the shutdown otherwise does the work
		}
		revision := records.Generation.Revision
		isRepeated := handled != nil && *handled == revision
		claimed := slices.ContainsFunc(update.KVs, func(kv dcs.KV) bool { return kv.Key == claimKey(keys) })
		if update.Err != nil || isRepeated && !claimed {
			continue
		}
		for {
			step, err := w.update(ctx)
			claimed := claimHolder(ctx, w.cfg, w.store) != ""
			mustRetire := err == nil && step.Action == safeguard.Retire
			if mustRetire || w.mustYield(claimed) {
				end(ErrReplaced)
				return
			}
			if err == nil && step.Wait == nil && !claimed {
				break
			}
			if err == nil && step.Outdated {
				err = step.Wait
			}
			failed := err != nil && ctx.Err() == nil && !errors.Is(err, journal.ErrBusy)
			if failed && err.Error() != logged {
				logged = err.Error()
				w.logger.WarnContext(ctx, "could not follow a replacement of the cluster's data", "error", err)
			}
			interval := replacementRetryInterval
			if claimed { // Clients are waiting.
				interval = 2 * pausePollInterval
			}
			if timectx.Pause(ctx, interval) != nil {
				return
			}
		}
		handled = &revision
	}
}

// isStandbyWithoutPrimary reports whether the node runs PostgreSQL as a standby that is not
// streaming.
func isStandbyWithoutPrimary(status ha.NodeStatus) bool {
	return status.Server.IsStandby() && !status.Witness && !hasLivePrimary(status)
}

// mustYield reports whether the node must stop for a pending replacement that holds the claim. A
// node with a live primary continues, because the cluster may be accepting commits.
func (w replacementWatch) mustYield(claimed bool) bool {
	return claimed && !hasLivePrimary(w.node.Status())
}

// update performs the steps that are possible while the node runs.
func (w replacementWatch) update(ctx context.Context) (safeguard.Step, error) {
	now, err := stores.ReadRecords(ctx, w.cfg, w.store)
	if err != nil {
		return safeguard.Step{Wait: err}, nil // The node reports an unavailable store.
	}
	// Take the lock only if there is work to do, so that a waiting node does not block commands.
	if step, err := journal.Peek(w.cfg, now, w.logger); err != nil || step.Wait != nil {
		return step, err
	}
	node, err := journal.Open(w.cfg, w.logger, nil)
	if err != nil {
		return safeguard.Step{}, err
	}
	defer node.Close()
	p := now.Generation.Value.Pending
	abandoned := p != nil && p.Node == w.cfg.Node && !journal.InProgress(w.cfg)
	if abandoned && now.Initialize.Exists() { // Without a cluster, the notice prevents a bootstrap.
		if err := announce(ctx, w.cfg, w.store, "", "", w.logger); err != nil {
			return safeguard.Step{}, fmt.Errorf("could not remove the notice of an abandoned data replacement: %w", err)
		}
	}
	return node.Update(ctx, now)
}

func (w replacementWatch) peek(ctx context.Context) (safeguard.Step, error) {
	now, err := stores.ReadRecords(ctx, w.cfg, w.store)
	if err != nil {
		return safeguard.Step{}, err
	}
	return journal.Peek(w.cfg, now, w.logger)
}

// Policy returns a policy that blocks a re-clone of data that predates an upgrade or restore,
// because that data must be retired (renamed and retained) and not overwritten. The node can notice
// a replacement before the watch does, and the watch may not be allowed to retire the data yet.
func (a *Agent) Policy(ctx context.Context, cfg *config.Config) ha.Policy {
	w := replacementWatch{cfg: cfg, store: a.store, logger: a.Logger}
	return ha.Policy{Failover: refuseDuringReplacement, Rebuild: func(ha.RebuildPlan) string {
		step, err := w.peek(ctx)
		switch {
		case err != nil:
			return "could not check whether the data of the cluster was replaced: " + err.Error()
		case !step.Outdated:
			return ""
		case step.Wait != nil:
			return step.Wait.Error()
		default:
			return "the data predates the last upgrade or restore and is about to be retired"
		}
	}}
}

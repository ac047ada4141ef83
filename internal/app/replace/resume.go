package replace

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/replace/journal"
	"github.com/pghad/pghad/internal/app/sdnotify"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/pg/pgctl"
)

// ErrReplaced is the reason for stopping a node when another node has replaced the cluster's data
// or is about to replace it, or when the node needs other binaries to clone that data.
var ErrReplaced = errors.New("the node is restarting for a data replacement or a change of binaries")

// Resume resumes a data replacement that was started on this node, or applies a
// replacement that another node has made; see package journal. It blocks until a pending
// replacement has taken effect or has become void.
func (a *Agent) Resume(ctx context.Context, cfg *config.Config) error {
	host := a.host
	store := a.store
	logger := a.Logger
	// Nothing is written for a new node until its configuration has been checked.
	if !statedir.HasState(cfg) && !journal.InProgress(cfg) {
		return nil
	}
	defer sdnotify.FeedWatchdog(ctx, logger)()
	node, err := journal.New(cfg, logger, controllerOpener(cfg, host, logger))
	if err != nil {
		return err
	}
	defer node.Close()
	pending, err := newPendingReplacement(cfg, store, node, logger)
	if err != nil {
		return err
	}
	defer pending.releaseClaim(ctx)
	if err := pending.lockNode(ctx); err != nil {
		return err
	}
	if !cfg.Witness.Enabled {
		if err := pending.resume(ctx, a.serveIdle); err != nil || ctx.Err() != nil {
			return err
		}
	}
	now, err := stores.ReadRecords(ctx, cfg, store)
	if err != nil {
		logger.DebugContext(ctx, "could not check whether the data of the cluster was replaced", "error", err)
		return nil // replacementWatch checks again.
	}
	step, err := node.Join(ctx, now)
	if step.Outdated && step.Wait != nil {
		logger.WarnContext(ctx, "could not follow a replacement of the cluster's data", "error", step.Wait)
	}
	return err
}

// announce publishes a pending replacement for operators to see. The what argument describes the
// replacement; if it is empty, the notice is removed.
func announce(ctx context.Context, cfg *config.Config, store dcs.Store, what, by string, logger *slog.Logger) error {
	o, err := operatorOf(cfg, store, logger)
	if err != nil {
		return err
	}
	return o.Announce(ctx, cfg.Node, what, by)
}

// upgradedByHand starts a replacement if an operator has run pg_upgrade on the recorded primary.
func upgradedByHand(ctx context.Context, cfg *config.Config, store dcs.Store, node *journal.Node) (work journal.Work, is bool, err error) {
	disk, err := ha.FileDisk(cfg.Postgres.StateDir)
	if err != nil {
		return work, false, err
	}
	state, err := disk.Load()
	if err != nil {
		return work, false, nil //nolint:nilerr // the node reports the error
	}
	now, err := stores.ReadRecords(ctx, cfg, store)
	if err != nil {
		return work, false, nil //nolint:nilerr // the node reports an unavailable store
	}
	from, to, is := node.UpgradedByHand(ctx, now, state.SystemID)
	if !is {
		return work, false, nil
	}
	if work, err = newWork(cfg, node, record.GenerationUpgraded, describeUpgrade(from, to), "pg_upgrade"); err != nil {
		return work, false, err
	}
	work.Operation = &journal.ManualUpgrade{}
	return work, true, node.Start(now, work)
}

func describeUpgrade(from, to int) string { return fmt.Sprintf("PostgreSQL %d becomes %d", from, to) }

func openJournal(cfg *config.Config, host Host, logger *slog.Logger) (*journal.Node, error) {
	return journal.Open(cfg, logger, controllerOpener(cfg, host, logger))
}

func controllerOpener(cfg *config.Config, host Host, logger *slog.Logger) func(major int) (journal.Server, error) {
	return func(major int) (journal.Server, error) {
		binDir := ""
		if major != 0 {
			binDir, _ = bindir.Resolve(cfg.Postgres.BinDir, major) // the controller reports missing binaries
		}
		return pgctl.New(host.Controller(cfg, binDir, logger))
	}
}

func operatorOf(cfg *config.Config, store dcs.Store, logger *slog.Logger) (*operation.Client, error) {
	keys, err := record.NewKeys(cfg.Namespace, cfg.Cluster)
	if err != nil {
		return nil, cfg.Problem("cluster", err.Error())
	}
	return operation.NewClient(operation.Config{Store: store, Keys: keys, Timing: cfg.Timing.HA(), Logger: logger})
}

package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/rejoin"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/member"
	"github.com/pghad/pghad/internal/app/succession"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg/pgctl"
	"github.com/pghad/pghad/pg/pgctl/major"
)

// errReplaced is the reason for stopping a node when another node has replaced the cluster's data
// or is about to replace it.
var errReplaced = errors.New("the data of the cluster was replaced")

// resumeReplacement resumes a data replacement that was started on this node, or applies a
// replacement that another node has made; see package succession. It blocks until a pending
// replacement has taken effect or has become void.
func (a *agent) resumeReplacement(ctx context.Context, cfg *config.Config) error {
	at, store, logger := a.at, a.store, a.Logger
	// Nothing is written for a new node until its configuration has been checked.
	if !hasNodeState(cfg) && !succession.InProgress(cfg) {
		return nil
	}
	defer feedWatchdog(ctx, logger)()
	node, err := succession.New(cfg, logger, controllerOpener(cfg, at, logger))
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
		if err := pending.resume(ctx, a.api); err != nil || ctx.Err() != nil {
			return err
		}
	}
	now, err := readRecords(ctx, cfg, store)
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
func upgradedByHand(ctx context.Context, cfg *config.Config, store dcs.Store, node *succession.Node) (work succession.Work, is bool, err error) {
	disk, err := ha.FileDisk(cfg.Postgres.StateDir)
	if err != nil {
		return work, false, err
	}
	state, err := disk.Load()
	if err != nil {
		return work, false, nil //nolint:nilerr // the node reports the error
	}
	now, err := readRecords(ctx, cfg, store)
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
	work.Here = true
	return work, true, node.Start(now, work)
}

func describeUpgrade(from, to int) string { return fmt.Sprintf("PostgreSQL %d becomes %d", from, to) }

func commandOf(work succession.Work) string {
	if work.Backup != nil || work.UndoesRestore {
		return "restore"
	}
	return "upgrade"
}

func openSuccession(cfg *config.Config, at address, logger *slog.Logger) (*succession.Node, error) {
	return succession.Open(cfg, logger, controllerOpener(cfg, at, logger))
}

func controllerOpener(cfg *config.Config, at address, logger *slog.Logger) func(major int) (*pgctl.Controller, error) {
	return func(major int) (*pgctl.Controller, error) {
		binDir := ""
		if major != 0 {
			binDir, _ = pgctl.ResolveBinDir(cfg.Postgres.BinDir, major) // the controller reports missing binaries
		}
		return pgctl.New(controllerConfig(cfg, at, binDir, logger))
	}
}

// upgradeCloneCommand returns the clone command that builds a copy of an upgraded primary from the node's retired
// data, or nil if that is not possible.
func upgradeCloneCommand(ctx context.Context, cfg *config.Config, at address, store dcs.Store, binDir string, logger *slog.Logger) []string {
	if !hasNodeState(cfg) {
		return nil
	}
	program, err := os.Executable()
	if err != nil {
		return nil
	}
	node, err := openSuccession(cfg, at, logger)
	if err != nil {
		return nil
	}
	defer node.Close()
	now, err := readRecords(ctx, cfg, store)
	if err != nil {
		return nil
	}
	if binDir == "" {
		if binDir, err = pgctl.ResolveBinDir(cfg.Postgres.BinDir, now.Generation.Value.Major); err != nil {
			return nil
		}
	}
	from, can, err := node.Growth(now)
	if err != nil || !can {
		return nil
	}
	return []string{
		program, member.HelperArgument, "grow", "--old", from.Dir, "--link=" + strconv.FormatBool(from.Link), "--database", cfg.Postgres.Database,
		"--bin-dir", binDir, "--conninfo", "{conninfo}", "--dir", "{dir}",
	}
}

// yieldToReuse delays a full clone while clients wait for a replica that reuses its files, because
// the clone would compete with that replica for the primary's disk and network. The delay is limited,
// in case that replica has failed.
func yieldToReuse(ctx context.Context, cfg *config.Config, store dcs.Store) {
	const limit = 10 * time.Second
	if cfg.Witness.Enabled || !hasNodeState(cfg) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for _, noData := major.Version(cfg.Postgres.DataDir); noData != nil; _ = timectx.Pause(ctx, recordPollInterval) {
		now, err := readRecords(ctx, cfg, store)
		if g := now.Generation.Value; err != nil || ctx.Err() != nil || !g.AwaitReplica || !g.Keeps() || now.Quorum.Value.K > 0 {
			return
		}
	}
}

func operatorOf(cfg *config.Config, store dcs.Store, logger *slog.Logger) (*admin.Operator, error) {
	keys, err := record.NewKeys(cfg.Namespace, cfg.Cluster)
	if err != nil {
		return nil, cfg.Problem("cluster", err.Error())
	}
	return admin.NewOperator(admin.OperatorConfig{Store: store, Keys: keys, Timing: cfg.Timing.HA(), Logger: logger})
}

// isBehind reports whether the node's data predates the last data replacement, so that the next
// start would retire it.
func isBehind(ctx context.Context, cfg *config.Config, store dcs.Store, logger *slog.Logger) bool {
	if !hasNodeState(cfg) {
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
	binDir string // the result of binariesToJoin when the node started
	status func() ha.NodeStatus
}

// replacementRetryInterval is the polling interval while a step has to wait, for example for a clone.
const replacementRetryInterval = 2 * time.Second

func (w replacementWatch) run(ctx context.Context, end func(error)) {
	keys, err := record.NewKeys(w.cfg.Namespace, w.cfg.Cluster)
	if err != nil {
		return // The names were validated at startup.
	}
	var (
		handled  *dcs.Revision // A watch can deliver the same revision repeatedly.
		logged   string
		flushed  dcs.Revision // the lock for which a restartpoint was requested
		flushing sync.WaitGroup
	)
	defer flushing.Wait()
	for update := range w.store.Watch(ctx, keys.Generation()) {
		seen := record.Parse(keys, update.KVs)
		// The replica will have to stop while clients wait. A restartpoint now makes that quick.
		if status := w.status(); seen.ReplacementLock.Created > flushed && status.Server.IsStandby() && !status.Witness && !hasLivePrimary(status) {
			flushed = seen.ReplacementLock.Created
			flushing.Go(func() { _, _ = major.Checkpoint(ctx, majorConfig(w.cfg)) }) // the shutdown otherwise does the work
		}
		revision := seen.Generation.Revision
		claimed := slices.ContainsFunc(update.KVs, func(kv dcs.KV) bool { return kv.Key == claimKey(keys) })
		if update.Err != nil || handled != nil && *handled == revision && !claimed {
			continue
		}
		for {
			step, err := w.update(ctx)
			claimed := claimHolder(ctx, w.cfg, w.store) != ""
			if err == nil && step.Action == safeguard.Retire || claimed && !hasLivePrimary(w.status()) || w.hasWrongBinaries(ctx) {
				end(errReplaced)
				return
			}
			if err == nil && step.Wait == nil && !claimed {
				break
			}
			if err == nil && step.Outdated {
				err = step.Wait
			}
			if err != nil && ctx.Err() == nil && err.Error() != logged && !errors.Is(err, succession.ErrBusy) {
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

// hasWrongBinaries reports whether the node has no data and cannot clone the new data.
func (w replacementWatch) hasWrongBinaries(ctx context.Context) bool {
	now, err := readRecords(ctx, w.cfg, w.store)
	return err == nil && needsOtherBinaries(w.cfg, now, w.binDir)
}

// update performs the steps that are possible while the node runs.
func (w replacementWatch) update(ctx context.Context) (safeguard.Step, error) {
	now, err := readRecords(ctx, w.cfg, w.store)
	if err != nil {
		return safeguard.Step{Wait: err}, nil // The node reports an unavailable store.
	}
	// Take the lock only if there is work to do, so that a waiting node does not block commands.
	if step, err := succession.Peek(w.cfg, now, w.logger); err != nil || step.Wait != nil {
		return step, err
	}
	node, err := succession.Open(w.cfg, w.logger, nil)
	if err != nil {
		return safeguard.Step{}, err
	}
	defer node.Close()
	if p := now.Generation.Value.Pending; p != nil && p.Node == w.cfg.Node && !succession.InProgress(w.cfg) {
		if err := announce(ctx, w.cfg, w.store, "", "", w.logger); err != nil {
			return safeguard.Step{}, fmt.Errorf("could not remove the notice of an abandoned data replacement: %w", err)
		}
	}
	return node.Update(ctx, now)
}

func (w replacementWatch) peek(ctx context.Context) (safeguard.Step, error) {
	now, err := readRecords(ctx, w.cfg, w.store)
	if err != nil {
		return safeguard.Step{}, err
	}
	return succession.Peek(w.cfg, now, w.logger)
}

// policy returns a policy that blocks a re-clone of data that predates an upgrade or restore,
// because that data must be retired (renamed and retained) and not overwritten. The node can notice
// a replacement before the watch does, and the watch may not be allowed to retire the data yet.
func (w replacementWatch) policy(ctx context.Context) ha.Policy {
	return ha.Policy{Failover: refuseDuringReplacement, Rebuild: func(rejoin.Plan) string {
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

package cli

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/replace"
	"github.com/pghad/pghad/internal/app/task"
)

func (a *app) upgrade() *cobra.Command {
	var (
		flags   replaceFlags
		request replace.UpgradeRequest
		order   replace.UpgradeOrder
	)
	cmd := &cobra.Command{
		Use:   "upgrade",
		Short: "Upgrade the cluster to a new major version of PostgreSQL",
		Long: `upgrade --to upgrades a running cluster with pg_upgrade. Run it on any host. It checks
every node, rehearses the upgrade on a schema-only copy, and shows how long clients will
wait. After your confirmation, the primary's agent drains the clients and upgrades the
data. Clients continue as soon as a replica has the upgraded data. If pg_upgrade fails,
or the new data is not in place within --max-pause, the cluster keeps the old version.

--check stops after the rehearsal, which changes no data. However, it starts scratch
servers, needs temporary disk space, and causes a checkpoint and a WAL switch. It also
lists the replication slots that cannot be carried over. The upgrade is refused if a
logical slot still has unread changes after writes have stopped, unless you specify
--allow-data-loss.

Without --to, the upgrade is offline: run it on the primary's host, in maintenance mode,
with pghad stopped there, and then start pghad again. Its output is also written to
upgrade.log in the state directory.

The nodes retain their old data until --finish. To return to it, stop pghad on every
node, and run --undo on the replica that pghad list names.`,
		Example: "  pghad upgrade --to 18 --check\n  pghad upgrade --to 18\n  pghad upgrade --finish",
		Args:    cobra.NoArgs,
	}
	flags.add(cmd, "the upgrade")
	cmd.Flags().IntVar(&order.To, "to", 0, "upgrade the running cluster to this major `VERSION`")
	cmd.Flags().StringVar(&request.BinDir, "bin-dir", "", "`DIRECTORY` of the new version's binaries for an offline upgrade (default: postgres.bin_dir, or the newest installed)")
	cmd.Flags().BoolVar(&request.Check, "check", false, "only rehearse the upgrade, on a temporary copy of the schema")
	cmd.Flags().BoolVar(&request.Copy, "copy", false, "in an offline upgrade, copy the data files instead of linking them; slower, but this node's old data stays usable")
	cmd.Flags().BoolVar(&flags.allowDataLoss, "allow-data-loss", false, "discard changes that the consumers of logical slots have not read; with --finish, delete WAL that was never archived")
	return a.changes(cmd, func(ctx context.Context, _ []string) (*task.Result, error) {
		request.AllowDataLoss = flags.allowDataLoss
		given := func(names ...string) bool { return slices.ContainsFunc(names, cmd.Flags().Changed) }
		if flags.all && !flags.finish {
			return nil, task.Usage(errors.New("--all requires --finish"))
		}
		ending := flags.undo || flags.finish
		offline := request.Copy || request.BinDir != ""
		hasUpgradeOptions := offline || request.Check || given("to", "max-pause")
		switch {
		case ending && hasUpgradeOptions, flags.undo && flags.allowDataLoss:
			return nil, task.Usage(errors.New("--undo and --finish cannot be combined with other upgrade options"))
		case ending:
			return endReplacement(ctx, a, flags, true)
		case given("to") && offline:
			return nil, task.Usage(errors.New("--to cannot be combined with --copy or --bin-dir, which are for an offline upgrade"))
		case given("to") && (order.To <= 0 || flags.maxPause <= 0):
			return nil, task.Usage(errors.New("--to and --max-pause must be positive, as in --to 18 --max-pause 45s"))
		case given("to"):
			order.AllowDataLoss = request.AllowDataLoss
			order.AllowSingleCopy = flags.allowSingleCopy
			order.MaxPause = record.Duration(flags.maxPause)
			order.By = a.by()
			return resultOf(!request.Check, runOnlineUpgrade(ctx, a, flags, order, request.Check))
		case given("max-pause"):
			return nil, task.Usage(errors.New("--max-pause requires --to"))
		}
		return resultOf(!request.Check, runUpgrade(ctx, a, flags, request))
	})
}

func runOnlineUpgrade(ctx context.Context, a *app, flags replaceFlags, order replace.UpgradeOrder, check bool) error {
	if err := a.checkCanConfirm(flags.yes || check); err != nil {
		return err
	}
	return a.withRemote(ctx, flags, func(remote *replace.Remote) error {
		console := a.openConsole(ctx, "")
		defer console.close()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(console.lost, cancel)()
		remote.UI = consoleUI{remote.UI, console}
		return remote.Upgrade(ctx, order, check)
	})
}

func runUpgrade(ctx context.Context, a *app, flags replaceFlags, r replace.UpgradeRequest) error {
	log := ""
	if !r.Check {
		if err := a.checkCanConfirm(flags.yes); err != nil {
			return err
		}
		log = upgradeLog
	}
	return a.replaceData(ctx, flags, log, func(cfg *config.Config, options replace.Replacing) error {
		r.Replacing = options
		report, err := replace.Upgrade(ctx, cfg, r)
		return errors.Join(err, a.printEarly(upgradeResult(r, report, err)))
	})
}

// upgradeResult formats the report of an upgrade or a check that has ended with err.
func upgradeResult(r replace.UpgradeRequest, report replace.UpgradeReport, err error) string {
	var text strings.Builder
	if r.Check {
		for _, warning := range report.Warnings {
			text.WriteString("warning: " + warning + "\n")
		}
		if err == nil {
			text.WriteString(report.Downtime + "\n")
		}
	}
	switch {
	case err != nil:
	case r.Check && len(report.Warnings) > 0:
		text.WriteString("the rehearsal succeeded; review the warnings before you upgrade\n")
	case r.Check:
		text.WriteString("the cluster can be upgraded\n")
	default:
		text.WriteString("upgraded; start pghad on this node now, and the replicas will follow. Then:\n")
		for _, step := range append(report.Steps, report.Warnings...) {
			text.WriteString("- " + step + "\n")
		}
	}
	return text.String()
}

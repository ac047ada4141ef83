package cli

import (
	"context"
	"errors"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/daemon"
)

func (a *app) upgrade() *cobra.Command {
	var (
		flags   replaceFlags
		request daemon.UpgradeRequest
	)
	cmd := &cobra.Command{
		Use:   "upgrade",
		Short: "Upgrade the cluster to a new major version of PostgreSQL",
		Long: `upgrade runs pg_upgrade on the primary's data. Run it on the primary's host, in
maintenance mode, with pghad stopped there. The new data takes effect when you start
pghad again, and the replicas then follow. The cluster keeps its name, configuration
and history.

--check rehearses the upgrade on a schema-only copy, starts the result, and predicts the
downtime. It also lists the replication slots and subscriptions that cannot be carried
over. It changes nothing and can run at any time. The upgrade repeats these checks
before it stops PostgreSQL.

A lost terminal cancels the checks, but once PostgreSQL is stopping, the upgrade
continues. The output is also written to upgrade.log in the state directory.

The upgrade is refused if a logical slot still has unread changes after writes have
stopped, unless you specify --allow-data-loss.

The nodes retain their old data until --finish. To return to it, run --undo: on the
primary if pghad has not started there yet, and otherwise on the replica that retains
the old data, with pghad stopped on every node.`,
		Example: "  pghad upgrade --check\n  pghad upgrade --bin-dir /usr/lib/postgresql/17/bin\n  pghad upgrade --finish",
		Args:    cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			if flags.undo || flags.finish {
				if request.Check || request.Copy || request.AllowDataLoss || request.BinDir != "" {
					return &usageError{errors.New("--undo and --finish cannot be combined with other upgrade options")}
				}
				return endReplacement(cmd.Context(), a, flags, true)
			}
			return runUpgrade(cmd.Context(), a, flags, request)
		}),
	}
	flags.add(cmd, "the upgrade")
	cmd.Flags().StringVar(&request.BinDir, "bin-dir", "", "`DIRECTORY` of the new version's binaries (default: postgres.bin_dir, or the newest installed)")
	cmd.Flags().BoolVar(&request.Check, "check", false, "rehearse the upgrade without changing anything")
	cmd.Flags().BoolVar(&request.Copy, "copy", false, "copy the data files instead of linking them; slower, but this node's old data stays usable")
	cmd.Flags().BoolVar(&request.AllowDataLoss, "allow-data-loss", false, "discard changes that the consumers of logical slots have not read")
	return cmd
}

func runUpgrade(ctx context.Context, a *app, flags replaceFlags, r daemon.UpgradeRequest) error {
	log := ""
	if !r.Check {
		if err := a.checkCanConfirm(flags.yes); err != nil {
			return err
		}
		log = upgradeLog
	}
	return a.replaceData(ctx, flags, log, func(cfg *config.Config, options daemon.Replacing) error {
		r.Replacing = options
		report, err := daemon.Upgrade(ctx, cfg, r)
		return errors.Join(err, a.print(upgradeResult(r, report, err)))
	})
}

// upgradeResult formats the report of an upgrade or a check that has ended with err.
func upgradeResult(r daemon.UpgradeRequest, report daemon.UpgradeReport, err error) string {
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

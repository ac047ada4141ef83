package cli

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/clusterconfig"
	"github.com/pghad/pghad/internal/app/task"
)

// editConfigFlags holds the flags of edit-config.
type editConfigFlags struct {
	clientFlags
	clusterconfig.EditOptions
	yes bool
}

func (a *app) editConfig() *cobra.Command {
	var flags editConfigFlags
	cmd := &cobra.Command{
		Use:   "edit-config",
		Short: "Change the cluster-wide configuration",
		Long: `edit-config changes the cluster-wide configuration, which is kept in the store and
overrides each node's file and environment. See pghad help config for the keys that
can be set. Without --set, --unset or --replace, it opens $VISUAL or $EDITOR.

The command validates the new configuration, shows the changes and asks for
confirmation. On a database server, it tests PostgreSQL parameters with a scratch
postmaster, as pghad check does. If someone else changes the configuration in the
meantime, nothing is written.

The changes are shown without values that could contain a credential. Other local users
can read a command's arguments, so set such a value in the editor or with --replace. In
that file, a value that show-config has redacted stands for the current one.

Running nodes apply a change immediately, unless it requires one of these restarts:

  the agent   timing.*, postgres.member_slots_ttl and postgres.rejoin.*
  PostgreSQL  postgres.protect_commits, and parameters such as shared_buffers

pghad restart --pending restarts the servers that need it.
You can restart the servers in any order. A replica restarts by itself if it must
raise max_connections or a similar limit to follow the primary.

A node that cannot apply the configuration keeps its current settings, and
pghad show-config --record shows why. With --wait, the exit code is then 3, although
the change was written.

A value from ALTER SYSTEM takes precedence over the cluster-wide configuration. With
--wait, a warning names each node and parameter that this affects.`,
		Example: `  pghad edit-config
  pghad edit-config --cluster orders --set mode=async --set postgres.parameters.work_mem=64MB --wait
  pghad edit-config --unset postgres.parameters.work_mem --yes
  pghad edit-config --replace cluster.yaml --dry-run`,
		Args: cobra.NoArgs,
	}
	flags.add(cmd)
	cmd.Flags().VarP(settingFlag{set: &flags.Set}, "set", "s", "set `KEY=VALUE` (KEY.NAME=VALUE for a map entry); can be repeated")
	cmd.Flags().VarP(settingFlag{set: &flags.Set, prefix: "postgres.parameters."}, "pg", "p", "set a PostgreSQL parameter, `NAME=VALUE`; short for --set postgres.parameters.NAME=VALUE")
	cmd.Flags().StringArrayVar(&flags.Unset, "unset", nil, "remove `KEY`, before applying any --set; can be repeated")
	cmd.Flags().StringVar(&flags.Replace, "replace", "", "replace the whole cluster-wide configuration with `FILE` (- for standard input)")
	cmd.Flags().BoolVarP(&flags.yes, "yes", "y", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&flags.DryRun, "dry-run", false, "only validate, and print the differences; the exit code is 5 if there are any")
	cmd.Flags().BoolVar(&flags.Wait, "wait", false, "wait until every running node has applied the change or reported an error")
	addDuration(cmd.Flags(), &flags.Timeout, "timeout", 0, "maximum `DURATION` to wait, such as 1m; defaults to the TTL plus the election timeout")
	return a.changes(cmd, func(ctx context.Context, _ []string) (*clusterconfig.Edited, error) {
		result, err := a.runEditConfig(ctx, flags)
		if result != nil && err != nil && !a.json { // The text has the differences, or the state of each node.
			err = errors.Join(a.print(result.Text()), err)
		}
		return result, err
	})
}

// settingFlag implements --set and --pg, which add to the same list. The first use of a flag from
// pflag would discard what the other flag has added.
type settingFlag struct {
	set    *[]string
	prefix string
}

// Type and String implement pflag.Value.
func (settingFlag) Type() string   { return "stringArray" }
func (settingFlag) String() string { return "" }

// Set implements pflag.Value.
func (f settingFlag) Set(text string) error {
	*f.set = append(*f.set, f.prefix+text)
	return nil
}

func (f *editConfigFlags) check() error {
	switch {
	case f.Replace != "" && len(f.Set)+len(f.Unset) > 0:
		return task.Usage(errors.New("--replace cannot be combined with --set or --unset"))
	case f.Timeout < 0:
		return checkTimeout(f.Timeout)
	case f.Timeout > 0 && !f.Wait:
		return task.Usage(errors.New("--timeout requires --wait"))
	case f.DryRun && f.Wait:
		return task.Usage(errors.New("--dry-run cannot be combined with --wait"))
	case f.DryRun && f.Replace == "" && len(f.Set)+len(f.Unset) == 0:
		return task.Usage(errors.New("--dry-run requires --set, --unset or --replace"))
	case f.Replace == "-" && !f.yes && !f.DryRun:
		return task.Usage(errors.New("--replace - requires --yes, because standard input is not available for confirmation"))
	}
	return nil
}

func (a *app) runEditConfig(ctx context.Context, flags editConfigFlags) (*clusterconfig.Edited, error) {
	if err := flags.check(); err != nil {
		return nil, err
	}
	if err := a.checkCanConfirm(flags.yes || flags.DryRun); err != nil {
		return nil, err
	}
	c, o, err := a.openOperator(ctx, flags.clientFlags)
	if err != nil {
		return nil, err
	}
	defer c.close()
	flags.Config = c.cfg
	flags.Store = c.store
	flags.In = a.In
	flags.Err = a.Err
	flags.Env = a.Env
	return clusterconfig.Edit(ctx, a.session(c, flags.yes), o, flags.EditOptions)
}

package cli

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/nodeadmin"
	"github.com/pghad/pghad/internal/app/task"
)

// nodeFlags holds the flags that reload, restart and reinit share.
type nodeFlags struct {
	clientFlags
	yes     bool
	timeout time.Duration
}

func (f *nodeFlags) addCommon(cmd *cobra.Command) {
	f.clientFlags.add(cmd)
	cmd.Flags().BoolVarP(&f.yes, "yes", "y", false, "do not ask for confirmation")
	addDuration(cmd.Flags(), &f.timeout, "timeout", 10*time.Minute, "maximum `DURATION` to wait")
}

func (a *app) reload() *cobra.Command {
	var flags nodeFlags
	cmd := &cobra.Command{
		Use:   "reload [NODE...]",
		Short: "Reload the configuration of nodes",
		Long: `reload makes the given nodes, or all nodes, reload their configuration files, like
systemctl reload pghad. PostgreSQL parameters that require a restart appear as pending
in pghad list. pghad settings that require a restart are listed in the node's log.

The command stops at the first node whose file is invalid, or has a new access rule that
the cluster-wide postgres.hba overrides. If PostgreSQL rejects a change, the node keeps
its settings, and its log has the reason.`,
		Example: "  pghad reload\n  pghad reload orders-2",
	}
	flags.addCommon(cmd)
	cmd.Flags().Lookup("yes").Usage = "accepted for consistency with other commands; reload never asks for confirmation"
	return a.changes(cmd, func(ctx context.Context, names []string) (*nodeadmin.Result, error) {
		return a.onNodes(ctx, flags, false, func(ctx context.Context, agents *nodeadmin.Agents) (*nodeadmin.Result, error) {
			return agents.Reload(ctx, names)
		})
	})
}

func (a *app) reinit() *cobra.Command {
	var (
		flags   nodeFlags
		options nodeadmin.ReinitOptions
		all     bool
	)
	cmd := &cobra.Command{
		Use:   "reinit {NODE | --all}",
		Short: "Re-clone a replica, or a whole standby cluster",
		Long: `reinit replaces the data directory of a replica with a new clone, and shows the
progress. It asks for confirmation first. The node refuses if its data is needed, that
is, if fewer nodes would have the acknowledged commits than the replication mode
guarantees.

reinit also decides for a node that preserves its data because it may hold commits that
the primary lacks. The old data directory is then kept. If there is no room for it,
reinit asks again.

A replica keeps its old data until the clone is complete, so it needs room for both. A
witness discards its WAL and receives it again.

With --all, a standby cluster clones its source cluster again, as it must after a major
upgrade there. Run it on a database server. Every node retains its old data.

If --timeout expires or you press Ctrl-C, the clone continues; see pghad list.`,
		Example: "  pghad reinit orders-3\n  sudo pghad reinit --all",
	}
	flags.addCommon(cmd)
	cmd.Flags().BoolVar(&options.FromLeader, "from-leader", false, "clone from the primary, even if another node has the clonefrom tag")
	cmd.Flags().BoolVar(&options.WithoutCopy, "without-copy", false, "discard preserved data if there is no room to keep it after the clone")
	cmd.Flags().BoolVar(&all, "all", false, "re-clone all nodes of a standby cluster from its source cluster")
	cmd.MarkFlagsMutuallyExclusive("all", "from-leader")
	cmd.MarkFlagsMutuallyExclusive("all", "without-copy")
	return a.changes(cmd, func(ctx context.Context, names []string) (*nodeadmin.Result, error) {
		if all {
			return a.reinitAll(ctx, flags, names)
		}
		options.Unattended = flags.yes
		return a.onNodes(ctx, flags, true, func(ctx context.Context, agents *nodeadmin.Agents) (*nodeadmin.Result, error) {
			return agents.Reinit(ctx, names, options)
		})
	})
}

func (a *app) reinitAll(ctx context.Context, flags nodeFlags, names []string) (*nodeadmin.Result, error) {
	if len(names) > 0 {
		return nil, task.Usage(errors.New("specify either a node or --all"))
	}
	return a.onNodes(ctx, flags, true, func(ctx context.Context, agents *nodeadmin.Agents) (*nodeadmin.Result, error) {
		c, o, err := a.openOperations(ctx, flags.clientFlags)
		if err != nil {
			return nil, err
		}
		defer c.close()
		return agents.ReinitAll(ctx, o)
	})
}

// onNodes runs a procedure that calls the nodes' REST API. The prompts argument is true if
// the procedure asks for confirmation.
func (a *app) onNodes(ctx context.Context, flags nodeFlags, prompts bool, procedure func(context.Context, *nodeadmin.Agents) (*nodeadmin.Result, error)) (*nodeadmin.Result, error) {
	if err := a.checkCanConfirm(flags.yes || !prompts); err != nil {
		return nil, err
	}
	ctx, cancel := task.WithTimeout(ctx, flags.timeout)
	defer cancel()
	c, err := a.openFor(ctx, flags.clientFlags, true)
	if err != nil {
		return nil, err
	}
	defer c.close()
	agents, err := nodeadmin.Open(ctx, a.session(c, flags.yes), c.cfg)
	if err != nil {
		return nil, err
	}
	defer agents.Close()
	return procedure(ctx, agents)
}

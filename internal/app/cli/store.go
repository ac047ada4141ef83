package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/storeadmin"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/clusterstate"
)

func (a *app) store() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "store",
		Short: "Manage embedded etcd, or create the DynamoDB table",
		Long: `store manages embedded etcd, whose members run on the cluster's nodes. Membership
follows the nodes: a new, replaced or moved node updates it when pghad starts, and
pghad remove removes a node's member.`,
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return errors.New("store requires a subcommand: members, remove, repair, snapshot, restore or create-table")
		},
	}
	cmd.AddGroup(&cobra.Group{ID: "embedded", Title: "Embedded etcd (dcs.type: embedded):"}, &cobra.Group{ID: "dynamodb", Title: "DynamoDB (dcs.type: dynamodb):"})
	forEmbedded := []*cobra.Command{
		a.storeMembers(), a.storeRemove(), a.storeRepair(), a.storeSnapshot(), a.storeRestore(),
	}
	for _, member := range forEmbedded {
		member.GroupID = "embedded"
		cmd.AddCommand(member)
	}
	table := a.storeCreateTable()
	table.GroupID = "dynamodb"
	cmd.AddCommand(table)
	return cmd
}

// embeddedStore loads a configuration and verifies that it uses embedded etcd.
func embeddedStore(opts config.Options) (*config.Config, error) {
	cfg, err := config.Load(opts)
	if err != nil {
		return nil, err
	}
	if cfg.DCS.Type != config.StoreEmbedded {
		return nil, cfg.Problem("dcs.type", "is "+cfg.DCS.Type+", but this command only works with embedded etcd; use the tools for "+cfg.DCS.Type)
	}
	return cfg, nil
}

func (a *app) storeMembers() *cobra.Command {
	var flags clientFlags
	cmd := &cobra.Command{
		Use:     "members",
		Short:   "List the embedded etcd members with their sizes and problems",
		Example: "  pghad store members",
		Args:    cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			cfg, err := embeddedStore(config.Options{File: a.configFile(flags.file), Env: a.Env, Client: true})
			if err != nil {
				return err
			}
			all, err := embedded.Members(cmd.Context(), cfg)
			if err != nil {
				return fmt.Errorf("%w; %s", err, embedded.Diagnose(cmd.Context(), cfg))
			}
			if a.json {
				return a.printJSON(all)
			}
			return a.print(memberTable(all))
		}),
	}
	cmd.Flags().StringVarP(&flags.file, "config", "c", "", "configuration `FILE` of any node")
	addOutputFlag(cmd)
	return cmd
}

func memberTable(all []embedded.Info) string {
	var text strings.Builder
	tw := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintln(tw, "NODE\tSTATE\tSIZE\tVERSION\tPROBLEM")
	for _, m := range all {
		size := clusterstate.SizeText(uint64(max(m.Size, 0)))
		fmt.Fprintf(tw, "%s\t%s\t%s\t%s\t%s\n", m.Name(), m.State, size, cmp.Or(m.Version, "-"), cmp.Or(m.Problem, "-"))
	}
	_ = tw.Flush() // writing to a buffer cannot fail
	return text.String()
}

func (a *app) storeRemove() *cobra.Command {
	var (
		file string
		yes  bool
	)
	cmd := &cobra.Command{
		Use:   "remove NODE",
		Short: "Remove the embedded etcd member of a dead or retired node",
		Long: `remove deletes a node's etcd member, so that it no longer counts toward the majority.
pghad remove does this too, and also removes the node from the cluster.

The command refuses if the remaining members would have no majority. A member that has
never started has no name; specify its address. A node that is started again rejoins.`,
		Example: "  pghad store remove db3",
		Args:    cobra.ExactArgs(1),
	}
	cmd.Flags().StringVarP(&file, "config", "c", "", "configuration `FILE` of any node")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	return a.changes(cmd, func(ctx context.Context, args []string) (*task.Result, error) {
		cfg, err := embeddedStore(config.Options{File: a.configFile(file), Env: a.Env, Client: true})
		if err != nil {
			return nil, err
		}
		if err := a.checkCanConfirm(yes); err != nil {
			return nil, err
		}
		if err := (ui{a, yes}).Confirm(ctx, args[0]+" will be removed from embedded etcd. Is the node permanently down?"); err != nil {
			return nil, err
		}
		switch err := embedded.Remove(ctx, cfg, args[0]); {
		case errors.Is(err, embedded.ErrNoMember): // pghad remove may already have removed it
			return task.Unchanged("embedded etcd has no member for " + args[0] + "\n"), nil
		case errors.Is(err, embedded.ErrNeeded):
			return nil, task.Refused(err)
		case err != nil:
			return nil, err
		}
		return task.Changed(args[0] + " was removed from embedded etcd\n"), nil
	})
}

func (a *app) storeRepair() *cobra.Command {
	var (
		file    string
		yes     bool
		timeout time.Duration
	)
	cmd := &cobra.Command{
		Use:   "repair",
		Short: "Recover embedded etcd from this node after most hosts or disks were lost",
		Long: `repair is the first step after the permanent loss of most hosts or their disks. Run it
on one surviving node, while pghad is running there. That member restarts as a
single-member etcd, and the other running nodes rejoin it automatically. If no running
node has etcd data, the new store is empty. PostgreSQL's data is not affected.

A witness cannot recover the cluster alone, so the command refuses to run on one unless
a database server is running too.

The nodes that are not running are declared lost. Then continue with these steps:

  1. If the cluster has no leader, run pghad failover with --allow-data-loss.
  2. Replace each lost node with pghad bundle and pghad join, or run pghad remove.
     Writes resume when the first replica is streaming.

Keep the lost hosts powered off or disconnected, and remove their addresses from your
connection strings and load balancers. If several of them boot while they cannot reach
a survivor, they elect a second primary, and pghad cannot prevent that.

A lost host stops PostgreSQL at its first contact with a survivor. It rejoins by itself
if it can. Otherwise it keeps its data, and pghad list on that host explains why. Copy
the rows that you need, run pghad reset there, and add the node again with pghad bundle
and pghad join.`,
		Example: "  pghad store repair",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().StringVarP(&file, "config", "c", "", "configuration `FILE` of this node")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	addDuration(cmd.Flags(), &timeout, "timeout", time.Minute, "maximum `DURATION` to wait")
	return a.changes(cmd, func(ctx context.Context, _ []string) (*storeadmin.Repaired, error) {
		cfg, err := embeddedStore(config.Options{File: a.configFile(file), Env: a.Env})
		if err != nil {
			return nil, err
		}
		if err := a.checkCanConfirm(yes); err != nil {
			return nil, err
		}
		return storeadmin.Repair(ctx, ui{a, yes}, cfg, a.inspector(file), timeout)
	})
}

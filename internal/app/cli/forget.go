package cli

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/daemon"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/clusterstate"
)

// forgetResult is the output of forget. The JSON format is stable.
type forgetResult struct {
	Cluster string `json:"cluster"`
	Keys    int    `json:"keys"` // the number of deleted keys
	// Members lists the nodes of an embedded store, each of which must run forget.
	Members []string `json:"members,omitempty"`
}

func (a *app) forget() *cobra.Command {
	var (
		flags clientFlags
		yes   bool
	)
	cmd := &cobra.Command{
		Use:   "forget",
		Short: "Delete a cluster's records from the store",
		Long: `forget deletes all records of a cluster from the store, like patronictl remove. That
includes the cluster-wide configuration. Stop pghad on every node first. With the
embedded store, run forget on every node, because each node has its own copy of the store.

The data directories are not changed. To use the data again, delete postgres.state_dir
and create a new cluster with bootstrap_from: existing. A node from pghad init also needs
the file may-bootstrap in its new state directory.`,
		Example: "  pghad forget",
		Args:    cobra.NoArgs,
		RunE:    a.command(func(cmd *cobra.Command) error { return a.runForget(cmd.Context(), flags, yes) }),
	}
	flags.add(cmd)
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	return cmd
}

func (a *app) runForget(ctx context.Context, flags clientFlags, yes bool) error {
	if err := a.checkCanConfirm(yes); err != nil {
		return err
	}
	c, o, err := a.openOperations(ctx, flags)
	if err != nil {
		return err
	}
	defer c.close()
	now, err := c.records(ctx)
	if err != nil && ctx.Err() == nil && c.cfg.DCS.Type == config.StoreEmbedded {
		return a.forgetEmbedded(ctx, c, flags, yes)
	}
	if err != nil {
		return err
	}
	if c.missing(now) && !now.Config.Exists() && !now.Generation.Exists() {
		return c.missingError()
	}
	a.sayf("cluster %s in %s:", c.cfg.Cluster, strings.TrimSuffix(now.Keys.Prefix(), "/"))
	a.sayf("  system    %s", now.Initialize.Value)
	a.sayf("  nodes     %s", strings.Join(clusterstate.Nodes(now), ", "))
	a.sayf("  history   %d terms", len(now.History.Value))
	a.sayf("These records and the cluster-wide configuration will be deleted. The data directories are not changed.")
	if !yes {
		if err := a.confirm(ctx, fmt.Sprintf("Forget the cluster %s?", c.cfg.Cluster)); err != nil {
			return err
		}
	}
	deleted, err := o.ForgetCluster(ctx, now.Initialize.Value)
	if err != nil {
		return c.words(ctx, err)
	}
	if c.json {
		return a.printJSON(forgetResult{Cluster: c.cfg.Cluster, Keys: deleted})
	}
	return a.print(fmt.Sprintf("cluster %s is forgotten\n", c.cfg.Cluster))
}

// forgetEmbedded discards this node's copy of the embedded etcd data while the embedded etcd is
// stopped.
func (a *app) forgetEmbedded(ctx context.Context, c *client, flags clientFlags, yes bool) error {
	cfg, err := config.LoadContext(ctx, config.Options{File: a.configFile(flags.file), Env: a.Env})
	if err != nil {
		return err
	}
	if cfg.Cluster != c.cfg.Cluster {
		return &usageError{fmt.Errorf("this node belongs to cluster %s, not %s", cfg.Cluster, c.cfg.Cluster)}
	}
	err = daemon.ForgetEmbedded(ctx, cfg, func() error {
		a.sayf("The embedded store is stopped. This node's copy of it, in %s, will be discarded. The data directory is not changed.", cfg.DCS.Embedded.DataDir)
		if yes {
			return nil
		}
		return a.confirm(ctx, fmt.Sprintf("Forget the cluster %s?", cfg.Cluster))
	})
	if err != nil {
		return err
	}
	members := slices.Sorted(maps.Keys(embedded.Current(cfg).DCS.Embedded.Members))
	if c.json {
		return a.printJSON(forgetResult{Cluster: cfg.Cluster, Members: members})
	}
	return a.print(fmt.Sprintf("cluster %s is forgotten on this node; the records are gone once you have done this on each of %s\n", cfg.Cluster, strings.Join(members, ", ")))
}

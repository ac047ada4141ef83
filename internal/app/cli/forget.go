package cli

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/storeadmin"
)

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
	}
	flags.add(cmd)
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	return a.changes(cmd, func(ctx context.Context, _ []string) (*storeadmin.Forgotten, error) {
		return a.runForget(ctx, flags, yes)
	})
}

func (a *app) runForget(ctx context.Context, flags clientFlags, yes bool) (*storeadmin.Forgotten, error) {
	if err := a.checkCanConfirm(yes); err != nil {
		return nil, err
	}
	c, o, err := a.openOperations(ctx, flags)
	if err != nil {
		return nil, err
	}
	defer c.close()
	now, err := c.records(ctx)
	if err != nil && ctx.Err() == nil && c.cfg.DCS.Type == config.StoreEmbedded {
		cfg, err := config.LoadContext(ctx, config.Options{File: a.configFile(flags.file), Env: a.Env})
		if err != nil {
			return nil, err
		}
		return storeadmin.ForgetEmbedded(ctx, a.session(c, yes), cfg)
	}
	if err != nil {
		return nil, err
	}
	if c.missing(now) && !now.Config.Exists() && !now.Generation.Exists() {
		if flags.cluster != "" { // Unlike the name in a node's file, this one may have a typo.
			return nil, c.missingError()
		}
		return storeadmin.NothingToForget(c.cfg.Cluster), nil
	}
	return storeadmin.Forget(ctx, a.session(c, yes), o, now)
}

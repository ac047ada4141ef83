package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/storeadmin"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/clusterstate"
)

func (a *app) storeSnapshot() *cobra.Command {
	var (
		file    string
		timeout time.Duration
	)
	cmd := &cobra.Command{
		Use:   "snapshot FILE",
		Short: "Save a snapshot of embedded etcd to a file",
		Long: `snapshot saves the contents of embedded etcd, including every change made before the
command started. If no majority is available, it saves the data of any reachable member
and warns that recent changes may be missing. The file is a standard etcd snapshot. It
contains no PostgreSQL data, but it includes the cluster-wide configuration. Treat it as
a secret if that has a password, such as one for LDAP or RADIUS in postgres.hba.`,
		Example: "  pghad store snapshot /backup/store.db",
		Args:    cobra.ExactArgs(1),
	}
	cmd.Flags().StringVarP(&file, "config", "c", "", "configuration `FILE` of any node")
	addDuration(cmd.Flags(), &timeout, "timeout", time.Minute, "maximum `DURATION` to wait")
	return a.changes(cmd, func(ctx context.Context, args []string) (*task.Result, error) {
		cfg, err := embeddedStore(config.Options{File: a.configFile(file), Env: a.Env, Client: true})
		if err != nil {
			return nil, err
		}
		ctx, cancel := task.WithTimeout(ctx, timeout)
		defer cancel()
		found, err := embedded.Snapshot(ctx, cfg, args[0])
		if err != nil {
			return nil, err
		}
		if found.MayBeStale {
			a.sayf("warning: the snapshot may lack recent changes, because no majority of the members confirmed it; check pghad store members")
		}
		return task.Changed(fmt.Sprintf("saved snapshot %s: revision %d, %d keys, %s\n", args[0], found.Revision, found.Keys, clusterstate.SizeText(uint64(max(found.Size, 0))))), nil
	})
}

func (a *app) storeRestore() *cobra.Command {
	var (
		file    string
		yes     bool
		timeout time.Duration
	)
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Restore embedded etcd from a snapshot after its members have lost their data",
		Long: `restore recovers embedded etcd from a snapshot when it can no longer form a majority.
Run it on one node while pghad is running there. That member restarts as a new
single-member etcd with the snapshot's contents, and nodes without etcd data join it
automatically.

If another node still has data from the old etcd, delete its dcs.embedded.data_dir
before you start it; otherwise it cannot join the new etcd. PostgreSQL's data is not
affected, and the nodes use their cached records to detect that the snapshot is stale.`,
		Example: "  pghad store restore /backup/store.db",
		Args:    cobra.ExactArgs(1),
	}
	cmd.Flags().StringVarP(&file, "config", "c", "", "configuration `FILE` of this node")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	addDuration(cmd.Flags(), &timeout, "timeout", time.Minute, "maximum `DURATION` to wait")
	return a.changes(cmd, func(ctx context.Context, args []string) (*task.Result, error) {
		cfg, err := embeddedStore(config.Options{File: a.configFile(file), Env: a.Env})
		if err != nil {
			return nil, err
		}
		if err := a.checkCanConfirm(yes); err != nil {
			return nil, err
		}
		if err := storeadmin.Restore(ctx, ui{a, yes}, cfg, args[0], timeout); err != nil {
			return nil, err
		}
		return task.Changed("restored embedded etcd from " + args[0] + " on " + cfg.Node + "; nodes without etcd data will join it\n"), nil
	})
}

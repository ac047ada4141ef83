package cli

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/app/nodeadmin"
)

// removeFlags holds the flags of remove.
type removeFlags struct {
	clientFlags
	nodeadmin.RemoveOptions
	yes bool
}

func (a *app) remove() *cobra.Command {
	var flags removeFlags
	cmd := &cobra.Command{
		Use:     "remove NODE",
		Example: "  pghad remove orders-3",
		Short:   "Remove a dead or retired node from the cluster",
		Long: `remove takes a node that will not return out of the quorum, without waiting for
timing.removal_delay. The other nodes drop their replication slots for it, which
releases the WAL retained for it. The primary changes the quorum safely, so a commit
never has fewer copies than the replication mode guarantees. With strict, if no
replica is running, the node stays in the quorum until one is streaming, and commits
wait until then. The last replica next to a witness stays too, and commits then continue
without a second copy. In both cases, the command does not wait and exits with status 3.

With embedded etcd, the node's etcd member is removed too. No file needs to be edited.

In a cluster from pghad init, the command also revokes the node's certificates, and the
other nodes reject them within seconds. It lists the shared passwords that the host still
knows, which you should change. It refuses to remove the node that has the only known
copy of the CA key, unless you specify --abandon-ca-key.

To remove a running node, run the command as root on that node. It stops and disables
pghad.service, which also stops PostgreSQL, provided that the cluster can survive the loss
of a host. On any other host, the command refuses to remove a running node. The node's
data directory is not deleted. If pghad is started there again, the node rejoins and may
be re-cloned. In a cluster from pghad init, it first needs a new bundle.

If the command is interrupted, run it again.`,
		Args: cobra.ExactArgs(1),
	}
	flags.add(cmd)
	cmd.Flags().BoolVarP(&flags.yes, "yes", "y", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&flags.AbandonCAKey, "abandon-ca-key", false, "remove the node even if it has the only known copy of the CA key")
	addDuration(cmd.Flags(), &flags.Timeout, "timeout", 0, "maximum `DURATION` to wait for the removal, such as 1m; defaults to the TTL plus the election timeout")
	return a.changes(cmd, func(ctx context.Context, args []string) (*nodeadmin.Removed, error) {
		return a.runRemove(ctx, flags, args[0])
	})
}

func (a *app) runRemove(ctx context.Context, flags removeFlags, node string) (*nodeadmin.Removed, error) {
	if err := checkTimeout(flags.Timeout); err != nil {
		return nil, err
	}
	if err := a.checkCanConfirm(flags.yes); err != nil {
		return nil, err
	}
	return a.operate(ctx, flags.clientFlags, func(c *client, o *admin.Operator) (*nodeadmin.Removed, error) {
		flags.Config = c.cfg
		flags.Operations = c.operations
		return nodeadmin.Remove(ctx, a.session(c, flags.yes), o, node, flags.RemoveOptions)
	})
}

package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/timectx"
)

// removeFlags holds the flags of remove.
type removeFlags struct {
	clientFlags
	yes          bool
	abandonCAKey bool
	timeout      time.Duration // 0 selects a timeout that suits a healthy primary
}

// removed is the output of remove -o json. The JSON format is stable.
type removed struct {
	Node    string `json:"node"`
	Removed bool   `json:"removed"`
	// Pending is true if the node stays in the quorum until another replica is streaming.
	Pending bool `json:"pending,omitempty"`
	// Revoked is true if the node's certificates were revoked.
	Revoked bool `json:"revoked,omitempty"`
	// KnownPasswords names the shared passwords on the node's host: api, replication, application, store.
	KnownPasswords []string `json:"known_passwords,omitempty"`

	onWitness bool // a witness acknowledges the commits while the removal is pending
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
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.command(func(cmd *cobra.Command) error { return a.runRemove(cmd.Context(), flags, args[0]) })(cmd, args)
		},
	}
	flags.add(cmd)
	cmd.Flags().BoolVarP(&flags.yes, "yes", "y", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&flags.abandonCAKey, "abandon-ca-key", false, "remove the node even if it has the only known copy of the CA key")
	addDuration(cmd.Flags(), &flags.timeout, "timeout", 0, "maximum `DURATION` to wait for the removal, such as 1m; defaults to the TTL plus the election timeout")
	return cmd
}

func (a *app) runRemove(ctx context.Context, flags removeFlags, node string) error {
	if flags.timeout < 0 {
		return &usageError{fmt.Errorf("invalid --timeout %s: must be positive", flags.timeout)}
	}
	if err := a.checkCanConfirm(flags.yes); err != nil {
		return err
	}
	c, o, err := a.openOperator(ctx, flags.clientFlags)
	if err != nil {
		return err
	}
	defer c.close()
	records, err := c.records(ctx)
	if err != nil {
		return err
	}
	reading := clusterview.NewReading(c.cfg, records)
	reading.Store = clusterview.InspectEmbeddedStore(ctx, c.cfg, records)
	place, stops := ownService(ctx, c.cfg, node)
	_, running := records.Member(node)
	if stops && running && !reading.Health().Healthy {
		return &outcomeError{code: ExitRefused, err: fmt.Errorf("cannot remove %s while it is running, because the cluster cannot survive the loss of a host; see pghad list", node)}
	}
	credentials := credentialsOf(c.cfg, records, node)
	isRepeated := slices.Contains(records.Removed(), node)
	if err := credentials.checkCAKey(); err != nil && !flags.abandonCAKey && !isRepeated {
		return err
	}
	if !flags.yes {
		a.sayf("%s will be removed from the cluster, and the other nodes will drop their replication slots for it.", node)
		question := "Is the node permanently down?"
		if stops {
			question = "Stop and disable pghad on this host?"
		}
		if err := a.confirm(ctx, question); err != nil {
			return err
		}
	}
	if stops {
		if err := place.Run(ctx, false, io.Discard, "systemctl", "disable", "--now", "pghad.service"); err != nil {
			return fmt.Errorf("systemctl disable --now pghad: %w", err)
		}
		a.sayf("stopped and disabled pghad.service")
	}
	isDownMember := func(m clusterstate.StoreMember) bool { return m.Node == node && !m.Responds }
	hasDownMember := reading.Store != nil && slices.ContainsFunc(reading.Store.Members, isDownMember)
	if hasDownMember && !slices.Contains(clusterstate.Nodes(records), node) {
		return a.finishRemoval(ctx, c, removed{Node: node}, credentials, true) // The node has joined only the store.
	}
	err = o.RemoveNode(ctx, node, a.by())
	// The records of a node that was just stopped can outlive it, and a failover may be in progress.
	deadline := time.Now().Add(2*c.cfg.Timing.TTL + c.cfg.Timing.ElectionTimeout)
	for stops && errors.Is(err, admin.ErrRefused) && time.Now().Before(deadline) {
		if err = timectx.Pause(ctx, time.Second/2); err == nil {
			err = o.RemoveNode(ctx, node, a.by())
		}
	}
	if err == nil {
		records, err = c.records(ctx)
	}
	result := removed{Node: node, Pending: clusterstate.RemovalNeedsReplica(records, node)}
	if result.Pending && records.Quorum.Value.HasWitness() {
		othersRun := len(records.Members) > 1
		result.onWitness = othersRun && !clusterstate.IsWitness(records, node)
	}
	if err == nil && !result.Pending {
		err = a.awaitRemoval(ctx, c, o, node, flags.timeout)
	}
	if err != nil {
		return c.words(ctx, err)
	}
	return a.finishRemoval(ctx, c, result, credentials, reading.Store != nil)
}

// ownService reports whether the node is this host's pghad.service, and the user may stop it.
func ownService(ctx context.Context, cfg *config.Config, node string) (setup.Place, bool) {
	if cfg.Node != node || cfg.File() == "" || !osuser.Privileged() {
		return setup.Place{}, false
	}
	place, err := setup.NewPlace(cfg.File(), "")
	return place, err == nil && place.Managed(ctx)
}

func (a *app) awaitRemoval(ctx context.Context, c *client, o *admin.Operator, node string, timeout time.Duration) error {
	limit := cmp.Or(timeout, c.cfg.Timing.TTL+c.cfg.Timing.ElectionTimeout)
	waiting, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("timed out after %s", limit))
	defer cancel()
	said := ""
	err := o.AwaitRemoval(waiting, node, func(tracker string) { said = tracker })
	if err != nil && waiting.Err() != nil {
		err = &outcomeError{code: ExitFailed, err: fmt.Errorf("%w; the request remains in effect, but %s is still in the quorum; the primary reports: %s",
			stopReason(waiting), node, cmp.Or(said, "nothing"))}
	}
	return err
}

// finishRemoval removes the node's member of the embedded etcd, if any, revokes its certificates, and
// reports the result.
func (a *app) finishRemoval(ctx context.Context, c *client, result removed, credentials hostCredentials, hasEtcdMember bool) error {
	node := result.Node
	if hasEtcdMember {
		if err := embedded.Remove(ctx, c.cfg, node); err != nil && !errors.Is(err, embedded.ErrNoMember) {
			return &outcomeError{code: ExitFailed, err: fmt.Errorf("removed %s from the quorum, but not from the embedded etcd: %w; then run pghad remove %[1]s again", node, err)}
		}
	}
	// This comes last, because on the node's own host it ends this command's access to the store.
	if credentials.revocable {
		o, err := c.operations(ctx)
		if err != nil {
			return err
		}
		if err := o.RevokeCertificates(ctx, node); err != nil {
			return &outcomeError{code: ExitFailed, err: fmt.Errorf("removed %s, but could not revoke its certificates: %w; run pghad remove %[1]s again on another node", node, err)}
		}
	}
	a.reportCredentials(credentials)
	result.Removed = true
	result.Revoked = credentials.revocable
	result.KnownPasswords = credentials.passwords
	if c.json {
		if err := a.printJSON(result); err != nil {
			return err
		}
	}
	switch {
	case result.onWitness:
		return &outcomeError{code: ExitFailed, err: fmt.Errorf("the removal is pending: %s stays in the quorum until another replica is streaming, because a witness cannot replace the primary; "+
			"until then, commits have only one copy and failover is not possible, so add a database server with pghad bundle", node)}
	case result.Pending:
		return &outcomeError{code: ExitFailed, err: fmt.Errorf("the removal is pending: %s stays in the quorum until another replica is streaming; "+
			"commits wait until then, so start or add a replica", node)}
	case c.json:
		return nil
	}
	return a.print(node + " was removed from the quorum; the other nodes will drop their replication slots for it\n")
}

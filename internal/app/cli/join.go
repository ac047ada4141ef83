package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/timectx"
)

// defaultStartTimeout is how long to wait for a newly configured node.
const defaultStartTimeout = 2 * time.Minute

func (a *app) join() *cobra.Command {
	var (
		flags   placeFlags
		timeout time.Duration
	)
	cmd := &cobra.Command{
		Use:   "join BUNDLE",
		Short: "Add this host to a cluster, using a join bundle from pghad init or pghad bundle",
		Long: `join writes the node's configuration, certificates and passwords, checks that the node
can run, starts it, and enables it at boot. The node clones its data automatically.

If the node is already set up, join installs the bundle's certificate, provided that
it is newer, and pghad loads it without a restart. No other file is ever overwritten.`,
		Example: "  sudo pghad join n2.bundle\n  ssh 10.0.0.12 sudo pghad join - < n2.bundle",
		Args:    oneArgument("the bundle file, such as n2.bundle"),
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		a.begun = true
		return a.runJoin(cmd.Context(), flags, args[0], timeout)
	}
	flags.add(cmd)
	addDuration(cmd.Flags(), &timeout, "timeout", defaultStartTimeout, "maximum `DURATION` to wait for the cluster to accept writes")
	return cmd
}

func (a *app) runJoin(ctx context.Context, flags placeFlags, path string, timeout time.Duration) error {
	data, err := os.ReadFile(path) //nolint:gosec // the path comes from the user
	if path == "-" {
		data, err = io.ReadAll(a.In)
	}
	if err != nil {
		return &outcomeError{code: ExitUsage, err: err}
	}
	bundle, err := setup.ReadBundle(data)
	if err != nil {
		return &outcomeError{code: ExitUsage, err: fmt.Errorf("%s %w", path, err)}
	}
	place, err := setup.NewPlace(flags.file, flags.dataDir)
	if err != nil {
		return &outcomeError{code: ExitUsage, err: err}
	}
	done, undo, err := setup.Join(bundle, place)
	if err != nil {
		return setupError(err)
	}
	node, cluster := bundle.Node, bundle.Cluster.Name
	switch done {
	case setup.JoinedRenewed:
		a.sayf("installed a new certificate for node %s of cluster %s in %s", node, cluster, place.Dir())
		return a.reloadNode(ctx, place)
	case setup.JoinedBefore:
		a.sayf("node %s of cluster %s is already set up, and %s does not contain a newer certificate; nothing was changed", node, cluster, path)
	case setup.JoinedNew:
		if err := a.prepareNode(ctx, place, slices.Contains(bundle.Cluster.Store.Members, node)); err != nil {
			undo()
			return err
		}
		a.sayf("configured node %s of cluster %s in %s; certificates and passwords are in %s", node, cluster, place.File, place.Dir())
	}
	if err := a.startNode(ctx, place); err != nil {
		return err
	}
	return a.awaitCluster(ctx, timeout, place, bundle.Cluster, node)
}

// reloadNode makes the agent reload its certificates.
func (a *app) reloadNode(ctx context.Context, place setup.Place) error {
	if !place.Managed(ctx) {
		a.sayf("to load it, send SIGHUP to the pghad run process")
		return nil
	}
	return place.Run(ctx, false, io.Discard, "systemctl", "try-reload-or-restart", "pghad.service")
}

// awaitCluster waits until the cluster accepts writes, or reports which nodes have yet to join. It
// does nothing unless systemd manages the node.
func (a *app) awaitCluster(ctx context.Context, timeout time.Duration, place setup.Place, cluster setup.Cluster, node string) error {
	if !place.Managed(ctx) {
		return nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("timed out after %s", timeout))
	defer cancel()
	last := errors.New("the node has not reported yet")
	for ctx.Err() == nil {
		verdict, err := a.verdict(ctx, place)
		switch {
		case err != nil:
			last = err
		case verdict.Code == clusterstate.Accepting:
			return a.print(fmt.Sprintf("cluster %s is accepting writes; run pghad list to see its nodes\n", cluster.Name))
		default:
			last = errors.New(verdict.Text)
		}
		if silent := cluster.UnreachableMembers(ctx, node); err != nil && len(silent) > 0 {
			return a.print(fmt.Sprintf("cluster %s is waiting for %s to join\n", cluster.Name, strings.Join(silent, " and ")))
		}
		if timectx.Pause(ctx, time.Second/2) != nil {
			break
		}
	}
	return &outcomeError{code: ExitFailed, err: fmt.Errorf("%w; the node keeps running (see pghad list and journalctl -u pghad); last status: %w", stopReason(ctx), last)}
}

// verdict reads the records of a node's cluster and returns whether the cluster currently accepts
// writes.
func (a *app) verdict(ctx context.Context, place setup.Place) (clusterstate.Verdict, error) {
	c, err := a.open(ctx, clientFlags{file: place.File, output: "table"})
	if err != nil {
		return clusterstate.Verdict{}, err
	}
	defer c.close()
	records, err := c.records(ctx)
	if err != nil {
		return clusterstate.Verdict{}, err
	}
	return clusterview.Build(c.cfg.Namespace, c.cfg.Cluster, c.reading(records)).Verdict, nil
}

func (a *app) bundle() *cobra.Command {
	var file, dir string
	cmd := &cobra.Command{
		Use:   "bundle NODE[=ADDRESS]",
		Short: "Create a join bundle for a new node, or renew a node's certificate",
		Long: `bundle writes NODE.bundle, with a new key and certificate, for use with pghad join.
For a node that is new to the cluster, also specify its address. Run the command on
the host where you ran pghad init, because it needs the CA key in /etc/pghad/authority.

With embedded etcd, a node that is not an etcd member connects to etcd as a client.`,
		Example: "  sudo pghad bundle n4=10.0.0.14     # add a node\n  sudo pghad bundle n2               # renew the certificate of n2, or move n2 to a new host",
		Args:    oneArgument("the node, such as n2, or n4=10.0.0.14 for a new node"),
	}
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		a.begun = true
		place, err := setup.NewPlace(file, "")
		if err != nil {
			return &outcomeError{code: ExitUsage, err: err}
		}
		name, address, _ := strings.Cut(args[0], "=")
		paths, err := a.writeBundles(place, dir, []setup.Node{{Name: name, Address: address}})
		if err != nil {
			return err
		}
		return a.print(paths[0] + " was created. It contains a private key: copy it to the node securely, run sudo pghad join " + filepath.Base(paths[0]) + " there, and then delete it\n")
	}
	cmd.Flags().StringVarP(&file, "config", "c", setup.DefaultFile, "configuration `FILE` of this node")
	cmd.Flags().StringVar(&dir, "bundles", ".", "`DIRECTORY` for the bundle")
	return cmd
}

// writeBundles writes a join bundle for each node, readable by the user who ran sudo. It returns
// the paths that it wrote, even after an error.
func (a *app) writeBundles(place setup.Place, dir string, nodes []setup.Node) (paths []string, err error) {
	for _, node := range nodes {
		bundle, err := setup.NewBundle(place, node, time.Now())
		if err != nil {
			return paths, setupError(err)
		}
		path := filepath.Join(dir, node.Name+".bundle")
		if err := setup.WritePrivate(path, bundle, a.Env); err != nil {
			return paths, setupError(err)
		}
		paths = append(paths, path)
	}
	return paths, nil
}

// oneArgument returns a validator that requires exactly one command-line argument. The what
// parameter describes that argument in the error message.
func oneArgument(what string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) != 1 {
			return fmt.Errorf("%s requires one argument: %s", cmd.Name(), what)
		}
		return nil
	}
}

package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/task"
)

// bundleFlags holds the flags of the commands that write bundles on an existing node.
type bundleFlags struct {
	file, dir string
	ssh       bool
}

func (f *bundleFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&f.file, "config", "c", setup.DefaultFile, "configuration `FILE` of this node")
	cmd.Flags().StringVar(&f.dir, "bundles", ".", "`DIRECTORY` for the bundles")
	addSSHFlag(cmd, &f.ssh)
}

// installer returns the Installer for the node that the flags select.
func (f *bundleFlags) installer(a *app) (*setup.Installer, error) {
	place, err := setup.NewPlace(f.file, "")
	if err != nil {
		return nil, setup.WithExitCode(err)
	}
	installer := a.installer(place)
	installer.BundleDir = f.dir
	installer.SSH = f.ssh
	return installer, nil
}

func (a *app) bundle() *cobra.Command {
	var (
		flags    bundleFlags
		witness  bool
		zone     string
		ifAbsent bool
	)
	cmd := &cobra.Command{
		Use:   "bundle NODE[=ADDRESS]",
		Short: "Create a join bundle to add, replace or move a node, or renew its certificate",
		Long: `bundle writes NODE.bundle for use with pghad join. It contains a new key and certificate,
the cluster's passwords, and the settings in this node's configuration file that are
not specific to this host, such as the archive and backup commands.

For a new node, or to change a node's address, also specify the address. With embedded
etcd, each node that has an IP address runs a member, up to seven. The command refuses
a new member or address if too many members are down; see also pghad readdress.

A node keeps its zone, and a witness remains a witness, unless you specify --zone or
--witness. A new witness requires two database servers.

Run the command on the host that has the CA key in /etc/pghad/authority. If that host
is lost, see pghad rotate ca.`,
		Example: "  sudo pghad bundle n4=10.0.0.14     # add a node, or change its address\n  sudo pghad bundle n2               # renew the certificate of n2, or replace its host\n" +
			"  sudo pghad bundle w=10.2.0.11 --witness --zone third",
		Args: oneArgument("the node, such as n2, or n4=10.0.0.14 for a new node"),
	}
	flags.add(cmd)
	cmd.Flags().BoolVar(&witness, "witness", false, "make the new node a witness, which stores only WAL and never becomes the primary")
	cmd.Flags().BoolVar(&ifAbsent, "if-absent", false, "do nothing if the cluster already has the node, at that address and in that zone")
	cmd.Flags().StringVar(&zone, "zone", "", "`ZONE` of the node, such as its data center; also changes the zone of an existing node")
	return a.changes(cmd, func(ctx context.Context, args []string) (*setup.Bundled, error) {
		name, address, _ := strings.Cut(args[0], "=")
		var placement setup.Placement
		if cmd.Flags().Changed("witness") {
			placement.Witness = &witness
		}
		if cmd.Flags().Changed("zone") {
			if err := record.ValidName("zone", zone); err != nil {
				return nil, task.Usage(fmt.Errorf("invalid --zone: %w", err))
			}
			placement.Zone = zone
		}
		installer, err := flags.installer(a)
		if err != nil {
			return nil, err
		}
		return installer.Bundle(ctx, setup.Node{Name: name, Address: address}, placement, ifAbsent)
	})
}

func (a *app) readdress() *cobra.Command {
	var (
		flags  bundleFlags
		reused bool
	)
	cmd := &cobra.Command{
		Use:   "readdress NODE=ADDRESS...",
		Short: "Give several nodes new addresses at once, even while the store is down",
		Long: `readdress is for intact hosts that have booted in another network. It writes a bundle for
each node. Install them in any order, or pass --ssh. The cluster resumes as
soon as a majority has joined. Every node keeps its data, and none is declared lost.

The command refuses while an old address still answers, because the new hosts would then
be a second cluster. It cannot see hosts that it cannot reach, so if the new hosts are
copies, make sure that the originals stay off.

Run the command on the host that has the CA key, and name every node that has moved.`,
		Example: "  sudo pghad readdress --ssh db1=10.8.0.11 db2=10.8.0.12 db3=10.8.0.13",
		Args:    cobra.MinimumNArgs(1),
	}
	flags.add(cmd)
	cmd.Flags().BoolVar(&reused, "reused", false, "accept that hosts without PostgreSQL and pghad answer at the old addresses")
	return a.changes(cmd, func(ctx context.Context, args []string) (*setup.Bundled, error) {
		installer, err := flags.installer(a)
		if err != nil {
			return nil, err
		}
		return installer.Readdress(ctx, strings.Split(strings.Join(args, ","), ","), reused) // init takes commas too
	})
}

func addSSHFlag(cmd *cobra.Command, value *bool) {
	cmd.Flags().BoolVar(value, "ssh", false, "also install each bundle, with ssh and as the user who ran sudo")
}

package cli

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/shellword"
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

func (f *bundleFlags) open() (setup.Place, *setup.Issuer, error) {
	place, err := setup.NewPlace(f.file, "")
	if err != nil {
		return place, nil, setupError(err)
	}
	issuer, err := setup.OpenIssuer(place)
	if err != nil {
		return place, nil, setupError(err)
	}
	return place, issuer, nil
}

func (a *app) bundle() *cobra.Command {
	var (
		flags   bundleFlags
		witness bool
		zone    string
	)
	cmd := &cobra.Command{
		Use:   "bundle NODE[=ADDRESS]",
		Short: "Create a join bundle to add, replace or move a node, or renew its certificate",
		Long: `bundle writes NODE.bundle for use with pghad join. It contains a new key and certificate,
the cluster's passwords, and the settings in this node's configuration file that are
not specific to this host, such as the archive and backup commands.

For a new node, or to change a node's address, also specify the address. With embedded
etcd, each node that has an IP address runs a member, up to seven. The command refuses
a new member or address if too many members are down.

A node keeps its zone, and a witness remains a witness, unless you specify --zone or
--witness. A new witness requires two database servers.

Run the command on the host that has the CA key in /etc/pghad/authority. If that host
is lost, see pghad rotate ca.`,
		Example: "  sudo pghad bundle n4=10.0.0.14     # add a node, or change its address\n  sudo pghad bundle n2               # renew the certificate of n2, or replace its host\n" +
			"  sudo pghad bundle w=10.2.0.11 --witness --zone third",
		Args: oneArgument("the node, such as n2, or n4=10.0.0.14 for a new node"),
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		a.begun = true
		name, address, _ := strings.Cut(args[0], "=")
		var topology topologyFlags
		if cmd.Flags().Changed("witness") {
			topology.witness = &witness
		}
		if cmd.Flags().Changed("zone") {
			if err := record.ValidName("zone", zone); err != nil {
				return &usageError{fmt.Errorf("invalid --zone: %w", err)}
			}
			topology.zone = zone
		}
		return a.runBundle(cmd.Context(), flags, topology, setup.Node{Name: name, Address: address})
	}
	flags.add(cmd)
	cmd.Flags().BoolVar(&witness, "witness", false, "make the new node a witness, which stores only WAL and never becomes the primary")
	cmd.Flags().StringVar(&zone, "zone", "", "`ZONE` of the node, such as its data center; also changes the zone of an existing node")
	return cmd
}

func (a *app) runBundle(ctx context.Context, flags bundleFlags, topology topologyFlags, node setup.Node) error {
	place, issuer, err := flags.open()
	if err != nil {
		return err
	}
	members := refreshMembers(ctx, place, &issuer.Cluster)
	if node.Address == "" {
		if node, err = issuer.Cluster.Known(node.Name); err != nil {
			return setupError(fmt.Errorf("%w; specify NODE=ADDRESS to add a new node", err))
		}
	}
	records, readErr := a.nodeRecords(ctx, place)
	issuer.LearnRevocations(records)
	layout, err := topology.apply(&issuer.Cluster, node.Name, records, readErr)
	if err != nil {
		return err
	}
	if err := issuer.Cluster.Add(node); err != nil {
		return setupError(err)
	}
	if err := checkJoin(members, issuer.Cluster, node); err != nil {
		return err
	}
	nodes := []setup.Node{node}
	if flags.ssh {
		if err := a.checkSSH(ctx, place, flags.dir, nodes, issuer.Node()); err != nil {
			return err
		}
	}
	bundles, err := issuer.Bundles(ctx, nodes, time.Now())
	if err != nil {
		return setupError(err)
	}
	bundles[0].SetsZone = topology.zone != ""
	paths, undo, err := a.writeBundles(flags.dir, bundles)
	if err != nil {
		return err
	}
	if err := issuer.Save(); err != nil {
		undo()
		return setupError(err)
	}
	a.warnAboutZones(issuer.Cluster, layout)
	commands := joinCommands(nodes, paths, issuer.Node())
	if flags.ssh {
		return a.installBundles(ctx, nodes, commands, nil)
	}
	return a.print(paths[0] + " was created. It contains a private key, so this command installs it and then deletes it:\n" + indented(commands))
}

func bundlePath(dir, node string) string { return filepath.Join(dir, node+".bundle") }

// checkBundlePaths returns an error if the bundle of any of the nodes already exists.
func checkBundlePaths(dir string, nodes []setup.Node) error {
	var found []string
	for _, node := range nodes {
		if _, err := osuser.Access(bundlePath(dir, node.Name), os.Lstat); err == nil {
			found = append(found, shellword.Quote(bundlePath(dir, node.Name)))
		}
	}
	if len(found) == 0 {
		return nil
	}
	return setupError(fmt.Errorf("%s %w; nothing was changed; if the earlier bundles are installed or no longer needed, run: rm %s",
		found[0], setup.ErrExists, strings.Join(found, " ")))
}

// writeBundles writes either all bundles or none, readable by the user who ran sudo. The returned
// function removes them.
func (a *app) writeBundles(dir string, bundles []setup.Bundle) (paths []string, undo func(), err error) {
	var written []string
	undo = func() {
		for _, path := range written {
			_ = osuser.AsRoot(func() error { return os.Remove(path) }) // The caller reports the original error.
		}
	}
	for _, bundle := range bundles {
		path := bundlePath(dir, bundle.Node)
		data, err := bundle.Encode()
		if err == nil {
			err = setup.WritePrivate(path, data, a.Env)
		}
		if err != nil {
			undo()
			return nil, nil, setupError(err)
		}
		written = append(written, path)
	}
	return written, undo, nil
}

// joinCommands returns the joinCommand of each node.
func joinCommands(nodes []setup.Node, paths []string, self string) (commands []string) {
	for i, node := range nodes {
		commands = append(commands, joinCommand(node, paths[i], self, ""))
	}
	return commands
}

// joinCommand returns the command that installs a bundle, with the given quoted options of pghad
// join. It deletes every copy of the bundle, unless it fails and must be repeated.
func joinCommand(node setup.Node, path, self, options string) string {
	install := func(path string) string {
		return "sudo pghad join " + shellword.Quote(path) + options + " && rm " + shellword.Quote(path)
	}
	if node.Name == self {
		return install(path)
	}
	target := node.Address + ":"
	if strings.Contains(node.Address, ":") { // scp treats the text before a colon as the host
		target = shellword.Quote("[" + node.Address + "]:")
	}
	return fmt.Sprintf("scp %s %s && ssh -t %s %s && rm %[1]s", shellword.Quote(path), target, node.Address, shellword.Quote(install(filepath.Base(path))))
}

func indented(commands []string) string { return "  " + strings.Join(commands, "\n  ") + "\n" }

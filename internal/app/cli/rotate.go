package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/clusterstate"
)

func (a *app) rotate() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rotate",
		Short: "Replace the certificates, passwords or CA of all nodes",
		Long: `The rotate commands work on a cluster that was created by pghad init. Each command writes
a bundle, NODE.bundle, for every node, including this one. Nothing changes on a node
until you run pghad join there. Install the bundles one node at a time, with the
primary last, and then delete them. The cluster keeps running.`,
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return &usageError{errors.New("specify what to rotate: certificates, passwords or ca")}
		},
	}
	cmd.AddCommand(a.rotateCertificates(), a.rotatePasswords(), a.rotateCA())
	return cmd
}

func (a *app) rotateCertificates() *cobra.Command {
	return a.rotation(&cobra.Command{
		Use:   "certificates",
		Short: "Issue new certificates for all nodes",
		Long: `certificates writes a bundle with a new key and certificate for every node. Run it on
the host that has the CA key in /etc/pghad/authority.`,
		Example: "  sudo pghad rotate certificates",
	}, func(ctx context.Context, issuer *setup.Issuer) ([]setup.Bundle, string, error) {
		bundles, err := issuer.Bundles(ctx, issuer.Cluster.Nodes, time.Now())
		if issuer.ReplacingCA() {
			return bundles, "Then run sudo pghad rotate ca --finish on this host.", err
		}
		return bundles, "", err
	})
}

func (a *app) rotatePasswords() *cobra.Command {
	return a.rotation(&cobra.Command{
		Use:   "passwords",
		Short: "Generate new replication and API passwords",
		Long: `passwords writes a bundle with new replication and API passwords for every node. Run it on
any database server. Install all bundles within ten minutes, because a node accepts the
old API password only for that long. The application's password does not change.`,
		Example: "  sudo pghad rotate passwords",
	}, func(ctx context.Context, issuer *setup.Issuer) ([]setup.Bundle, string, error) {
		bundles, unknown, err := issuer.NewPasswords(ctx, time.Now())
		for _, witness := range unknown {
			a.sayf("warning: witness %s is not responding; if it has the file replication-password, run pghad bundle %[1]s afterward and install that bundle too", witness)
		}
		return bundles, "Install all bundles within ten minutes, because a node accepts the old API password only for that long.", err
	})
}

func (a *app) rotateCA() *cobra.Command {
	var finish bool
	cmd := a.rotation(&cobra.Command{
		Use:   "ca",
		Short: "Replace a lost, expiring or compromised CA",
		Long: `ca creates a new certificate authority (CA) and stores its key on this host. It does not
need the old key. The replacement has three steps. Run all of them on the same host,
and install the bundles on all nodes after each step:

  1. pghad rotate ca            The nodes trust both CAs. Copy ca.crt to all clients.
  2. pghad rotate certificates  The nodes use certificates from the new CA.
  3. pghad rotate ca --finish   The nodes no longer trust the old CA.

Steps 2 and 3 are refused while a running node has not completed the previous step.`,
		Example: "  sudo pghad rotate ca\n  sudo pghad rotate ca --finish",
	}, func(ctx context.Context, issuer *setup.Issuer) ([]setup.Bundle, string, error) {
		if finish {
			bundles, err := issuer.FinishCA(ctx, time.Now())
			return bundles, "Then copy ca.crt to all clients again, and back up the directory with the new CA key.", err
		}
		bundles, err := issuer.NewCA(time.Now())
		return bundles, "Then copy ca.crt from any node to all clients, and run sudo pghad rotate certificates on this host.", err
	})
	cmd.Flags().BoolVar(&finish, "finish", false, "stop trusting the old CA")
	return cmd
}

// rotation completes a rotate command. The create function returns the bundles, and a sentence
// about the next step.
func (a *app) rotation(cmd *cobra.Command, create func(context.Context, *setup.Issuer) ([]setup.Bundle, string, error)) *cobra.Command {
	var flags bundleFlags
	flags.add(cmd)
	cmd.Args = cobra.NoArgs
	cmd.RunE = a.command(func(cmd *cobra.Command) error {
		place, issuer, err := flags.open()
		if err != nil {
			return err
		}
		refreshMembers(cmd.Context(), place, &issuer.Cluster)
		records := a.addRecordedNodes(cmd.Context(), place, &issuer.Cluster)
		if cmd.Name() != "passwords" && slices.ContainsFunc(issuer.Cluster.Nodes, func(n setup.Node) bool { return issuer.Cluster.IsWitness(n.Name) }) {
			if err := checkWitnessRole(records); err != nil {
				return &outcomeError{code: ExitRefused, err: fmt.Errorf("%w; nothing was changed", err)}
			}
		}
		nodes := issuer.Cluster.Nodes
		if at := slices.IndexFunc(nodes, func(n setup.Node) bool { return n.Name == records.Leader.Holder }); at >= 0 {
			issuer.Cluster.Nodes = slices.Concat(nodes[:at], nodes[at+1:], nodes[at:at+1]) // the order of installation
		}
		if err := checkBundlePaths(flags.dir, issuer.Cluster.Nodes); err != nil {
			return err
		}
		bundles, next, err := create(cmd.Context(), issuer)
		if err != nil {
			return setupError(err)
		}
		paths, _, err := a.writeBundles(flags.dir, bundles)
		if err != nil {
			return err
		}
		text := "Install the bundles one node at a time, with the primary last. These commands also delete them:\n" + joinCommands(issuer.Cluster.Nodes, paths, issuer.Node())
		if next != "" {
			text += next + "\n"
		}
		return a.print(text)
	})
	return cmd
}

// addRecordedNodes adds the nodes in the store to a cluster description that lacks them. It returns
// the records, which are empty if they cannot be read.
func (a *app) addRecordedNodes(ctx context.Context, place setup.Place, cluster *setup.Cluster) record.Cluster {
	records, err := a.nodeRecords(ctx, place)
	if err != nil {
		a.sayf("warning: could not read the list of nodes from the store, so a node may get no bundle: %v", err)
		return record.Cluster{}
	}
	cluster.Learn(records)
	for _, name := range clusterstate.Nodes(records) {
		if _, err := cluster.Find(name); err == nil {
			continue
		}
		member, _ := records.Member(name)
		if host, _, err := member.Address(); err == nil {
			cluster.Nodes = append(cluster.Nodes, setup.Node{Name: name, Address: host})
		} else if node, err := cluster.Known(name); err == nil { // It is down and has no store member.
			cluster.Nodes = append(cluster.Nodes, node)
		}
	}
	return records
}

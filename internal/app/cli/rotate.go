package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/stored"
)

func (a *app) rotate() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rotate",
		Short: "Replace the certificates, passwords or CA of all nodes",
		Long: `The rotate commands work on a cluster that was created by pghad init. Each command writes
a bundle, NODE.bundle, for every node, including this one. Nothing changes on a node
until you run pghad join there. Install the bundles one node at a time, with the
primary last, and then delete them. The cluster keeps running.

With --ssh, the command installs the bundles itself, and waits for a healthy cluster
before and after each one. After a failure, it prints the remaining commands.`,
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return &usageError{errors.New("specify what to rotate: all, certificates, passwords or ca")}
		},
	}
	cmd.AddCommand(a.rotateAll(), a.rotateCertificates(), a.rotatePasswords(), a.rotateCA())
	return cmd
}

func (a *app) rotateCertificates() *cobra.Command {
	return a.rotation(&cobra.Command{
		Use:   "certificates",
		Short: "Issue new certificates for all nodes",
		Long: `certificates writes a bundle with a new key and certificate for every node. Run it on
the host that has the CA key in /etc/pghad/authority.`,
		Example: "  sudo pghad rotate certificates",
	}, certificateRound)
}

// round is one set of bundles for all nodes.
type round struct {
	name string // of the subcommand
	// create returns the bundles, and a sentence about the next step.
	create func(context.Context, *setup.Issuer) ([]setup.Bundle, string, error)
}

var certificateRound = round{"certificates", func(ctx context.Context, issuer *setup.Issuer) ([]setup.Bundle, string, error) {
	bundles, err := issuer.Bundles(ctx, issuer.Cluster.Nodes, time.Now())
	if issuer.ReplacingCA() {
		return bundles, "Then run sudo pghad rotate ca --finish on this host.", err
	}
	return bundles, "", err
}}

func (a *app) rotateAll() *cobra.Command {
	return a.rotation(&cobra.Command{
		Use:   "all",
		Short: "Replace the certificates and passwords of all nodes",
		Long: `all runs rotate certificates and then rotate passwords, and requires --ssh. It keeps the
CA and the application's password, so applications need no change.`,
		Example: "  sudo pghad rotate all --ssh",
	}, certificateRound, a.passwordRound())
}

func (a *app) rotatePasswords() *cobra.Command {
	return a.rotation(&cobra.Command{
		Use:   "passwords",
		Short: "Generate new replication and API passwords",
		Long: `passwords writes a bundle with new replication and API passwords for every node. Run it on
any database server. Install all bundles within ten minutes, because a node accepts the
old API password only for that long. The application's password does not change.`,
		Example: "  sudo pghad rotate passwords",
	}, a.passwordRound())
}

const passwords = "passwords"

func (a *app) passwordRound() round {
	return round{passwords, func(ctx context.Context, issuer *setup.Issuer) ([]setup.Bundle, string, error) {
		bundles, unknown, err := issuer.NewPasswords(ctx, time.Now())
		for _, witness := range unknown {
			a.sayf("warning: witness %s is not responding; if it has the file replication-password, run pghad bundle %[1]s afterward and install that bundle too", witness)
		}
		return bundles, "Install all bundles within ten minutes, because a node accepts the old API password only for that long.", err
	}}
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

Steps 2 and 3 are refused while a running node has not completed the previous step.
Step 3 also deletes the key of the old CA from this host.`,
		Example: "  sudo pghad rotate ca\n  sudo pghad rotate ca --finish",
	}, round{"ca", func(ctx context.Context, issuer *setup.Issuer) ([]setup.Bundle, string, error) {
		if finish {
			bundles, err := issuer.FinishCA(ctx, time.Now())
			return bundles, "Then copy ca.crt to all clients again, and back up the directory with the new CA key.", err
		}
		bundles, err := issuer.NewCA(time.Now())
		return bundles, "Then copy ca.crt from any node to all clients, and run sudo pghad rotate certificates on this host.", err
	}})
	cmd.Flags().BoolVar(&finish, "finish", false, "stop trusting the old CA")
	return cmd
}

// rotation completes a rotate command.
func (a *app) rotation(cmd *cobra.Command, rounds ...round) *cobra.Command {
	var flags bundleFlags
	flags.add(cmd)
	cmd.Args = cobra.NoArgs
	cmd.RunE = a.command(func(cmd *cobra.Command) error {
		if len(rounds) > 1 && !flags.ssh {
			return &usageError{errors.New("rotate all requires --ssh; without it, run rotate certificates and then rotate passwords")}
		}
		for i, r := range rounds {
			if err := a.runRound(cmd.Context(), flags, r); err != nil && i > 0 { // not a refusal, because an earlier round took effect
				return &outcomeError{code: ExitFailed, err: fmt.Errorf("could not rotate the %s: %w", r.name, err)}
			} else if err != nil {
				for _, later := range rounds[i+1:] {
					a.sayf("the %s were not changed; to change them afterward, run sudo pghad rotate %[1]s --ssh", later.name)
				}
				return err
			}
		}
		return nil
	})
	return cmd
}

func (a *app) runRound(ctx context.Context, flags bundleFlags, r round) error {
	place, issuer, err := flags.open()
	if err != nil {
		return err
	}
	refreshMembers(ctx, place, &issuer.Cluster)
	records := a.addRecordedNodes(ctx, place, &issuer.Cluster)
	issuer.LearnRevocations(records)
	nodes := issuer.Cluster.Nodes
	primary := cmp.Or(records.Leader.Holder, lastKnownPrimary(place))
	if at := slices.IndexFunc(nodes, func(n setup.Node) bool { return n.Name == primary }); at >= 0 {
		issuer.Cluster.Nodes = slices.Concat(nodes[:at], nodes[at+1:], nodes[at:at+1]) // the order of installation
	}
	if err := checkBundlePaths(flags.dir, issuer.Cluster.Nodes); err != nil {
		return err
	}
	awaitNodes := func() error { return a.awaitNodes(ctx, place, nodes) }
	if issuer.Expired(time.Now()) { // The store cannot be read, and only the new certificates can repair the cluster.
		awaitNodes = func() error { return nil }
	}
	if flags.ssh {
		if err := a.checkSSH(ctx, place, flags.dir, nodes, issuer.Node()); err != nil {
			return err
		}
		// A bundle can restart a store member, which a cluster with another failure may not survive.
		if err := awaitNodes(); err != nil {
			return &outcomeError{code: ExitRefused, err: fmt.Errorf("%w; repair it, or omit --ssh", err)}
		}
	}
	bundles, next, err := r.create(ctx, issuer)
	if err != nil {
		return setupError(err)
	}
	paths, _, err := a.writeBundles(flags.dir, bundles)
	if err != nil {
		return err
	}
	commands := joinCommands(issuer.Cluster.Nodes, paths, issuer.Node())
	if !flags.ssh {
		err = a.print("Install the bundles one node at a time, with the primary last. These commands also delete them:\n" + indented(commands))
	} else if err = a.installBundles(ctx, issuer.Cluster.Nodes, commands, awaitNodes); err == nil {
		a.sayf("rotate %s has finished on all nodes", r.name)
		if r.name == passwords {
			next = "Give the new passwords in " + place.Dir() + " to the tools that use the API or the replication role."
		}
	}
	if next != "" {
		err = cmp.Or(err, a.print(next+"\n"))
	}
	return err
}

// lastKnownPrimary returns the primary according to this node's saved state, or "". It serves when
// the store cannot be read, as after the certificates have expired.
func lastKnownPrimary(place setup.Place) string {
	cfg, err := config.Load(config.Options{File: place.File, Client: true})
	if err != nil {
		return ""
	}
	return safeguard.Remembered(embedded.NodeState(cfg)).Quorum.Primary.Node
}

// addRecordedNodes adds the nodes in the store to a cluster description that lacks them. It returns
// the records, which are empty if they cannot be read.
func (a *app) addRecordedNodes(ctx context.Context, place setup.Place, cluster *setup.Cluster) stored.Cluster {
	records, err := a.nodeRecords(ctx, place)
	if err != nil {
		a.sayf("warning: could not read the list of nodes from the store, so a node may get no bundle: %v", err)
		return stored.Cluster{}
	}
	cluster.Learn(records)
	cluster.DropRemoved(records)
	for _, name := range addMissingNodes(cluster, records) {
		a.sayf("%s gets no bundle, because pghad store repair has declared it lost; to replace it, run pghad bundle %[1]s", name)
	}
	return records
}

// addMissingNodes adds the recorded nodes to the description, except for the lost ones that it
// returns.
func addMissingNodes(cluster *setup.Cluster, records stored.Cluster) (lost []string) {
	for _, name := range clusterstate.Nodes(records) {
		if _, err := cluster.Find(name); err == nil {
			continue
		}
		member, running := records.Member(name)
		declaresLost := func(r stored.Repair) bool { return slices.Contains(r.Lost, name) }
		// A lost node that has returned or was replaced is a member of the store again, and was found
		// above.
		if !running && slices.ContainsFunc(records.Repairs, declaresLost) {
			lost = append(lost, name)
			continue
		}
		if host, _, err := member.Address(); err == nil {
			cluster.Nodes = append(cluster.Nodes, setup.Node{Name: name, Address: host})
		} else if node, err := cluster.Known(name); err == nil { // It is down and has no store member.
			cluster.Nodes = append(cluster.Nodes, node)
		}
	}
	return lost
}

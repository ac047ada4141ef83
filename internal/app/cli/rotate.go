package cli

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/task"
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
			return task.Usage(errors.New("specify what to rotate: all, certificates, passwords or ca"))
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
	}, setup.RoundCertificates)
}

func (a *app) rotateAll() *cobra.Command {
	return a.rotation(&cobra.Command{
		Use:   "all",
		Short: "Replace the certificates and passwords of all nodes",
		Long: `all runs rotate certificates and then rotate passwords, and requires --ssh. It keeps the
CA and the application's password, so applications need no change.`,
		Example: "  sudo pghad rotate all --ssh",
	}, setup.RoundCertificates, setup.RoundPasswords)
}

func (a *app) rotatePasswords() *cobra.Command {
	return a.rotation(&cobra.Command{
		Use:   "passwords",
		Short: "Generate new replication and API passwords",
		Long: `passwords writes a bundle with new replication and API passwords for every node. Run it on
any database server. Install all bundles within ten minutes, because a node accepts the
old API password only for that long. The application's password does not change.`,
		Example: "  sudo pghad rotate passwords",
	}, setup.RoundPasswords)
}

func (a *app) rotateCA() *cobra.Command {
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
	}, setup.RoundCA)
	cmd.Flags().Bool("finish", false, "stop trusting the old CA")
	return cmd
}

// rotation completes a rotate command.
func (a *app) rotation(cmd *cobra.Command, rounds ...setup.Round) *cobra.Command {
	var flags bundleFlags
	flags.add(cmd)
	cmd.Args = cobra.NoArgs
	return a.changes(cmd, func(ctx context.Context, _ []string) (*task.Result, error) {
		if len(rounds) > 1 && !flags.ssh {
			return nil, task.Usage(errors.New("rotate all requires --ssh; without it, run rotate certificates and then rotate passwords"))
		}
		installer, err := flags.installer(a)
		if err != nil {
			return nil, err
		}
		if finish, _ := cmd.Flags().GetBool("finish"); finish { // Only rotate ca has this flag.
			return resultOf(true, installer.Rotate(ctx, setup.RoundFinishCA))
		}
		return resultOf(true, installer.Rotate(ctx, rounds...))
	})
}

package cli

import (
	"context"
	"errors"
	"slices"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/convert"
	"github.com/pghad/pghad/internal/app/handover"
	"github.com/pghad/pghad/internal/app/setup"
)

// existingFlags holds the flags of init that concern an existing server.
type existingFlags struct {
	existing, check, yes, replaceCertificate bool
	serverCA                                 string
}

func (f *existingFlags) addExisting(cmd *cobra.Command) {
	set := cmd.Flags()
	set.BoolVar(&f.existing, "existing", false, "create the cluster from the PostgreSQL server that is running on this host")
	set.BoolVar(&f.check, "check", false, "with --existing, only check the hosts and show what would change")
	set.BoolVarP(&f.yes, "yes", "y", false, "with --existing or --from-backup, do not prompt for confirmation")
	set.StringVar(&f.serverCA, "server-ca", "", "with --existing, the `FILE` with the CA of the server's certificate, if init does not find it")
	set.BoolVar(&f.replaceCertificate, "replace-certificate", false, "with --existing, replace the server's certificate with one from pghad")
	for _, other := range []string{"database", "locale", "settings", "database-password", "ca-cert"} {
		cmd.MarkFlagsMutuallyExclusive("existing", other)
	}
	cmd.MarkFlagsMutuallyExclusive("server-ca", "replace-certificate")
}

// initExisting converts the running server, or continues an earlier conversion.
func (a *app) initExisting(ctx context.Context, cluster setup.Cluster, self setup.Node, options setup.Options, flags initFlags) (changed bool, err error) {
	journal, err := convert.Load(options.Place)
	if err != nil {
		return false, err
	}
	if reordered := options.Place.InRecordedOrder(cluster); journal.Arguments == handover.Digest(reordered) {
		cluster = reordered
	}
	unfinished := journal.Converting() || slices.Contains([]handover.Phase{"", handover.Left, handover.Configuring, handover.Waiting}, journal.Phase)
	request := convert.Request{Cluster: cluster, Self: self, ReplaceCertificate: flags.replaceCertificate}
	if flags.serverCA != "" {
		request.ServerCA, err = setup.ReadStoreFile("server-ca.crt", flags.serverCA)
	}
	if err := errors.Join(err, cluster.Check(self)); err != nil {
		return false, setup.WithExitCode(err)
	}
	installer := a.installer(options.Place)
	installer.UI = ui{app: a, yes: flags.yes}
	installer.BundleDir = flags.bundles
	installer.SSH = flags.ssh
	command := convert.Command{
		Installer:       installer,
		Request:         request,
		Options:         options,
		Check:           flags.check,
		CheckCanConfirm: func() error { return a.checkCanConfirm(flags.yes || flags.check) },
	}
	return unfinished && !flags.check, command.Run(ctx)
}

// checkHost returns the hidden command that init --existing runs on the other hosts, and in a copy of
// the agent's unit.
func (a *app) checkHost() *cobra.Command {
	var inUnit bool
	cmd := &cobra.Command{
		Use: "check-host NEEDS", Short: "Check that this host can replace an existing server (internal)", Hidden: true, Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			needs, err := setup.ParseNeeds(args[0])
			if err != nil {
				return err
			}
			a.begun = true
			if inUnit {
				return setup.CheckInUnit(cmd.Context(), needs)
			}
			place, err := a.defaultPlace()
			if err != nil && needs.Major != 0 { // The host of a witness may lack the user postgres.
				return err
			}
			place.File = setup.DefaultFile
			return place.CheckNeeds(cmd.Context(), needs)
		},
	}
	cmd.Flags().BoolVar(&inUnit, "in-unit", false, "perform the checks that depend on the systemd unit")
	return cmd
}

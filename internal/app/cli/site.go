package cli

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/task"
)

func (a *app) site() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "site",
		Short: "Add, update or remove a second site",
		Long: `A second site is a standby cluster that can swap roles with this one. The site commands
work on a cluster that was created by pghad init. Those that change the nodes' files write
bundles like pghad rotate, and install them with --ssh. Neither PostgreSQL nor pghad is
restarted.`,
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return task.Usage(errors.New("specify what to do: add, export, import or remove"))
		},
	}
	cmd.AddCommand(a.siteAdd(), a.siteExport(), a.siteImport(), a.siteRemove())
	return cmd
}

func (a *app) siteAdd() *cobra.Command {
	var hosts []string
	cmd := &cobra.Command{
		Use:   "add NAME",
		Short: "Prepare for a second site, and write the file that creates it",
		Long: `add makes the nodes trust a new cluster with the given name, and keep a replication slot
for it. It writes NAME.site for pghad init --from-site. The slot retains WAL from now on,
so create the site soon. Run the command on the host that has the CA key.`,
		Example: "  sudo pghad site add orders-west --ssh --hosts 10.2.0.11,10.2.0.12,10.2.0.13",
		Args:    oneArgument("the cluster name of the new site, such as orders-west"),
	}
	cmd.Flags().StringSliceVar(&hosts, "hosts", nil, "`ADDRESSES` of the new site's database servers")
	requireFlags(cmd, "hosts")
	return a.siteCommand(cmd, func(ctx context.Context, sites setup.Sites, args []string) (*setup.SiteResult, error) {
		return sites.Add(ctx, args[0], hosts)
	})
}

func (a *app) siteExport() *cobra.Command {
	cmd := a.siteCommand(&cobra.Command{
		Use:   "export",
		Short: "Write the file that updates the other site",
		Long: `export writes CLUSTER.site for pghad site import. It contains this site's CA certificates,
hosts and archive settings and, at the primary site, the passwords of PostgreSQL's roles.`,
		Example: "  sudo pghad site export",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, sites setup.Sites, _ []string) (*setup.SiteResult, error) {
		return sites.Export(ctx)
	})
	cmd.Flags().Lookup("ssh").Hidden = true // There are no bundles.
	return cmd
}

func (a *app) siteImport() *cobra.Command {
	return a.siteCommand(&cobra.Command{
		Use:   "import FILE",
		Short: "Apply the other site's CAs, hosts and passwords",
		Long: `import applies a file from pghad site export to all nodes. They trust the CAs in the file
instead of the other site's earlier ones, and get its archive and backup commands if they
have none. The standby site also takes the passwords. If two existing clusters with the
same data import each other's file, they become two sites.`,
		Example: "  sudo pghad site import orders.site --ssh",
		Args:    oneArgument("the site file, such as orders.site"),
	}, func(ctx context.Context, sites setup.Sites, args []string) (*setup.SiteResult, error) {
		site, err := setup.ReadSite(args[0])
		if err != nil {
			return nil, task.Exit(task.ExitUsage, err)
		}
		return sites.Import(ctx, site)
	})
}

func (a *app) siteRemove() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "remove",
		Short: "Forget the other site",
		Long: `remove makes the nodes stop trusting the other site, and stop keeping a slot for it. It does
not contact that site. Run it at the primary site.`,
		Example: "  sudo pghad site remove --ssh",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	return a.siteCommand(cmd, func(ctx context.Context, sites setup.Sites, _ []string) (*setup.SiteResult, error) {
		if err := a.checkCanConfirm(yes); err != nil {
			return nil, err
		}
		sites.UI = ui{a, yes}
		return sites.Remove(ctx)
	})
}

// siteCommand completes a site command.
func (a *app) siteCommand(cmd *cobra.Command, procedure func(context.Context, setup.Sites, []string) (*setup.SiteResult, error)) *cobra.Command {
	var flags bundleFlags
	flags.add(cmd)
	configure := func(ctx context.Context, set, unset []string) error {
		_, err := a.runEditConfig(ctx, editConfigFlags{file: flags.file, Set: set, Unset: unset, Wait: true, yes: true})
		return err
	}
	return a.changes(cmd, func(ctx context.Context, args []string) (*setup.SiteResult, error) {
		installer, err := flags.installer(a)
		if err != nil {
			return nil, err
		}
		return procedure(ctx, setup.Sites{Installer: installer, Configure: configure}, args)
	})
}

// readNewSite reads the file of init --from-site. It returns nil for an empty path.
func readNewSite(path string) (*setup.Site, error) {
	if path == "" {
		return nil, nil //nolint:nilnil // the flag is optional
	}
	site, err := setup.ReadSite(path)
	if err == nil && site.New == nil {
		err = errors.New(path + " is from pghad site export; to create a site, run pghad site add")
	}
	if err != nil {
		return nil, task.Exit(task.ExitUsage, err)
	}
	return site, nil
}

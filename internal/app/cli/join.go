package cli

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/osuser"
)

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
A witness needs no PostgreSQL; join creates the user postgres if it does not exist.

If the empty server of Debian's PostgreSQL package uses the port, join stops and disables
that server. Any other unit that would start the node's data directory gets a drop-in that
keeps it from doing so. If logrotate does not cover PostgreSQL's log yet, join writes
/etc/logrotate.d/pghad-node. In a cluster from pghad init --existing, join also renames a
data directory that is in the way and has no tables.

On a node that is already set up, join installs the certificates and passwords that
are newer than the node's own, and waits until pghad has loaded them. It also adds the
archive and backup commands if the node has none, and sets the zone from pghad bundle
--zone. It reports other settings that differ, but does not change them.

If the bundle gives the node a new address or a member of the embedded etcd, join
updates the addresses in the configuration file and restarts pghad, which also restarts
PostgreSQL. A primary first switches over if possible. The data is kept.`,
		Example: "  sudo pghad join n2.bundle && rm n2.bundle\n  ssh 10.0.0.12 sudo pghad join - < n2.bundle && rm n2.bundle",
		Args:    oneArgument("the bundle file, such as n2.bundle"),
	}
	flags.add(cmd)
	addDuration(cmd.Flags(), &timeout, "timeout", setup.StartTimeout, "maximum `DURATION` to wait for the cluster to accept writes")
	return a.changes(cmd, func(ctx context.Context, args []string) (*task.Result, error) {
		return resultOf(a.runJoin(ctx, flags, args[0], timeout))
	})
}

func (a *app) runJoin(ctx context.Context, flags placeFlags, path string, timeout time.Duration) (changed bool, _ error) {
	bundle, err := a.readBundle(path)
	if err != nil {
		return false, task.Exit(task.ExitUsage, err)
	}
	if created, err := bundle.CreateOwner(ctx); err != nil {
		return false, setup.WithExitCode(err)
	} else if created {
		a.sayf("created the system user postgres, which runs the witness")
	}
	place, err := a.place(flags)
	if err != nil {
		return false, err
	}
	return a.installer(place).Join(ctx, bundle, timeout)
}

// readBundle reads a join bundle from a file, or from standard input if path is "-".
func (a *app) readBundle(path string) (setup.Bundle, error) {
	in := a.In
	if path == "-" {
		path = "standard input"
	} else {
		file, err := osuser.Access(path, os.Open)
		if err != nil {
			return setup.Bundle{}, err
		}
		defer file.Close() //nolint:errcheck // the file is only read
		in = file
	}
	bundle, err := setup.ReadBundle(in)
	if err != nil {
		return bundle, fmt.Errorf("%s %w", path, err)
	}
	return bundle, nil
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

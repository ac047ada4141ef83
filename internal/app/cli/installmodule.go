package cli

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/postgres/module"
)

func (a *app) installModule() *cobra.Command {
	var binDir string
	cmd := &cobra.Command{
		Use:   "install-module",
		Short: "Build and install the PostgreSQL module that protects canceled commits",
		Long: `install-module compiles pghad_hold and installs it in the library directory of
PostgreSQL. The module keeps a commit waiting for the standbys when its client cancels it.

The packages and archives of pghad contain the module. Run this command on every database
host if pghad comes from go install, or if PostgreSQL is a fork. Run it again after an
upgrade of pghad, and for each new major version. It needs a C compiler and the server
headers. A running server loads the module at its next start.`,
		Example: "  sudo pghad install-module\n  sudo pghad install-module --bin-dir /usr/lib/postgresql/18/bin",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().StringVar(&binDir, "bin-dir", "", "`DIRECTORY` of the PostgreSQL binaries (default: the newest installed version)")
	return a.changes(cmd, func(ctx context.Context, _ []string) (*task.Result, error) {
		dir, err := bindir.Resolve(binDir, 0)
		if err != nil {
			return nil, err
		}
		path, err := module.Install(ctx, dir)
		if err != nil {
			return nil, err
		}
		return task.Changed("installed " + path + "\n"), nil
	})
}

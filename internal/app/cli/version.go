package cli

import (
	"fmt"
	"runtime"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/daemon"
	"github.com/pghad/pghad/internal/clusterstate"
)

func versionText() string {
	return fmt.Sprintf("pghad %s (%s, %s/%s)\n", daemon.Version(), runtime.Version(), runtime.GOOS, runtime.GOARCH)
}

func (a *app) version() *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Show the pghad version",
		Args:  cobra.NoArgs,
		RunE: a.command(func(*cobra.Command) error {
			return a.print(versionText())
		}),
	}
}

// print writes a result to standard output and returns any write error.
func (a *app) print(text string) error {
	a.printed = true
	if _, err := fmt.Fprint(a.Out, clusterstate.Printable(text)); err != nil {
		return fmt.Errorf("could not write the result: %w", err)
	}
	return nil
}

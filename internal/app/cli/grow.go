package cli

import (
	"errors"
	"flag"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/daemon"
)

// grow returns the hidden command that runs daemon.Grow. The command exists for agents of an
// earlier version, which still call it if their executable is upgraded while they run.
func grow(a *app) *cobra.Command {
	var clone daemon.Grow
	cmd := &cobra.Command{
		Use:    "grow",
		Short:  "Clone an upgraded primary by reusing the old data files (internal)",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			err := clone.Run(cmd.Context(), a.Out, a.Err)
			if errors.Is(err, daemon.ErrNotEmpty) {
				return &usageError{err}
			}
			return err
		}),
	}
	var flags flag.FlagSet
	clone.AddFlags(&flags)
	cmd.Flags().AddGoFlagSet(&flags)
	return cmd
}

package cli

import (
	"errors"
	"flag"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/replace"
)

// grow returns the hidden command that runs replace.Grow. The command exists for agents of an
// earlier version, which still call it if their executable is upgraded while they run.
func grow(a *app) *cobra.Command {
	var clone replace.Grow
	cmd := &cobra.Command{
		Use:    "grow",
		Short:  "Clone an upgraded primary by reusing the old data files (internal)",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			err := clone.Run(cmd.Context(), a.Out, a.Err)
			if errors.Is(err, replace.ErrNotEmpty) {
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

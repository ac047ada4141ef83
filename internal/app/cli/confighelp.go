package cli

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/config"
)

// configHelp returns the help topic for "pghad help config".
func configHelp() *cobra.Command {
	var text strings.Builder
	_ = config.WriteReference(&text) // writing to a buffer cannot fail
	return &cobra.Command{
		Use:   "config",
		Short: "All configuration keys, with their environment variables and defaults",
		Long:  strings.TrimSpace(text.String()),
	}
}

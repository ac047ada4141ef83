package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/pg/pgctl/major"
)

// growFlags are the flags of the grow command.
type growFlags struct {
	conninfo, old, dir, binDir, database string
	link                                 bool
}

// grow is the clone command of a replica that retains its data from before a major version upgrade.
func grow(a *app) *cobra.Command {
	var flags growFlags
	cmd := &cobra.Command{
		Use:    "grow",
		Short:  "Clone an upgraded primary by reusing the old data files (internal)",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE:   a.command(func(cmd *cobra.Command) error { return runGrow(cmd.Context(), a, flags) }),
	}
	cmd.Flags().StringVar(&flags.conninfo, "conninfo", "", "`CONNECTION` to the primary")
	cmd.Flags().StringVar(&flags.database, "database", "postgres", "`DATABASE` to connect to")
	cmd.Flags().StringVar(&flags.old, "old", "", "`DIRECTORY` with the old data")
	cmd.Flags().StringVar(&flags.dir, "dir", "", "`DIRECTORY` to fill")
	cmd.Flags().StringVar(&flags.binDir, "bin-dir", "", "`DIRECTORY` of the PostgreSQL binaries")
	cmd.Flags().BoolVar(&flags.link, "link", false, "use the files of the old data")
	return cmd
}

// runGrow falls back to pg_basebackup if the old data cannot be reused.
func runGrow(ctx context.Context, a *app, flags growFlags) error {
	// A failed attempt is cleaned up by emptying the directory, so it must hold nothing else.
	if entries, err := os.ReadDir(flags.dir); err != nil || len(entries) > 0 {
		return &usageError{fmt.Errorf("invalid value for --dir: %q is not an empty directory", flags.dir)}
	}
	err := major.Grow(ctx, flags.conninfo+" dbname='"+flags.database+"'", flags.old, flags.dir, flags.link)
	if err == nil {
		return a.print("reused the old data files\n")
	}
	a.sayf("taking a full base backup: %v", err)
	entries, err := os.ReadDir(flags.dir)
	for _, entry := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(flags.dir, entry.Name())))
	}
	if err != nil {
		return fmt.Errorf("could not empty the directory for the base backup: %w", err)
	}
	copying := exec.CommandContext(ctx, filepath.Join(flags.binDir, "pg_basebackup"), //nolint:gosec // a PostgreSQL binary
		"-D", flags.dir, "-d", flags.conninfo, "-X", "stream", "-c", "fast", "-w", "--progress", "--label", major.CopyLabel)
	copying.Stdout, copying.Stderr = a.Out, a.Err
	return copying.Run()
}

package replace

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/postgres/major"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// PrepareClone returns the command that reuses the node's retired data after an upgrade, or nil.
func (a *Agent) PrepareClone(ctx context.Context, cfg *config.Config) []string {
	command := upgradeCloneCommand(ctx, cfg, a.host, a.store, a.Logger)
	if command == nil {
		yieldToReuse(ctx, cfg, a.store)
	}
	return command
}

// upgradeCloneCommand returns the clone command that builds a copy of an upgraded primary from the node's retired
// data, or nil if that is not possible.
func upgradeCloneCommand(ctx context.Context, cfg *config.Config, host Host, store dcs.Store, logger *slog.Logger) []string {
	if !statedir.HasState(cfg) {
		return nil
	}
	program, err := os.Executable()
	if err != nil {
		return nil
	}
	node, err := openJournal(cfg, host, logger)
	if err != nil {
		return nil
	}
	defer node.Close()
	now, err := stores.ReadRecords(ctx, cfg, store)
	if err != nil {
		return nil
	}
	from, can, err := node.Growth(now)
	if err != nil || !can {
		return nil
	}
	return []string{
		program, embedded.HelperArgument, "grow", "--old", from.Dir, "--link=" + strconv.FormatBool(from.Link), "--database", cfg.Postgres.Database,
		"--reuse-only", "--conninfo", "{conninfo}", "--dir", "{dir}",
	}
}

// yieldToReuse delays a full clone while clients wait for a replica that reuses its files, because
// the clone would compete with that replica for the primary's disk and network. The delay is limited,
// in case that replica has failed.
func yieldToReuse(ctx context.Context, cfg *config.Config, store dcs.Store) {
	const limit = 10 * time.Second
	if cfg.Witness.Enabled || !statedir.HasState(cfg) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if _, err := major.Version(cfg.Postgres.DataDir); err == nil {
		return // A node with data needs no clone.
	}
	for {
		now, err := stores.ReadRecords(ctx, cfg, store)
		if err != nil || ctx.Err() != nil || !clientsAwaitReuse(cfg, now) {
			return
		}
		_ = timectx.Pause(ctx, recordPollInterval) // The next iteration notices a cancellation.
	}
}

// clientsAwaitReuse reports whether the primary keeps client access closed after an upgrade, until a
// replica has the new data.
func clientsAwaitReuse(cfg *config.Config, now stored.Cluster) bool {
	generation := now.Generation.Value
	isUpgrade := generation.Cause == record.GenerationUpgraded && generation.Keeps()
	return isUpgrade && now.Quorum.Value.WaitsForReplica(!cfg.Strict)
}

// Grow is the command that clones the primary after a major version upgrade. It reuses the data
// that the replica has retained from before the upgrade.
type Grow struct {
	conninfo, old, dir, binDir, database string
	link, reuseOnly                      bool
}

// AddFlags defines the flags that configure g.
func (g *Grow) AddFlags(flags *flag.FlagSet) {
	flags.StringVar(&g.conninfo, "conninfo", "", "`CONNECTION` to the primary")
	flags.StringVar(&g.database, "database", "postgres", "`DATABASE` to connect to")
	flags.StringVar(&g.old, "old", "", "`DIRECTORY` with the old data")
	flags.StringVar(&g.dir, "dir", "", "`DIRECTORY` to fill")
	flags.StringVar(&g.binDir, "bin-dir", "", "`DIRECTORY` of the PostgreSQL binaries")
	flags.BoolVar(&g.link, "link", false, "use the files of the old data")
	flags.BoolVar(&g.reuseOnly, "reuse-only", false, "fail if the old data cannot be reused")
}

// ErrNotEmpty indicates that the target of Grow is not an empty directory.
var ErrNotEmpty = errors.New("not an empty directory")

// Run clones the primary. For the agent of an earlier release, whose executable has been replaced, it
// falls back to pg_basebackup.
func (g *Grow) Run(ctx context.Context, stdout, stderr io.Writer) error {
	conninfo := g.conninfo + " dbname='" + g.database + "'"
	if g.reuseOnly {
		return major.Grow(ctx, conninfo, g.old, g.dir, g.link)
	}
	// The directory must be empty, because the cleanup after a failed attempt deletes everything in
	// it.
	if entries, err := os.ReadDir(g.dir); err != nil || len(entries) > 0 {
		return fmt.Errorf("invalid value for --dir: %q is %w", g.dir, ErrNotEmpty)
	}
	err := major.Grow(ctx, conninfo, g.old, g.dir, g.link)
	if err == nil {
		_, err = fmt.Fprintln(stdout, "reused the old data files")
		return err
	}
	fmt.Fprintf(stderr, "taking a full base backup: %v\n", err)
	entries, err := os.ReadDir(g.dir)
	for _, entry := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(g.dir, entry.Name())))
	}
	if err != nil {
		return fmt.Errorf("could not empty the directory for the base backup: %w", err)
	}
	backup := exec.CommandContext(ctx, filepath.Join(g.binDir, "pg_basebackup"), //nolint:gosec // a PostgreSQL binary
		"-D", g.dir, "-d", g.conninfo, "-X", "stream", "-c", "fast", "-w", "--progress", "--label", major.CopyLabel)
	backup.Stdout = stdout
	backup.Stderr = stderr
	return backup.Run()
}

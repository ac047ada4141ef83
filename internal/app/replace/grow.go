package replace

import (
	"context"
	"flag"
	"log/slog"
	"os"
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
	conninfo, old, dir, database string
	link                         bool
}

// AddFlags defines the flags that configure g.
func (g *Grow) AddFlags(flags *flag.FlagSet) {
	flags.StringVar(&g.conninfo, "conninfo", "", "`CONNECTION` to the primary")
	flags.StringVar(&g.database, "database", "postgres", "`DATABASE` to connect to")
	flags.StringVar(&g.old, "old", "", "`DIRECTORY` with the old data")
	flags.StringVar(&g.dir, "dir", "", "`DIRECTORY` to fill")
	flags.BoolVar(&g.link, "link", false, "use the files of the old data")
	// The executable can be replaced while an agent runs, so both sides keep this flag of 2d7d318b.
	flags.Bool("reuse-only", true, "no effect")
}

// Run clones the primary. It fails if the old data cannot be reused.
func (g *Grow) Run(ctx context.Context) error {
	conninfo := g.conninfo + " dbname='" + g.database + "'"
	return major.Grow(ctx, conninfo, g.old, g.dir, g.link)
}

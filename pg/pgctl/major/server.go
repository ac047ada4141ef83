package major

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/pghad/pghad/pg/pgctl/internal/host"
	"github.com/pghad/pghad/pg/pgctl/internal/process"
)

// PreloadLibraries returns the shared_preload_libraries of a running primary or standby.
func PreloadLibraries(ctx context.Context, cfg Config) (string, error) {
	rows, err := (&Upgrade{cfg: cfg}).query(ctx, "template1", "SHOW shared_preload_libraries")
	if err != nil {
		return "", fmt.Errorf("could not query the running server: %w", err)
	}
	return rows[0][0], nil
}

// Checkpoint writes a checkpoint while clients continue, which shortens a later shutdown. Call it
// before Upgrade.StopWrites.
func Checkpoint(ctx context.Context, cfg Config) error {
	if _, err := (&Upgrade{cfg: cfg}).query(ctx, "template1", "CHECKPOINT"); err != nil {
		return fmt.Errorf("could not write a checkpoint: %w", err)
	}
	return nil
}

// Analyze collects the statistics that pg_upgrade has not carried over. The upgraded server must be
// running in Config.DataDir.
func Analyze(ctx context.Context, cfg Config) error {
	const keepsStatistics = 18
	user, err := host.LookupUser(cfg.User)
	if err != nil {
		return err
	}
	version, err := Version(cfg.DataDir)
	if err != nil {
		return err
	}
	passes := [][]string{{"--analyze-in-stages"}}
	if version >= keepsStatistics { // The second pass rebuilds the counters that autovacuum uses.
		passes = [][]string{{"--analyze-in-stages", "--missing-stats-only"}, {"--analyze-only"}}
	}
	vacuumdb := []string{
		filepath.Join(cfg.NewBin, "vacuumdb"), "--all", "-w", "-h", cfg.SocketDir, "-p", strconv.Itoa(cfg.Port), "-U", cfg.Superuser,
		"--maintenance-db=dbname=template1 options='-c statement_timeout=0 -c lock_timeout=0'",
	}
	for _, pass := range passes {
		if _, err := (process.Programs{User: user}).Execute(ctx, process.Tool{Argv: slices.Concat(vacuumdb, pass)}); err != nil {
			return err
		}
	}
	return nil
}

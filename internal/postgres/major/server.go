package major

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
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
// before Upgrade.StopWrites. It returns the location of the checkpoint record.
func Checkpoint(ctx context.Context, cfg Config) (pg.LSN, error) {
	rows, err := (&Upgrade{cfg: cfg}).query(ctx, "template1", "CHECKPOINT; SELECT checkpoint_lsn FROM pg_control_checkpoint()")
	if err != nil {
		return 0, fmt.Errorf("could not write a checkpoint: %w", err)
	}
	return pg.ParseLSN(rows[0][0])
}

// Restartpoint waits until a standby has replayed the given checkpoint of the primary, and then
// writes a restartpoint. The standby would otherwise do both while clients wait for the upgrade. It
// fails if replay does not advance for maxStall.
func Restartpoint(ctx context.Context, cfg Config, checkpoint pg.LSN, maxStall time.Duration) error {
	session, err := (&Upgrade{cfg: cfg}).connectTo(ctx, "template1")
	if err != nil {
		return fmt.Errorf("could not connect to the standby: %w", err)
	}
	defer session.Close()
	query := "SELECT pg_last_wal_replay_lsn(), pg_last_wal_replay_lsn() > '" + checkpoint.String() +
		"' OR current_setting('recovery_min_apply_delay') <> '0'" // A delayed standby never catches up.
	replayed := ""
	advanced := time.Now()
	for {
		switch row, err := session.Row(ctx, query); {
		case err != nil:
			return fmt.Errorf("could not read the replay position: %w", err)
		case row[1] == "t":
			return session.Exec(ctx, "CHECKPOINT")
		case row[0] != replayed:
			replayed = row[0]
			advanced = time.Now()
		case time.Since(advanced) > maxStall:
			return fmt.Errorf("WAL replay has not advanced for %s; check pg_is_wal_replay_paused(), and end queries that block replay", maxStall)
		}
		if err := timectx.Pause(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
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
	programs := process.Programs{User: user}
	for _, pass := range passes {
		if _, err := programs.Execute(ctx, process.Tool{Argv: slices.Concat(vacuumdb, pass)}); err != nil {
			return err
		}
	}
	return nil
}

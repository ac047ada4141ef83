package localnode

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/durable"
)

// MinFreeToRun is the free space that PostgreSQL needs to run: one WAL segment.
const MinFreeToRun = 16 << 20

// SpaceFunc has the signature of durable.Space.
type SpaceFunc func(dir string) (free, size uint64, err error)

// nodeDirs returns the directories that a node writes to. Some may not exist.
func nodeDirs(cfg *config.Config) []string {
	if cfg.Witness.Enabled {
		return []string{cfg.Witness.Dir, cfg.Postgres.StateDir, cfg.DCS.Embedded.DataDir}
	}
	if cfg.Postgres.DataDir == "" {
		return nil
	}
	walDir := filepath.Join(cfg.Postgres.DataDir, "pg_wal")
	return []string{cfg.Postgres.DataDir, walDir, cfg.Postgres.StateDir, cfg.DCS.Embedded.DataDir}
}

// LowSpaceWarnings warns about each of a node's file systems that is nearly full. The text stays
// the same while the condition lasts.
func LowSpaceWarnings(cfg *config.Config, space SpaceFunc) (warnings []string) {
	var reported []uint64 // The size identifies a file system well enough to avoid duplicates.
	for _, dir := range nodeDirs(cfg) {
		free, size, err := space(dir)
		if err != nil || free >= durable.LowSpace(size) || slices.Contains(reported, size) {
			continue
		}
		reported = append(reported, size)
		warnings = append(warnings, fmt.Sprintf("less than %d%% of the disk is free in %s; free up space or enlarge the file system", durable.LowSpacePercent, dir))
	}
	return warnings
}

// FullDisk describes a full file system of the local node, or returns "" if there is none. A node
// that cannot save its state does not publish it either, so the records may not show the problem.
func FullDisk(cfg *config.Config) string {
	for _, dir := range nodeDirs(cfg) {
		if free, _, err := durable.Space(dir); err == nil && free < MinFreeToRun {
			return fmt.Sprintf("on %s, the disk is full: less than %d MB is available in %s; free up space on the file system", cfg.Node, MinFreeToRun>>20, dir)
		}
	}
	return ""
}

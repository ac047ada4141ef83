package preflight

import (
	"cmp"
	"context"
	"fmt"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/configkey"
	"github.com/pghad/pghad/internal/postgres/bindir"
	pgmajor "github.com/pghad/pghad/internal/postgres/major"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/stored"
)

// BinariesPath is the endpoint at which an agent reports whether it has the binaries of a version.
const BinariesPath = "/binaries"

// binariesToJoin verifies, before a new node is cloned, that its PostgreSQL binaries have the
// cluster's major version. If postgres.bin_dir is not fixed, it returns the directory of that
// version. A node that already has data uses the version of its data; see pgctl.Config.BinDir.
func binariesToJoin(cfg *config.Config, now stored.Cluster) (binDir string, err error) {
	major := majorOf(cfg, now)
	if !needsClone(cfg) || major == 0 {
		return "", nil
	}
	return BinariesOf(cfg, major)
}

func needsClone(cfg *config.Config) bool { return !cfg.Witness.Enabled && !localnode.HoldsData(cfg) }

// dependsOnSource reports whether only the source cluster can tell the node its major version, because no
// node of the standby cluster has data yet. The records are empty while the store is unavailable.
func dependsOnSource(cfg *config.Config, now stored.Cluster) bool {
	mayBeStandby := now.Follows() || !now.Initialize.Exists()
	return mayBeStandby && len(cfg.StandbyCluster.Hosts) > 0 && majorOf(cfg, now) == 0 && needsClone(cfg)
}

// binariesOfSource is like binariesToJoin for the source cluster's version. The known result is false if
// that cluster does not respond.
func binariesOfSource(ctx context.Context, cfg *config.Config) (binDir string, known bool, err error) {
	source, err := localnode.FindSource(ctx, cfg)
	if err != nil {
		return "", false, nil //nolint:nilerr // the node retries, and reports the reason
	}
	binDir, err = BinariesOf(cfg, source.Major)
	return binDir, true, err
}

// BinariesOf verifies that the node can run a major version. If postgres.bin_dir is not fixed, it returns
// the directory of that version.
func BinariesOf(cfg *config.Config, major int) (binDir string, err error) {
	const key = "postgres.bin_dir"
	if !cfg.Postgres.FixedBinDir() {
		dir, err := bindir.Resolve(cfg.Postgres.BinDir, major)
		if err != nil {
			return "", cfg.Problem(key, fmt.Sprintf("cluster %s runs PostgreSQL %d, which was not found on this host; install that version, or specify the directory of its binaries",
				cfg.Cluster, major))
		}
		return dir, nil
	}
	version, err := bindir.Version(cfg.Postgres.BinDir)
	if err != nil {
		return "", cfg.Problem(key, configkey.InKeys(err.Error()))
	}
	if version/10000 != major {
		return "", cfg.Problem(key, fmt.Sprintf("%s contains PostgreSQL %d, but cluster %s runs %d; specify the directory of that version",
			cfg.Postgres.BinDir, version/10000, cfg.Cluster, major))
	}
	return "", nil
}

// Binaries describes the PostgreSQL binaries that a node has started with.
type Binaries struct {
	cfg   *config.Config
	dir   string // empty if the node's data selected them
	major int    // 0 if unknown

	askedSource bool // the source cluster has reported its version
}

// BinariesInUse returns the binaries of a node that has just started with Result.BinDir.
func BinariesInUse(cfg *config.Config, binDir string) *Binaries {
	if ofData, err := pgmajor.Version(cfg.Postgres.DataDir); err == nil {
		return &Binaries{cfg: cfg, major: ofData}
	}
	// The controller has already verified these binaries.
	dir, _ := bindir.Resolve(cmp.Or(binDir, cfg.Postgres.BinDir), 0)
	version, _ := bindir.Version(dir)
	return &Binaries{cfg: cfg, dir: dir, major: version / 10000}
}

// MustChange reports whether the node has no data, and a restart would give it the binaries of the
// cluster's major version. That version may have been unknown at the start, or may have changed since.
func (b *Binaries) MustChange(ctx context.Context, now stored.Cluster) bool {
	if !b.askedSource && dependsOnSource(b.cfg, now) {
		wanted, known, _ := binariesOfSource(ctx, b.cfg) // the node reports a version that it cannot clone
		b.askedSource = known
		return wanted != "" && wanted != b.dir
	}
	if majorOf(b.cfg, now) == b.major {
		return false
	}
	wanted, _ := binariesToJoin(b.cfg, now) // the node reports a version that it cannot clone
	return wanted != "" && wanted != b.dir
}

// majorOf returns the cluster's major version as reported by the primary, or else by the last data
// replacement or any other node. It returns 0 if the version is unknown.
func majorOf(cfg *config.Config, now stored.Cluster) (major int) {
	replaced := safeguard.LastReplacement(now)
	replacementKnows := replaced.Major != 0
	// A member record can outlive its agent, so until a later term begins, even the primary's record
	// may describe the data that was replaced.
	if replacementKnows && now.Failover.Value.ID <= replaced.Term {
		return replaced.Major
	}
	for _, h := range now.Members {
		switch version := h.Value.Server / 10000; {
		case version == 0 || h.Name == cfg.Node || h.Value.Witness:
		case h.Name == now.Quorum.Value.Primary.Node:
			return version
		default:
			major = version
		}
	}
	// The primary is not running, and other nodes may still have the data that was replaced.
	if replacementKnows {
		return replaced.Major
	}
	return major
}

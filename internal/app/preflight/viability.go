package preflight

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/replace/journal"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/configkey"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// minFreeToInit is the space for a new data directory with its first WAL segment.
const minFreeToInit = 64 << 20

// checkViability finds problems that would not prevent startup but would keep the node from
// working: a full disk, data that belongs to no cluster, or a primary that the node cannot
// replicate from.
func checkViability(ctx context.Context, cfg *config.Config, at localnode.Address, stored storeView, logger *slog.Logger) (warnings []config.Problem, err error) {
	if err := checkFreeSpace(cfg, stored); err != nil {
		return nil, err
	}
	runs, err := localnode.ServerRunning(cfg)
	if err != nil {
		return nil, err
	}
	if !runs {
		warnings, err = checkOrphan(cfg, stored)
	}
	if err != nil || stored.primary.IsZero() {
		return warnings, err
	}
	if cfg.Witness.Enabled {
		err = pgctl.CheckWitness(ctx, localnode.WitnessConfig(cfg, at, logger), stored.primary)
	} else {
		err = pgctl.Inspect(localnode.ControllerConfig(cfg, at, stored.binDir, logger)).CheckUpstream(ctx, stored.primary)
	}
	// Ignore the error if the node is running, because pghad list and pghad why report its
	// problems. A wrong password is the exception: a running node keeps using the previous
	// password, so the mistake would go unnoticed.
	if err != nil && (!runs || errors.Is(err, pg.ErrPassword)) {
		key := "postgres"
		switch {
		case errors.Is(err, pg.ErrDiskFull):
			key = "postgres.data_dir"
		case errors.Is(err, pg.ErrPassword):
			key = "postgres.replication.password"
		}
		return warnings, cfg.Problem(key, "this node would be unable to replicate from the primary: "+configkey.InKeys(err.Error()))
	}
	return warnings, nil
}

// checkFreeSpace verifies that the data and state directories have the minimum free space for
// PostgreSQL to run.
func checkFreeSpace(cfg *config.Config, stored storeView) error {
	needed := uint64(localnode.MinFreeToRun)
	if setup.MayBootstrap(cfg) && !stored.created && !localnode.HoldsData(cfg) {
		needed = minFreeToInit
	}
	for _, place := range []struct{ key, dir string }{{"postgres.data_dir", cfg.Postgres.DataDir}, {"postgres.state_dir", cfg.Postgres.StateDir}} {
		dir := place.dir
		if dir == "" { // a witness
			continue
		}
		if _, err := os.Stat(dir); errors.Is(err, os.ErrNotExist) {
			dir = filepath.Dir(dir)
		}
		free, _, err := durable.Space(dir)
		if err != nil {
			return cfg.Problem(place.key, err.Error())
		}
		if free < needed {
			return cfg.Problem(place.key, fmt.Sprintf("not enough disk space: %d MB is free in %s, but PostgreSQL needs at least %d MB", free>>20, dir, needed>>20))
		}
	}
	return nil
}

// checkOrphan returns an error if the data directory belongs to a primary, no cluster exists, and
// this node is not allowed to bootstrap one. A standby's data directory is accepted, because the
// node may be waiting for pghad to adopt its primary.
func checkOrphan(cfg *config.Config, stored storeView) (warnings []config.Problem, err error) {
	if stored.err != nil || stored.created || cfg.Bootstrap { // See also permitWarnings.
		return nil, nil //nolint:nilerr // the caller reports an unavailable store
	}
	if journal.InProgress(cfg) { // The restored data will create the cluster.
		return nil, nil
	}
	_, err = os.Stat(filepath.Join(cfg.Postgres.DataDir, datadir.SignalFile))
	if localnode.HoldsData(cfg) && errors.Is(err, os.ErrNotExist) && !statedir.HasState(cfg) {
		return nil, cfg.Problem("bootstrap_from", fmt.Sprintf("%s contains PostgreSQL data, but cluster %s does not exist, so this node would wait indefinitely; "+
			"set bootstrap: true and bootstrap_from: existing to create the cluster from that data, or empty the directory to clone another node", cfg.Postgres.DataDir, cfg.Cluster))
	}
	return []config.Problem{cfg.Remark("bootstrap", "cluster "+cfg.Cluster+" does not exist yet; this node will wait until another node has created or restored it")}, nil
}

// joinWarnings warns if a new bootstrap node would join an existing cluster instead of creating
// one. The cause may be an unrelated cluster with the same name.
func joinWarnings(cfg *config.Config, stored storeView) []config.Problem {
	if !stored.created || !setup.MayBootstrap(cfg) || statedir.HasState(cfg) {
		return nil
	}
	led := ""
	ignored := "bootstrap"
	if !stored.primary.IsZero() {
		led = " with its primary at " + stored.primary.Address()
	}
	if cfg.BootstrapFrom != config.FromInitdb {
		ignored = "bootstrap_from"
	}
	return []config.Problem{cfg.Remark(ignored, fmt.Sprintf("cluster %s already exists%s, so this node will join it as a replica and %s has no effect; "+
		"to create a separate cluster, choose another cluster name", cfg.Cluster, led, ignored))}
}

// primaryOf returns the address of the leader's server. It returns the zero value if the address is
// unknown or this node is the leader.
func primaryOf(cfg *config.Config, now stored.Cluster) pg.Upstream {
	leader := now.Leader.Holder
	member, ok := now.Member(leader)
	host, port, err := member.Address()
	if !ok || err != nil || leader == cfg.Node {
		return pg.Upstream{}
	}
	return pg.Upstream{Host: host, Port: port, Name: cfg.Node}
}

package leave

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/handover"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/major"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg/pgctl"
)

// planner holds what Departure.plan learns about the node, and the plan that it writes.
type planner struct {
	*Departure
	controller pgctl.Config // the node's current configuration
	major      int
	binDir     string
	// converted is true if the server existed before pghad. Otherwise it has no earlier state.
	converted bool
	// home is true if the server returns to the service and the files of its origin.
	home     bool
	defaults map[string]string // PostgreSQL's built-in values
	staged   map[string]string // the content of standaloneDir, by name

	// These are the sections of the plan's text.
	noticed, changed, remaining handover.Sentences
}

// plan checks that this node can leave, prepares the plain server's configuration, and
// returns the plan for the operator. The server is not affected.
func (d *Departure) plan(ctx context.Context) (string, error) {
	p := &planner{Departure: d, staged: map[string]string{}}
	err := handover.System{Place: d.Place}.WithStore(ctx, func(cfg *config.Config, store dcs.Store) error { return p.inspect(ctx, cfg, store) })
	if err != nil {
		return "", err
	}
	if err := p.stageFiles(ctx); err != nil {
		return "", err
	}
	if err := p.planService(ctx); err != nil {
		return "", err
	}
	return p.noticed.Under("What clients, backups and monitoring will notice:") +
		p.changed.Under("Other changes:") +
		p.remaining.Under("What remains of pghad:"), nil
}

// defaultsQuery returns the value that each parameter has unless a file sets it.
const defaultsQuery = `SELECT json_object_agg(lower(name), coalesce(boot_val, '')) FROM pg_settings`

// inspect reads the state of the cluster and of this node.
func (p *planner) inspect(ctx context.Context, cfg *config.Config, store dcs.Store) error {
	now, err := stores.ReadFromAnyEndpoint(ctx, cfg, store)
	if err != nil {
		return fmt.Errorf("could not read the store, which must record the departure: %w", err)
	}
	if err := p.checkPrimary(cfg, now); err != nil {
		return err
	}
	p.DataDir = cfg.Postgres.DataDir
	p.StateDir = cfg.Postgres.StateDir
	p.Superuser = cfg.Postgres.Superuser
	p.Database = cfg.Postgres.Database
	p.Port = strconv.Itoa(cfg.Postgres.Port)
	p.Slots = handover.SlotsOf(append(clusterstate.Nodes(now), now.Removals...))
	p.Maintenance = now.Maintenance.On()
	p.Failure = ""
	p.Progress = nil
	p.Suffix = setup.UnusedSuffix(leftSuffix, p.Place.File, filepath.Join(p.DataDir, conf.ManagedFile))
	// Only the first node has bootstrap_from, but all have the role that the conversion chose.
	p.converted = cfg.BootstrapFrom == config.FromExisting || strings.HasPrefix(cfg.Postgres.Replication.User, handover.RolePrefix)

	if p.major, err = major.Version(p.DataDir); err != nil {
		return err
	}
	if p.binDir, err = bindir.Resolve(cfg.Postgres.BinDir, p.major); err != nil {
		return err
	}
	if p.controller, err = localnode.CurrentControllerConfig(ctx, cfg, store); err != nil {
		return err
	}
	if err := p.login().Query(ctx, defaultsQuery, &p.defaults); err != nil {
		return err
	}
	p.Service = p.chooseService(ctx, cfg.Cluster)

	p.noticed.Addf("Clients that use pghad proxy, pghad pgbouncer, the REST API or a list of all nodes must connect to this host, port %s, instead. "+
		"A running proxy keeps working only until its next restart.", p.Port)
	p.noticed.Addf("There is no failover, and commits no longer wait for a replica (synchronous_standby_names).")
	p.noticed.Addf("The other nodes serve outdated reads until you run sudo pghad reset there.")
	p.changed.Addf("The replication slots %s are dropped. Other slots remain.", handover.ListOf(p.Slots))
	p.remaining.Addf("The directories %s and %s remain. Replaced files get the suffix %s.", p.Place.Dir(), p.StateDir, p.Suffix)
	return nil
}

// checkPrimary verifies that this node runs the recorded primary, and notes its identity. Only that
// server is known to have every acknowledged commit.
func (p *planner) checkPrimary(cfg *config.Config, now stored.Cluster) error {
	disk, err := ha.FileDisk(cfg.Postgres.StateDir)
	if err != nil {
		return err
	}
	state, err := disk.Load()
	p.Primary = state.Member(cfg.Node)
	switch {
	case err != nil || len(now.Errs) > 0:
		return errors.Join(append(now.Errs, err)...)
	case now.Quorum.Value.Primary != p.Primary:
		return fmt.Errorf("this node is not the primary; run the command on the primary, or first run pghad switchover --to %s", cfg.Node)
	}
	if _, running := handover.RunningServer(cfg.Postgres.DataDir); !running || !statedir.AgentRunning(cfg) {
		return errors.New("pghad and PostgreSQL must be running on this node; see pghad why")
	}
	if _, err := os.Stat(datadir.SignalPath(cfg.Postgres.DataDir)); err == nil {
		return errors.New("this node has not been promoted yet; see pghad why")
	}
	return nil
}

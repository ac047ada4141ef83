package convert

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
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/pgquote"
	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/major"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// slotsOf returns the replication slots that pghad may create in a cluster of the given nodes.
func slotsOf(nodes []string) []string {
	slots := []string{pg.ArchiveSlot, pg.QuorumSlot}
	for _, node := range nodes {
		slots = append(slots, record.SlotName(node))
	}
	return slots
}

// departure holds what PrepareDeparture learns about the node, and the plan that it writes.
type departure struct {
	*Journal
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
	noticed, changed, remaining sentences
}

// PrepareDeparture checks that this node can leave, prepares the plain server's configuration, and
// returns the plan for the operator. The server is not affected until Depart is called.
func (j *Journal) PrepareDeparture(ctx context.Context) (plan string, _ error) {
	d := &departure{Journal: j, staged: map[string]string{}}
	err := j.withStore(ctx, func(cfg *config.Config, store dcs.Store) error { return d.inspect(ctx, cfg, store) })
	if err != nil {
		return "", err
	}
	if err := d.stageFiles(ctx); err != nil {
		return "", err
	}
	if err := d.planService(ctx); err != nil {
		return "", err
	}
	return d.noticed.under("What clients, backups and monitoring will notice:") +
		d.changed.under("Other changes:") +
		d.remaining.under("What remains of pghad:"), nil
}

// defaultsQuery returns the value that each parameter has unless a file sets it.
const defaultsQuery = `SELECT json_object_agg(lower(name), coalesce(boot_val, '')) FROM pg_settings`

// inspect reads the state of the cluster and of this node.
func (d *departure) inspect(ctx context.Context, cfg *config.Config, store dcs.Store) error {
	now, err := stores.ReadFromAnyEndpoint(ctx, cfg, store)
	if err != nil {
		return fmt.Errorf("could not read the store, which must record the departure: %w", err)
	}
	if err := d.checkPrimary(cfg, now); err != nil {
		return err
	}
	d.DataDir = cfg.Postgres.DataDir
	d.StateDir = cfg.Postgres.StateDir
	d.Superuser = cfg.Postgres.Superuser
	d.Database = cfg.Postgres.Database
	d.Port = strconv.Itoa(cfg.Postgres.Port)
	d.Slots = slotsOf(append(clusterstate.Nodes(now), now.Removals...))
	d.Maintenance = now.Maintenance.On()
	d.Failure = ""
	d.Progress = nil
	d.Suffix = setup.UnusedSuffix(leftSuffix, d.place.File, filepath.Join(d.DataDir, conf.ManagedFile))
	// Only the first node has bootstrap_from, but all have the role that the conversion chose.
	d.converted = cfg.BootstrapFrom == config.FromExisting || strings.HasPrefix(cfg.Postgres.Replication.User, rolePrefix)

	if d.major, err = major.Version(d.DataDir); err != nil {
		return err
	}
	if d.binDir, err = bindir.Resolve(cfg.Postgres.BinDir, d.major); err != nil {
		return err
	}
	if d.controller, err = localnode.CurrentControllerConfig(ctx, cfg, store); err != nil {
		return err
	}
	if err := d.query(ctx, d.Database, defaultsQuery, &d.defaults); err != nil {
		return err
	}
	d.Service = d.chooseService(ctx, cfg.Cluster)

	d.noticed.addf("Clients that use pghad proxy, pghad pgbouncer, the REST API or a list of all nodes must connect to this host, port %s, instead. "+
		"A running proxy keeps working only until its next restart.", d.Port)
	d.noticed.addf("There is no failover, and commits no longer wait for a replica (synchronous_standby_names).")
	d.noticed.addf("The other nodes serve outdated reads until you run sudo pghad reset there.")
	d.changed.addf("The replication slots %s are dropped. Other slots remain.", listOf(d.Slots))
	d.remaining.addf("The directories %s and %s remain. Replaced files get the suffix %s.", d.place.Dir(), d.StateDir, d.Suffix)
	return nil
}

// checkPrimary verifies that this node runs the recorded primary, and notes its identity. Only that
// server is known to have every acknowledged commit.
func (j *Journal) checkPrimary(cfg *config.Config, now stored.Cluster) error {
	disk, err := ha.FileDisk(cfg.Postgres.StateDir)
	if err != nil {
		return err
	}
	state, err := disk.Load()
	j.Primary = state.Member(cfg.Node)
	switch {
	case err != nil || len(now.Errs) > 0:
		return errors.Join(append(now.Errs, err)...)
	case now.Quorum.Value.Primary != j.Primary:
		return fmt.Errorf("this node is not the primary; run the command on the primary, or first run pghad switchover --to %s", cfg.Node)
	}
	if _, running := runningServer(cfg.Postgres.DataDir); !running || !statedir.AgentRunning(cfg) {
		return errors.New("pghad and PostgreSQL must be running on this node; see pghad why")
	}
	if _, err := os.Stat(datadir.SignalPath(cfg.Postgres.DataDir)); err == nil {
		return errors.New("this node has not been promoted yet; see pghad why")
	}
	return nil
}

// Depart performs or resumes the departure; see Detach.
func (j *Journal) Depart(ctx context.Context, say func(line string)) error {
	if !j.Departing() {
		if err := j.Save(prepared); err != nil {
			return err
		}
	}
	return j.Detach(ctx, say)
}

// recordDeparture ends the cluster in the store. In maintenance mode, the server keeps running until it
// is shut down cleanly, which preserves its unlogged tables.
func (j *Journal) recordDeparture(ctx context.Context) (next Phase, _ error) {
	err := j.withStore(ctx, func(cfg *config.Config, store dcs.Store) error {
		keys, err := record.NewKeys(cfg.Namespace, cfg.Cluster)
		if err != nil {
			return err
		}
		client, err := operation.NewClient(operation.Config{Store: store, Keys: keys, Timing: cfg.Timing.HA()})
		if err != nil {
			return err
		}
		operator, err := admin.NewOperator(admin.OperatorConfig(client.Config()))
		if err != nil {
			return err
		}
		if j.Phase == prepared {
			next = j.orFail(j.prepareRecord(ctx, operator), recording, Managed)
		} else {
			err := client.RecordDeparture(ctx, j.Primary)
			if err != nil && !errors.Is(err, admin.ErrRefused) {
				return err // This attempt or an earlier one may have taken effect.
			}
			next = j.orFail(err, leaving, Managed)
		}
		// The cluster continues after a failure, so it needs automatic failovers again.
		if next == Managed && !j.Maintenance {
			if err := operator.DisableMaintenance(ctx); err != nil {
				j.Failure += "; maintenance mode may be on, so run pghad maintenance disable"
			}
		}
		return nil
	})
	return next, err
}

// prepareRecord does the slow work while clients continue. It then turns on maintenance mode, and waits
// until that is in effect.
func (j *Journal) prepareRecord(ctx context.Context, operator *admin.Operator) error {
	if err := j.checkpoint(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if err := operator.EnableMaintenance(ctx, "pghad leave"); err != nil {
		return err
	}
	_, err := operator.AwaitMaintenance(ctx, true, func(admin.MaintenanceState) {})
	return err
}

// startStandalone restarts the server under its new service.
func (j *Journal) startStandalone(ctx context.Context) error {
	// releaseServer renames the node's configuration file last. Without that file, a repeated attempt
	// must not stop the server, which may already run under the new service.
	if _, err := os.Lstat(j.place.File); err == nil {
		if err := j.releaseServer(ctx); err != nil {
			return err
		}
	}
	if err := j.startService(ctx); err != nil {
		return err
	}
	j.markRead()
	j.lockRoles(ctx)
	if err := j.place.RemoveAgentExtras(); err != nil {
		j.report("warning: " + err.Error())
	}
	return nil
}

// markRead removes the notice from the files that the plain server reads.
func (j *Journal) markRead() {
	expanded, _ := conf.ReadExpanded(j.ConfigFile()) // The server has just read the same files.
	for _, path := range append(expanded.Files, j.target(conf.HBAFile), j.target(conf.IdentFile)) {
		if err := setup.MarkRead(path); err != nil {
			j.report(fmt.Sprintf("warning: could not remove pghad's notice from %s: %s", path, err))
		}
	}
}

// lockRoles keeps pghad's roles from logging in. Without pghad's access rules, a rule for all users
// would admit the replication role with its password alone.
func (j *Journal) lockRoles(ctx context.Context) {
	for _, role := range j.Roles {
		statement := "ALTER ROLE " + pgquote.Identifier(role) + " NOLOGIN"
		if err := j.execute(ctx, statement); err != nil {
			j.report(fmt.Sprintf("warning: could not run %s: %s", statement, err))
		}
	}
}

// releaseServer stops the agent and the server, and removes what pghad has added to the server.
func (j *Journal) releaseServer(ctx context.Context) error {
	if err := j.place.Stop(ctx); err != nil {
		return err
	}
	if err := j.stopForService(ctx); err != nil {
		return err
	}
	if err := j.installFiles(); err != nil {
		return err
	}
	if err := j.dropSlots(); err != nil {
		return err
	}
	// An agent that is started by mistake would stop the server.
	return setup.Rename(j.place.File, j.place.File+j.suffix())
}

// Package leave implements pghad leave, which ends a cluster and moves its primary from pghad to a
// plain systemd service. Package handover explains how the work survives an interruption.
//
// A converted server returns to its old unit only on the host where it was converted, and not after
// a major upgrade, or if the old unit's command line would override a setting that must be kept.
package leave

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/handover"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/pgquote"
	"github.com/pghad/pghad/internal/postgres/conf"
)

// Departure is the journal of a handover from pghad.
type Departure struct {
	handover.Journal[Host]

	Primary     quorum.Member `json:"primary,omitzero"`
	Maintenance bool          `json:"maintenance,omitempty"` // the operator had turned it on
	Superuser   string        `json:"superuser,omitempty"`
	Database    string        `json:"database,omitempty"`
	Port        string        `json:"port,omitempty"`
	Roles       []string      `json:"roles,omitempty"`  // the roles that can no longer log in
	Suffix      string        `json:"suffix,omitempty"` // of the files that are taken out of use
	// Untouched lists the names of the server's earlier files that a departure uses as they are.
	Untouched []string `json:"untouched,omitempty"`
	// Targets holds the future paths of the files in standaloneDir, by name.
	Targets map[string]string `json:"targets,omitempty"`
}

// Host performs the effects of a departure on systemd, the server and the store.
type Host interface {
	handover.Host
	// Stop stops and disables the agent.
	Stop(ctx context.Context) error
	RemoveAgentExtras() error
	DebianServices(dataDir, port string) (own, samePort []setup.Service)
	SetStartMode(s setup.Service, mode string) error
	WithCluster(ctx context.Context, use func(Cluster) error) error
}

// Cluster changes the records of the cluster that ends.
type Cluster interface {
	// EnterMaintenance turns on maintenance mode, and waits until it is in effect.
	EnterMaintenance(ctx context.Context) error
	DisableMaintenance(ctx context.Context) error
	RecordDeparture(ctx context.Context, primary quorum.Member) error
}

// Load reads the journal as that of a departure. Its Phase is empty if there is none.
func Load(place setup.Place) (*Departure, error) {
	d, err := handover.Read[Departure](place)
	if err != nil {
		return nil, err
	}
	d.Bind(place, system{handover.System{Place: place}}, d)
	return d, nil
}

// Perform runs pghad leave. It plans a departure and prompts, or else resumes an earlier one, and
// waits for the result.
func (d *Departure) Perform(ctx context.Context, ui task.UI) error {
	switch {
	case d.Phase == handover.Waiting:
		return handover.Refusal(errors.New("pghad init --existing has not taken over the server yet; repeat it, or abandon it with pghad reset, which leaves the server alone"))
	case d.Converting():
		return handover.Refusal(errors.New("pghad init --existing is restarting the server; repeat that command to see its result"))
	case !d.Departing():
		if err := d.begin(ctx, ui); err != nil {
			return err
		}
	}
	if err := d.Detach(ctx, ui); err != nil {
		return task.Unknown(err)
	}
	if d.Phase != handover.Left {
		return task.Refused(fmt.Errorf("%s; pghad still runs the server", d.Failure))
	}
	return nil
}

// begin shows the plan, prompts, and saves the journal.
func (d *Departure) begin(ctx context.Context, ui task.UI) error {
	plan, err := d.plan(ctx)
	if err != nil {
		return handover.Refusal(err)
	}
	if err := ui.Print(clusterstate.Printable(plan)); err != nil {
		return err
	}
	question := fmt.Sprintf("End the cluster for good, and restart PostgreSQL under %s, without replicas or failover?", d.Service.Unit)
	if err := ui.Confirm(ctx, question); err != nil {
		return err
	}
	if err := d.Save(handover.Prepared); err != nil {
		return task.Unknown(err)
	}
	return nil
}

// Step implements handover.Operation.
func (d *Departure) Step(ctx context.Context) (handover.Phase, error) {
	switch d.Phase {
	case handover.Prepared:
		return d.inCluster(ctx, d.prepareRecord)
	case handover.Recording:
		return d.inCluster(ctx, d.record)
	case handover.Leaving:
		return handover.Left, d.startStandalone(ctx)
	default:
		return "", fmt.Errorf("unexpected phase %q in %s", d.Phase, d.Path())
	}
}

func (d *Departure) login() handover.Login {
	return handover.Login{DataDir: d.DataDir, User: d.Superuser, Database: d.Database}
}

// inCluster performs a phase that needs the store. If the phase gives up, the cluster continues, so it
// needs automatic failovers again.
func (d *Departure) inCluster(ctx context.Context, phase func(context.Context, Cluster) (handover.Phase, error)) (next handover.Phase, _ error) {
	err := d.Host.WithCluster(ctx, func(cluster Cluster) (err error) {
		next, err = phase(ctx, cluster)
		if next == handover.Managed && !d.Maintenance {
			if err := cluster.DisableMaintenance(ctx); err != nil {
				d.Failure += "; maintenance mode may be on, so run pghad maintenance disable"
			}
		}
		return err
	})
	return next, err
}

// prepareRecord does the slow work while clients continue, and then turns on maintenance mode. In that
// mode, the server keeps running until it is shut down cleanly, which preserves its unlogged tables.
func (d *Departure) prepareRecord(ctx context.Context, cluster Cluster) (handover.Phase, error) {
	err := d.Checkpoint(ctx, d.login())
	if err == nil {
		ctx, cancel := context.WithTimeout(ctx, handover.StartTimeout)
		defer cancel()
		err = cluster.EnterMaintenance(ctx)
	}
	return d.OrFail(err, handover.Recording, handover.Managed), nil
}

// record ends the cluster in the store.
func (d *Departure) record(ctx context.Context, cluster Cluster) (handover.Phase, error) {
	err := cluster.RecordDeparture(ctx, d.Primary)
	if err != nil && !errors.Is(err, admin.ErrRefused) {
		return "", err // This attempt or an earlier one may have taken effect.
	}
	return d.OrFail(err, handover.Leaving, handover.Managed), nil
}

// startStandalone restarts the server under its new service.
func (d *Departure) startStandalone(ctx context.Context) error {
	// releaseServer renames the node's configuration file last. Without that file, a repeated attempt
	// must not stop the server, which may already run under the new service.
	if _, err := os.Lstat(d.Place.File); err == nil {
		if err := d.releaseServer(ctx); err != nil {
			return err
		}
	}
	if err := d.StartService(ctx); err != nil {
		return err
	}
	d.markRead()
	d.lockRoles(ctx)
	if err := d.Host.RemoveAgentExtras(); err != nil {
		d.Report("warning: " + err.Error())
	}
	return nil
}

// releaseServer stops the agent and the server, and removes what pghad has added to the server.
func (d *Departure) releaseServer(ctx context.Context) error {
	if err := d.Host.Stop(ctx); err != nil {
		return err
	}
	if err := d.StopForService(ctx); err != nil {
		return err
	}
	if err := d.installFiles(); err != nil {
		return err
	}
	if err := d.DropSlots(); err != nil {
		return err
	}
	// An agent that is started by mistake would stop the server.
	return d.Rename(d.Place.File, d.Place.File+d.suffix())
}

// markRead removes the notice from the files that the plain server reads.
func (d *Departure) markRead() {
	expanded, _ := conf.ReadExpanded(d.ConfigFile()) // The server has just read the same files.
	for _, path := range append(expanded.Files, d.target(conf.HBAFile), d.target(conf.IdentFile)) {
		if err := setup.MarkRead(path); err != nil {
			d.Report(fmt.Sprintf("warning: could not remove pghad's notice from %s: %s", path, err))
		}
	}
}

// lockRoles keeps pghad's roles from logging in. Without pghad's access rules, a rule for all users
// would admit the replication role with its password alone.
func (d *Departure) lockRoles(ctx context.Context) {
	for _, role := range d.Roles {
		statement := "ALTER ROLE " + pgquote.Identifier(role) + " NOLOGIN"
		if err := d.Host.Execute(ctx, d.login(), statement); err != nil {
			d.Report(fmt.Sprintf("warning: could not run %s: %s", statement, err))
		}
	}
}

// system is the real Host.
type system struct{ handover.System }

func (system) DebianServices(dataDir, port string) (own, samePort []setup.Service) {
	return setup.DebianServices(dataDir, port)
}

func (s system) WithCluster(ctx context.Context, use func(Cluster) error) error {
	return s.WithStore(ctx, func(cfg *config.Config, store dcs.Store) error {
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
		return use(storedCluster{Operator: operator, client: client})
	})
}

// storedCluster is the real Cluster.
type storedCluster struct {
	*admin.Operator
	client *operation.Client
}

func (c storedCluster) EnterMaintenance(ctx context.Context) error {
	if err := c.EnableMaintenance(ctx, "pghad leave"); err != nil {
		return err
	}
	_, err := c.AwaitMaintenance(ctx, true, func(admin.MaintenanceState) {})
	return err
}

func (c storedCluster) RecordDeparture(ctx context.Context, primary quorum.Member) error {
	return c.client.RecordDeparture(ctx, primary)
}

// Package pgbouncer implements pghad pgbouncer, which keeps a PgBouncer pointed at the primary.
//
// While no primary is open, the driver pauses the databases, so that clients wait instead of
// failing. When a primary opens, it rewrites a file that pgbouncer.ini includes, reloads PgBouncer,
// disconnects the clients that are stuck on a former primary, and resumes.
//
// The driver does not record its progress. Each pass compares PgBouncer's actual state with the
// cluster's, so it recovers from its own restart at any point, and from a restart of PgBouncer. A pass
// continues after an error, so that a database stays paused only while it would lead clients to the
// wrong server.
package pgbouncer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/pgquote"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/internal/watch"
)

const (
	// checkInterval is the interval between passes while the cluster does not change.
	checkInterval = 250 * time.Millisecond
	// passTimeout limits one pass.
	passTimeout = 5 * time.Second
	// reminderInterval is the interval at which a lasting error is logged again.
	reminderInterval = 30 * time.Second
	// quietHold is the time for which there may be no open primary without a warning in the log.
	quietHold = time.Second
	// settleTime is how long to wait for server connections that are about to open or close.
	settleTime = 200 * time.Millisecond
	settlePoll = 5 * time.Millisecond
)

// Config configures a Driver. All fields are required.
type Config struct {
	Console   *pgconn.Config // connects as one of PgBouncer's admin_users
	File      string         // the file that pgbouncer.ini includes
	Databases []Database
	Logger    *slog.Logger
}

// Driver drives one PgBouncer.
type Driver struct {
	Config

	initialHost, initialPort string // the server in the file at startup, if any
	metrics                  *metrics

	// Only Run uses these fields.
	console *console
	foreign map[string]bool // the databases that the wildcard covers, but that pgbouncer.ini points elsewhere
	checked bool            // PgBouncer's settings have been checked since startup and the last error
	changed bool            // the file has changed since the last reload
}

// New returns a Driver. It fails if the file cannot be written.
func New(cfg Config) (_ *Driver, err error) {
	d := &Driver{Config: cfg, metrics: newMetrics(), foreign: map[string]bool{}}
	if d.initialHost, d.initialPort, err = claimFile(cfg.File); err != nil {
		return nil, err
	}
	d.console = d.newConsole()
	return d, nil
}

func (d *Driver) newConsole() *console { return &console{config: d.Console, databases: d.Databases} }

// Run drives PgBouncer until ctx is canceled, and then leaves it in its current state. It logs and
// retries all failures.
func (d *Driver) Run(ctx context.Context, cluster interface{ View() watch.View }) {
	defer d.console.close()
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
	logged := ""
	loggedAt := time.Now()
	explainAt := time.Now().Add(quietHold)
	for ctx.Err() == nil {
		view := cluster.View()
		if view.Primary.State == watch.Open {
			explainAt = time.Now().Add(quietHold)
		} else if time.Now().After(explainAt) {
			explainAt = time.Now().Add(reminderInterval)
			d.Logger.WarnContext(ctx, "waiting for a primary", "reason", view.Problem())
		}
		err := d.reconcile(ctx, view.Primary)
		d.metrics.observe(view, err)
		failed := err != nil && ctx.Err() == nil
		switch {
		case failed && (err.Error() != logged || time.Since(loggedAt) >= reminderInterval):
			logged = err.Error()
			loggedAt = time.Now()
			d.checked = false
			d.Logger.ErrorContext(ctx, "could not update PgBouncer; retrying", "error", err)
		case err == nil && logged != "":
			logged = ""
			d.Logger.InfoContext(ctx, "PgBouncer is up to date again")
		}
		select {
		case <-view.Changed:
		case <-ticker.C:
		case <-ctx.Done():
		}
	}
}

// reconcile performs one pass.
func (d *Driver) reconcile(ctx context.Context, primary watch.Server) (err error) {
	defer func() {
		err = errors.Join(append(d.console.problems, err)...)
		d.console.problems = nil
	}()
	ctx, cancel := context.WithTimeout(ctx, passTimeout)
	defer cancel()
	if primary.State == watch.Open {
		return d.serve(ctx, primary)
	}
	databases, err := d.databases(ctx)
	if err != nil || primary.Address == "" { // the driver has just started, and knows less than PgBouncer does
		return err
	}
	return d.pause(ctx, databases, primary)
}

// databases returns the managed databases that PgBouncer has.
func (d *Driver) databases(ctx context.Context) ([]row, error) {
	databases, err := d.console.listDatabases(ctx)
	if err == nil {
		d.metrics.paused.Set(float64(len(slices.DeleteFunc(slices.Clone(databases), isRunning))))
	}
	return databases, err
}

func isRunning(database row) bool { return database["paused"] != "1" }

// pause pauses those of the databases that are not paused yet.
func (d *Driver) pause(ctx context.Context, databases []row, primary watch.Server) error {
	var names []string
	for _, db := range databases {
		if isRunning(db) {
			names = append(names, db["name"])
		}
	}
	if len(names) == 0 {
		return nil
	}
	if primary.State == watch.Draining {
		// PAUSE aborts logins in progress. PgBouncer counts that as a failed login, and after RESUME
		// it would reject clients until the next login has succeeded.
		_, err := d.console.awaitNone(ctx, settleTime, "SERVERS", "database", func(server row) bool { return server["state"] == "new" })
		d.console.note(err)
	}
	for _, name := range names {
		d.console.note(d.console.pause(ctx, name))
	}
	// The wait is short, because a database that cannot be paused delays the others for that long.
	notPaused := func(db row) bool { return isRunning(db) && slices.Contains(names, db["name"]) }
	running, err := d.console.awaitNone(ctx, 2*settleTime, "DATABASES", "name", notPaused)
	if err != nil {
		return err
	} else if len(running) > 0 {
		return fmt.Errorf("PgBouncer did not pause database %s; add the user %s to its admin_users, and check its log", running[0]["name"], d.Console.User)
	}
	d.metrics.pauses.Inc()
	d.Logger.InfoContext(ctx, "paused databases", "count", len(names), "primary", primary.Node, "state", string(primary.State))
	return nil
}

// serve points the databases at an open primary and resumes them.
func (d *Driver) serve(ctx context.Context, primary watch.Server) error {
	host, port, err := splitAddress(primary)
	if err != nil {
		return err
	}
	changed, err := updateFile(d.File, d.Databases, host, port) // first, so that a PgBouncer that is down starts with it
	written := d.console.note(err)
	d.changed = d.changed || changed
	databases, err := d.databases(ctx)
	if err != nil {
		return err
	}
	// An unused wildcard is invisible, so PgBouncer may never have loaded it.
	unverified := len(databases) == 0 && !d.checked
	elsewhere := func(db row) bool { return db["host"] != host || db["port"] != port }
	outdated := func(db row) bool { return elsewhere(db) && !d.foreign[db["name"]] }
	unapplied := func(want Database) bool { // The wildcard has no row of its own.
		applied := func(db row) bool { return db["name"] == want.Name && !elsewhere(db) }
		return want.Name != wildcard && !slices.ContainsFunc(databases, applied)
	}
	// Reload only if necessary. With TLS, a reload marks all server connections before PgBouncer 1.24,
	// so open transactions would count as stuck.
	differs := slices.ContainsFunc(databases, outdated) || slices.ContainsFunc(d.Databases, unapplied)
	needsReload := d.changed || unverified || differs
	if written && needsReload {
		// After a quick failover, PgBouncer may not be paused yet. The paused state also indicates to
		// the next pass, even after a restart of the driver, that stuck clients remain to be disconnected.
		d.console.note(d.pause(ctx, slices.DeleteFunc(databases, func(db row) bool { return !outdated(db) }), primary))
		// RELOAD also fails if it has applied the databases but cannot read a TLS key.
		reloaded := d.console.try(ctx, "RELOAD")
		if databases, err = d.databases(ctx); err != nil {
			return err
		}
		if slices.ContainsFunc(d.Databases, unapplied) {
			reloaded = d.console.note(fmt.Errorf("PgBouncer did not apply %[1]s; end pgbouncer.ini with the line \"%%include %[1]s\", and check PgBouncer's log", d.File))
		}
		if reloaded || slices.ContainsFunc(databases, func(db row) bool { return !elsewhere(db) && !d.foreign[db["name"]] }) {
			d.noteReload(ctx, slices.DeleteFunc(slices.Clone(databases), func(db row) bool { return !outdated(db) }), primary)
		}
	}
	if paused := slices.DeleteFunc(databases, func(db row) bool { return isRunning(db) || outdated(db) }); len(paused) > 0 {
		d.resume(ctx, paused)
	}
	return d.checkSettings(ctx)
}

// noteReload records that PgBouncer has loaded the file, although the given databases have not moved.
func (d *Driver) noteReload(ctx context.Context, unmoved []row, primary watch.Server) {
	if d.changed || len(d.console.problems) == 0 {
		d.Logger.InfoContext(ctx, "pointed PgBouncer at the primary", "primary", primary.Node, "address", primary.Address, "term", primary.Term)
	}
	d.changed = false
	for _, db := range unmoved {
		if !slices.ContainsFunc(d.Databases, func(named Database) bool { return named.Name == db["name"] }) {
			d.foreign[db["name"]] = true
			d.Logger.WarnContext(ctx, "database does not follow the primary; remove its entry from pgbouncer.ini", "database", db["name"])
		}
	}
}

// resume resumes the databases. Transactions that are stuck on a former primary occupy the pool, so
// their clients are disconnected first, after settleTime. That wait delays no other database.
func (d *Driver) resume(ctx context.Context, paused []row) {
	resumed := 0
	for deadline := time.Now().Add(settleTime); ; {
		servers, err := d.console.show(ctx, "SERVERS", "database")
		listed := d.console.note(err)
		stuck := map[string][]row{}
		for _, server := range servers {
			if isStuck(server) {
				stuck[server["database"]] = append(stuck[server["database"]], server)
			}
		}
		var waiting []row
		for _, db := range paused {
			name := db["name"]
			if len(stuck[name]) > 0 && time.Now().Before(deadline) {
				waiting = append(waiting, db)
				continue
			} else if len(stuck[name]) > 0 {
				d.console.note(d.disconnect(ctx, name, stuck[name]))
			}
			// PgBouncer caches server_version until the address changes, which an upgrade does not do.
			// RECONNECT clears the cache, but would also abort a login or end a session.
			if listed && !slices.ContainsFunc(servers, func(server row) bool { return server["database"] == name }) {
				d.console.try(ctx, "RECONNECT "+pgquote.Identifier(name))
			}
			if d.console.try(ctx, "RESUME "+pgquote.Identifier(name)) {
				d.metrics.paused.Dec()
				resumed++
			}
		}
		paused = waiting
		if len(paused) == 0 || !d.console.note(timectx.Pause(ctx, settlePoll)) {
			break
		}
	}
	if resumed > 0 {
		d.Logger.InfoContext(ctx, "resumed databases", "count", resumed)
	}
}

// checkSettings warns once about settings that make clients fail during a switchover.
func (d *Driver) checkSettings(ctx context.Context) error {
	if d.checked {
		return nil
	}
	settings, err := d.console.settings(ctx)
	for key, value := range settings {
		number, _ := strconv.ParseFloat(value, 64)
		var advice string
		switch {
		case key == "query_timeout" && value == evictionTimeout: // The driver was killed in expireQueries.
			d.console.try(ctx, "RELOAD")
			continue
		case key == "pool_mode" && value == "session":
			advice = "sessions are terminated at every switchover; set it to transaction"
		case key == "server_login_retry" && number > 1:
			advice = "clients can be rejected for this long after a failover; set it to 0.1"
		case key == "min_pool_size" && number > 0:
			advice = "PgBouncer attempts logins while it is paused and then rejects clients; set it to 0"
		default:
			continue
		}
		d.Logger.WarnContext(ctx, "unsuitable PgBouncer setting", "setting", key, "value", value, "hint", advice)
	}
	d.checked = err == nil
	return err
}

package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/diagnose"
	"github.com/pghad/pghad/internal/postgres/pitr"
	"github.com/pghad/pghad/internal/postgres/walarchive"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// Server is the PostgreSQL server on the restored data. Only the controller can reach it.
type Server interface {
	// Start starts the postmaster with command-line options, and does not wait for it.
	Start(ctx context.Context, options []string) error
	// CheckPrimary returns nil if the server accepts sessions as a primary.
	CheckPrimary(ctx context.Context) error
	// Exited returns the reason why the postmaster has exited, or nil while it is running.
	Exited() error
	// Log returns the end of what the server has logged since Start.
	Log() string
	// Connect opens a superuser session.
	Connect(ctx context.Context) (*client.Session, error)
	// Stop stops the server and waits for its processes to exit.
	Stop(ctx context.Context, mode pg.StopMode) error
}

// recoveryEnd describes where recovery stopped.
type recoveryEnd struct {
	position    pg.Position
	reason      string // from the history file
	lastCommit  string // the time of the last replayed transaction; empty if there was none
	lastRecord  string // the start of the last replayed record; empty if the server did not log it
	newTimeline pg.Timeline
}

var (
	redoDone        = regexp.MustCompile(`redo done at ([0-9A-F]+/[0-9A-F]+)`)
	lastTransaction = regexp.MustCompile(`last completed transaction was at log time (.+)`)
)

// lastMatch returns the first group of the last match in a log.
func lastMatch(pattern *regexp.Regexp, log string) string {
	matches := pattern.FindAllStringSubmatch(log, -1)
	if len(matches) == 0 {
		return ""
	}
	return matches[len(matches)-1][1]
}

// options returns the options of the server that performs a restore. Unlike settings in a file,
// they override those that the backup contains.
func (r *Restore) options() []string {
	options := []string{
		// A subscription would consume changes that belong to the cluster, and a scheduler such as
		// pg_cron would run its jobs.
		"--max_worker_processes=0", "--max_logical_replication_workers=0",
		// The cluster may still take the ID of the new timeline, so nothing may be archived yet. Without
		// a command, PostgreSQL keeps the WAL for the primary that runs on this data later.
		"--archive_mode=on", "--archive_command=",
		// A backup of a former standby can have commands that delete WAL from the archive. Older backups
		// and the cluster still need that WAL.
		"--archive_cleanup_command=", "--recovery_end_command=",
	}
	if r.Version >= 150000 {
		options = append(options, "--archive_library=")
	}
	if r.Backup.Review == nil {
		return options
	}
	options = append(options, // The host's own server is running.
		`--unix_socket_directories="`+r.SocketDir+`"`,
		"--shared_buffers=128MB", "--huge_pages=off", "--autovacuum=off", "--external_pid_file=", "--logging_collector=off", "--log_destination=stderr",
	)
	if r.Version < 150000 { // Debian sets an absolute path.
		options = append(options, "--stats_temp_directory=pg_stat_tmp")
	}
	return options
}

// withServer starts the server, calls use, and then shuts the server down. After an error, the shutdown
// is immediate.
func (r *Restore) withServer(ctx context.Context, options []string, use func() error) error {
	if err := r.Server.Start(ctx, options); err != nil {
		return err
	}
	err := use()
	if err == nil {
		err = r.Server.Stop(ctx, pg.StopFast)
	}
	if err != nil {
		return errors.Join(err, r.Server.Stop(context.WithoutCancel(ctx), pg.StopImmediate))
	}
	return nil
}

// runRecovery recovers from the backup's own timeline along another, creates the roles, and shuts the
// server down.
func (r *Restore) runRecovery(ctx context.Context, state conf.State, own, timeline pg.Timeline, source *source) (end recoveryEnd, err error) {
	user, err := r.Files.KeepUserFile()
	if err != nil {
		return end, err
	}
	relay, err := walarchive.StartRelay(ctx, r.Shell.User, r.StateDir, source.fetch)
	if err != nil {
		return end, err
	}
	defer relay.Close() //nolint:errcheck // the next relay replaces pipes that remain
	settings := r.Files.RecoveryConf(state, user, r.Backup.Settings(own, timeline, relay.Command()))
	if err := r.Shell.User.WriteFile(r.dataPath(conf.ManagedFile), []byte(settings)); err != nil {
		return end, err
	}
	err = r.withServer(ctx, r.options(), func() error {
		stopReports := r.reportPeriodically(ctx, func() string { return "recovery has reached WAL file " + relay.LastRequest() })
		err := r.awaitPrimary(ctx, r.Backup.RestoreCommand)
		stopReports()
		if err != nil {
			return cmp.Or(relay.Err(), err)
		}
		end.lastRecord = lastMatch(redoDone, r.Server.Log())
		end.lastCommit, err = r.prepareData(ctx)
		return err
	})
	if err != nil {
		return end, err
	}
	err = r.readSwitchPoint(&end)
	return end, err
}

// prepareData makes the recovered data ready for the cluster. It returns the time of the last replayed
// transaction, or "" if there was none.
func (r *Restore) prepareData(ctx context.Context) (lastCommit string, _ error) {
	session, err := r.Server.Connect(ctx)
	if err != nil {
		return "", err
	}
	defer session.Close()
	row, err := session.Row(ctx, "SELECT to_char(pg_last_xact_replay_timestamp() AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS.US+00')")
	if err != nil {
		return "", fmt.Errorf("could not query the end of recovery: %w", err)
	}
	if r.Backup.DisableSubscriptions {
		if err := disableSubscriptions(ctx, session, r.Backup); err != nil {
			return "", err
		}
	}
	for _, statement := range slices.Concat(r.RoleStatements, []string{"CHECKPOINT"}) {
		if err := session.Exec(ctx, statement); err != nil {
			return "", fmt.Errorf("could not create the roles: %w", err)
		}
	}
	return row[0], nil
}

// disableSubscriptions disables the subscriptions of recovered data, and reports each of them. The
// publishers do not send changes again that were confirmed after the target, so an enabled
// subscription would silently skip those.
func disableSubscriptions(ctx context.Context, session *client.Session, backup pitr.Backup) error {
	// Unlike ALTER SUBSCRIPTION, this reaches every database and fires no event trigger.
	rows, err := session.Rows(ctx, `UPDATE pg_subscription SET subenabled = false FROM pg_database d
 WHERE subenabled AND d.oid = subdbid RETURNING quote_ident(subname), datname`)
	if err != nil {
		return fmt.Errorf("could not disable the subscriptions: %w", err)
	}
	for _, row := range rows {
		backup.Reportf("warning: subscription %s (database %s) is disabled in the recovered data, because it would skip the changes since the target; "+
			`to copy its tables again, run "DROP SUBSCRIPTION %[1]s", empty the tables and create it again; `+
			`to accept the gap, run "ALTER SUBSCRIPTION %[1]s ENABLE"`, row[0], row[1])
	}
	return nil
}

// readSwitchPoint completes end from the files of the stopped server.
func (r *Restore) readSwitchPoint(end *recoveryEnd) error {
	control, err := datadir.ReadControl(r.Shell.DataDir)
	if err != nil {
		return err
	}
	if control.State != datadir.StateShutDown {
		return fmt.Errorf("the recovered server was not shut down cleanly: %s", control.StateName())
	}
	history, err := datadir.ReadHistory(r.dataPath("pg_wal"), control.Timeline)
	if err != nil || len(history) == 0 {
		return cmp.Or(err, fmt.Errorf("the history file of timeline %d is empty", control.Timeline))
	}
	last := history[len(history)-1]
	lineage := pg.Lineage{Timeline: control.Timeline, History: history}
	end.position = pg.Position{Timeline: lineage.Owner(last.At), LSN: last.At}
	end.reason = strings.Replace(last.Reason, "no recovery target specified", "end of the archive", 1)
	end.newTimeline = control.Timeline
	return nil
}

// awaitPrimary waits until the server has become a primary. The restore command is for diagnosis only.
func (r *Restore) awaitPrimary(ctx context.Context, restoreCommand string) error {
	for {
		err := r.Server.CheckPrimary(ctx)
		if err == nil {
			return nil
		}
		if cause := context.Cause(ctx); cause != nil {
			return fmt.Errorf("recovery did not finish: %w (%w)", cause, err)
		}
		if exit := r.Server.Exited(); exit != nil {
			log := r.Server.Log()
			message := diagnose.Cause(log)
			if at := lastMatch(lastTransaction, log); at != "" {
				message += "; the last commit that recovery found was at " + at
			}
			return cmp.Or(diagnose.MissingWAL(r.Shell.DataDir, restoreCommand, message), exit)
		}
		if err := timectx.Sleep(ctx, r.Clock, r.Poll); err != nil {
			return fmt.Errorf("recovery did not finish: %w", err)
		}
	}
}

// Review runs the recovered server while Backup.Review is called, if that is set.
func (r *Restore) Review(ctx context.Context) error {
	if r.Backup.Review == nil {
		return nil
	}
	return r.withServer(ctx, append(r.options(), "--default_transaction_read_only=on"), func() error {
		if err := r.awaitPrimary(ctx, ""); err != nil {
			return err
		}
		return r.Backup.Review()
	})
}

package pgctl

import (
	"context"
	"errors"
	"fmt"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/pitr"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/pg"
)

// restoreOptions returns the options of the server that performs a restore. Unlike settings in a file,
// they override those that the backup contains.
func restoreOptions(b pitr.Backup, cfg *Config) []string {
	options := []string{
		// A subscription would consume changes that belong to the cluster, and a scheduler such as
		// pg_cron would run its jobs.
		"--max_worker_processes=0", "--max_logical_replication_workers=0",
		// The cluster may still take the ID of the new timeline, so nothing may be archived yet. Without
		// a command, PostgreSQL keeps the WAL for the primary that runs on this data later.
		"--archive_mode=on", "--archive_command=",
	}
	if cfg.version >= 150000 {
		options = append(options, "--archive_library=")
	}
	if b.Review == nil {
		return options
	}
	options = append(options, // The host's own server is running, and still needs the archived WAL.
		"--archive_cleanup_command=", "--recovery_end_command=", `--unix_socket_directories="`+cfg.SocketDir+`"`,
		"--shared_buffers=128MB", "--huge_pages=off", "--autovacuum=off", "--external_pid_file=", "--logging_collector=off", "--log_destination=stderr",
	)
	if cfg.version < 150000 { // Debian sets an absolute path.
		options = append(options, "--stats_temp_directory=pg_stat_tmp")
	}
	return options
}

// review runs the recovered server while Backup.Review is called.
func (f *bootstrapper) review(ctx context.Context, backup pitr.Backup) error {
	options := append(restoreOptions(backup, &f.cfg), "--default_transaction_read_only=on")
	server, err := f.server.spawnWith(ctx, process.NewChild(f.cfg.runner()), false, options...)
	if err != nil {
		return err
	}
	if err = f.awaitRecovered(ctx, server, pitr.Backup{}); err == nil {
		err = backup.Review()
	}
	if err == nil {
		err = f.server.stop(ctx, pg.StopFast)
	}
	if err != nil {
		return errors.Join(err, f.server.stop(context.WithoutCancel(ctx), pg.StopImmediate))
	}
	return nil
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

package pgctl

import (
	"context"
	"errors"

	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/process"
)

// serverOptions returns the options that keep the server of a restore with a review apart from the
// host's own server. Unlike settings in a file, they override those that the backup contains.
func (b Backup) serverOptions(cfg *Config) []string {
	if b.Review == nil {
		return nil
	}
	options := []string{
		// A subscription would consume changes that belong to the cluster, and a scheduler such as
		// pg_cron would run its jobs.
		"--max_worker_processes=0", "--max_logical_replication_workers=0",
		// The cluster may still take the ID of the new timeline, and it still needs the archived WAL.
		"--archive_mode=off", "--archive_cleanup_command=", "--recovery_end_command=",
		`--unix_socket_directories="` + cfg.SocketDir + `"`,
		"--shared_buffers=128MB", "--huge_pages=off", "--autovacuum=off", "--external_pid_file=", "--logging_collector=off", "--log_destination=stderr",
	}
	if cfg.version < 150000 { // Debian sets an absolute path.
		options = append(options, "--stats_temp_directory=pg_stat_tmp")
	}
	return options
}

// review runs the recovered server while Backup.Review is called.
func (f *bootstrapper) review(ctx context.Context, backup Backup) error {
	options := append(backup.serverOptions(&f.cfg), "--default_transaction_read_only=on")
	server, err := f.server.spawnWith(ctx, process.NewChild(f.cfg.runner()), false, options...)
	if err != nil {
		return err
	}
	if err = f.awaitRecovered(ctx, server, Backup{}); err == nil {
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

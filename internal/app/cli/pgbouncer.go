package cli

import (
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/daemon"
	"github.com/pghad/pghad/internal/app/pgbouncer"
	"github.com/pghad/pghad/internal/app/sidecar"
	"github.com/pghad/pghad/internal/app/task"
)

// pgbouncerFlags holds the flags of pghad pgbouncer.
type pgbouncerFlags struct {
	sidecar.Options
	databases     []string
	console, file string
}

func (a *app) pgbouncer() *cobra.Command {
	var flags pgbouncerFlags
	cmd := &cobra.Command{
		Use:   "pgbouncer",
		Short: "Keep a PgBouncer pointed at the primary",
		Long: `pgbouncer runs alongside a PgBouncer, usually on an application host. It pauses the given
databases when the primary announces a planned stop or fails, points them at the new
primary, and resumes them. With transaction pooling, a switchover or restart then fails
no query, and a failover fails only the transactions in flight.

It needs no node configuration and no API password. It writes the databases to --file,
which pgbouncer.ini must name in an %include line at its end. It runs until it is
stopped, logs to standard error, and retries while PgBouncer or the cluster is down.

While no agent reports a primary that accepts connections, it checks the servers directly,
with a login from PgBouncer's auth_file. It remembers the agents and the primary across
restarts, and rereads its TLS files for each connection to an agent.

If transactions are stuck on a frozen former primary, it disconnects their clients.
PgBouncer versions before 1.24 can only disconnect all clients of a database.`,
		Example: "  pghad pgbouncer --agents https://10.0.0.11:8008,https://10.0.0.12:8008 --ca-file ca.crt --database orders",
		Args:    cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			cfg, err := flags.driverConfig()
			if err != nil {
				return task.Usage(err)
			}
			var logging daemon.Options
			defer logging.LogTo(a.Err, config.Log{Level: "info"})()
			cfg.Logger = logging.Logger
			return sidecar.RunPgBouncer(cmd.Context(), flags.Options, cfg)
		}),
	}
	f := cmd.Flags()
	addSidecarFlags(cmd, &flags.Options, "the directory of --file")
	f.StringArrayVar(&flags.databases, "database", nil, "database `NAME` or '*' for all, or NAME=SETTINGS with PgBouncer settings such as 'orders=pool_size=20'; can be repeated")
	f.StringVar(&flags.console, "console", "host=/var/run/postgresql port=6432 user=pgbouncer", "connection `STRING` for PgBouncer's admin console")
	f.StringVar(&flags.file, "file", "/var/lib/pghad-pgbouncer/databases.ini", "`FILE` that pgbouncer.ini includes")
	requireFlags(cmd, "database")
	return cmd
}

func (f pgbouncerFlags) driverConfig() (cfg pgbouncer.Config, err error) {
	for _, text := range f.databases {
		db, err := pgbouncer.ParseDatabase(text)
		if err != nil {
			return cfg, fmt.Errorf("--database: %w", err)
		}
		if slices.ContainsFunc(cfg.Databases, func(other pgbouncer.Database) bool { return other.Name == db.Name }) {
			return cfg, fmt.Errorf("--database: %s is given twice", db.Name)
		}
		cfg.Databases = append(cfg.Databases, db)
	}
	if cfg.Console, err = pgconn.ParseConfig(f.console); err != nil {
		return cfg, fmt.Errorf("--console: %w", err)
	}
	cfg.Console.Database = "pgbouncer"
	cfg.File = f.file
	return cfg, nil
}

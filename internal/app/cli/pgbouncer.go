package cli

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/daemon"
	"github.com/pghad/pghad/internal/app/pgbouncer"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/watch"
)

// metricsTimeout limits a request for the metrics.
const metricsTimeout = 10 * time.Second

// pgbouncerFlags holds the flags of pghad pgbouncer.
type pgbouncerFlags struct {
	agents, databases         []string
	console, file, metrics    string
	caFile, certFile, keyFile string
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

While no agent reports an open primary, it checks the servers directly, with a login from
PgBouncer's auth_file.

If transactions are stuck on a frozen former primary, it disconnects their clients.
PgBouncer versions before 1.24 can only disconnect all clients of a database.`,
		Example: "  pghad pgbouncer --agents https://10.0.0.11:8008,https://10.0.0.12:8008 --ca-file ca.crt --database orders",
		Args:    cobra.NoArgs,
		RunE:    a.command(func(cmd *cobra.Command) error { return a.drivePgBouncer(cmd.Context(), flags) }),
	}
	f := cmd.Flags()
	f.StringSliceVar(&flags.agents, "agents", nil, "comma-separated `URLS` of the REST API of one or more nodes; the others are discovered")
	f.StringArrayVar(&flags.databases, "database", nil, "database `NAME` or '*' for all, or NAME=SETTINGS with PgBouncer settings such as 'orders=pool_size=20'; can be repeated")
	f.StringVar(&flags.console, "console", "host=/var/run/postgresql port=6432 user=pgbouncer", "connection `STRING` for PgBouncer's admin console")
	f.StringVar(&flags.file, "file", "/var/lib/pghad-pgbouncer/databases.ini", "`FILE` that pgbouncer.ini includes")
	f.StringVar(&flags.metrics, "metrics-listen", "", "serve Prometheus metrics without authentication at this `HOST:PORT`")
	f.StringVar(&flags.caFile, "ca-file", "", "`FILE` with the cluster's CA certificate; defaults to the system's certificates")
	f.StringVar(&flags.certFile, "cert-file", "", "client certificate `FILE`, if the nodes set api.tls.client_certificates")
	f.StringVar(&flags.keyFile, "key-file", "", "`FILE` with the key for --cert-file")
	return cmd
}

func (a *app) drivePgBouncer(ctx context.Context, flags pgbouncerFlags) error {
	cfg, err := flags.driverConfig()
	if err != nil {
		return &usageError{err}
	}
	security, err := flags.tlsConfig()
	if err != nil {
		return &usageError{err}
	}
	var logging daemon.Options
	defer logging.LogTo(a.Err, config.Log{Level: "info"})()
	cfg.Logger = logging.Logger
	driver, err := pgbouncer.New(cfg)
	if err != nil {
		return &outcomeError{ExitUsage, fmt.Errorf("--file: %w", err)}
	}
	watcher, err := watch.Start(driver.WatchConfig(watch.Config{URLs: flags.agents, TLS: security, Logger: logging.Logger}))
	if err != nil {
		return &usageError{fmt.Errorf("--agents: %w", err)}
	}
	defer watcher.Close()
	if flags.metrics != "" {
		listener, err := new(net.ListenConfig).Listen(ctx, "tcp", flags.metrics)
		if err != nil {
			return fmt.Errorf("--metrics-listen: %w", err) // not a usage error, so that systemd tries again
		}
		routes := http.NewServeMux()
		routes.Handle("GET /metrics", driver.Metrics())
		server := &http.Server{Handler: routes, ReadTimeout: metricsTimeout, WriteTimeout: metricsTimeout}
		defer server.Close()      //nolint:errcheck // the command is exiting
		go server.Serve(listener) //nolint:errcheck // it returns only after Close
	}
	driver.Run(ctx, watcher)
	return nil
}

func (f pgbouncerFlags) driverConfig() (cfg pgbouncer.Config, err error) {
	if len(f.databases) == 0 {
		return cfg, errors.New("--database is required")
	}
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
	if _, _, err := net.SplitHostPort(f.metrics); f.metrics != "" && err != nil {
		return cfg, fmt.Errorf("--metrics-listen: invalid address %q: use the form 127.0.0.1:8009", f.metrics)
	}
	if cfg.Console, err = pgconn.ParseConfig(f.console); err != nil {
		return cfg, fmt.Errorf("--console: %w", err)
	}
	cfg.Console.Database, cfg.File = "pgbouncer", f.file
	return cfg, nil
}

func (f pgbouncerFlags) tlsConfig() (*tls.Config, error) {
	cfg := &tls.Config{MinVersion: tls.VersionTLS12}
	if f.caFile != "" {
		pem, err := os.ReadFile(f.caFile)
		if err == nil {
			cfg.RootCAs, err = certs.ParsePool(f.caFile, pem)
		}
		if err != nil {
			return nil, fmt.Errorf("--ca-file: %w", err)
		}
	}
	if (f.certFile == "") != (f.keyFile == "") {
		return nil, errors.New("--cert-file and --key-file must be used together")
	}
	if f.certFile != "" {
		pair, err := tls.LoadX509KeyPair(f.certFile, f.keyFile)
		if err != nil {
			return nil, fmt.Errorf("could not load --cert-file and --key-file: %w", err)
		}
		cfg.Certificates = []tls.Certificate{pair}
	}
	return cfg, nil
}

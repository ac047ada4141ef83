package preflight

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/configkey"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// willAdopt reports whether the node has yet to create its cluster from an existing server.
func willAdopt(cfg *config.Config) bool {
	return setup.MayBootstrap(cfg) && cfg.BootstrapFrom == config.FromExisting && !statedir.HasState(cfg)
}

// checkExisting verifies that the configuration of the server to adopt is readable.
func checkExisting(cfg *config.Config) error {
	if file := cfg.Existing.ConfigFile; file != "" && willAdopt(cfg) {
		if err := unix.Access(file, unix.R_OK); err != nil {
			return cfg.Problem("existing.config_file", fmt.Sprintf("%s: %v; specify the server's current postgresql.conf", file, err))
		}
	}
	return nil
}

// checkStopped rejects the setting "bootstrap_from: existing" while the server to adopt is still
// running. This node holds no write lease for that server and would stop it immediately.
func checkStopped(cfg *config.Config) error {
	if !willAdopt(cfg) || cfg.Existing.Patroni != "" || localnode.HasMark(cfg, statedir.HoldFile) {
		return nil // See checkTakeOver, and awaitHandover in package daemon.
	}
	runs, err := localnode.ServerRunning(cfg)
	if err != nil {
		return err
	}
	if runs {
		return cfg.Problem("bootstrap_from", "existing requires a stopped server, but PostgreSQL is running in "+cfg.Postgres.DataDir+
			"; stop it (in fast mode, not immediate), and disable its systemd unit")
	}
	return nil
}

// checkBootstrap verifies that a bootstrap node can create its cluster: the data directory must
// match bootstrap_from, and initdb must accept its arguments.
func checkBootstrap(cfg *config.Config, at localnode.Address, stored storeView, logger *slog.Logger) error {
	if !setup.MayBootstrap(cfg) || stored.created || statedir.HasState(cfg) {
		return nil
	}
	const key = "bootstrap_from"
	dir := cfg.Postgres.DataDir
	hasData := localnode.HoldsData(cfg)
	adopts := cfg.BootstrapFrom == config.FromExisting
	runsInitdb := !hasData && cfg.BootstrapFrom == config.FromInitdb
	lacksTLS := cfg.Postgres.Replication.Encrypted() && cfg.Postgres.Parameters["ssl"] == ""
	switch {
	case hasData && !adopts && stored.err == nil:
		return cfg.Problem(key, fmt.Sprintf("%s already contains PostgreSQL data, but cluster %s does not exist yet; "+
			"set bootstrap_from: existing to create the cluster from that data, or choose another postgres.data_dir", dir, cfg.Cluster))
	case !hasData && adopts:
		return cfg.Problem(key, fmt.Sprintf("existing requires PostgreSQL data, but there is none in %s; "+
			"set postgres.data_dir to the server's data directory; if the cluster has lost its data, set bootstrap: false and "+recoveryHint, dir))
	case hasData && adopts && cfg.Existing.Patroni == "":
		inspector := pgctl.Inspect(localnode.ControllerConfig(cfg, at, "", logger))
		check := inspector.CheckExisting
		if runs, _ := localnode.ServerRunning(cfg); runs { // Only pghad check gets here, before the downtime.
			check = inspector.CheckTakeOver
		}
		if err := check(cfg.Existing.ConfigFile); err != nil {
			return cfg.Problem(key, configkey.InKeys(err.Error()))
		}
	case runsInitdb && lacksTLS:
		return cfg.Problem("postgres.replication.sslmode", "mode "+cfg.Postgres.Replication.SSLMode+" requires TLS on every server; set ssl, ssl_cert_file and ssl_key_file in postgres.parameters")
	case runsInitdb:
		return checkInitdb(cfg, at, logger)
	case !hasData:
		if err := pgctl.Inspect(localnode.ControllerConfig(cfg, at, "", logger)).CheckCommitModule(context.Background()); err != nil {
			return cfg.Problem("postgres", configkey.InKeys(err.Error()))
		}
	}
	return nil
}

const recoveryHint = `see "Disaster recovery" in /usr/share/doc/pghad/docs/restore.md`

// permitWarnings explains why a node with "bootstrap: true" will not create a cluster that is
// missing or may be missing.
func permitWarnings(cfg *config.Config, stored storeView) []config.Problem {
	isMember := embedded.NodeState(cfg).SystemID != ""
	lacksPermit := cfg.Bootstrap && !setup.MayBootstrap(cfg)
	if !lacksPermit || stored.created || isMember {
		return nil
	}
	return []config.Problem{cfg.Remark("bootstrap", fmt.Sprintf("has no effect, because the files from pghad init create a cluster only once; this node waits until cluster %s exists; "+
		"if the cluster has lost its data, %s; only for a new cluster, create the file %s as PostgreSQL's user and restart pghad",
		cfg.Cluster, recoveryHint, setup.PermitFile(cfg.Postgres.StateDir)))}
}

// bootstrapWarnings warns if adopting an existing server would lose its settings. Debian and Ubuntu
// keep postgresql.conf outside the data directory.
func bootstrapWarnings(cfg *config.Config, stored storeView, configurations string) []config.Problem {
	dir := cfg.Postgres.DataDir
	if !willAdopt(cfg) || stored.created || cfg.Existing.ConfigFile != "" {
		return nil
	}
	if _, err := os.Stat(filepath.Join(dir, "postgresql.conf")); !errors.Is(err, os.ErrNotExist) {
		return nil
	}
	const key = "existing.config_file"
	found, _ := filepath.Glob(configurations) // The pattern is a valid constant.
	for _, file := range found {
		if at, err := conf.DataDirOf(file); err == nil && at == dir {
			return []config.Problem{cfg.Remark(key, "is not set, and "+dir+" has no postgresql.conf, so the server's settings would be lost; set it to "+file+", which belongs to that data directory")}
		}
	}
	return []config.Problem{cfg.Remark(key, "is not set, and "+dir+" has no postgresql.conf, so the server's settings would be lost; set it to the server's current postgresql.conf")}
}

// adoptionWarnings lists what a hand-written configuration changes for the clients of an existing
// server. pghad init --existing and pghad migrate have their own reports.
func adoptionWarnings(cfg *config.Config, at localnode.Address, stored storeView) (warnings []config.Problem) {
	if !willAdopt(cfg) || stored.created || cfg.Existing.Patroni != "" || localnode.HasMark(cfg, statedir.ReleaseFile) {
		return nil
	}
	preview, _ := pgctl.Inspect(localnode.ControllerConfig(cfg, at, "", nil)).PreviewTakeOver(cfg.Existing.ConfigFile) // checkBootstrap reports the error
	for _, change := range changesForClients(preview.Files, preview.Altered, preview.After) {
		warnings = append(warnings, cfg.Remark("bootstrap_from", change))
	}
	if change := changeForStandbys(preview.Files, preview.Altered, preview.After); change != "" {
		warnings = append(warnings, cfg.Remark("bootstrap_from", change))
	}
	return append(warnings, cfg.Remark("postgres.replication.user", "if the server already has a role named "+cfg.Postgres.Replication.User+
		", pghad replaces its password; choose an unused name in that case"))
}

// changesForClients describes the parameters that clients depend on and that a takeover changes.
// The altered values come from ALTER SYSTEM, and override those of the files.
func changesForClients(files, altered, after map[string]string) (changes []string) {
	before := conf.Effective(map[string]string{"listen_addresses": "localhost"}, files, altered)
	for _, name := range []string{"listen_addresses", "port", "unix_socket_directories", "synchronous_commit"} {
		if old, isSet := before[name]; isSet && !conf.SameValue(old, after[name]) {
			changes = append(changes, fmt.Sprintf("%s changes from %q to %q", name, old, after[name]))
		}
	}
	return changes
}

// changeForStandbys describes what a takeover means for the synchronous standbys that the server already
// has, or returns "" if it has none. The arguments are those of changesForClients.
func changeForStandbys(files, altered, after map[string]string) string {
	const limit = "max_wal_senders"
	before := conf.Effective(map[string]string{limit: "10"}, files, altered)
	standbys := before["synchronous_standby_names"]
	if standbys == "" {
		return ""
	}
	change := fmt.Sprintf("commits keep waiting for %s until a replica has joined", standbys)
	if after[limit] != "" && after[limit] != before[limit] {
		change += fmt.Sprintf("; first set %s to %s on those standbys and restart them, because they would otherwise stop replaying", limit, after[limit])
	}
	return change
}

// debianConfigurations matches the postgresql.conf files on Debian and Ubuntu.
const debianConfigurations = "/etc/postgresql/*/*/postgresql.conf"

// checkInitdb runs initdb to validate its arguments.
func checkInitdb(cfg *config.Config, at localnode.Address, logger *slog.Logger) error {
	if sql := localnode.InitialDatabaseSQL(cfg.Initdb); sql != nil {
		if _, err := sql(); err != nil {
			return cfg.Problem("initdb.password_file", strings.TrimPrefix(err.Error(), "initdb.password_file: "))
		}
	}
	err := pgctl.Inspect(localnode.ControllerConfig(cfg, at, "", logger)).CheckInit()
	if fault, ok := errors.AsType[*pg.FaultError](err); ok && errors.Is(err, pg.ErrParameter) {
		return cfg.Problem("initdb", fmt.Sprintf("%v; correct the initdb section, or install the locale", fault.Err))
	}
	if err != nil {
		return cfg.Problem("postgres", configkey.InKeys(err.Error()))
	}
	return nil
}

package config

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/configkey"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/redact"
)

// maxSocketPath is the maximum length of a Unix socket path on Linux, in bytes.
const maxSocketPath = 107

// derive fills in the defaults that depend on other keys.
func (l *loader) derive() {
	if l.config.Witness.Enabled {
		l.deriveWitness()
		return
	}
	pg := &l.config.Postgres
	if pg.DataDir == "" {
		return
	}
	pg.DataDir = filepath.Clean(pg.DataDir)
	pg.StateDir = filepath.Clean(cmp.Or(pg.StateDir, pg.DataDir+".pghad"))
	pg.SocketDir = filepath.Clean(cmp.Or(pg.SocketDir, filepath.Join(pg.StateDir, "socket")))
	if l.config.DCS.Type == StoreEmbedded {
		member := &l.config.DCS.Embedded
		member.DataDir = filepath.Clean(cmp.Or(member.DataDir, pg.DataDir+".etcd"))
	}
}

// check validates the values and the relationships between them. It assumes that all values have
// the correct type.
func (l *loader) check() {
	l.checkNames()
	l.checkDCS()
	l.checkChoices()
	l.checkTiming()
	l.checkPaths()
	l.checkSettings()
	l.checkNotRedacted()
	l.checkManagement()
	l.checkStandby()
	if !l.opts.Client {
		l.checkWitness()
		l.checkDirectories()
		l.checkPostgres()
		l.checkBootstrap()
		l.checkAPI()
		l.checkEmbedded()
	}
}

func (l *loader) checkNames() {
	c := l.config
	for _, name := range []struct{ key, value string }{{"namespace", c.Namespace}, {"cluster", c.Cluster}, {"node", c.Node}, {"zone", c.Zone}} {
		if name.value == "" && (l.opts.Client || name.key == "zone") {
			continue
		}
		if bare := strings.Trim(name.value, "/"); bare != name.value && record.ValidName(name.key, bare) == nil {
			l.at(name.key, fmt.Sprintf("%q must not start or end with a slash; use %s", name.value, bare))
		} else if err := record.ValidName(name.key, name.value); err != nil {
			l.at(name.key, strings.TrimPrefix(err.Error(), name.key+" name "))
		}
	}
}

func (l *loader) checkChoices() {
	for _, key := range l.keys {
		if text, ok := key.field(l.config).(*string); ok && len(key.OneOf) > 0 && !slices.Contains(key.OneOf, *text) {
			l.at(key.Name, fmt.Sprintf("invalid value %q; valid values are %s", *text, strings.Join(key.OneOf, ", ")))
		}
	}
	if n := l.config.MaximumLagOnFailover; n < 1 {
		l.at("maximum_lag_on_failover", fmt.Sprintf("%d is not a valid limit; use a number of bytes greater than zero", n))
	}
	if l.config.OnExit == string(ha.ExitKeep) && l.config.Guard.Use == GuardNever {
		l.at("on_exit", "keep requires the guard, but guard.use is never; set guard.use: always or on_exit: stop")
	}
	if d := l.config.Guard.WatchdogTimeout; d < time.Second || d%time.Second != 0 {
		l.at("guard.watchdog_timeout", fmt.Sprintf("%s is not a valid watchdog timeout; use a whole number of seconds, at least 1s", d))
	}
	if _, err := ha.ParseSlots(l.config.Postgres.Slots); err != nil {
		l.at("postgres.slots", err.Error())
	}
	if p := l.config.Tags.FailoverPriority; p < 0 {
		l.at("tags.failover_priority", fmt.Sprintf("%d must not be negative; use 0 to prevent promotion", p))
	}
	if err := (record.Tags{ReplicateFrom: l.config.Tags.ReplicateFrom}).Check(l.config.Node); err != nil {
		l.at("tags.replicatefrom", strings.TrimPrefix(err.Error(), "replicatefrom: "))
	}
	if err := (record.Tags{Free: l.config.Tags.Free}).Check(l.config.Node); err != nil {
		l.at("tags.free", err.Error())
	}
}

func (l *loader) checkPaths() {
	pg := l.config.Postgres
	tls := l.config.DCS.TLS
	line := l.config.API
	for _, p := range []struct{ key, path string }{
		{"dcs.password_file", l.config.DCS.PasswordFile},
		{"dcs.tls.ca_file", tls.CAFile},
		{"dcs.tls.cert_file", tls.CertFile},
		{"dcs.tls.key_file", tls.KeyFile},
		{"dcs.embedded.data_dir", l.config.DCS.Embedded.DataDir},
		{"witness.dir", l.config.Witness.Dir},
		{"postgres.bin_dir", pg.BinDir},
		{"postgres.data_dir", pg.DataDir},
		{"postgres.state_dir", pg.StateDir},
		{"postgres.socket_dir", pg.SocketDir},
		{"postgres.log", pg.Log},
		{"existing.config_file", l.config.Existing.ConfigFile},
		{"existing.patroni", l.config.Existing.Patroni},
		{"guard.program", l.config.Guard.Program},
		{"guard.watchdog", l.config.Guard.Watchdog},
		{"postgres.replication.password_file", pg.Replication.PasswordFile},
		{"postgres.replication.sslrootcert", pg.Replication.SSLRootCert},
		{"postgres.replication.sslcert", pg.Replication.SSLCert},
		{"postgres.replication.sslkey", pg.Replication.SSLKey},
		{"api.tls.cert_file", line.TLS.CertFile},
		{"api.tls.key_file", line.TLS.KeyFile},
		{"api.tls.ca_file", line.TLS.CAFile},
		{"api.password_file", line.PasswordFile},
		{"initdb.password_file", l.config.Initdb.PasswordFile},
	} {
		if p.path != "" && l.isSet(p.key) && !filepath.IsAbs(p.path) {
			l.at(p.key, fmt.Sprintf("%q is a relative path; use an absolute path", p.path))
		}
		if l.isSet(p.key) && strings.ContainsAny(p.path, "\r\n") {
			l.at(p.key, fmt.Sprintf("%q contains a line break; choose another path", p.path))
		}
	}
}

func (l *loader) checkDirectories() {
	if l.config.Witness.Enabled {
		return
	}
	pg := l.config.Postgres
	if inside(pg.StateDir, pg.DataDir) {
		l.at("postgres.state_dir", fmt.Sprintf("%s is inside data_dir and would be copied by a clone; choose a directory outside it", pg.StateDir))
	}
	if inside(pg.DataDir, pg.StateDir) {
		l.at("postgres.data_dir", fmt.Sprintf("%s is inside state_dir; choose a directory outside it", pg.DataDir))
	}
	if pg.Log != "" && inside(pg.Log, pg.DataDir) {
		l.at("postgres.log", fmt.Sprintf("%s is inside data_dir and would be deleted by a re-clone; choose a path outside it", pg.Log))
	}
	if n := len(pg.SocketDir) + len(fmt.Sprintf("/.s.PGSQL.%d", pg.Port)); n > maxSocketPath {
		l.at("postgres.socket_dir", fmt.Sprintf("the socket path would be %d bytes long, but the maximum is %d; choose a shorter directory", n, maxSocketPath))
	}
}

// inside reports whether path is dir or is located under dir.
func inside(path, dir string) bool {
	rel, err := filepath.Rel(dir, path)
	return err == nil && rel != ".." && !strings.HasPrefix(rel, ".."+string(filepath.Separator))
}

func (l *loader) checkPostgres() {
	pg := l.config.Postgres
	if pg.Port < 1 || pg.Port > 65535 {
		l.at("postgres.port", fmt.Sprintf("%d is not a valid port; use a number between 1 and 65535", pg.Port))
	}
	l.checkAddresses()
	if pg.Replication.Password.IsZero() && (!l.config.Witness.Enabled || pg.Replication.SSLCert == "") { // A witness may need only its certificate.
		l.at("postgres.replication.password_file",
			"is required (the replication password, which must be the same on all nodes); set it in the file, or set PGHAD_POSTGRES_REPLICATION_PASSWORD")
	}
	l.checkCommands()
	l.checkReplicationTLS()
	if pg.Replication.User == pg.Superuser {
		l.at("postgres.replication.user", fmt.Sprintf("%q is already used by postgres.superuser; choose another name", pg.Superuser))
	}
}

// checkReplicationTLS validates the TLS settings for connections between nodes.
func (l *loader) checkReplicationTLS() {
	const cert, root = "postgres.replication.sslcert", "postgres.replication.sslrootcert"
	r := l.config.Postgres.Replication
	switch {
	case r.SSLRootCert == "" && (r.SSLMode == sslVerifyCA || r.SSLMode == sslVerifyFull):
		l.at("postgres.replication.sslmode", r.SSLMode+" requires a CA to verify the server certificates; set "+root)
	case (r.SSLCert == "") != (r.SSLKey == ""):
		l.at(cert, "must be set together with postgres.replication.sslkey")
	case r.SSLCert != "" && !r.Encrypted():
		l.at(cert, "cannot be used with sslmode "+r.SSLMode+"; set postgres.replication.sslmode: verify-full")
	case r.SSLCert != "" && r.SSLRootCert == "":
		l.at(cert, "requires a CA to verify the other nodes' certificates; set "+root)
	}
}

// checkCommands validates postgres.commands.
func (l *loader) checkCommands() {
	commands := l.config.Postgres.Commands
	if d := commands.Timeout; d <= 0 {
		l.at("postgres.commands.timeout", fmt.Sprintf("%s is not a valid timeout; use a duration greater than zero", d))
	}
	const start = "postgres.commands.start"
	if !commands.Used() {
		for _, key := range []string{start, "postgres.commands.stop", "postgres.commands.status"} {
			if l.isSet(key) {
				l.at(key, "requires postgres.commands.start; set it, or remove the postgres.commands section")
				return
			}
		}
		return
	}
	if len(commands.Stop) == 0 {
		l.at(start, "requires a stop command; set postgres.commands.stop")
	}
}

// checkSettings validates the PostgreSQL parameters and the pg_hba.conf and pg_ident.conf entries.
func (l *loader) checkSettings() {
	pg := l.config.Postgres
	if err := conf.CheckParameters(pg.Parameters); err != nil {
		for problem := range strings.SplitSeq(configkey.InKeys(err.Error()), "\n") {
			l.at("postgres.parameters", strings.TrimPrefix(problem, "parameter "))
		}
	}
	for _, lines := range []struct {
		key  string
		text []string
	}{{"postgres.hba", pg.HBA}, {"postgres.ident", pg.Ident}} {
		if slices.ContainsFunc(lines.text, func(line string) bool { return strings.ContainsAny(line, "\r\n\x00") }) {
			l.at(lines.key, "an entry contains a line break; make each line a separate list element")
		}
	}
	for _, line := range pg.HBA {
		if err := conf.CheckHBA(line); err != nil {
			l.at("postgres.hba", fmt.Sprintf("invalid pg_hba.conf entry %q: %v", redact.Rule(line), err))
		}
	}
}

func (l *loader) checkManagement() {
	pg := l.config.Postgres
	if n := pg.Rejoin.Attempts; n < 1 {
		l.at("postgres.rejoin.attempts", fmt.Sprintf("%d allows no attempts; use a number greater than zero", n))
	}
	if n := pg.Archive.Resend; n < 1 {
		l.at("postgres.archive.resend", fmt.Sprintf("%d is not a valid size; use a number of bytes greater than zero", n))
	}
	for _, command := range []struct {
		key  string
		argv []string
	}{{"postgres.clone_command", pg.CloneCommand}, {"backup.command", l.config.Backup.Command}} {
		switch {
		case l.isSet(command.key) && len(command.argv) == 0:
			l.at(command.key, "must not be empty; list the program and its arguments, or remove the key")
		case len(command.argv) > 0 && !filepath.IsAbs(command.argv[0]):
			l.at(command.key, fmt.Sprintf("%q is a relative path; use the absolute path of the program", command.argv[0]))
		case len(command.argv) > 0 && !slices.ContainsFunc(command.argv, func(a string) bool { return strings.Contains(a, "{dir}") }):
			l.at(command.key, "has no target directory; use {dir} in one of the arguments")
		}
	}
}

// targets lists the values of backup.target that require backup.value.
var targets = []string{"time", "lsn", "name", "xid"}

func (l *loader) checkBootstrap() {
	for _, origin := range []string{FromInitdb, FromBackup} {
		if l.config.BootstrapFrom != origin && l.rejectUnusedSection(origin) {
			return
		}
	}
	l.checkInitdb()
	b := l.config.Backup
	if l.config.BootstrapFrom != FromBackup {
		return
	}
	if len(b.Command) == 0 && !l.hasProblem("backup.command") {
		l.at("backup.command", "is required; set it to a command that restores the backup into {dir}")
	}
	switch named := slices.Contains(targets, b.Target); {
	case !named && b.Target != "" && b.Target != "immediate":
		l.at("backup.target", fmt.Sprintf("invalid value %q; valid values are time, lsn, name, xid, immediate", b.Target))
	case named && b.Value == "":
		l.at("backup.target", fmt.Sprintf("%s requires a value; set backup.value", b.Target))
	case !named && b.Value != "":
		l.at("backup.value", "requires a recovery target; set backup.target to time, lsn, name or xid")
	}
}

// forRestore lists the backup keys that pghad restore uses. They are valid with any value of
// bootstrap_from.
var forRestore = []string{"backup.command", "backup.restore_command"}

// describesSource lists the initdb keys that pghad dsn and pghad bundle use in a standby cluster.
var describesSource = []string{"initdb.database", "initdb.owner", "initdb.password_file", "initdb.locale"}

// rejectUnusedSection checks the configuration section of a bootstrap method that is not selected.
// If any key in the section differs from its default, rejectUnusedSection records a problem for the
// first such key and returns true.
func (l *loader) rejectUnusedSection(origin string) bool {
	for _, key := range l.keys {
		isUsed := slices.Contains(forRestore, key.Name) || l.config.BootstrapFrom == FromStandby && slices.Contains(describesSource, key.Name)
		if !strings.HasPrefix(key.Name, origin+".") || isUsed {
			continue
		}
		shown, isSet := l.config.show(key)
		// The default locale depends on the host, and earlier releases accepted C here.
		isDefault := shown == key.Default || key.Name == "initdb.locale" && (shown == "C" || shown == conf.DefaultLocale)
		if isSet && !isDefault {
			l.at(key.Name, fmt.Sprintf("applies only to bootstrap_from %s, but the value is %s; remove the key or set bootstrap_from: %[1]s", origin, l.config.BootstrapFrom))
			return true
		}
	}
	return false
}

// reservedInitdbOptions lists the initdb options that users may not pass, because pghad sets them
// itself or because the new data directory would not be crash-safe.
var reservedInitdbOptions = []string{
	"-D", "--pgdata", "-U", "--username", "-A", "--auth", "--auth-host", "--auth-local", "-W", "--pwprompt", "--pwfile", "-N", "--no-sync", "-S", "--sync-only", "-s", "--show",
}

// checkInitdb checks for mistakes that initdb would not report itself.
func (l *loader) checkInitdb() {
	for _, argument := range l.config.Initdb.Arguments {
		name, _, _ := strings.Cut(argument, "=")
		short := len(name) > 2 && !strings.HasPrefix(name, "--") // for example, -D/data
		switch {
		case !strings.HasPrefix(name, "-"):
			l.at("initdb.arguments", fmt.Sprintf("%q is not an option; give each option and its value as one element, as in --wal-segsize=64", argument))
		case slices.Contains(reservedInitdbOptions, name), short && slices.Contains(reservedInitdbOptions, name[:2]):
			l.at("initdb.arguments", fmt.Sprintf("the option %s is reserved by pghad; remove it", name))
		}
	}
	l.checkFirstDatabase()
}

// checkFirstDatabase rejects database and role names that PostgreSQL or pghad already uses, because
// they would make the bootstrap fail.
func (l *loader) checkFirstDatabase() {
	first := l.config.Initdb
	pg := l.config.Postgres
	if first.Database == "" {
		for _, key := range []string{"initdb.owner", "initdb.password_file"} {
			if l.isSet(key) {
				l.at(key, "requires an application database; set initdb.database")
			}
		}
		return
	}
	const longest = 63
	owner := first.Role()
	ownRoles := []string{pg.Superuser, pg.Replication.User, pg.MonitorUser}
	switch {
	case slices.Contains([]string{"postgres", "template0", "template1", pg.Database}, first.Database) || len(first.Database) > longest:
		l.at("initdb.database", fmt.Sprintf("%q is a reserved database name or is longer than 63 bytes; choose another name", first.Database))
	case slices.Contains(ownRoles, owner) || strings.HasPrefix(owner, "pg_") || len(owner) > longest:
		key := "initdb.owner"
		if first.Owner == "" {
			key = "initdb.database"
		}
		l.at(key, fmt.Sprintf("%q is a reserved role name or is longer than 63 bytes; choose another name", owner))
	}
}

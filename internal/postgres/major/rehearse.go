package major

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/postgres/swap"
)

// Rehearsal holds the measurements of a successful rehearsal.
type Rehearsal struct {
	Upgrade time.Duration // the run of pg_upgrade, in link mode
	Restart time.Duration // one start and shutdown of the upgraded server
	// DataSize is the size of the tables and indexes in bytes. With Config.Copy, pg_upgrade also
	// needs the time to copy them.
	DataSize int64
	// ExtensionUpdates is the expected result of Upgrade.ExtensionUpdates.
	ExtensionUpdates string
	// Warnings has one warning per line: the expected result of Upgrade.Warnings, and those about settings.
	Warnings string
}

// Rehearse upgrades a schema-only copy of the running server, starts the result and deletes both.
// The version argument is the new server_version_num, and parameters is the pgctl.Config.Parameters
// of the upgraded server. The error describes what would make the real upgrade fail.
//
// The running server writes a checkpoint and switches to a new WAL segment, as for any base backup.
// Rehearse does not use Config.NewDir itself, but a directory alongside it.
func (u *Upgrade) Rehearse(ctx context.Context, version int, parameters map[string]string) (result Rehearsal, err error) {
	err = u.withRehearsal(ctx, func(r *rehearsal) (err error) {
		result, err = u.rehearseIn(ctx, r, version, parameters)
		return err
	})
	return result, err
}

// withRehearsal calls a function with the empty directory of a rehearsal, and then deletes it.
func (u *Upgrade) withRehearsal(ctx context.Context, work func(*rehearsal) error) (err error) {
	dir := rehearsalDir(u.cfg.NewDir)
	if err := u.user.MakeDir(dir, 0o700); err != nil {
		return err
	}
	owner, err := lockDir(dir)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return errors.New("another rehearsal is running in " + dir + "; wait until it has finished")
	}
	if err != nil {
		return fmt.Errorf("could not lock %s: %w", dir, err)
	}
	defer func() { err = errors.Join(err, removeRehearsal(ctx, dir), owner.Close()) }()
	if err := emptyRehearsal(ctx, dir); err != nil {
		return err
	}
	r, err := u.rehearsalIn(dir)
	if err != nil {
		return err
	}
	return work(r)
}

func (u *Upgrade) rehearseIn(ctx context.Context, r *rehearsal, version int, parameters map[string]string) (result Rehearsal, err error) {
	if err := r.initialize(ctx, version); err != nil {
		return result, err
	}

	u.report("copying the schema")
	if result.DataSize, err = u.copySchema(ctx, r.cfg.DataDir); err != nil {
		return result, fmt.Errorf("could not copy the schema: %w", err)
	}
	if err := r.recoverCopy(ctx, u); err != nil {
		return result, fmt.Errorf("could not start the copy of the schema: %w", err)
	}

	u.report("upgrading the copy")
	started := time.Now()
	if err := r.Run(ctx); err != nil {
		return result, err
	}
	result.Upgrade = time.Since(started)
	if result.ExtensionUpdates, err = r.ExtensionUpdates(); err != nil {
		return result, err
	}

	u.report("starting the upgraded copy")
	if err := r.configureResult(version, parameters); err != nil {
		return result, err
	}
	started = time.Now()
	errStart := r.start(ctx, r.cfg.NewBin, r.cfg.NewDir)
	if errStart == nil {
		err = r.checkLocks(ctx, version)
	}
	errStop := stopTools(ctx, r.cfg.NewDir) // A failed start can also leave processes running.
	if err := errors.Join(errStart, errStop); err != nil {
		return result, fmt.Errorf("could not start PostgreSQL %d on the upgraded copy: %w; check the configured parameters, and %s and %s in %s",
			version/10000, err, conf.MainFile, conf.AutoFile, u.cfg.DataDir)
	}
	result.Restart = time.Since(started)
	result.Warnings = strings.Join(r.warnings, "\n")
	return result, err
}

func rehearsalDir(newDir string) string { return newDir + ".rehearsal" }

// The data directories within the directory of a rehearsal.
const rehearsalOld, rehearsalNew = "old", "new"

// emptyRehearsal stops the servers of a rehearsal and deletes its files. The caller must hold the
// lock of the directory.
func emptyRehearsal(ctx context.Context, dir string) error {
	if err := stopTools(ctx, filepath.Join(dir, rehearsalNew)); err != nil {
		return err
	}
	return host.User{}.EmptyDir(dir)
}

func removeRehearsal(ctx context.Context, dir string) error {
	if err := emptyRehearsal(ctx, dir); err != nil {
		return err
	}
	return os.Remove(dir)
}

// rehearsal is the upgrade of a schema-only copy.
type rehearsal struct{ Upgrade }

func (u *Upgrade) rehearsalIn(dir string) (*rehearsal, error) {
	r := &rehearsal{*u}
	r.scratch = u.scratchPath("r") // The path of a socket is limited to about 100 bytes.
	r.cfg.DataDir = filepath.Join(dir, rehearsalOld)
	r.cfg.NewDir = filepath.Join(dir, rehearsalNew)
	r.cfg.SocketDir = r.scratch
	r.cfg.Copy = false // Copying would write out the sparse files.
	r.cfg.Progress = nil
	if err := u.user.MakeDir(r.cfg.DataDir, 0o700); err != nil {
		return r, err
	}
	if err := u.user.MakeDir(r.scratch, 0o700); err != nil {
		return r, err
	}
	return r, r.writeAccessRules()
}

// isolate keeps the server of a copy apart from clients, the WAL archive and the resources of the
// real server. The settings go at the end of postgresql.auto.conf, where they override all others.
func (r *rehearsal) isolate(dir string, version int) error {
	path := filepath.Join(dir, conf.AutoFile)
	text, err := host.ReadIfExists(path)
	if err != nil {
		return err
	}
	settings := map[string]string{
		"listen_addresses": "", "unix_socket_directories": r.scratch, "port": fmt.Sprint(r.cfg.Port), "external_pid_file": "",
		"hba_file": r.scratchPath("pg_hba.conf"), "ident_file": r.scratchPath("pg_ident.conf"),
		"archive_mode": "off", "synchronous_standby_names": "", "logging_collector": "off", "log_destination": "stderr",
		"shared_buffers": "128MB", "huge_pages": "off", "fsync": "off",
		"autovacuum": "off", // The tables are unreadable.
	}
	for _, setting := range quietSettings(version) {
		settings[setting.Name] = setting.Value
	}
	if version < 150000 { // Debian sets an absolute path, which the real server uses.
		settings["stats_temp_directory"] = "pg_stat_tmp"
	}
	if version >= 170000 {
		settings["synchronized_standby_slots"] = ""
	}
	return r.user.WriteFile(path, []byte(text+"\n"+conf.Lines(settings)))
}

// files returns the generator of the configuration files in a data directory.
func (r *rehearsal) files(dir string, version int) *conf.Files {
	return &conf.Files{
		DataDir: dir, Version: version, User: r.user, Superuser: r.cfg.Superuser, Logger: slog.New(slog.DiscardHandler),
	}
}

// ownFiles returns the component that carries the node's configuration files and certificates from
// the old data directory to the new one, as in a real upgrade.
func (r *rehearsal) ownFiles(dir string) *swap.Directory {
	files := r.files(dir, 0)
	return swap.New(swap.Config{DataDir: dir, StateDir: filepath.Dir(dir), User: r.user, Logger: files.Logger}, files)
}

// copyConfig saves the node's configuration for configureResult.
func (r *rehearsal) copyConfig(original *Upgrade) error {
	dir := r.cfg.DataDir
	for _, name := range []string{conf.MainFile, conf.AutoFile} { // An include may not resolve in the copy.
		expanded, err := conf.ReadExpanded(filepath.Join(original.cfg.DataDir, name))
		if err == nil {
			err = r.user.WriteFile(filepath.Join(dir, name), []byte(expanded.Text))
		}
		if err != nil {
			return err
		}
	}
	// SaveOwnFiles includes the managed file again, in which Detach replaces the real data_directory.
	return r.ownFiles(dir).SaveOwnFiles()
}

// recoverCopy makes the copy consistent, and gives it the logical slots of the original server if
// pg_upgrade migrates them.
func (r *rehearsal) recoverCopy(ctx context.Context, original *Upgrade) (err error) {
	dir := r.cfg.DataDir
	if err := r.copyConfig(original); err != nil {
		return err
	}
	if err := conf.Detach(r.user, dir); err != nil {
		return err
	}
	if err := r.isolate(dir, r.version); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stopTools(ctx, r.cfg.NewDir)) }()
	if err := r.start(ctx, r.cfg.OldBin, dir); err != nil || r.version < carriesSlots {
		return err
	}
	slots, err := original.query(ctx, "postgres", "SELECT slot_name, plugin, database FROM pg_replication_slots WHERE slot_type = 'logical' AND NOT temporary")
	if err != nil {
		return fmt.Errorf("could not list the replication slots: %w", err)
	}
	for _, slot := range slots {
		// A prepared transaction would block the statement forever, and pg_upgrade reports it.
		create := fmt.Sprintf("SELECT pg_create_logical_replication_slot(%s, %s) WHERE NOT EXISTS (SELECT FROM pg_prepared_xacts)",
			client.QuoteLiteral(slot[0]), client.QuoteLiteral(slot[1]))
		if _, err := r.query(ctx, slot[2], create); err != nil {
			return fmt.Errorf("could not create replication slot %s: %w", slot[0], err)
		}
	}
	return nil
}

// configureResult gives the upgraded copy the configuration that the upgraded server will have.
func (r *rehearsal) configureResult(version int, parameters map[string]string) error {
	files := r.files(r.cfg.NewDir, version)
	files.Parameters = parameters
	if err := r.ownFiles(r.cfg.NewDir).RestoreOwnFiles(); err != nil {
		return err
	}
	if err := files.Write(conf.State{}); err != nil {
		return err
	}
	return r.isolate(r.cfg.NewDir, version)
}

// start starts a server and waits until it accepts connections. The caller must call stopTools.
func (r *rehearsal) start(ctx context.Context, binDir, dir string) error {
	const unlimited = "86400" // seconds
	log := dir + ".log"
	_, err := r.execute(ctx, process.Tool{Argv: []string{filepath.Join(binDir, "pg_ctl"), "start", "-D", dir, "-l", log, "-w", "-t", unlimited}})
	if _, failed := errors.AsType[*process.ToolError](err); failed {
		text, _ := host.ReadIfExists(log) // without a log, the error of pg_ctl has to do
		if cause := startFailure(text); cause != "" {
			return errors.New(cause)
		}
	}
	return err
}

var (
	logMessage = regexp.MustCompile(`(LOG|FATAL|PANIC|HINT):  (.*)`)
	// fileLocation matches a location in a configuration file of the copy, which no longer exists
	// when the operator reads the error.
	fileLocation = regexp.MustCompile(` in file "[^"]*" line \d+`)
)

// startFailure extracts the cause of a failed start from a server log, or returns "".
func startFailure(log string) string {
	// PostgreSQL reports the errors in a configuration file at level LOG, before anything else.
	log, _, invalidFile := strings.Cut(log, "FATAL:  configuration file ")
	var causes []string
	for _, message := range logMessage.FindAllStringSubmatch(log, -1) {
		if message[1] != "LOG" || invalidFile {
			causes = append(causes, fileLocation.ReplaceAllString(message[2], ""))
		}
	}
	return strings.Join(causes, "; ")
}

// Package trial has PostgreSQL's own binary test a configuration, without affecting a running server.
package trial

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/diagnose"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/pg"
)

const (
	// minVersion is the first PostgreSQL version that supports postgres -C shared_memory_size.
	// Without it, a trial start could allocate any amount of memory next to a running server.
	minVersion = 150000
	// maxMemory limits the shared memory of a trial start, in MB.
	maxMemory = 512
	// timeout limits all runs of one trial. It is measured in real time, like the runs.
	timeout = 30 * time.Second
	// maxCustom is the number of custom parameters above which a trial omits them all.
	// PostgreSQL 15 needs quadratic time to read them, and extensions do not define that many.
	maxCustom = 1000
)

// isolation holds the settings that keep a trial away from the ports, files and logs of the real
// server, and that make its messages readable.
var isolation = map[string]string{
	"listen_addresses": "", "unix_socket_directories": ".", "external_pid_file": "trial.pid", "restart_after_crash": "off",
	"logging_collector": "off", "log_destination": "stderr", "log_min_messages": "warning", "log_error_verbosity": "default", "lc_messages": "C",
}

// smallMemory holds the settings that keep a trial start from taking the memory of the real server.
var smallMemory = map[string]string{"shared_buffers": "16MB", "wal_buffers": "-1", "huge_pages": "off"}

// anySegmentSize holds settings that suit every control file. PostgreSQL's defaults are too small for WAL
// segments of 64 MB and more.
var anySegmentSize = map[string]string{"min_wal_size": "2GB", "max_wal_size": "2GB"}

// relativeTLSFile matches a complaint about a TLS file that may exist in the real data directory.
var relativeTLSFile = regexp.MustCompile(`(certificate|key|list|parameters) (file|directory) "[^/]`)

// Runner runs trials with one installation of PostgreSQL.
type Runner struct {
	Programs process.Programs
	Version  int // of the binaries, as server_version_num
	// Lifetime interrupts the methods that have no context of their own.
	Lifetime context.Context
	Logger   *slog.Logger
}

// Start returns pg.ErrParameter if parameters that are individually valid would still prevent
// the server from starting on this host, in combination with the configuration files of the data
// directory like. It creates the scratch directory dir and removes it afterward. It ignores
// failures that the trial itself may have caused.
//
// The trial starts a postmaster that has only a copy of the control file. The postmaster loads its
// libraries and certificates, and creates its socket and shared memory. It then exits by itself,
// because there is no WAL to recover.
func (r Runner) Start(dir, like string, parameters map[string]string) (err error) {
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if _, err := os.Stat(datadir.ControlPath(like)); r.Version < minVersion || errors.Is(err, os.ErrNotExist) {
		return nil
	}
	settings, err := userSettings(like, parameters)
	if err != nil {
		return err
	}
	if err := makeScratchData(r.Programs.User, dir, like); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Lifetime, timeout)
	defer cancel()
	failure, err := scratch{r.Programs, dir}.run(ctx, settings)
	if ctx.Err() != nil && r.Lifetime.Err() == nil {
		r.Logger.Warn("could not validate parameters", "error", "the trial start timed out")
		return nil
	}
	if failure == nil {
		return err
	}
	return &pg.FaultError{
		Kind:   pg.ErrParameter,
		Path:   r.Programs.BinDir,
		Err:    errors.New("PostgreSQL would not start: " + failure.message),
		Remedy: failure.remedy,
	}
}

// makeScratchData creates the files that a postmaster needs until its recovery begins, without an fsync.
func makeScratchData(account host.User, dir, like string) error {
	control, err := host.ReadIfExists(datadir.ControlPath(like))
	if err != nil {
		return err
	}
	version, err := host.ReadIfExists(datadir.VersionPath(like))
	if err != nil {
		return err
	}
	for _, name := range []string{".", "global", "pg_notify", "pg_dynshmem"} {
		if err := account.MakeDir(filepath.Join(dir, name), 0o700); err != nil {
			return err
		}
	}
	for name, content := range map[string]string{"PG_VERSION": version, "global/pg_control": control, conf.HBAFile: "local all all reject\n"} {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			return err
		}
		if err := account.Own(path); err != nil {
			return err
		}
	}
	return nil
}

// userSettings returns the user's settings for a server in dataDir, by name in lower case. It
// omits those that the controller would override.
func userSettings(dataDir string, parameters map[string]string) (map[string]string, error) {
	file, errFile := conf.ReadExpanded(filepath.Join(dataDir, conf.MainFile))
	altered, err := host.ReadIfExists(filepath.Join(dataDir, conf.AutoFile))
	settings := map[string]string{}
	set := func(name, value string) {
		if conf.CheckParameters(map[string]string{name: value}) == nil {
			settings[strings.ToLower(name)] = value
		}
	}
	for line := range strings.Lines(file.Text) {
		set(conf.SplitSetting(line))
	}
	for name, value := range parameters {
		set(name, value)
	}
	for line := range strings.Lines(altered) {
		set(conf.SplitSetting(line))
	}
	if builtIn := withoutCustom(settings); len(settings)-len(builtIn) > maxCustom {
		settings = builtIn
	}
	settings["shared_preload_libraries"] = conf.Libraries(settings)
	return settings, errors.Join(errFile, err)
}

// withoutCustom returns the parameters without those, such as app.mode, that PostgreSQL accepts
// with any value unless a library defines them. A dollar sign is a syntax error in any name.
func withoutCustom(parameters map[string]string) map[string]string {
	builtIn := maps.Clone(parameters)
	maps.DeleteFunc(builtIn, func(name, _ string) bool { return strings.Contains(name, ".") && !strings.Contains(name, "$") })
	return builtIn
}

// startFailure describes why a server would not start.
type startFailure struct{ message, remedy string }

// scratch runs PostgreSQL in a scratch directory.
type scratch struct {
	programs process.Programs
	dir      string
}

// run returns the reason why a server with these settings would not start, or nil if it finds none.
func (t scratch) run(ctx context.Context, settings map[string]string) (*startFailure, error) {
	if settings["ssl_passphrase_command"] != "" { // The command may need the real data directory, or prompt.
		settings = conf.Overlay(settings, map[string]string{"ssl": "off"})
	}
	size, message, err := t.rehearse(ctx, settings)
	if relativeTLSFile.MatchString(message) {
		settings = conf.Overlay(settings, map[string]string{"ssl": "off"})
		size, message, err = t.rehearse(ctx, settings)
	}
	switch {
	case err != nil:
		return nil, err
	case message != "":
		return t.classify(ctx, settings, message)
	}
	// The trial has replaced the settings for logging and memory, so they need checks of their own.
	if dir := settings["log_directory"]; conf.IsOn(settings["logging_collector"]) && filepath.IsAbs(dir) {
		const writable = `if [ -e "$1" ]; then [ -d "$1" ] && [ -w "$1" ]; else [ -w "$2" ]; fi`
		_, err := t.programs.Execute(ctx, process.Tool{Argv: []string{"/bin/sh", "-c", writable, "sh", dir, filepath.Dir(filepath.Clean(dir))}})
		if _, failed := errors.AsType[*process.ToolError](err); failed {
			return &startFailure{"log_directory " + dir + " is not writable", "create the directory, and make " + t.programs.User.Name + " its owner"}, nil
		}
	}
	need := memoryNeed{size: size << 10, hugePages: settings["huge_pages"]}
	if settings["huge_page_size"] != "" {
		if need.hugePageSize, _, err = t.number(ctx, settings, "huge_page_size"); err != nil {
			return nil, err
		}
	}
	return need.check(os.DirFS("/")), nil
}

// rehearse performs the steps of a start. It returns the size of the real server's shared memory
// in MB, and the message with which a step failed, if any.
func (t scratch) rehearse(ctx context.Context, settings map[string]string) (size int64, message string, err error) {
	if size, message, err = t.number(ctx, settings, "shared_memory_size"); message != "" || err != nil {
		return 0, message, err
	}
	small := conf.Overlay(settings, smallMemory)
	if size > maxMemory {
		if rest, failed, err := t.number(ctx, small, "shared_memory_size"); rest > maxMemory || failed != "" || err != nil {
			return size, "", err
		}
	}
	small["max_worker_processes"] = "0" // The worker of an extension could act on other systems.
	output, message, err := t.postgres(ctx, small)
	if strings.Contains(output, "startup process failure") { // The postmaster got as far as recovery.
		message = ""
	}
	return size, message, err
}

// classify decides whether the settings are responsible for the message of a failed step.
func (t scratch) classify(ctx context.Context, settings map[string]string, message string) (*startFailure, error) {
	if known, ok := diagnose.Trial(message); ok {
		return &startFailure{message, known.Remedy}, nil
	}
	if known, ok := diagnose.Message(message, ""); ok && !errors.Is(known.Kind, pg.ErrParameter) {
		return nil, nil //nolint:nilnil // this process may have other resource limits than the server
	}
	// Any other failure counts only if it disappears with PostgreSQL's own parameters. An extension
	// may fail because it needs the real data directory.
	extensions := maps.Clone(settings)
	maps.DeleteFunc(extensions, func(name, _ string) bool {
		return !strings.Contains(name, ".") && name != "shared_preload_libraries" && name != "dynamic_library_path"
	})
	if _, still, err := t.rehearse(ctx, conf.Overlay(extensions, anySegmentSize)); still != "" || err != nil {
		return nil, err
	}
	return &startFailure{message, "correct Config.Parameters"}, nil
}

var numberLine = regexp.MustCompile(`(?m)^\d+$`)

// number returns the value of an integer parameter without starting the server.
func (t scratch) number(ctx context.Context, settings map[string]string, name string) (value int64, message string, err error) {
	output, message, err := t.postgres(ctx, settings, "-C", name)
	if message != "" || err != nil {
		return 0, message, err
	}
	if value, err = strconv.ParseInt(numberLine.FindString(output), 10, 64); err != nil {
		return 0, "", fmt.Errorf("could not read %s: %w", name, err)
	}
	return value, "", nil
}

// postgres runs the server's binary. If it fails, message is its explanation.
func (t scratch) postgres(ctx context.Context, settings map[string]string, args ...string) (output, message string, err error) {
	content := conf.Lines(conf.Overlay(settings, isolation))
	if err := t.programs.User.WriteFile(filepath.Join(t.dir, conf.MainFile), []byte(content)); err != nil {
		return "", "", err
	}
	output, err = t.programs.Run(ctx, "", "postgres", append([]string{"-D", t.dir}, args...)...)
	if _, failed := errors.AsType[*process.ToolError](err); !failed {
		return output, "", err
	}
	message = strings.TrimPrefix(process.LastLine(output), "postgres: ")
	if _, text, ok := strings.Cut(message, "FATAL:  "); ok {
		message = text
	}
	// These messages only summarize an earlier one, which names the setting.
	if strings.Contains(message, "contains errors") || strings.Contains(message, "could not create any") {
		message = cmp.Or(diagnose.Complaint(output), message)
	}
	return output, cmp.Or(message, err.Error()), nil
}

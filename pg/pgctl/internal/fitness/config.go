package fitness

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/benbjohnson/clock"
	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/pg"
)

// fileSetting is a row of pg_file_settings.
type fileSetting struct {
	File    string `json:"file"`
	Line    int    `json:"line"`
	Name    string `json:"name"`
	Value   string `json:"value"`
	Error   string `json:"error"`
	Pending bool   `json:"pending"` // only a start would show whether the new value works
}

// tlsFileParameters name the files that the server reads at every start and reload.
var tlsFileParameters = []string{"ssl_cert_file", "ssl_key_file", "ssl_ca_file", "ssl_crl_file", "ssl_dh_params_file"}

// hostParameters are expected to differ between servers.
var hostParameters = append([]string{
	"recovery_min_apply_delay", "max_standby_streaming_delay", "max_standby_archive_delay", "external_pid_file", "log_directory", "syslog_ident",
}, tlsFileParameters...)

// maxParameterHashes limits the size of a node's record.
const maxParameterHashes = 200

// verdictLifetime is how long a failed check of unchanged settings is not repeated. The cause may be
// elsewhere, such as a missing library.
const verdictLifetime = 30 * time.Second

// verdict is the last result of a check that starts processes.
type verdict struct {
	inputs   string
	problems []string
	at       time.Time
}

// get returns the problems that check finds. It repeats the check only if the inputs have changed, or
// if a failure has expired.
func (v *verdict) get(clk clock.Clock, inputs string, check func() ([]string, error)) ([]string, error) {
	expired := len(v.problems) > 0 && clk.Since(v.at) >= verdictLifetime
	if inputs == v.inputs && !expired {
		return v.problems, nil
	}
	problems, err := check()
	if err == nil {
		*v = verdict{inputs: inputs, problems: problems, at: clk.Now()}
	}
	return problems, err
}

// checkConfig returns the problems in the files on disk. A failover rewrites and reloads them, and may
// restart the server.
func (f *Checker) checkConfig(ctx context.Context, row fitnessRow, host string) ([]string, error) {
	var problems []string
	for _, dir := range []string{f.Config.DataDir, filepath.Join(f.Config.DataDir, "pg_wal"), f.Config.StateDir} {
		if err := f.Config.User.CheckWritable(dir); err != nil {
			problems = append(problems, fmt.Sprintf("directory %s is not writable: %v", dir, err))
		}
	}
	invalid, err := f.invalidSettings(ctx, row)
	if err != nil {
		return nil, err
	}
	problems = append(problems, invalid...)
	if rules := cmp.Or(f.Server.RejectedRules(), row.InvalidRules); rules != "" {
		problems = append(problems, fmt.Sprintf("invalid access rule in %s, %s", conf.HBAFile, rules))
	}
	if len(invalid) > 0 { // After a syntax error, the list of settings is incomplete.
		return problems, nil
	}
	parameters := row.parameters()
	files := conf.Files{Config: f.Config, Parameters: parameters}
	if err := files.CheckTLS(host, f.Clock.Now()); err != nil {
		return append(problems, withoutRemedy(err)), nil // A trial would find the same files.
	}
	unstartable, err := f.tryChanges(row, parameters)
	if err != nil && len(problems) == 0 { // Otherwise one of the problems may be the cause.
		return nil, err
	}
	return append(problems, unstartable...), nil
}

// withoutRemedy omits the remedy of a fault, which assumes that Config.Parameters is the cause.
func withoutRemedy(err error) string {
	if fault, ok := errors.AsType[*pg.FaultError](err); ok {
		return fault.Err.Error()
	}
	return err.Error()
}

// invalidSettings returns the errors for which PostgreSQL would refuse its configuration files.
//
// An error in pg_file_settings is only a suspicion. A session also looks up the objects that a setting
// names, such as a text search configuration, and they may exist only in another database.
func (f *Checker) invalidSettings(ctx context.Context, row fitnessRow) ([]string, error) {
	suspects := slices.DeleteFunc(slices.Clone(row.Settings), func(s fileSetting) bool { return s.Error == "" })
	if len(suspects) == 0 {
		return nil, nil
	}
	return f.parsed.get(f.Clock, fmt.Sprint(suspects), func() ([]string, error) {
		complaints, err := f.Trials.ParseFiles(ctx, f.Config.DataDir, row.MainFile)
		for i, complaint := range complaints {
			complaints[i] = "invalid configuration" + locate(complaint, suspects) + ": " + complaint
		}
		return complaints, err
	})
}

// locate returns the position of the setting that a message is about, unless the message has it.
func locate(complaint string, settings []fileSetting) string {
	for _, s := range settings {
		if strings.Contains(strings.ToLower(complaint), `"`+s.Name+`"`) && !strings.Contains(complaint, s.File) {
			return fmt.Sprintf(" in %s, line %d", s.File, s.Line)
		}
	}
	return ""
}

// tryChanges runs a trial start if the next start would differ from the last one.
func (f *Checker) tryChanges(row fitnessRow, parameters map[string]string) ([]string, error) {
	var changes strings.Builder
	for _, s := range row.Settings {
		if s.Pending {
			fmt.Fprintln(&changes, s.Name, s.Value)
		}
	}
	parameters = f.withAbsolutePaths(parameters)
	for _, name := range tlsFileParameters {
		if parameters[name] == "" || !conf.IsOn(parameters["ssl"]) {
			continue
		}
		var file unix.Stat_t
		if err := unix.Stat(parameters[name], &file); err != nil || float64(file.Ctim.Nano())/1e9 > row.Started {
			fmt.Fprintln(&changes, parameters[name], file.Ctim)
		}
	}
	if changes.Len() == 0 {
		return nil, nil
	}
	// A setting that needs no restart, such as min_wal_size, can also decide whether a start fails.
	others := maps.Clone(parameters)
	maps.DeleteFunc(others, func(name, _ string) bool { return conf.IsManaged(name) })
	return f.tried.get(f.Clock, changes.String()+conf.Lines(others), func() ([]string, error) {
		err := f.Trials.Start(filepath.Join(f.Config.StateDir, "try-files"), f.Config.DataDir, parameters)
		if errors.Is(err, pg.ErrParameter) {
			return []string{withoutRemedy(err)}, nil
		}
		return nil, err // The trial could not run, so the configuration may still be valid.
	})
}

// withAbsolutePaths returns the parameters for a trial, which runs outside the data directory.
func (f *Checker) withAbsolutePaths(parameters map[string]string) map[string]string {
	parameters = conf.Overlay(map[string]string{"ssl_cert_file": "server.crt", "ssl_key_file": "server.key"}, parameters)
	for _, name := range tlsFileParameters {
		if path := parameters[name]; path != "" && !filepath.IsAbs(path) {
			parameters[name] = filepath.Join(f.Config.DataDir, path)
		}
	}
	return parameters
}

// parameterHashes returns pg.Fitness.Parameters. Values can contain secrets, so the hashes are too
// short to confirm a guess.
func (f *Checker) parameterHashes(settings []fileSetting) map[string]string {
	hashes := map[string]string{}
	for _, s := range settings {
		switch {
		case s.Name == "" || conf.IsManaged(s.Name) || slices.Contains(hostParameters, s.Name):
		case filepath.Base(s.File) != conf.ManagedFile:
			sum := sha256.Sum256([]byte(s.Name + "\x00" + strings.ReplaceAll(s.Value, f.Config.DataDir, "")))
			hashes[s.Name] = hex.EncodeToString(sum[:2])
		case hashes[s.Name] != "":
			hashes[s.Name] = ""
		}
	}
	if len(hashes) > maxParameterHashes {
		maps.DeleteFunc(hashes, func(name, _ string) bool { return strings.Contains(name, ".") })
	}
	return hashes
}

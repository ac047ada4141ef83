package pgctl

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/conf"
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
var hostParameters = append([]string{"recovery_min_apply_delay", "external_pid_file", "log_directory", "syslog_ident"}, tlsFileParameters...)

// maxParameterHashes limits the size of a node's record.
const maxParameterHashes = 200

// checkConfig returns the first problem in the files on disk. A failover rewrites and reloads them, and
// may restart the server.
func (f *fitnessChecks) checkConfig(row fitnessRow, host string) error {
	for _, dir := range []string{f.cfg.DataDir, f.dataPath("pg_wal"), f.cfg.StateDir} {
		if err := f.cfg.account.CheckWritable(dir); err != nil {
			return fmt.Errorf("directory %s is not writable: %w", dir, err)
		}
	}
	parameters := map[string]string{}
	for _, s := range row.Settings {
		if s.Error != "" && !s.Pending {
			return fmt.Errorf("invalid configuration in %s, line %d: %s", cmp.Or(s.File, conf.MainFile), s.Line, strings.TrimPrefix(s.Name+": "+s.Error, ": "))
		}
		parameters[s.Name] = s.Value
	}
	if rule := cmp.Or(f.gate.lastRejection(), row.InvalidRule); rule != "" {
		return fmt.Errorf("invalid access rule in %s, %s", conf.HBAFile, rule)
	}
	files := conf.Files{Config: f.cfg.files(""), Parameters: parameters}
	err := files.CheckTLS(host, f.clock.Now())
	if err == nil {
		err = f.tryChanges(row, parameters)
	}
	if fault, ok := errors.AsType[*pg.FaultError](err); ok {
		return fault.Err // The remedy assumes that Config.Parameters is the cause.
	}
	return err
}

// tryChanges runs a trial start if the next start would differ from the last one. A trial is expensive,
// so a successful one is not repeated.
func (f *fitnessChecks) tryChanges(row fitnessRow, parameters map[string]string) error {
	var changes strings.Builder
	for _, s := range row.Settings {
		if s.Pending {
			fmt.Fprintln(&changes, s.Name, s.Value)
		}
	}
	parameters = overlay(map[string]string{"ssl_cert_file": "server.crt", "ssl_key_file": "server.key"}, parameters)
	for _, name := range tlsFileParameters {
		if parameters[name] == "" || !isOn(parameters["ssl"]) {
			continue
		}
		if !filepath.IsAbs(parameters[name]) {
			parameters[name] = f.dataPath(parameters[name])
		}
		var file unix.Stat_t
		if err := unix.Stat(parameters[name], &file); err != nil || float64(file.Ctim.Nano())/1e9 > row.Started {
			fmt.Fprintln(&changes, parameters[name], file.Ctim)
		}
	}
	if changes.Len() == 0 || changes.String() == f.tried {
		return nil
	}
	if err := f.config.tryStartIn(f.statePath("try-files"), parameters); err != nil {
		return err
	}
	f.tried = changes.String()
	return nil
}

// parameterHashes returns pg.Fitness.Parameters. Values can contain secrets, so the hashes are too
// short to confirm a guess.
func (f *fitnessChecks) parameterHashes(settings []fileSetting) map[string]string {
	hashes := map[string]string{}
	for _, s := range settings {
		switch {
		case s.Name == "" || conf.IsManaged(s.Name) || slices.Contains(hostParameters, s.Name):
		case filepath.Base(s.File) != conf.ManagedFile:
			sum := sha256.Sum256([]byte(s.Name + "\x00" + strings.ReplaceAll(s.Value, f.cfg.DataDir, "")))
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

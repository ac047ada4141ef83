package conf

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// management specifies who controls a parameter.
type management int

const (
	userOwned management = iota
	fixed                // set by the controller and rejected in Config.Parameters
	bounded              // the user may choose among safe values
)

// FixedParameters are set by the controller and cannot be set by the user, because replication,
// timeline handling and client access depend on them.
var FixedParameters = []string{
	"archive_command", "archive_library", "archive_mode", "archive_recovery", "cluster_name", "config_file", "data_directory", "hba_file", "hot_standby", "ident_file", "include", "include_dir", "include_if_exists",
	"listen_addresses", "port", "primary_conninfo", "primary_slot_name", "promote_trigger_file", "recovery_target",
	"recovery_target_action", "recovery_target_inclusive", "recovery_target_lsn", "recovery_target_name",
	"recovery_target_time", "recovery_target_timeline", "recovery_target_xid", "restart_after_crash", "restore_command",
	"synchronous_standby_names", "unix_socket_directories", "wal_log_hints", "wal_receiver_status_interval",
	"wal_retrieve_retry_interval", RevisionParameter,
}

// RevisionParameter is a custom setting that holds the revision number of the generated
// configuration. If a new session shows a revision, the postmaster has loaded that configuration
// and then pg_hba.conf.
const RevisionParameter = "pghad.revision"

// boundedParameters have a default value and a check for the user's value. The check returns a
// description of the problem, or "" if the value is acceptable.
var boundedParameters = map[string]struct {
	defaultValue string
	check        func(value string) string
}{
	"synchronous_commit": {"on", func(value string) string {
		if slices.Contains([]string{"on", "true", "yes", "1", "remote_apply"}, strings.ToLower(value)) {
			return ""
		}
		return "commits must be durable on standbys before they are acknowledged; use on or remote_apply, and lower it only in individual sessions"
	}},
	"wal_level": {"replica", func(value string) string {
		if slices.Contains([]string{"replica", "logical"}, strings.ToLower(value)) {
			return ""
		}
		return "standbys require replica or logical"
	}},
	"max_wal_senders":       {"16", atLeast(5)},
	"max_replication_slots": {"16", atLeast(5)},
	"fsync":                 {"on", mustBeOn("a crash would lose acknowledged commits")},
	"full_page_writes":      {"on", mustBeOn("pg_rewind and crash recovery require it")},
}

// defaultParameters apply only if the user has not set them.
var defaultParameters = map[string]string{
	"wal_keep_size":     "128MB",
	"logging_collector": "off",
}

// syncMethod defaults to syncfs in PostgreSQL 14 and later. Crash recovery starts by syncing the
// data directory. Opening and syncing every file takes most of the time of an in-place restart,
// whereas syncfs needs one call per file system. The default applies only on Linux 5.8 and later,
// where syncfs reports I/O errors.
const (
	syncMethod        = "recovery_init_sync_method"
	syncMethodValue   = "syncfs"
	syncMethodVersion = 140000
)

// fileParameters cannot be set with ALTER SYSTEM, because the controller must be able to override
// them and postgresql.auto.conf takes precedence over its file.
var fileParameters = []string{"recovery_min_apply_delay"}

// IsManaged reports whether only the controller may set a parameter.
func IsManaged(name string) bool { return managementOf(name) == fixed }

func managementOf(name string) management {
	name = strings.ToLower(name)
	if slices.Contains(FixedParameters, name) {
		return fixed
	}
	if _, ok := boundedParameters[name]; ok {
		return bounded
	}
	return userOwned
}

func atLeast(least int) func(string) string {
	return func(value string) string {
		if n, err := strconv.Atoi(value); err == nil && n >= least {
			return ""
		}
		return fmt.Sprintf("must be at least %d for replicas, backups and their slots", least)
	}
}

func mustBeOn(why string) func(string) string {
	return func(value string) string {
		if slices.Contains([]string{"on", "true", "yes", "1"}, strings.ToLower(value)) {
			return ""
		}
		return "must be on: " + why
	}
}

var parameterName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_$]*(\.[A-Za-z_][A-Za-z0-9_$]*)?$`)

// CheckParameters validates the user's parameters, and returns all errors. It performs only the checks
// that do not depend on the server.
func CheckParameters(parameters map[string]string) error {
	var errs []error
	seen := make(map[string]string)
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		lower := strings.ToLower(name)
		if other, ok := seen[lower]; ok {
			errs = append(errs, fmt.Errorf("parameters %q and %q are the same setting; remove one", other, name))
			continue
		}
		seen[lower] = name
		errs = append(errs, checkParameter(name, parameters[name]))
	}
	return errors.Join(errs...)
}

func checkParameter(name, value string) error {
	if !parameterName.MatchString(name) {
		return fmt.Errorf("invalid PostgreSQL parameter name %q", name)
	}
	if strings.ContainsRune(value, 0) {
		return fmt.Errorf("invalid value for parameter %s: must not contain a zero byte", name)
	}
	lower := strings.ToLower(name)
	switch managementOf(name) {
	case fixed:
		if strings.HasPrefix(lower, "archive_") {
			return fmt.Errorf("parameter %s is managed by pghad, so that a primary that has lost its write lease cannot archive; set Config.Archive instead", name)
		}
		if field := replacingFields[lower]; field != "" {
			return fmt.Errorf("parameter %s is managed by pghad; set %s instead", name, field)
		}
		return fmt.Errorf("parameter %s is managed by pghad; remove it from the parameters", name)
	case bounded:
		if wrong := boundedParameters[lower].check(value); wrong != "" {
			return fmt.Errorf("parameter %s = %s: %s", name, value, wrong)
		}
	case userOwned:
	}
	return nil
}

// replacingFields names the field that the user sets instead of a fixed parameter.
var replacingFields = map[string]string{
	"data_directory":          "Config.DataDir",
	"listen_addresses":        "Config.ListenHost",
	"port":                    "Config.Port",
	"restore_command":         "Config.Archive.RestoreCommand",
	"unix_socket_directories": "Config.ExtraSocketDirs",
}

// Setting is one line of postgresql.conf.
type Setting struct{ Name, Value string }

func (s Setting) String() string { return s.Name + " = " + QuoteSetting(s.Value) + "\n" }

// QuoteSetting quotes a value for a PostgreSQL configuration file, following guc-file.l.
func QuoteSetting(value string) string {
	return "'" + strings.NewReplacer(`\`, `\\`, `'`, `''`, "\n", `\n`, "\r", `\r`).Replace(value) + "'"
}

// initZero is the parameter that is disabled while State.SkipZeroFill is set.
const initZero = "wal_init_zero"

// recycle is the parameter that is disabled while State.NoRecycle is set.
const recycle = "wal_recycle"

// Lines formats parameters as a configuration file.
func Lines(parameters map[string]string) string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		b.WriteString(Setting{name, parameters[name]}.String())
	}
	return b.String()
}

// Libraries returns the comma-separated list of libraries that a server with these parameters
// preloads, either at startup or in each session.
func Libraries(parameters map[string]string) string {
	var all []string
	for name, value := range parameters {
		switch strings.ToLower(name) {
		case "shared_preload_libraries", "session_preload_libraries":
			if value != "" {
				all = append(all, value)
			}
		}
	}
	return strings.Join(all, ", ")
}

// DefaultLocale is the locale of a new cluster. It handles case in all scripts, and sorts by code
// point instead of by a language's rules, which change with the operating system.
const DefaultLocale = "C.UTF-8"

// Overlay returns a new map with the settings and their overrides.
func Overlay(settings, overrides map[string]string) map[string]string {
	merged := map[string]string{}
	maps.Copy(merged, settings)
	maps.Copy(merged, overrides)
	return merged
}

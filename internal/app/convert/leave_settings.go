package convert

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg/pgctl"
)

// This file decides which settings the server has after a departure.

// irreversible lists the parameters that keep pghad's value, because the earlier one could do harm.
var irreversible = []string{
	// Clients may have come to rely on these.
	"listen_addresses", "port", "unix_socket_directories", "ssl", "ssl_cert_file", "ssl_key_file", "db_user_namespace", "dynamic_library_path",
	// The server would not start with more slots than these allow, or would invalidate slots.
	"wal_level", "max_wal_senders", "max_replication_slots", "idle_replication_slot_timeout",
	// The archive would get a gap, or commits would wait for a standby that no longer exists.
	"archive_mode", "archive_command", "archive_library", "synchronous_standby_names",
}

// issuerParameters decide which client certificates the server accepts.
var issuerParameters = []string{"ssl_ca_file", "ssl_crl_file", "ssl_crl_dir"}

// currentSettings returns what the server's files would contain if nothing were reversed.
func (d *departure) currentSettings() (map[string]string, error) {
	files, err := pgctl.Inspect(d.controller).Standalone(nil)
	return conf.SettingsIn(files[conf.MainFile]), err
}

// earlierSettings returns what the server's own files set. The conversion has copied those settings to
// the data directory, where the user may have changed them.
func (d *departure) earlierSettings() (map[string]string, error) {
	expanded, err := conf.ReadExpanded(filepath.Join(d.DataDir, conf.MainFile))
	if err != nil {
		return nil, err
	}
	earlier := conf.SettingsIn(expanded.Text)
	if d.Origin == nil || d.Origin.Major != d.major {
		return earlier, nil
	}
	// pghad has removed some settings from the file of ALTER SYSTEM.
	altered, err := host.ReadIfExists(filepath.Join(d.StateDir, originalsDir, conf.AutoFile))
	for name, value := range conf.SettingsIn(altered) {
		if slices.Contains(d.Origin.Altered, name) {
			earlier[name] = value
		}
	}
	return earlier, err
}

// wantedSettings returns the settings of the plain server, apart from the locations of its files.
func (d *departure) wantedSettings() (map[string]string, error) {
	wanted, err := d.currentSettings()
	if err != nil {
		return nil, err
	}
	if d.converted {
		earlier, err := d.earlierSettings()
		if err != nil {
			return nil, err
		}
		wanted = d.reverseSettings(wanted, earlier)
	}
	maps.DeleteFunc(wanted, func(name, _ string) bool { return conf.IsLocation(name) })
	return wanted, nil
}

// reverseSettings returns the earlier settings, with the user's changes and with those of the current
// settings that cannot be reversed.
func (d *departure) reverseSettings(current, earlier map[string]string) map[string]string {
	wanted := maps.Clone(earlier)
	for name, value := range d.controller.Parameters {
		wanted[strings.ToLower(name)] = value
	}
	kept := slices.AppendSeq(slices.Clone(irreversible), maps.Keys(d.controller.Defaults))
	if earlier["archive_command"] == "" { // Archiving has started under pghad.
		kept = append(kept, "archive_timeout")
	}
	for _, name := range kept {
		if value, set := current[name]; set {
			wanted[name] = value
		}
	}
	for _, name := range []string{"listen_addresses", "unix_socket_directories"} {
		if value, set := earlier[name]; set && slices.Equal(splitList(value), splitList(wanted[name])) {
			wanted[name] = value // Only the spelling differs.
		}
	}
	if d.canRestoreIssuers(current, earlier) {
		for _, name := range issuerParameters {
			delete(wanted, name)
			if value, set := earlier[name]; set {
				wanted[name] = value
			}
		}
	}
	return wanted
}

// canRestoreIssuers reports whether the server can stop trusting pghad's CA.
func (d *departure) canRestoreIssuers(current, earlier map[string]string) bool {
	if filepath.Dir(current["ssl_ca_file"]) != d.place.Dir() { // The user has chosen another CA.
		return false
	}
	if slices.ContainsFunc(conf.SplitRules(strings.Join(d.userRules(), "\n")), usesClientCertificates) {
		return false
	}
	// The files may exist only on the original host, and the server does not start without them.
	isMissing := func(name string) bool {
		_, err := os.Stat(resolve(d.DataDir, earlier[name]))
		return earlier[name] != "" && err != nil
	}
	return !slices.ContainsFunc(issuerParameters, isMissing)
}

// differences returns the settings that must follow those in base for a server to have the wanted ones.
func differences(base, wanted, defaults map[string]string) map[string]string {
	different := map[string]string{}
	before := conf.Effective(defaults, base)
	after := conf.Effective(defaults, wanted)
	for name := range conf.Effective(base, wanted) {
		from, fromKnown := before[name]
		to, toKnown := after[name]
		_, isWanted := wanted[name]
		switch {
		case !toKnown: // A custom parameter has no default to return to.
		case conf.IsLocation(name) && !isWanted:
		case !fromKnown || !conf.SameValue(from, to):
			different[name] = to
		}
	}
	return different
}

// planSettings lists the parameters that the departure changes, and those that it leaves changed.
func (d *departure) planSettings(wanted map[string]string) error {
	earlier, err := d.earlierSettings()
	if err != nil {
		return err
	}
	managed, err := host.ReadIfExists(filepath.Join(d.DataDir, conf.ManagedFile))
	if err != nil {
		return err
	}
	running := conf.Effective(earlier, conf.SettingsIn(managed))
	changes := differences(running, wanted, d.defaults)
	var reset []string
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		if conf.SameValue(changes[name], d.defaults[name]) {
			reset = append(reset, name)
			delete(changes, name)
		}
	}
	if len(reset) > 0 {
		d.changed.addf("These parameters return to PostgreSQL's defaults: %s.", listOf(reset))
	}
	if len(changes) > 0 {
		d.changed.addf("These parameters change: %s.", describeSettings(changes))
	}
	d.changed.addf("The module pghad_hold, with its parameters pghad_hold.active and pghad_hold.subscriptions, is removed from shared_preload_libraries.")
	if remaining := differences(earlier, wanted, d.defaults); len(remaining) > 0 {
		d.remaining.addf("These parameters keep the values that you or pghad have set: %s.", describeSettings(remaining))
	}
	return nil
}

func describeSettings(settings map[string]string) string {
	var described []string
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		described = append(described, describeSetting(name, settings[name]))
	}
	return strings.Join(described, ", ")
}

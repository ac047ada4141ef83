package leave

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/app/handover"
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
func (p *planner) currentSettings() (map[string]string, error) {
	files, err := pgctl.Inspect(p.controller).Standalone(nil)
	return conf.SettingsIn(files[conf.MainFile]), err
}

// earlierSettings returns what the server's own files set. The conversion has copied those settings to
// the data directory, where the user may have changed them.
func (p *planner) earlierSettings() (map[string]string, error) {
	expanded, err := conf.ReadExpanded(filepath.Join(p.DataDir, conf.MainFile))
	if err != nil {
		return nil, err
	}
	earlier := conf.SettingsIn(expanded.Text)
	if p.Origin == nil || p.Origin.Major != p.major {
		return earlier, nil
	}
	// pghad has removed some settings from the file of ALTER SYSTEM.
	altered, err := host.ReadIfExists(filepath.Join(p.StateDir, handover.OriginalsDir, conf.AutoFile))
	for name, value := range conf.SettingsIn(altered) {
		if slices.Contains(p.Origin.Altered, name) {
			earlier[name] = value
		}
	}
	return earlier, err
}

// wantedSettings returns the settings of the plain server, apart from the locations of its files.
func (p *planner) wantedSettings() (map[string]string, error) {
	wanted, err := p.currentSettings()
	if err != nil {
		return nil, err
	}
	if p.converted {
		earlier, err := p.earlierSettings()
		if err != nil {
			return nil, err
		}
		wanted = p.reverseSettings(wanted, earlier)
	}
	maps.DeleteFunc(wanted, func(name, _ string) bool { return conf.IsLocation(name) })
	return wanted, nil
}

// reverseSettings returns the earlier settings, with the user's changes and with those of the current
// settings that cannot be reversed.
func (p *planner) reverseSettings(current, earlier map[string]string) map[string]string {
	wanted := maps.Clone(earlier)
	for name, value := range p.controller.Parameters {
		wanted[strings.ToLower(name)] = value
	}
	kept := slices.AppendSeq(slices.Clone(irreversible), maps.Keys(p.controller.Defaults))
	if earlier["archive_command"] == "" { // Archiving has started under pghad.
		kept = append(kept, "archive_timeout")
	}
	for _, name := range kept {
		if value, set := current[name]; set {
			wanted[name] = value
		}
	}
	for _, name := range []string{"listen_addresses", "unix_socket_directories"} {
		if value, set := earlier[name]; set && slices.Equal(handover.SplitList(value), handover.SplitList(wanted[name])) {
			wanted[name] = value // Only the spelling differs.
		}
	}
	if p.canRestoreIssuers(current, earlier) {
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
func (p *planner) canRestoreIssuers(current, earlier map[string]string) bool {
	if filepath.Dir(current["ssl_ca_file"]) != p.Place.Dir() { // The user has chosen another CA.
		return false
	}
	if slices.ContainsFunc(conf.SplitRules(strings.Join(p.userRules(), "\n")), handover.UsesClientCertificates) {
		return false
	}
	// The files may exist only on the original host, and the server does not start without them.
	isMissing := func(name string) bool {
		_, err := os.Stat(handover.Resolve(p.DataDir, earlier[name]))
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
func (p *planner) planSettings(wanted map[string]string) error {
	earlier, err := p.earlierSettings()
	if err != nil {
		return err
	}
	managed, err := host.ReadIfExists(filepath.Join(p.DataDir, conf.ManagedFile))
	if err != nil {
		return err
	}
	running := conf.Effective(earlier, conf.SettingsIn(managed))
	changes := differences(running, wanted, p.defaults)
	var reset []string
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		if conf.SameValue(changes[name], p.defaults[name]) {
			reset = append(reset, name)
			delete(changes, name)
		}
	}
	if len(reset) > 0 {
		p.changed.Addf("These parameters return to PostgreSQL's defaults: %s.", handover.ListOf(reset))
	}
	if len(changes) > 0 {
		p.changed.Addf("These parameters change: %s.", describeSettings(changes))
	}
	p.changed.Addf("The module pghad_hold, with its parameters pghad_hold.active and pghad_hold.subscriptions, is removed from shared_preload_libraries.")
	if remaining := differences(earlier, wanted, p.defaults); len(remaining) > 0 {
		p.remaining.Addf("These parameters keep the values that you or pghad have set: %s.", describeSettings(remaining))
	}
	return nil
}

func describeSettings(settings map[string]string) string {
	var described []string
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		described = append(described, handover.DescribeSetting(name, settings[name]))
	}
	return strings.Join(described, ", ")
}

package conf

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/postgres/host"
)

// override is a rule that replaces a user's setting if that setting would prevent the controller
// from working.
type override struct {
	why string
	// replacement returns the value to use, or "" to keep the user's value. The wanted argument is
	// the user's value, or "" if the user has not set one.
	replacement func(cfg *Config, wanted string) string
}

var overrides = map[string]override{
	"db_user_namespace": {"role names would be qualified with a database name", func(_ *Config, wanted string) string {
		if wanted == "" || isOff(wanted) {
			return ""
		}
		return "off"
	}},
	"dynamic_library_path": {"a standby loads libpqwalreceiver from $libdir", func(_ *Config, wanted string) string {
		if wanted == "" || strings.Contains(wanted, "$libdir") {
			return ""
		}
		return wanted + ":$libdir"
	}},
	// The slot is never active, and does not advance during an outage of the archive.
	"idle_replication_slot_timeout": {"it would invalidate the slot that retains unarchived WAL", func(cfg *Config, _ string) string {
		if cfg.Version < 180000 || cfg.ArchiveCommand == "" {
			return ""
		}
		return "0"
	}},
	"lc_messages": {"the controller parses the server log to diagnose startup failures", func(*Config, string) string { return "C" }},
	"log_min_messages": {"the controller parses the server log to diagnose startup failures", func(_ *Config, wanted string) string {
		// Since PostgreSQL 19, the value can be a list with a level for each process type.
		if !strings.Contains(strings.ToLower(wanted), "panic") {
			return ""
		}
		return strings.ReplaceAll(strings.ToLower(wanted), "panic", "fatal")
	}},
	"post_auth_delay":      {noDelayReason, withoutDelay},
	"pre_auth_delay":       {noDelayReason, withoutDelay},
	"wal_receiver_timeout": {streamTimeoutReason, streamTimeout},
	"wal_sender_shutdown_timeout": {"a switchover requires the standbys to receive the shutdown checkpoint", func(cfg *Config, wanted string) string {
		if wanted == "" || cfg.Version < 190000 {
			return ""
		}
		return "-1"
	}},
	"wal_sender_timeout": {streamTimeoutReason, streamTimeout},
}

const (
	noDelayReason       = "a delay at connection start makes the server appear unresponsive"
	streamTimeoutReason = "a standby cannot resume streaming until its lost connection is detected"
)

func withoutDelay(_ *Config, wanted string) string {
	if delay, ok := parseDuration(wanted); wanted == "" || ok && delay == 0 {
		return ""
	}
	return "0"
}

// streamTimeout limits the time that either end of a replication connection takes to detect that
// the connection is lost. Until then the standby's slot remains active, so the standby cannot
// reconnect. The user may set a timeout below Config.StreamTimeout; a higher or disabled timeout is
// replaced with Config.StreamTimeout.
func streamTimeout(cfg *Config, wanted string) string {
	if timeout, ok := parseDuration(wanted); ok && timeout > 0 && timeout <= cfg.StreamTimeout {
		return ""
	}
	return strconv.FormatInt(cfg.StreamTimeout.Milliseconds(), 10) + "ms"
}

// override returns the settings that override the user's values, given the content of the user's
// configuration file. It logs each overridden value once.
func (c *Files) override(file string) (lines []Setting) {
	var logged []string
	for _, name := range slices.Sorted(maps.Keys(overrides)) {
		wanted := c.wanted(name, file)
		replacement := overrides[name].replacement(&c.Config, wanted)
		if replacement == "" {
			continue
		}
		lines = append(lines, Setting{name, replacement})
		if wanted != "" && wanted != replacement {
			logged = append(logged, Setting{name, wanted}.String())
		}
	}
	for _, line := range logged {
		if name, wanted := SplitSetting(line); !slices.Contains(c.overrides, line) {
			c.Logger.Warn("overriding PostgreSQL setting", "name", name, "wanted", wanted, "why", overrides[name].why)
		}
	}
	c.overrides = logged
	return lines
}

// disallowed reports whether a value for a setting is rejected or would be overridden.
func (cfg *Config) disallowed(name, value string) bool {
	if limit, ok := boundedParameters[name]; ok {
		return limit.check(value) != ""
	}
	rule, ok := overrides[name]
	if !ok {
		return false
	}
	replacement := rule.replacement(cfg, value)
	return replacement != "" && replacement != value
}

// wanted returns the user's value for a setting, or "" if it is not set. Parameters takes
// precedence over the file.
func (c *Files) wanted(name, file string) string {
	wanted := ""
	for line := range strings.Lines(file) {
		if found, value := SplitSetting(line); found == name {
			wanted = value
		}
	}
	for key, value := range c.Parameters {
		if strings.EqualFold(key, name) {
			wanted = value
		}
	}
	return wanted
}

// IsOn reports whether a value that PostgreSQL has accepted for a Boolean is true.
func IsOn(value string) bool {
	return slices.Contains([]string{"on", "1", "t", "tr", "tru", "true", "y", "ye", "yes"}, strings.ToLower(value))
}

// isOff reports whether PostgreSQL would parse value as a Boolean false.
func isOff(value string) bool {
	return slices.Contains([]string{"off", "of", "false", "fals", "fal", "fa", "f", "no", "n", "0"}, strings.ToLower(value))
}

// parseDuration parses the value of a PostgreSQL time parameter whose default unit is milliseconds.
func parseDuration(text string) (time.Duration, bool) {
	text = strings.TrimSpace(text)
	digits := strings.TrimRight(text, "abcdefghijklmnopqrstuvwxyz ")
	unit, known := map[string]time.Duration{
		"": time.Millisecond, "us": time.Microsecond, "ms": time.Millisecond, "s": time.Second, "min": time.Minute, "h": time.Hour, "d": 24 * time.Hour,
	}[strings.TrimSpace(text[len(digits):])]
	number, err := strconv.ParseFloat(digits, 64)
	return time.Duration(number * float64(unit)), known && err == nil
}

// Altered returns the settings to which ALTER SYSTEM has assigned a value that is rejected or
// overridden. It reads the file, because the controller's session overrides some of these settings
// and cannot see the server's values.
func (c *Files) Altered() (names []string) {
	text, err := host.ReadIfExists(c.dataPath(AutoFile))
	if err != nil {
		return nil // Write reports the error
	}
	for line := range strings.Lines(text) {
		if name, value := SplitSetting(line); c.disallowed(name, value) {
			names = append(names, name)
		}
	}
	return names
}

// DelaysReplay reports whether the files that were last written set recovery_min_apply_delay.
func (c *Files) DelaysReplay() bool {
	delay := ""
	for _, file := range []string{MainFile, ManagedFile, AutoFile} { // in order of precedence, lowest first
		text, _ := host.ReadIfExists(c.dataPath(file)) // Write reports the error
		for line := range strings.Lines(text) {
			if name, value := SplitSetting(line); name == "recovery_min_apply_delay" {
				delay = value
			}
		}
	}
	return strings.ContainsAny(delay, "123456789")
}

package major

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/conf"
)

// This file has the configuration that the new server uses during pg_upgrade.

// capacitySettings are needed in order to load the schema, the logical slots and the subscriptions.
var capacitySettings = []string{
	"shared_preload_libraries", locksSetting, "wal_level", "max_replication_slots", "max_active_replication_origins",
}

// searchSettings determine which libraries and extensions a server finds and allows. Not every version
// knows them, so their defaults are left out.
var searchSettings = []string{libraryPathSetting, "extension_control_path", "output_plugin_libraries"}

const (
	locksSetting       = "max_locks_per_transaction"
	libraryPathSetting = "dynamic_library_path"

	// Before this version, max_replication_slots also limits replication origins.
	minVersionOriginLimit = 180000
	// Since this version, locksSetting must be twice as high for the same number of locks.
	minVersionHalvedLocks = 190000
)

// readSettings records the old server's values of the settings that the new server needs.
func (u *Upgrade) readSettings(ctx context.Context, s *client.Session) error {
	rows, err := s.Rows(ctx, "SELECT name, setting, setting = boot_val FROM pg_settings")
	u.settings = map[string]string{}
	for _, row := range rows {
		name := row[0]
		isDefault := row[2] == "t"
		if slices.Contains(capacitySettings, name) || slices.Contains(searchSettings, name) && !isDefault {
			u.settings[name] = row[1]
		}
	}
	return err
}

// newSettings returns the settings of a new server with the given server_version_num.
func (u *Upgrade) newSettings(version int) map[string]string {
	settings := maps.Clone(u.settings)
	for _, name := range searchSettings {
		if value, configured := u.cfg.Parameters[name]; configured {
			settings[name] = value
		}
	}
	if path := settings[libraryPathSetting]; path != "" && !strings.Contains(path, "$libdir") {
		settings[libraryPathSetting] += ":$libdir" // as for the upgraded server
	}
	if u.version < minVersionOriginLimit && version >= minVersionOriginLimit {
		settings["max_active_replication_origins"] = settings["max_replication_slots"]
	}
	if locks, differs := u.equivalentLocks(version); differs {
		settings[locksSetting] = strconv.Itoa(locks)
	}
	if version >= 150000 { // see linkInPlaceTablespaces
		settings["allow_in_place_tablespaces"] = "on"
	}
	for _, setting := range quietSettings(version) {
		settings[setting.Name] = setting.Value
	}
	return settings
}

// writeSettings writes newSettings to a file, because command-line options would pass through two
// shells, which expand a value such as $libdir.
func (u *Upgrade) writeSettings(version int) error {
	include := conf.Setting{Name: "include", Value: filepath.Join(u.cfg.NewDir, conf.MainFile)}
	return u.user.WriteFile(u.scratchPath("new.conf"), []byte(include.String()+conf.Lines(u.newSettings(version))))
}

// equivalentLocks returns the value of locksSetting that gives a version the old server's capacity, if
// that differs from the old server's value.
func (u *Upgrade) equivalentLocks(version int) (locks int, differs bool) {
	old, _ := strconv.Atoi(u.settings[locksSetting]) // PostgreSQL has printed an integer.
	return 2 * old, u.version < minVersionHalvedLocks && version >= minVersionHalvedLocks
}

// checkLocks adds a warning if the running, upgraded copy has room for fewer locks than the old server.
func (r *rehearsal) checkLocks(ctx context.Context, version int) error {
	needed, differs := r.equivalentLocks(version)
	if !differs {
		return nil
	}
	rows, err := r.query(ctx, "postgres", "SHOW "+locksSetting)
	if err != nil {
		return fmt.Errorf("could not query the upgraded copy: %w", err)
	}
	if locks, _ := strconv.Atoi(rows[0][0]); locks < needed { // PostgreSQL has printed an integer.
		r.warnings = append(r.warnings, fmt.Sprintf("PostgreSQL %d: %s is %d, which allows fewer locks than before; raise it to %d for the same capacity",
			version/10000, locksSetting, locks, needed))
	}
	return nil
}

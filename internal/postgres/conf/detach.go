package conf

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
)

// This file keeps copies of the data apart from the node. A backup, a snapshot or a renamed
// directory has the node's configuration files, so those should not name the data directory.

const dataDirectory = "data_directory"

// locations returns the settings that PostgreSQL derives from -D unless a file sets them.
func (c *Files) locations() []Setting {
	return []Setting{{dataDirectory, c.DataDir}, {"hba_file", c.dataPath(HBAFile)}, {"ident_file", c.dataPath(IdentFile)}}
}

// locationOverrides returns the locations that the managed file has to set, because another file
// would set them otherwise. The command line cannot override a file instead: PostgreSQL would report
// a pending restart after every reload.
func (c *Files) locationOverrides() []Setting {
	user, _ := ReadExpanded(c.dataPath(MainFile)) // The server reports an unreadable file.
	own := SettingsIn(user.Text)
	return slices.DeleteFunc(c.locations(), func(location Setting) bool {
		_, setByUser := own[location.Name]
		// A service selects the data directory itself, but Debian's also has its own access rules,
		// which would keep client access open. A copy only reads those files.
		setByService := c.Service && location.Name != dataDirectory
		return !setByUser && !setByService
	})
}

// warnIncludedDataDir warns once if data_directory is set in an included file, which KeepUserFile
// does not edit.
func (c *Files) warnIncludedDataDir() {
	dir, _ := DataDirOf(c.dataPath(MainFile)) // The server reports an unreadable file.
	if dir != "" && !c.warnedDataDir {
		c.Logger.Warn("a file that postgresql.conf includes sets data_directory, so a copy of the data would start this node's data directory; remove the setting",
			"path", c.dataPath(MainFile))
	}
	c.warnedDataDir = dir != ""
}

// detachedMark precedes the settings that Detach adds. Existing files are searched for this exact
// text, so it must not change.
const detachedMark = "\n# pghad has discarded this data. These settings keep a server on it apart from the cluster.\n"

// Detach makes it safe to start a server by hand on a data directory that was moved or copied from
// a node. The managed settings would otherwise make that server use the node's port, upstream and
// WAL archive, and those of earlier releases also its data directory. Reattach undoes the change, and
// so does a controller that takes over the directory. Detach is idempotent.
func Detach(user host.User, dir string) error {
	// pg_ctl would use these files to signal or restart the node's server.
	for _, name := range []string{datadir.LockFile, "postmaster.opts"} {
		if err := user.RemoveDurably(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	path := filepath.Join(dir, ManagedFile)
	text, err := host.ReadIfExists(path)
	if err != nil || strings.Contains(text, detachedMark) {
		return err
	}
	var b strings.Builder
	b.WriteString(WithoutLocations(text) + detachedMark)
	files := Files{DataDir: dir}
	for _, setting := range append(files.locationOverrides(), []Setting{
		{"listen_addresses", ""},
		{"port", "55432"},
		{"unix_socket_directories", "/tmp"},
		{"external_pid_file", "inspect.pid"},
		{"logging_collector", "off"}, // log_directory may be the node's
		{"cluster_name", "discarded"},
		{"primary_conninfo", ""},
		{"primary_slot_name", ""},
		{"synchronous_standby_names", ""},
		{"recovery_min_apply_delay", "0"},
		{"archive_mode", "off"},
		{"archive_cleanup_command", ""},
		{"recovery_end_command", ""},
		{"max_logical_replication_workers", "0"}, // a subscription would consume changes from its publisher
	}...) {
		b.WriteString(setting.String())
	}
	return user.WriteFile(path, []byte(b.String()))
}

// sharedLine includes a file that does not exist. PostgreSQL then refuses to start, whatever its
// command line, and prints the name.
const sharedLine = "include 'DO NOT START: this data shares its files with the upgraded data'\n"

// ForbidStart is like Detach for data whose files are hard links to those of upgraded data. A server
// on it would corrupt the upgraded data, so none can start afterward.
func ForbidStart(user host.User, dir string) error {
	if err := Detach(user, dir); err != nil {
		return err
	}
	path := filepath.Join(dir, ManagedFile)
	text, err := host.ReadIfExists(path)
	if err != nil || strings.Contains(text, sharedLine) {
		return err
	}
	return user.WriteFile(path, []byte(text+sharedLine))
}

// Reattach undoes Detach and ForbidStart for data that has returned to the node's data directory. It
// does nothing for data that is not detached.
func Reattach(user host.User, dir string) error {
	path := filepath.Join(dir, ManagedFile)
	text, err := host.ReadIfExists(path)
	original, _, detached := strings.Cut(text, detachedMark)
	if err != nil || !detached {
		return err
	}
	if original == "" { // A server must not start without the managed settings.
		return user.RemoveDurably(path)
	}
	return user.WriteFile(path, []byte(strings.ReplaceAll(original, "\n"+disabledPrefix, "\n")))
}

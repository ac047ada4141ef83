package conf

import (
	"path/filepath"
	"strings"

	"github.com/pghad/pghad/pg/pgctl/internal/host"
)

const detachedMark = "\n# pghad has discarded this data. These settings keep a server on it apart from the cluster.\n"

// Detach makes it safe to start a server by hand on a data directory that was moved or copied from
// a node. The managed settings would otherwise make that server use the node's current data
// directory, port, upstream and WAL archive. A controller that later takes over the directory
// rewrites the file, which undoes the change. Detach is idempotent.
func Detach(user host.User, dir string) error {
	// pg_ctl would use these files to signal or restart the node's server.
	for _, name := range []string{"postmaster.pid", "postmaster.opts"} {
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
	b.WriteString(text + detachedMark)
	for _, setting := range []Setting{
		{"data_directory", dir},
		{"hba_file", filepath.Join(dir, HBAFile)},
		{"ident_file", filepath.Join(dir, IdentFile)},
		{"listen_addresses", ""},
		{"port", "55432"},
		{"unix_socket_directories", "/tmp"},
		{"cluster_name", "discarded"},
		{"primary_conninfo", ""},
		{"primary_slot_name", ""},
		{"synchronous_standby_names", ""},
		{"recovery_min_apply_delay", "0"},
		{"archive_mode", "off"},
		{"max_logical_replication_workers", "0"}, // a subscription would consume changes from its publisher
	} {
		b.WriteString(setting.String())
	}
	return user.WriteFile(path, []byte(b.String()))
}

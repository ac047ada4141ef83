package handover

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/procfs"
)

// This file describes what a conversion leaves behind for a departure.

// OriginalsDir is the subdirectory of the state directory with copies of the files that the agent
// changes in the data directory.
const OriginalsDir = "before-pghad"

// RolePrefix starts the name of a converted cluster's replication role.
const RolePrefix = "pghad_replicator"

// Origin describes a server before its conversion, so that a departure can take it back. Its JSON is
// stored. Values that may be secret appear only as their Digest.
type Origin struct {
	Service setup.Service `json:"service"`
	Major   int           `json:"major"`
	// Files holds the paths of postgresql.conf, pg_hba.conf and pg_ident.conf, by those names.
	Files map[string]string `json:"files"`
	// Links holds the targets of those of the files that were symbolic links in the data directory.
	Links       map[string]string `json:"links,omitempty"`
	CommandLine map[string]string `json:"command_line,omitempty"` // the Digest of each parameter's value
	Variables   []string          `json:"variables,omitempty"`    // the Digest of each NAME='VALUE'
	// Altered lists the parameters that pghad removes from postgresql.auto.conf.
	Altered []string `json:"altered,omitempty"`
	// Merged is true if the conversion has replaced postgresql.conf in the data directory.
	Merged bool `json:"merged,omitempty"`
	// Unread lists the configuration files that get a notice, because the server no longer reads them.
	Unread []string `json:"unread,omitempty"`
}

// FileParameters holds the parameter that names each of the server's configuration files.
var FileParameters = map[string]string{conf.MainFile: "config_file", conf.HBAFile: "hba_file", conf.IdentFile: "ident_file"}

// Owns reports whether pghad may change one of Files. A file that the node's user does not own is managed
// by other means. The server's configuration also names its path, so root must not write it.
func (o *Origin) Owns(name string) bool { return o.Links[name] == "" && setup.IsOwn(o.Files[name]) }

// RestoreLink replaces one of the server's files with the symbolic link that it was, if it was one.
func (o *Origin) RestoreLink(name string) error {
	if o == nil || o.Links[name] == "" {
		return nil
	}
	if err := durable.Remove(o.Files[name]); err != nil {
		return err
	}
	if err := os.Symlink(o.Links[name], o.Files[name]); err != nil {
		return err
	}
	return durable.SyncDir(filepath.Dir(o.Files[name]))
}

// Digest returns a hash of values that contain no pointers. It is too short to confirm a guessed secret.
func Digest(values ...any) string {
	return fmt.Sprintf("%.3x", sha256.Sum256(fmt.Append(nil, values...)))
}

// ordinaryVariable matches the variables that systemd, the shell, PostgreSQL's tools and pghad set.
var ordinaryVariable = regexp.MustCompile(`^(PATH|HOME|USER|LOGNAME|SHELL|SHLVL|_|(OLD)?PWD|LANG\w*|LC_\w+|INVOCATION_ID|JOURNAL_STREAM|NOTIFY_SOCKET|PIDFILE|` +
	`(SYSTEMD|WATCHDOG|MEMORY_PRESSURE|PG|PGHAD)_\w+|\w+_DIRECTORY|PG(DATA|PORT|SYSCONFDIR|LOCALEDIR|APPNAME)|GO[A-Z]+)$`)

// ServerEnvironment returns the environment of a running server, as NAME=VALUE.
func ServerEnvironment(dataDir string) []string {
	pid, _ := process.Running(dataDir) // The callers have checked that.
	text, _ := os.ReadFile(procfs.Path(pid, "environ"))
	return strings.Split(string(text), "\x00")
}

// ServiceVariables returns the variables that an operator has set for a server, as NAME='VALUE'.
func ServiceVariables(dataDir string) (variables []string) {
	for _, entry := range ServerEnvironment(dataDir) {
		name, value, valid := strings.Cut(entry, "=")
		if valid && !ordinaryVariable.MatchString(name) {
			variables = append(variables, name+"='"+strings.ReplaceAll(value, "'", "''")+"'")
		}
	}
	return variables
}

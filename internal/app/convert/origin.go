package convert

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/procfs"
)

// origin describes a server before its conversion, so that a departure can take it back. Its JSON is
// stored. Values that may be secret appear only as their Digest.
type origin struct {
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

// fileParameters holds the parameter that names each of the server's configuration files.
var fileParameters = map[string]string{conf.MainFile: "config_file", conf.HBAFile: "hba_file", conf.IdentFile: "ident_file"}

// planFiles records the server's origin, and reports what happens to its configuration files.
func (p *Plan) planFiles(j *Journal) error {
	expanded, err := conf.ReadExpanded(p.Settings["config_file"])
	if err != nil {
		return err
	}
	o := p.describeOrigin(j)
	o.Merged = expanded.Leaves(p.Settings["data_directory"])
	j.Origin = o

	p.noticed.addf("Change settings and access rules with pghad edit-config or in %s. The server reads config_file, hba_file and ident_file from %s, "+
		"where pghad overwrites %s and %s.", j.place.File, j.DataDir, conf.HBAFile, conf.IdentFile)
	files := []string{o.Files[conf.HBAFile], o.Files[conf.IdentFile]}
	if o.Merged {
		files = append(slices.Clone(expanded.Files), files...)
	}
	files = slices.DeleteFunc(files, p.isRewritten)
	for _, name := range slices.Sorted(maps.Keys(o.Links)) {
		p.other.addf("The symbolic link %s is replaced with a regular file.", o.Files[name])
		files = append(files, resolve(j.DataDir, o.Links[name]))
	}
	p.planNotices(o, files)

	if len(o.Altered) > 0 {
		p.other.addf("pghad manages %s itself, and removes your ALTER SYSTEM settings for those from %s.", listOf(o.Altered), conf.AutoFile)
	}
	if slices.Contains(o.Altered, "port") && j.Service.DebianDir != "" {
		p.noticed.addf("Debian's psql and pg_lsclusters no longer know the port, so use -p %s.", p.Settings["port"])
	}
	if expanded.Value("stats_temp_directory") != "" {
		p.other.addf("stats_temp_directory returns to its default.")
	}
	p.other.addf("An upgrade of PostgreSQL's package no longer restarts the server. Run pghad restart --pending afterward.")
	return nil
}

func (p *Plan) describeOrigin(j *Journal) *origin {
	o := &origin{
		Service:     j.Service,
		Major:       p.major(),
		Files:       map[string]string{},
		Links:       map[string]string{},
		CommandLine: map[string]string{},
		Altered:     p.altered,
	}
	pid, _ := process.Running(j.DataDir) // The caller has checked that.
	arguments := strings.ReplaceAll(strings.Join(procfs.Arguments(pid), " "), "-", "_")
	for name, parameter := range fileParameters {
		path := p.Settings[parameter]
		o.Files[name] = path
		if target, err := os.Readlink(path); err == nil && p.isRewritten(path) {
			o.Links[name] = target
		}
		// pg_settings does not show the source of these parameters.
		if name != conf.MainFile && strings.Contains(arguments, parameter+"=") {
			o.CommandLine[parameter] = Digest(path)
		}
	}
	for name, value := range p.CommandLine {
		o.CommandLine[name] = Digest(value)
	}
	for _, variable := range serviceVariables(j.DataDir) {
		o.Variables = append(o.Variables, Digest(variable))
	}
	return o
}

// isRewritten reports whether a path is that of one of rewrittenFiles.
func (p *Plan) isRewritten(path string) bool {
	return filepath.Dir(path) == p.Settings["data_directory"] && slices.Contains(rewrittenFiles, filepath.Base(path))
}

// planNotices reports the files that the server stops reading, and selects those that get a notice.
func (p *Plan) planNotices(o *origin, files []string) {
	var unmarked []string
	for _, path := range files {
		_, err := os.Stat(path)
		switch {
		case err != nil: // pg_ident.conf is optional.
		case setup.CanMark(path):
			o.Unread = append(o.Unread, path)
		default:
			unmarked = append(unmarked, path)
		}
	}
	if len(o.Unread) > 0 {
		p.noticed.addf("These files are copied once and then no longer read, and get a notice at the top: %s.", listOf(o.Unread))
	}
	if len(unmarked) > 0 {
		p.noticed.addf("These files are copied once and then no longer read, but pghad has no right to add a notice to them: %s.", listOf(unmarked))
	}
}

// owns reports whether pghad may change one of Files. A file that the node's user does not own is managed
// by other means. The server's configuration also names its path, so root must not write it.
func (o *origin) owns(name string) bool { return o.Links[name] == "" && setup.IsOwn(o.Files[name]) }

// restoreLink replaces one of the server's files with the symbolic link that it was, if it was one.
func (o *origin) restoreLink(name string) error {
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

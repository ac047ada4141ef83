package convert

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/app/handover"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/procfs"
)

// planFiles records the server's origin, and reports what happens to its configuration files.
func (p *Plan) planFiles(c *Conversion) error {
	expanded, err := conf.ReadExpanded(p.Settings["config_file"])
	if err != nil {
		return err
	}
	o := p.describeOrigin(c)
	o.Merged = expanded.Leaves(p.Settings["data_directory"])
	c.Origin = o

	p.noticed.Addf("Change settings and access rules with pghad edit-config or in %s. The server reads config_file, hba_file and ident_file from %s, "+
		"where pghad overwrites %s and %s.", c.Place.File, c.DataDir, conf.HBAFile, conf.IdentFile)
	files := []string{o.Files[conf.HBAFile], o.Files[conf.IdentFile]}
	if o.Merged {
		files = append(slices.Clone(expanded.Files), files...)
	}
	files = slices.DeleteFunc(files, p.isRewritten)
	for _, name := range slices.Sorted(maps.Keys(o.Links)) {
		p.other.Addf("The symbolic link %s is replaced with a regular file.", o.Files[name])
		files = append(files, handover.Resolve(c.DataDir, o.Links[name]))
	}
	p.planNotices(o, files)

	if len(o.Altered) > 0 {
		p.other.Addf("pghad manages %s itself, and removes your ALTER SYSTEM settings for those from %s.", handover.ListOf(o.Altered), conf.AutoFile)
	}
	if slices.Contains(o.Altered, "port") && c.Service.DebianDir != "" {
		p.noticed.Addf("Debian's psql and pg_lsclusters no longer know the port, so use -p %s.", p.Settings["port"])
	}
	if expanded.Value("stats_temp_directory") != "" {
		p.other.Addf("stats_temp_directory returns to its default.")
	}
	p.other.Addf("An upgrade of PostgreSQL's package no longer restarts the server. Run pghad restart --pending afterward.")
	return nil
}

func (p *Plan) describeOrigin(c *Conversion) *handover.Origin {
	o := &handover.Origin{
		Service:     c.Service,
		Major:       p.major(),
		Files:       map[string]string{},
		Links:       map[string]string{},
		CommandLine: map[string]string{},
		Altered:     p.altered,
	}
	pid, _ := process.Running(c.DataDir) // The caller has checked that.
	arguments := strings.ReplaceAll(strings.Join(procfs.Arguments(pid), " "), "-", "_")
	for name, parameter := range handover.FileParameters {
		path := p.Settings[parameter]
		o.Files[name] = path
		if target, err := os.Readlink(path); err == nil && p.isRewritten(path) {
			o.Links[name] = target
		}
		// pg_settings does not show the source of these parameters.
		if name != conf.MainFile && strings.Contains(arguments, parameter+"=") {
			o.CommandLine[parameter] = handover.Digest(path)
		}
	}
	for name, value := range p.CommandLine {
		o.CommandLine[name] = handover.Digest(value)
	}
	for _, variable := range handover.ServiceVariables(c.DataDir) {
		o.Variables = append(o.Variables, handover.Digest(variable))
	}
	return o
}

// isRewritten reports whether a path is that of one of rewrittenFiles.
func (p *Plan) isRewritten(path string) bool {
	return filepath.Dir(path) == p.Settings["data_directory"] && slices.Contains(rewrittenFiles, filepath.Base(path))
}

// planNotices reports the files that the server stops reading, and selects those that get a notice.
func (p *Plan) planNotices(o *handover.Origin, files []string) {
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
		p.noticed.Addf("These files are copied once and then no longer read, and get a notice at the top: %s.", handover.ListOf(o.Unread))
	}
	if len(unmarked) > 0 {
		p.noticed.Addf("These files are copied once and then no longer read, but pghad has no right to add a notice to them: %s.", handover.ListOf(unmarked))
	}
}

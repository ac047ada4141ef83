package convert

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/shell"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/pg/pgctl"
)

// Needs returns what the host of a node must provide.
func (p *Plan) Needs(node setup.Node) setup.Needs {
	needs := p.needs
	if p.Cluster.IsWitness(node.Name) {
		needs = setup.Needs{}
	}
	needs.Address, needs.Port, needs.Store = node.Address, p.number("port"), p.Cluster.Store.Type == config.StoreEmbedded
	return needs
}

func (p *Plan) findNeeds(ctx context.Context, j *Journal) error {
	const spareSpace = 1 << 30 // for WAL
	p.Space[j.DataDir] += spareSpace
	p.needs = setup.Needs{
		Major: p.number("server_version_num") / 10000, BinDir: j.place.BinDir, DataDir: j.DataDir, Arch: runtime.GOARCH,
		Memory: p.Buffers, Space: p.Space, Files: map[string]string{}, Programs: map[string]string{},
	}
	n := &p.needs
	found, _ := pgctl.FindBinDirOf(n.Major) // Stat fails too.
	usual, _ := os.Stat(found)
	if running, _ := os.Stat(p.Paths["BINDIR"]); n.BinDir == "" && !os.SameFile(usual, running) {
		n.BinDir = p.Paths["BINDIR"]
	}
	j.BinDir = n.BinDir
	for _, variable := range serviceVariables(j.DataDir) {
		if name, _, _ := strings.Cut(variable, "="); j.Service.Files == nil { // A shell has many unrelated variables.
			n.Variables = append(n.Variables, name)
		}
	}
	locales, libc := p.Locales, j.place.Libc(ctx)
	for _, name := range p.Databases {
		var db database
		if err := query(ctx, j.DataDir, name, databaseQuery, &db); err != nil {
			return err
		}
		for _, extension := range db.Extensions {
			p.needFile(filepath.Join(p.Paths["SHAREDIR"], "extension", extension+".control"), "the extension "+extension)
		}
		p.needLibraries(db.Libraries, "the database "+name)
		locales = append(locales, db.Collations...)
		if slices.ContainsFunc(db.Collations, func(locale string) bool { return strings.Contains(locale, "_") }) {
			n.Libc = libc
		}
	}
	n.Locales = slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(locales))), func(locale string) bool { return locale == "" })
	for slot, plugin := range p.Slots {
		p.needLibraries(splitList(plugin), "the slot "+slot)
	}
	for name, value := range p.Settings {
		p.needSetting(ctx, name, value)
	}
	for _, setting := range p.RoleSettings {
		name, value, _ := strings.Cut(setting, "=")
		p.needSetting(ctx, name, value)
	}
	p.changef("The other database servers get a copy in %s. A data directory without tables is stopped and renamed there.", j.DataDir)
	return nil
}

var (
	absolutePath = regexp.MustCompile(`(?:^|[\s='",:>])(/[^\s'",:;&|%$]*)`)
	// ownPath matches the parameters whose paths each node chooses for itself.
	ownPath     = regexp.MustCompile(`^(data_directory|(config|hba|ident|external_pid)_file|stats_temp_directory|primary_conninfo)$`)
	backupTools = map[string][]string{"pgbackrest": {"/etc/pgbackrest.conf", "/etc/pgbackrest/pgbackrest.conf"}}
)

// needSetting requires the libraries, programs and files that a setting names.
func (p *Plan) needSetting(ctx context.Context, name, value string) {
	switch {
	case ownPath.MatchString(name) || conf.IsHostTLSSetting(name) || name == "ssl_passphrase_command":
		return
	case strings.HasSuffix(name, "_libraries"):
		p.needLibraries(splitList(value), name)
	case strings.HasSuffix(name, "_command"):
		for _, program := range shell.Programs(value) {
			if shell.Installed(ctx, program) {
				p.needs.Programs[program] = name
			}
			for _, file := range backupTools[filepath.Base(program)] {
				p.needFile(file, name)
			}
		}
	}
	for _, match := range absolutePath.FindAllStringSubmatch(value, -1) {
		p.needFile(match[1], name)
	}
}

func (p *Plan) needLibraries(names []string, purpose string) {
	for _, name := range names {
		name = strings.TrimPrefix(name, "$libdir/")
		if !filepath.IsAbs(name) {
			name = filepath.Join(p.Paths["PKGLIBDIR"], name)
		}
		p.needFile(strings.TrimSuffix(name, ".so")+".so", purpose)
	}
}

// needFile requires a file of the other hosts if this host has it, unless a clone copies it.
func (p *Plan) needFile(path, purpose string) {
	if _, err := os.Stat(path); err != nil || strings.HasPrefix(path+"/", p.needs.DataDir+"/") {
		return
	}
	if strings.HasPrefix(path, p.Paths["PKGLIBDIR"]) || strings.HasPrefix(path, p.Paths["SHAREDIR"]) {
		path, _ = filepath.Rel(p.Paths["BINDIR"], path) // Both paths are absolute.
	}
	p.needs.Files[path] = purpose
}

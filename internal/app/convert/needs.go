package convert

import (
	"context"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/handover"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/shell"
	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/postgres/conf"
)

// Needs returns what the host of a node must provide.
func (p *Plan) Needs(node setup.Node) setup.Needs {
	needs := p.needs
	if p.Cluster.IsWitness(node.Name) {
		needs = setup.Needs{}
	}
	needs.Address = node.Address
	needs.Port = p.number("port")
	needs.Store = p.Cluster.Store.Type == config.StoreEmbedded
	return needs
}

// NeedsToJoin is like Needs, for a bundle. The other nodes may be down or starting when it is used.
func (p *Plan) NeedsToJoin(node setup.Node) setup.Needs {
	needs := p.Needs(node)
	needs.Peers = map[string]bool{}
	for _, endpoint := range p.Needs(p.Self).Endpoints() {
		needs.Peers[endpoint] = false
	}
	return needs
}

// NeedsToCheck is like Needs, for a check during setup.WhileCalling.
func (p *Plan) NeedsToCheck(node setup.Node) setup.Needs {
	needs := p.Needs(node)
	needs.Caller = p.Self.Address
	needs.Peers = map[string]bool{}
	for _, peer := range p.Cluster.Nodes {
		if peer == node {
			continue
		}
		for _, endpoint := range p.Needs(peer).Endpoints() {
			needs.Peers[endpoint] = peer == p.Self
		}
	}
	return needs
}

// findNeeds determines what another host needs to take the server's place. A replica that lacks a
// library or a locale may run well until its promotion, so pghad join checks these in advance.
func (p *Plan) findNeeds(ctx context.Context, c *Conversion) error {
	const spareSpace = 1 << 30 // for WAL
	p.Space[c.DataDir] += spareSpace
	c.BinDir = p.chooseBinDir(c.Place.BinDir)
	p.needs = setup.Needs{
		Major:      p.major(),
		BinDir:     c.BinDir,
		DataDir:    c.DataDir,
		Arch:       runtime.GOARCH,
		Memory:     p.Buffers,
		Space:      p.Space,
		Files:      map[string]string{},
		Programs:   map[string]string{},
		Parameters: p.startParameters(),
		Writable:   p.writableDirs(),
	}
	// A server that was started by hand has the many unrelated variables of a shell.
	if !c.startedByHand() {
		for _, variable := range handover.ServiceVariables(c.DataDir) {
			name, _, _ := strings.Cut(variable, "=")
			p.needs.Variables = append(p.needs.Variables, name)
		}
	}
	if err := p.needDatabases(ctx, c); err != nil {
		return err
	}
	for slot, plugin := range p.Slots {
		p.needLibraries(handover.SplitList(plugin), "the slot "+slot)
	}
	for name, value := range p.Settings {
		p.needSetting(ctx, name, value)
	}
	for _, setting := range p.RoleSettings {
		name, value, _ := strings.Cut(setting, "=")
		p.needSetting(ctx, name, value)
	}
	p.other.Addf("The other database servers get a copy in %s. A data directory without tables is stopped and renamed there.", c.DataDir)
	p.notePersonalFiles(c.Place.Owner.Home)
	return p.checkClone(c.DataDir)
}

// startParameters returns the parameters for the rehearsal. Free text may be secret, and Needs appear on
// command lines, so it includes only the text that a start depends on.
func (p *Plan) startParameters() map[string]string {
	neededText := []string{"shared_preload_libraries", "dynamic_library_path", "timezone", "log_timezone", "timezone_abbreviations"}
	parameters := map[string]string{}
	for name, value := range p.written {
		_, known := p.Settings[name]
		isText := !known || slices.Contains(p.Strings, name)
		if isText && !slices.Contains(neededText, name) {
			continue
		}
		accepted := conf.CheckParameters(map[string]string{name: value}) == nil
		if accepted && !conf.IsHostTLSSetting(name) {
			parameters[name] = value
		}
	}
	return parameters
}

// writableDirs returns the directories that the server writes to.
func (p *Plan) writableDirs() []string {
	dirs := slices.Sorted(maps.Keys(p.Space))
	dirs = append(dirs, handover.SplitList(p.Settings["unix_socket_directories"])...)
	if p.Settings["logging_collector"] == "on" {
		dirs = append(dirs, p.Settings["log_directory"])
	}
	return slices.DeleteFunc(dirs, func(dir string) bool { return !filepath.IsAbs(dir) })
}

// notePersonalFiles names the files with which the server's own connections may log in.
func (p *Plan) notePersonalFiles(home string) {
	for _, name := range []string{".pgpass", ".pg_service.conf", ".postgresql"} {
		path := filepath.Join(home, name)
		if _, err := os.Stat(path); err == nil {
			p.lacking.Addf("%s is not copied. Copy it to the other hosts if pg_cron, subscriptions, foreign servers or scripts use it.", path)
		}
	}
}

// chooseBinDir returns the value of postgres.bin_dir. It is empty if the agent would find the running
// server's binaries by itself.
func (p *Plan) chooseBinDir(requested string) string {
	if requested != "" {
		return requested
	}
	found, _ := bindir.Find(p.major()) // Stat fails too.
	usual, _ := os.Stat(found)         // SameFile is false for a missing file.
	running, _ := os.Stat(p.Paths["BINDIR"])
	if os.SameFile(usual, running) {
		return ""
	}
	return p.Paths["BINDIR"]
}

// needDatabases requires the extensions, libraries and locales that the databases use.
func (p *Plan) needDatabases(ctx context.Context, c *Conversion) error {
	locales := slices.Clone(p.Locales)
	libc := c.Place.Libc(ctx)
	var withUnlogged []string
	for _, name := range p.Databases {
		var db database
		if err := c.login(name).Query(ctx, databaseQuery, &db); err != nil {
			return err
		}
		for _, extension := range db.Extensions {
			control := filepath.Join(p.Paths["SHAREDIR"], "extension", extension+".control")
			p.needFile(control, "the extension "+extension)
		}
		p.needLibraries(db.Libraries, "the database "+name)
		p.needDictionaries(db.Dictionaries, "a text search dictionary in the database "+name)
		if db.Unlogged {
			withUnlogged = append(withUnlogged, name)
		}
		locales = append(locales, db.Collations...)
		// Another version of the C library may sort differently, which corrupts the indexes.
		if slices.ContainsFunc(db.Collations, sortsByLanguage) {
			p.needs.Libc = libc
		}
		if slices.ContainsFunc(db.Collations, sortsByCodePoint) {
			p.needs.CodePointLibc = libc
		}
		if db.ICU {
			p.needs.ICU = setup.ICUOf(p.Paths["BINDIR"])
		}
	}
	if len(withUnlogged) > 0 {
		p.lacking.Addf("The unlogged tables in %s are not replicated. They are empty after a failover or a switchover.", strings.Join(withUnlogged, ", "))
	}
	locales = slices.DeleteFunc(locales, func(locale string) bool { return locale == "" })
	slices.Sort(locales)
	p.needs.Locales = slices.Compact(locales)
	return nil
}

// sortsByLanguage reports whether a locale is one like en_US.UTF-8, as opposed to C or C.UTF-8.
func sortsByLanguage(locale string) bool { return strings.Contains(locale, "_") }

// sortsByCodePoint reports whether a locale is one like C.UTF-8. PostgreSQL itself implements only C.
func sortsByCodePoint(locale string) bool { return strings.HasPrefix(locale, "C.") }

// dictionaryFile finds a value in the options of a dictionary, such as synonyms = 'shop'.
var dictionaryFile = regexp.MustCompile(`= E?'([a-z0-9_]+)'`)

// needDictionaries requires the files that text search dictionaries name. Their suffixes depend on
// the template, so it takes all files with such a name.
func (p *Plan) needDictionaries(options []string, purpose string) {
	dir := filepath.Join(p.Paths["SHAREDIR"], "tsearch_data")
	for _, match := range dictionaryFile.FindAllStringSubmatch(strings.Join(options, ", "), -1) {
		files, _ := fs.Glob(os.DirFS(dir), match[1]+".*") // The pattern is valid.
		for _, file := range files {
			p.needFile(filepath.Join(dir, file), purpose)
		}
	}
}

var (
	// absolutePath finds the paths in a value, up to the first placeholder or variable.
	absolutePath = regexp.MustCompile(`(?:^|[\s='",:>])(/[^\s'",:;&|%$]*)`)
	// ownPath matches the parameters whose paths each node chooses for itself.
	ownPath = regexp.MustCompile(`^(data_directory|(config|hba|ident|external_pid)_file|stats_temp_directory|primary_conninfo)$`)
	// backupTools lists the configuration files that a program reads by default.
	backupTools = map[string][]string{"pgbackrest": {"/etc/pgbackrest.conf", "/etc/pgbackrest/pgbackrest.conf"}}
)

// needSetting requires the libraries, programs and files that a setting names.
func (p *Plan) needSetting(ctx context.Context, name, value string) {
	switch {
	case ownPath.MatchString(name) || conf.IsHostTLSSetting(name) || name == "ssl_passphrase_command":
		return
	case strings.HasSuffix(name, "_libraries"):
		p.needLibraries(handover.SplitList(value), name)
	case strings.HasSuffix(name, "_command"):
		for _, program := range shell.Programs(value) {
			if shell.Installed(ctx, program) || p.inServerPath(program) { // Otherwise, this host does without it too.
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

// inServerPath reports whether the server finds a program, whose PATH may differ from that of sudo.
func (p *Plan) inServerPath(program string) bool {
	for _, variable := range handover.ServerEnvironment(p.needs.DataDir) {
		if dirs, isPath := strings.CutPrefix(variable, "PATH="); isPath {
			return slices.ContainsFunc(filepath.SplitList(dirs), func(dir string) bool {
				_, err := os.Stat(filepath.Join(dir, program))
				return err == nil
			})
		}
	}
	return false
}

// needLibraries requires libraries by the names that PostgreSQL accepts, in which the directory and
// the suffix are optional.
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
	if _, err := os.Stat(path); err != nil {
		return
	}
	if strings.HasPrefix(path+"/", p.needs.DataDir+"/") {
		return
	}
	// PostgreSQL finds its own files relative to its binaries, which may be elsewhere on another host.
	if strings.HasPrefix(path, p.Paths["PKGLIBDIR"]) || strings.HasPrefix(path, p.Paths["SHAREDIR"]) {
		path, _ = filepath.Rel(p.Paths["BINDIR"], path) // Both paths are absolute.
	}
	p.needs.Files[path] = purpose
}

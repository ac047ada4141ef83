package setup

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/postgres/conf"
)

// This file asks systemd which units start PostgreSQL.

// properties holds what systemctl show prints for a unit. A property such as ExecStart has a value
// for each line.
type properties map[string][]string

func (u properties) text(name string) string { return strings.Join(u[name], " ") }

func (u properties) list(name string) []string { return strings.Fields(u.text(name)) }

// query runs systemctl, and returns its output.
func (p Place) query(ctx context.Context, args ...string) (string, error) {
	var output strings.Builder
	if err := p.Run(ctx, false, &output, "systemctl", args...); err != nil {
		return "", fmt.Errorf("systemctl %s: %w", args[0], err)
	}
	return output.String(), nil
}

// show returns the comma-separated properties of each unit.
func (p Place) show(ctx context.Context, names string, units ...string) (all []properties, _ error) {
	if len(units) == 0 { // systemctl would describe the manager.
		return nil, nil
	}
	output, err := p.query(ctx, append([]string{"show", "--property=Id," + names, "--"}, units...)...)
	if err != nil {
		return nil, err
	}
	for block := range strings.SplitSeq(output, "\n\n") {
		unit := properties{}
		for line := range strings.SplitSeq(block, "\n") {
			name, value, _ := strings.Cut(line, "=")
			unit[name] = append(unit[name], value)
		}
		all = append(all, unit)
	}
	return all, nil
}

// serviceNames returns the services that are installed or loaded. Only the second list has the
// instances of templates.
func (p Place) serviceNames(ctx context.Context) (names []string, _ error) {
	for _, list := range []string{"list-unit-files", "list-units"} {
		output, err := p.query(ctx, list, "--type=service", "--all", "--full", "--plain", "--no-legend")
		if err != nil {
			return nil, err
		}
		for line := range strings.Lines(output) {
			name, _, _ := strings.Cut(strings.TrimSpace(line), " ")
			if strings.HasSuffix(name, ".service") && !strings.HasSuffix(name, "@.service") {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// serverUnit is a unit that starts PostgreSQL.
type serverUnit struct {
	name       string
	enabled    bool
	automatic  bool // another unit or a timer starts it
	viaScript  bool // it runs a script, which may also do other work
	configFile string
	dataDir    string // "" if it is unknown
	port       string // from the environment, or ""
}

// serverUnits returns the units that start PostgreSQL, apart from those that use Debian's tools and
// the stand-ins.
func (p Place) serverUnits(ctx context.Context) (found []serverUnit, _ error) {
	names, err := p.serviceNames(ctx)
	if err != nil {
		return nil, err
	}
	all, err := p.show(ctx, "ExecStartPre,ExecStart,WorkingDirectory,Environment,EnvironmentFiles,UnitFileState,WantedBy,RequiredBy,TriggeredBy", names...)
	if err != nil {
		return nil, err
	}
	for _, unit := range all {
		found = append(found, serversOf(unit)...)
	}
	return found, nil
}

var (
	// execCommand finds the command line in a value of ExecStart.
	execCommand = regexp.MustCompile(`argv\[\]=(.*?) ; `)
	// startCommand matches a line that starts a server. The word postgres alone is usually the name of
	// the user, so it counts only as the first word, or together with the option for the data.
	startCommand = regexp.MustCompile(`^\s*(exec\s+)?(\S*/)?(postgres|postmaster)(\s|$)` +
		`|\b(postgres|postmaster)\s+(-D|--config[-_]file)` +
		`|\bpg_ctl\s+(.*\s)?(re)?start\b`)
	dataOption     = regexp.MustCompile(`\s(?:-D\s*|--pgdata[= ])([^\s-].*)`)
	configOption   = regexp.MustCompile(`config[-_]file=(\S.*)`)
	assignment     = regexp.MustCompile(`(?m)^\s*(?:export\s+)?(\w+)=(.*)$`)
	usesLoginShell = regexp.MustCompile(`\b(su|runuser|sudo)\s(.*\s)?(-|-l|-i\w*|--login)\s`)
	// variable matches an entry of the property Environment, which is quoted if it has spaces.
	variable = regexp.MustCompile(`"(\w+)=([^"]*)"|(\w+)=(\S*)`)
)

// serversOf returns an entry for each command of a unit that starts a server.
func serversOf(unit properties) (found []serverUnit) {
	variables := environmentOf(unit)
	inspect := func(line string, viaScript bool) {
		variables := variables
		if usesLoginShell.MatchString(line) {
			variables = withProfile(variables)
		}
		line = unquoted(os.Expand(line, func(name string) string { return variables[name] }))
		if !startCommand.MatchString(line) {
			return
		}
		workDir := cmp.Or(strings.TrimLeft(unit.text("WorkingDirectory"), "!-"), "/")
		if viaScript || usesLoginShell.MatchString(line) {
			workDir = "" // A shell may change its directory.
		}
		dir := resolveIn(workDir, cmp.Or(pathAfter(dataOption, line), variables["PGDATA"]))
		file := resolveIn(workDir, pathAfter(configOption, line))
		if file == "" && dir != "" {
			file = filepath.Join(dir, conf.MainFile)
		}
		named, _ := osuser.Access(file, conf.DataDirOf) // Such a server cannot start either.
		found = append(found, serverUnit{
			name:       unit.text("Id"),
			enabled:    unit.text("UnitFileState") == "enabled",
			automatic:  unit.text("WantedBy")+unit.text("RequiredBy")+unit.text("TriggeredBy") != "",
			viaScript:  viaScript,
			configFile: file,
			dataDir:    cmp.Or(named, dir),
			port:       variables["PGPORT"],
		})
	}
	for _, match := range execCommand.FindAllStringSubmatch(unit.text("ExecStartPre")+unit.text("ExecStart"), -1) {
		inspect(match[1], false)
		for word := range strings.FieldsSeq(match[1]) {
			script := scriptAt(word)
			assign(variables, script)
			for line := range strings.Lines(script) {
				code, _, _ := strings.Cut(line, "#")
				inspect(strings.TrimSpace(code), true)
			}
		}
	}
	return found
}

// resolveIn makes a path absolute. It returns "" if that needs a directory that is unknown.
func resolveIn(dir, path string) string {
	switch {
	case filepath.IsAbs(path):
		return path
	case path == "" || !filepath.IsAbs(dir):
		return ""
	default:
		return filepath.Join(dir, path)
	}
}

// withProfile returns the variables with those that a login shell of the user postgres adds.
func withProfile(variables map[string]string) map[string]string {
	variables = maps.Clone(variables)
	account, err := osuser.Lookup(osuser.Postgres)
	if err != nil {
		return variables
	}
	for _, name := range []string{".profile", ".bashrc", ".bash_profile", ".pgsql_profile"} {
		text, _ := readFile(filepath.Join(account.Home, name)) // Each file is optional.
		assign(variables, text)
	}
	return variables
}

func unquoted(text string) string { return strings.NewReplacer(`"`, "", "'", "").Replace(text) }

// environmentOf returns a unit's variables. As in systemd, the files take precedence.
func environmentOf(unit properties) map[string]string {
	variables := map[string]string{}
	for _, match := range variable.FindAllStringSubmatch(unit.text("Environment"), -1) {
		variables[match[1]+match[3]] = match[2] + match[4]
	}
	for _, entry := range unit["EnvironmentFiles"] {
		path, _, _ := strings.Cut(entry, " (ignore_errors")
		text, _ := readFile(path) // The file may be optional.
		assign(variables, text)
	}
	return variables
}

// assign applies the assignments in a script or an environment file.
func assign(variables map[string]string, text string) {
	for _, match := range assignment.FindAllStringSubmatch(text, -1) {
		value := os.Expand(match[2], func(name string) string { return variables[name] })
		// The value is empty if it needs more than this simple expansion.
		variables[match[1]] = cmp.Or(strings.TrimSpace(unquoted(value)), variables[match[1]])
	}
}

// scriptAt returns the content of a script, or "" if the word names something else.
func scriptAt(word string) string {
	info, err := osuser.Access(word, os.Stat)
	if !filepath.IsAbs(word) || err != nil {
		return ""
	}
	if !info.Mode().IsRegular() || info.Size() > maxFile {
		return ""
	}
	text, _ := readFile(word) // The unit could not run it either.
	if !strings.HasPrefix(text, "#!") && filepath.Ext(word) != ".sh" {
		return ""
	}
	return text
}

// pathAfter returns the path that follows an option. systemctl shows arguments without their quotes,
// so a path with spaces is recognized by its existence.
func pathAfter(option *regexp.Regexp, line string) string {
	match := option.FindStringSubmatch(line)
	if match == nil {
		return ""
	}
	words := strings.Split(match[1], " ")
	for count := len(words); count > 1; count-- {
		path := strings.Join(words[:count], " ")
		if _, err := osuser.Access(path, os.Stat); err == nil {
			return path
		}
	}
	return words[0]
}

// samePath reports whether two paths name the same directory, which need not exist.
func samePath(a, b string) bool {
	infoA, _ := os.Stat(a) // SameFile is false for a missing file.
	infoB, _ := os.Stat(b)
	return a != "" && filepath.Clean(a) == filepath.Clean(b) || os.SameFile(infoA, infoB)
}

// ServicesFor returns the services that would start a data directory. It fails for a unit that does
// so from a script with an unknown purpose, unless that is the given unit of the running server.
func (p Place) ServicesFor(ctx context.Context, dataDir, running string) ([]Service, error) {
	services, _ := DebianServices(dataDir, "")
	units, err := p.serverUnits(ctx)
	if err != nil {
		return nil, err
	}
	for _, unit := range units {
		known := slices.ContainsFunc(services, func(s Service) bool { return s.Unit == unit.name })
		if known || !samePath(unit.dataDir, dataDir) {
			continue
		}
		onlyForServer := !unit.viaScript || unit.name == running || strings.Contains(unit.name, "postgres")
		switch {
		case onlyForServer:
			services = append(services, Service{Unit: unit.name})
		case unit.automatic: // A stand-in would also suppress the script's other work.
			return nil, fmt.Errorf("%s runs a script that starts PostgreSQL in %s, which could become a second primary; "+
				"remove that command from the script, or disable the unit", unit.name, dataDir)
		}
	}
	return services, nil
}

// UnclearUnits returns the units that start PostgreSQL by themselves, in a data directory that could not
// be determined. The operator must check them.
func (p Place) UnclearUnits(ctx context.Context) (names []string, _ error) {
	units, err := p.serverUnits(ctx)
	for _, unit := range units {
		if unit.automatic && unit.dataDir == "" {
			names = append(names, unit.name)
		}
	}
	return slices.Compact(names), err
}

// UnclearUnitWarning takes a result of UnclearUnits and the node's data directory.
const UnclearUnitWarning = "%s starts PostgreSQL in a directory that pghad could not determine; if that is %s, disable the unit, because it could start a second primary"

// unitsOnPort returns the enabled units, other than Debian's, whose servers would take a port.
func (p Place) unitsOnPort(ctx context.Context, port string) (names []string, _ error) {
	units, err := p.serverUnits(ctx)
	for _, unit := range units {
		isPlainServer := !unit.viaScript && unit.configFile != ""
		if unit.enabled && isPlainServer && portIn(unit.configFile, unit.port) == port {
			names = append(names, unit.name)
		}
	}
	return slices.Compact(names), err
}

// Dependents returns the running units that systemd would stop together with a unit.
func (p Place) Dependents(ctx context.Context, unit string) (running []string, _ error) {
	shown, err := p.show(ctx, "RequiredBy,BoundBy,ConsistsOf", unit)
	if err != nil {
		return nil, err
	}
	names := slices.Concat(shown[0].list("RequiredBy"), shown[0].list("BoundBy"), shown[0].list("ConsistsOf"))
	slices.Sort(names)
	dependents, err := p.show(ctx, "ActiveState", slices.Compact(names)...)
	for _, dependent := range dependents {
		if dependent.text("ActiveState") == "active" {
			running = append(running, dependent.text("Id"))
		}
	}
	return running, err
}

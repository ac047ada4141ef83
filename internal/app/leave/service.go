package leave

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/app/handover"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/postgres/conf"
)

// This file chooses the service that runs the server after a departure.

// chooseService returns the server's earlier service if it can return there. Otherwise it returns the
// distribution's service for the binaries, or else a new one.
func (p *planner) chooseService(ctx context.Context, cluster string) setup.Service {
	if p.Origin != nil {
		obstacle := p.checkOrigin(ctx)
		if obstacle == nil {
			p.home = true
			return p.Origin.Service
		}
		p.noticed.Addf("The server cannot return to %s, because %s. Of that unit's directives, only the limits and mounts apply.", p.Origin.Service.Unit, obstacle)
	}
	// Debian's unit starts as root, so it would give the directory and the groups to the wrong user.
	limits := p.Place.InheritedLimits()
	needsOwnUser := limits["RuntimeDirectory"] != "" || limits["SupplementaryGroups"] != ""
	version := strconv.Itoa(p.major)
	binary, _ := os.Stat(p.binDir + "/postgres") // SameFile is false for a missing file.
	installedIn := func(dir string) bool {
		found, _ := os.Stat(dir + "/postgres")
		return os.SameFile(found, binary)
	}
	isDebians := p.unitExists(ctx, "postgresql@.service") && installedIn("/usr/lib/postgresql/"+version+"/bin")
	if isDebians && !needsOwnUser {
		return p.debianService(cluster, version)
	}

	redHatUnits := map[string]string{ // the directory of the binaries that each unit runs
		"postgresql-" + version + ".service": "/usr/pgsql-" + version + "/bin",
		"postgresql.service":                 "/usr/bin",
	}
	for unit, dir := range redHatUnits {
		if !installedIn(dir) || !p.unitExists(ctx, unit) || p.isOriginWithOptions(unit) {
			continue
		}
		// Any other active unit belongs to another server.
		if slices.Contains(p.Place.StandIns(), unit) || p.Place.Property(ctx, unit, "ActiveState") == "inactive" {
			service := setup.Service{Unit: unit}
			service.AddDropIn("zz-data.conf", fmt.Sprintf("[Service]\nEnvironment=%q\n", "PGDATA="+p.DataDir))
			return service
		}
	}
	return setup.NewService(cluster, p.binDir+"/postgres", "-D", p.DataDir)
}

func (p *planner) unitExists(ctx context.Context, unit string) bool {
	return p.Place.Systemctl(ctx, "cat", unit) == nil
}

// isOriginWithOptions reports whether a unit is the earlier one, and would override the new files.
func (p *planner) isOriginWithOptions(unit string) bool {
	o := p.Origin
	if o == nil || o.Service.Unit != unit {
		return false
	}
	return len(o.CommandLine) > 0 || filepath.Dir(o.Files[conf.MainFile]) != p.DataDir
}

// checkOrigin returns the reason why the server's earlier service cannot run it again, or nil.
func (p *planner) checkOrigin(ctx context.Context) error {
	o := p.Origin
	if o.Major != p.major {
		return fmt.Errorf("it runs PostgreSQL %d", o.Major)
	}
	if o.Service.Files == nil && !p.unitExists(ctx, o.Service.Unit) {
		return errors.New("it no longer exists")
	}
	if _, err := os.Stat(p.originalPath(conf.MainFile)); err != nil {
		return fmt.Errorf("its configuration file is unavailable: %w", err)
	}
	overridden, err := p.overriddenSettings()
	if err != nil {
		return err
	}
	for _, name := range overridden {
		if slices.Contains(irreversible, name) {
			return fmt.Errorf("its command line would override %s", name)
		}
	}
	// The current access rules may have to go into other files.
	for name, parameter := range handover.FileParameters {
		if o.CommandLine[parameter] != "" && !o.Owns(name) {
			return fmt.Errorf("its command line names %s, which pghad cannot change", o.Files[name])
		}
	}
	return nil
}

// overriddenSettings returns the wanted settings that have other values on the earlier command line.
func (p *planner) overriddenSettings() (names []string, _ error) {
	wanted, err := p.wantedSettings()
	for name, digest := range p.Origin.CommandLine {
		if value, set := wanted[name]; set && handover.Digest(value) != digest {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names, err
}

// debianService returns the service that Debian has for the data directory and version, or else one
// with an unused name.
func (p *planner) debianService(cluster, version string) setup.Service {
	own, _ := setup.DebianServices(p.DataDir, "")
	for _, s := range own {
		if filepath.Base(filepath.Dir(s.DebianDir)) == version {
			return s
		}
	}
	name := strings.ReplaceAll(cluster, "-", "_") // systemd reads a hyphen as a slash
	for {
		if _, err := os.Stat(filepath.Join(setup.DebianConfigDir, version, name)); err != nil {
			return setup.DebianService(version + "/" + name)
		}
		name += "_"
	}
}

// planService completes the chosen service, so that it starts at boot, with the server's limits and
// before the units that depend on the server.
func (p *planner) planService(ctx context.Context) error {
	s := &p.Service
	s.Mode = "auto"
	startedByDebian := s.DebianDir != "" && p.Place.Property(ctx, "postgresql.service", "UnitFileState") == "enabled"
	s.Enabled = !startedByDebian
	p.noticed = slices.Insert(p.noticed, 0, fmt.Sprintf("PostgreSQL restarts once, which ends all sessions. It then runs under %s, also at boot. "+
		"%s is stopped and disabled, and its ports (by default 8008, 2379 and 2380) close.", s.Unit, handover.AgentUnit))
	p.changed.Addf("The guard and its socket in %s/guard go away, and pghad no longer makes a boot wait for network-online.target.", p.StateDir)

	if limits := p.Place.InheritedLimits(); len(limits) > 0 && !p.home {
		content, err := limits.DropIn()
		if err != nil {
			return err
		}
		s.AddDropIn(setup.LimitsFile, content)
	}

	if p.home {
		overridden, err := p.overriddenSettings()
		if err != nil {
			return err
		}
		if len(overridden) > 0 {
			p.noticed.Addf("The command line in %s overrides your changes of %s. Edit that unit to keep them.", s.Unit, handover.ListOf(overridden))
		}
	}

	s.Dependents = nil
	for _, unit := range p.Place.StandIns() {
		dependents, err := p.Place.Dependents(ctx, unit)
		if err != nil {
			return err
		}
		s.Dependents = append(s.Dependents, dependents...)
		if unit != s.Unit {
			s.AddDropIn("00-before-"+unit+".conf", fmt.Sprintf("[Unit]\nWants=%s\nBefore=%[1]s\n", unit))
			p.remaining.Addf("%s keeps pghad's drop-in and starts no server, so that units can still depend on it.", unit)
		}
	}
	stopped, err := p.Place.Dependents(ctx, handover.AgentUnit)
	if len(stopped) > 0 {
		p.noticed.Addf("These units stop, because they depend on %s: %s.", handover.AgentUnit, strings.Join(stopped, ", "))
	}
	p.planLog()
	return err
}

// planLog names the log of the plain server.
func (p *planner) planLog() {
	if p.Service.DebianDir != "" {
		p.changed.Addf("The server logs to /var/log/postgresql/postgresql-%s.log, unless its settings name another place.", instanceOf(p.Service))
	} else {
		p.changed.Addf("The server logs to the journal of %s, unless that unit or its settings name another place.", p.Service.Unit)
	}
}

// instanceOf returns the VERSION-NAME of one of Debian's services.
func instanceOf(s setup.Service) string {
	return strings.TrimSuffix(strings.TrimPrefix(s.Unit, "postgresql@"), ".service")
}

package convert

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/postgres/conf"
)

// This file chooses the service that runs the server after a departure.

// chooseService returns the server's earlier service if it can return there. Otherwise it returns the
// distribution's service for the binaries, or else a new one.
func (d *departure) chooseService(ctx context.Context, cluster string) setup.Service {
	if d.Origin != nil {
		obstacle := d.checkOrigin(ctx)
		if obstacle == nil {
			d.home = true
			return d.Origin.Service
		}
		d.noticed.addf("The server cannot return to %s, because %s. Of that unit's directives, only the limits and mounts apply.", d.Origin.Service.Unit, obstacle)
	}
	// Debian's unit starts as root, so it would give the directory and the groups to the wrong user.
	limits := d.place.InheritedLimits()
	needsOwnUser := limits["RuntimeDirectory"] != "" || limits["SupplementaryGroups"] != ""
	version := strconv.Itoa(d.major)
	binary, _ := os.Stat(d.binDir + "/postgres") // SameFile is false for a missing file.
	installedIn := func(dir string) bool {
		found, _ := os.Stat(dir + "/postgres")
		return os.SameFile(found, binary)
	}
	isDebians := d.unitExists(ctx, "postgresql@.service") && installedIn("/usr/lib/postgresql/"+version+"/bin")
	if isDebians && !needsOwnUser {
		return d.debianService(cluster, version)
	}

	redHatUnits := map[string]string{ // the directory of the binaries that each unit runs
		"postgresql-" + version + ".service": "/usr/pgsql-" + version + "/bin",
		"postgresql.service":                 "/usr/bin",
	}
	for unit, dir := range redHatUnits {
		if !installedIn(dir) || !d.unitExists(ctx, unit) || d.isOriginWithOptions(unit) {
			continue
		}
		// Any other active unit belongs to another server.
		if slices.Contains(d.place.StandIns(), unit) || d.place.Property(ctx, unit, "ActiveState") == "inactive" {
			service := setup.Service{Unit: unit}
			service.AddDropIn("zz-data.conf", fmt.Sprintf("[Service]\nEnvironment=%q\n", "PGDATA="+d.DataDir))
			return service
		}
	}
	return setup.NewService(cluster, d.binDir+"/postgres", "-D", d.DataDir)
}

func (d *departure) unitExists(ctx context.Context, unit string) bool {
	return d.place.Systemctl(ctx, "cat", unit) == nil
}

// isOriginWithOptions reports whether a unit is the earlier one, and would override the new files.
func (d *departure) isOriginWithOptions(unit string) bool {
	o := d.Origin
	if o == nil || o.Service.Unit != unit {
		return false
	}
	return len(o.CommandLine) > 0 || filepath.Dir(o.Files[conf.MainFile]) != d.DataDir
}

// checkOrigin returns the reason why the server's earlier service cannot run it again, or nil.
func (d *departure) checkOrigin(ctx context.Context) error {
	o := d.Origin
	if o.Major != d.major {
		return fmt.Errorf("it runs PostgreSQL %d", o.Major)
	}
	if o.Service.Files == nil && !d.unitExists(ctx, o.Service.Unit) {
		return errors.New("it no longer exists")
	}
	if _, err := os.Stat(d.originalPath(conf.MainFile)); err != nil {
		return fmt.Errorf("its configuration file is unavailable: %w", err)
	}
	overridden, err := d.overriddenSettings()
	if err != nil {
		return err
	}
	for _, name := range overridden {
		if slices.Contains(irreversible, name) {
			return fmt.Errorf("its command line would override %s", name)
		}
	}
	// The current access rules may have to go into other files.
	for name, parameter := range fileParameters {
		if o.CommandLine[parameter] != "" && !o.owns(name) {
			return fmt.Errorf("its command line names %s, which pghad cannot change", o.Files[name])
		}
	}
	return nil
}

// overriddenSettings returns the wanted settings that have other values on the earlier command line.
func (d *departure) overriddenSettings() (names []string, _ error) {
	wanted, err := d.wantedSettings()
	for name, digest := range d.Origin.CommandLine {
		if value, set := wanted[name]; set && Digest(value) != digest {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names, err
}

// debianService returns the service that Debian has for the data directory and version, or else one
// with an unused name.
func (d *departure) debianService(cluster, version string) setup.Service {
	own, _ := setup.DebianServices(d.DataDir, "")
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
func (d *departure) planService(ctx context.Context) error {
	s := &d.Service
	s.Mode = "auto"
	startedByDebian := s.DebianDir != "" && d.place.Property(ctx, "postgresql.service", "UnitFileState") == "enabled"
	s.Enabled = !startedByDebian
	d.noticed = slices.Insert(d.noticed, 0, fmt.Sprintf("PostgreSQL restarts once, which ends all sessions. It then runs under %s, also at boot. "+
		"%s is stopped and disabled, and its ports (by default 8008, 2379 and 2380) close.", s.Unit, agentUnit))
	d.changed.addf("The guard and its socket in %s/guard go away, and pghad no longer makes a boot wait for network-online.target.", d.StateDir)

	if limits := d.place.InheritedLimits(); len(limits) > 0 && !d.home {
		content, err := limits.DropIn()
		if err != nil {
			return err
		}
		s.AddDropIn(setup.LimitsFile, content)
	}

	if d.home {
		overridden, err := d.overriddenSettings()
		if err != nil {
			return err
		}
		if len(overridden) > 0 {
			d.noticed.addf("The command line in %s overrides your changes of %s. Edit that unit to keep them.", s.Unit, listOf(overridden))
		}
	}

	s.Dependents = nil
	for _, unit := range d.place.StandIns() {
		dependents, err := d.place.Dependents(ctx, unit)
		if err != nil {
			return err
		}
		s.Dependents = append(s.Dependents, dependents...)
		if unit != s.Unit {
			s.AddDropIn("00-before-"+unit+".conf", fmt.Sprintf("[Unit]\nWants=%s\nBefore=%[1]s\n", unit))
			d.remaining.addf("%s keeps pghad's drop-in and starts no server, so that units can still depend on it.", unit)
		}
	}
	stopped, err := d.place.Dependents(ctx, agentUnit)
	if len(stopped) > 0 {
		d.noticed.addf("These units stop, because they depend on %s: %s.", agentUnit, strings.Join(stopped, ", "))
	}
	d.planLog()
	return err
}

// planLog names the log of the plain server.
func (d *departure) planLog() {
	if d.Service.DebianDir != "" {
		d.changed.addf("The server logs to /var/log/postgresql/postgresql-%s.log, unless its settings name another place.", instanceOf(d.Service))
	} else {
		d.changed.addf("The server logs to the journal of %s, unless that unit or its settings name another place.", d.Service.Unit)
	}
}

// instanceOf returns the VERSION-NAME of one of Debian's services.
func instanceOf(s setup.Service) string {
	return strings.TrimSuffix(strings.TrimPrefix(s.Unit, "postgresql@"), ".service")
}

package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/process"
)

// A service that would start a node's data directory could start a second primary. It cannot simply be
// disabled or masked, because other units depend on it. A drop-in therefore turns it into a stand-in,
// which starts nothing and is active once pghad is.

// standInFile sorts after other drop-ins, so that none of them brings the commands back.
const standInFile = "zzzz-pghad.conf"

// standInTemplate takes the command line for a reload. A service that is running when it gets these
// settings stays active after its server has exited, so its dependents keep running.
const standInTemplate = `# Written by pghad. Another unit runs this server, and this one must not start it too.
[Unit]
Description=Stand-in for a PostgreSQL server that another unit runs
After=pghad.service
ConditionPathExists=
AssertPathExists=

[Service]
Type=oneshot
RemainAfterExit=yes
Restart=no
NotifyAccess=none
WatchdogSec=0
PIDFile=
EnvironmentFile=
WorkingDirectory=
RuntimeDirectoryPreserve=yes
User=postgres
ExecCondition=
ExecStartPre=
ExecStart=
ExecStart=/bin/true
ExecStartPost=
ExecStop=
ExecStopPost=
ExecReload=
ExecReload=%s
`

func (p Place) dropIn(unit, name string) string {
	return filepath.Join(cmp.Or(p.unitDir, UnitDir), unit+".d", name)
}

// wantsFiles returns the drop-ins with which other units start a stand-in. The agent's unit starts it at
// boot. Debian's package stops it for a minor upgrade, and afterward starts only postgresql.service.
func (p Place) wantsFiles(unit string) []string {
	name := "00-wants-" + unit + ".conf"
	return []string{p.dropIn(agentUnit, name), p.dropIn("postgresql.service", name)}
}

// InstallStandIns turns services into stand-ins. A server that is running is not affected.
func (p Place) InstallStandIns(ctx context.Context, dataDir string, services []Service) error {
	if len(services) == 0 {
		return nil
	}
	// Hooks that renew certificates reload the old unit.
	reload := execLine([]string{"/bin/sh", "-c", `read -r pid <"$0" && kill -HUP "$pid"`, filepath.Join(dataDir, datadir.LockFile)})
	for _, s := range services {
		if err := p.WriteSystemFile(p.dropIn(s.Unit, standInFile), fmt.Sprintf(standInTemplate, reload)); err != nil {
			return err
		}
		// Debian starts only units with this mode at boot, and they in turn start pg_receivewal and others.
		if s.Mode == "auto" {
			for _, file := range p.wantsFiles(s.Unit) {
				if err := p.WriteSystemFile(file, "[Unit]\nWants="+s.Unit+"\n"); err != nil {
					return err
				}
			}
		}
		// Debian's tools can also start a server without systemd.
		if err := p.SetStartMode(s, "disabled"); err != nil {
			return err
		}
	}
	return p.Systemctl(ctx, "daemon-reload")
}

// StandIns returns the units that are stand-ins.
func (p Place) StandIns() (units []string) {
	files, _ := fs.Glob(os.DirFS(cmp.Or(p.unitDir, UnitDir)), "*.service.d/"+standInFile) // The pattern is a valid constant.
	for _, file := range files {
		units = append(units, strings.TrimSuffix(filepath.Dir(file), ".d"))
	}
	return units
}

// RemoveStandIn undoes InstallStandIns, from the next time that systemd reloads its files.
func (p Place) RemoveStandIn(s Service) error {
	errMode := p.SetStartMode(s, s.Mode)
	files := append(p.wantsFiles(s.Unit), p.dropIn(s.Unit, standInFile), p.dropIn(s.Unit, conditionFile))
	return errors.Join(errMode, removeSystemFiles(files...))
}

// removeSystemFiles removes those of root's files that exist.
func removeSystemFiles(paths ...string) error {
	var failed problems
	for _, path := range paths {
		if _, err := os.Lstat(path); err == nil {
			failed.add(osuser.AsRoot(func() error { return durable.Remove(path) }))
		}
	}
	return errors.Join(failed...)
}

// StartService makes a service run the server on a data directory again. It continues after an error,
// because the database is down until the service runs.
func (p Place) StartService(ctx context.Context, s Service, dataDir string) error {
	var failed problems
	failed.add(p.RemoveStandIn(s))
	for path, content := range s.Files {
		failed.add(p.WriteSystemFile(path, content))
	}
	if s.Enabled {
		failed.add(p.Systemctl(ctx, "enable", "--no-reload", s.Unit))
	}
	failed.add(p.Systemctl(ctx, "daemon-reload"))

	postmaster, _ := process.Running(dataDir) // A second server would refuse to start.
	if postmaster == 0 && p.Property(ctx, s.Unit, "ActiveState") == "active" {
		// The unit is still active as a stand-in. A plain restart would first wait for its dependents to
		// stop, while the database is down.
		failed.add(p.Systemctl(ctx, "restart", "--job-mode=ignore-dependencies", s.Unit))
	} else {
		failed.add(p.Systemctl(ctx, "start", s.Unit))
	}
	return errors.Join(failed...)
}

// StartDependents starts a service's dependents again if they have stopped, which happens if the service
// fails as its server exits.
func (p Place) StartDependents(ctx context.Context, s Service) error {
	if len(s.Dependents) == 0 {
		return nil
	}
	return p.Systemctl(ctx, append([]string{"start", "--no-block", "--"}, s.Dependents...)...)
}

// releaseStandIns removes all stand-ins, after the node's data has been renamed. It disables the
// services, which have nothing to start.
func (p Place) releaseStandIns(ctx context.Context) error {
	for _, unit := range p.StandIns() {
		// An active unit would ignore the next request to start it.
		if err := p.Systemctl(ctx, "stop", "--job-mode=ignore-dependencies", unit); err != nil {
			return err
		}
		if slices.Contains([]string{"enabled", "enabled-runtime"}, p.Property(ctx, unit, "UnitFileState")) {
			if err := p.Systemctl(ctx, "disable", "--no-reload", unit); err != nil {
				return err
			}
		}
		if err := p.RemoveStandIn(Service{Unit: unit}); err != nil {
			return err
		}
	}
	return nil
}

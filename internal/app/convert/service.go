package convert

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/procfs"
)

// This file finds out what runs the existing server.

var (
	managers    = regexp.MustCompile(`(?i)patroni|pgautofailover|pg_autoctl|repmgr|pacemaker|stolon|pgconsul|pghad-guard`)
	serviceUnit = regexp.MustCompile(`(?m)^\d+:(?:name=systemd)?:.*/([^/\n]+\.service)$`)
)

// findService returns the service that can start the server again. It fails if another program manages
// the server, because that program would restart it or promote a standby.
func findService(ctx context.Context, place setup.Place, cluster string, s server) (setup.Service, error) {
	pid, err := process.Running(s.Settings["data_directory"])
	if err != nil {
		return setup.Service{}, err
	}
	if pid == 0 {
		return setup.Service{}, errors.New("PostgreSQL is not running in " + s.Settings["data_directory"])
	}
	postmaster, err := procfs.Read(pid)
	if err != nil {
		return setup.Service{}, err
	}
	unit := unitOf(pid)
	if manager := s.manager(postmaster, unit); manager != "" {
		return setup.Service{}, fmt.Errorf("%s manages this server; see /usr/share/doc/pghad/docs/migration.md", manager)
	}

	var service setup.Service
	name, inDebianDir := strings.CutPrefix(filepath.Dir(s.Settings["config_file"]), setup.DebianConfigDir+"/")
	// A unit of the operator can use Debian's files too.
	hasOwnUnit := isServerUnit(ctx, place, unit, pid) && !strings.HasPrefix(unit, "postgresql@")
	switch {
	case inDebianDir && strings.Count(name, "/") == 1 && !hasOwnUnit: // VERSION/NAME
		service = setup.DebianService(name)
	case isServerUnit(ctx, place, unit, pid):
		service = setup.Service{Unit: unit}
	default: // The server was started by hand.
		service = setup.NewService(cluster, s.command(pid)...)
	}
	service.Enabled = place.Property(ctx, service.Unit, "UnitFileState") == "enabled"
	return service, nil
}

// unitOf returns the systemd service whose control group contains a process, or "".
func unitOf(pid int) string {
	groups, _ := os.ReadFile(procfs.Path(pid, "cgroup")) // The process exists.
	match := serviceUnit.FindSubmatch(groups)
	if match == nil {
		return ""
	}
	return string(match[1])
}

// isServerUnit reports whether the unit that contains a postmaster is the server's own. A server that
// was started by hand can be in another unit, such as that of cron or ssh.
func isServerUnit(ctx context.Context, place setup.Place, unit string, pid int) bool {
	if strings.Contains(unit, "postgres") {
		return true
	}
	return unit != "" && place.Property(ctx, unit, "MainPID") == strconv.Itoa(pid)
}

// manager returns the program other than systemd that manages the server, or "" if there is none.
func (s server) manager(postmaster procfs.Stat, unit string) string {
	if s.startedByPatroni() {
		return "Patroni"
	}
	parent, _ := procfs.Read(postmaster.Parent) // Other users' processes may be hidden.
	if known := managers.FindString(unit + parent.Name + s.Settings["shared_preload_libraries"]); known != "" {
		return known
	}
	// A server that systemd or pg_ctl has started is a child of process 1.
	if postmaster.Parent != 1 {
		return fmt.Sprintf("the process %d (%s)", postmaster.Parent, parent.Name)
	}
	return ""
}

// startedByPatroni recognizes Patroni by the comment that it writes to postgresql.conf, and by the
// parameters that it puts on the command line.
func (s server) startedByPatroni() bool {
	text, _ := os.ReadFile(s.Settings["config_file"]) // The preview reports an error.
	hasComment := strings.Contains(string(text), "overwritten by Patroni")
	hasOptions := s.CommandLine["cluster_name"] != "" && s.CommandLine["wal_log_hints"] != ""
	return hasComment || hasOptions
}

// command returns a command line that starts the server again. It adds the absolute paths, because
// the original arguments may depend on the directory and environment of a shell.
func (s server) command(pid int) []string {
	command := []string{s.Paths["BINDIR"] + "/postgres"}
	command = append(command, procfs.Arguments(pid)[1:]...)
	return append(command, "-D", s.Settings["data_directory"], "--config-file="+s.Settings["config_file"])
}

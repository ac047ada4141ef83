package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"

	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/pg/pgctl"
)

// These directories hold local systemd units, and the configuration of Debian's servers.
const (
	UnitDir         = "/etc/systemd/system"
	DebianConfigDir = "/etc/postgresql"
)

// Service is a systemd unit that runs PostgreSQL without pghad. Its JSON is stored.
type Service struct {
	Unit    string `json:"unit"`
	Enabled bool   `json:"enabled"`
	// DebianDir is the server's directory in DebianConfigDir, and Mode is the content of its start.conf.
	DebianDir string `json:"debian_dir,omitempty"`
	Mode      string `json:"mode,omitempty"`
	// Files holds the unit files that must be written before the service can start, by path.
	Files map[string]string `json:"files,omitempty"`
}

// DebianService returns the service of the server VERSION/NAME.
func DebianService(server string) Service {
	dir := filepath.Join(DebianConfigDir, server)
	return Service{Unit: debianUnit(server), DebianDir: dir, Mode: startMode(dir)}
}

// DebianServices returns Debian's services for a data directory, and the others that have the port.
func DebianServices(dataDir, port string) (own, samePort []Service) {
	for _, server := range debianServers(DebianConfigDir) {
		dir := filepath.Join(DebianConfigDir, server)
		if namesDataDir(filepath.Join(dir, conf.MainFile), dataDir) {
			own = append(own, DebianService(server))
		} else if configuredPort(dir) == port {
			samePort = append(samePort, DebianService(server))
		}
	}
	return own, samePort
}

// namesDataDir reports whether a configuration file is that of the server in a data directory.
func namesDataDir(file, dataDir string) bool {
	dir, _ := conf.DataDirOf(file) // Such a server cannot start either.
	found, _ := os.Stat(dir)       // SameFile is false for a missing file.
	data, _ := os.Stat(dataDir)
	return dir == dataDir || os.SameFile(found, data)
}

// UnregisterOlder renames the postgresql.conf of each server in Debian's configDir that has the given data
// directory, but an older major version. Purging the package of that version would otherwise delete the
// directory. The package skips a server without that file, and so does pg_dropcluster.
func UnregisterOlder(configDir, dataDir string, major int) (renamed []string, _ error) {
	for _, server := range debianServers(configDir) {
		file := filepath.Join(configDir, server, conf.MainFile)
		version, err := strconv.Atoi(filepath.Dir(server))
		if err != nil || version >= major || !namesDataDir(file, dataDir) {
			continue
		}
		if err := Rename(file, file+".before-upgrade"); err != nil {
			return renamed, fmt.Errorf("could not rename %s: %w", file, err)
		}
		renamed = append(renamed, file)
	}
	return renamed, nil
}

// NewService returns a service that runs the given command line, for a server that has none.
func NewService(cluster string, command ...string) Service {
	unit := "postgresql-" + cluster + ".service"
	definition := fmt.Sprintf(serverUnitTemplate, cluster, execLine(command))
	return Service{Unit: unit, Files: map[string]string{filepath.Join(UnitDir, unit): definition}}
}

// serverUnitTemplate takes the cluster's name and the command line. Only the postmaster gets SIGINT,
// which requests a fast shutdown.
const serverUnitTemplate = `[Unit]
Description=PostgreSQL server %s
Wants=network-online.target
After=network-online.target

[Service]
User=postgres
ExecStart=%s
ExecReload=/bin/sh -c 'kill -HUP ${MAINPID}'
KillMode=mixed
KillSignal=SIGINT
TimeoutStopSec=1h

[Install]
WantedBy=multi-user.target
`

// execLine formats a command for ExecStart, where systemd expands % and $ even in quotes.
func execLine(command []string) string {
	quoted := make([]string, len(command))
	for i, argument := range command {
		quoted[i] = strconv.Quote(argument)
	}
	return strings.NewReplacer("%", "%%", "$", "$$").Replace(strings.Join(quoted, " "))
}

// conditionFile returns the path of the drop-in with which DisableService blocks a service.
func (p Place) conditionFile(s Service) string {
	return filepath.Join(cmp.Or(p.unitDir, UnitDir), s.Unit+".d", "pghad.conf")
}

var startModeLine = regexp.MustCompile(`(?m)^\s*[a-z].*\n?`)

// SetStartMode changes the start.conf of a Debian server.
func (p Place) SetStartMode(s Service, mode string) error {
	if s.DebianDir == "" {
		return nil
	}
	path := s.DebianDir + "/start.conf"
	text, _ := readFile(path) // The file is optional.
	comments := startModeLine.ReplaceAllString(text, "")
	return p.WriteServerFile(path, strings.TrimSpace(comments+"\n"+mode)+"\n", 0o644)
}

// DisableService keeps a service from starting, at boot or by hand, because it could start a second
// primary. A running server is not affected.
func (p Place) DisableService(ctx context.Context, s Service) error {
	condition := "# pghad runs this server.\n[Unit]\nConditionPathExists=!" + p.File + "\n"
	// Debian's tools obey the start mode, and systemd the condition. Each helps without the other, so
	// both are attempted.
	errMode := p.SetStartMode(s, "disabled")
	errCondition := p.WriteSystemFile(p.conditionFile(s), condition)
	if err := errors.Join(errMode, errCondition); err != nil {
		return err
	}
	if p.Property(ctx, s.Unit, "UnitFileState") == "enabled" {
		return p.Systemctl(ctx, "disable", s.Unit)
	}
	return p.Systemctl(ctx, "daemon-reload")
}

// StartService undoes DisableService and starts the service. It continues after an error, because the
// database is down until the service runs.
func (p Place) StartService(ctx context.Context, s Service) error {
	var failed problems
	failed.add(p.SetStartMode(s, s.Mode))
	condition := p.conditionFile(s)
	if _, err := os.Lstat(condition); err == nil {
		failed.add(osuser.AsRoot(func() error { return durable.Remove(condition) }))
	}
	for path, content := range s.Files {
		failed.add(p.WriteSystemFile(path, content))
	}
	if s.Enabled {
		failed.add(p.Systemctl(ctx, "enable", "--no-reload", s.Unit))
	}
	failed.add(p.Systemctl(ctx, "daemon-reload"))
	failed.add(p.Systemctl(ctx, "start", s.Unit))
	return errors.Join(failed...)
}

// StopService stops a service and the server on a data directory, which may have been started by hand.
func (p Place) StopService(ctx context.Context, s Service, dataDir string) error {
	if p.Property(ctx, s.Unit, "ActiveState") != "inactive" {
		if err := p.Systemctl(ctx, "stop", s.Unit); err != nil {
			return err
		}
	}
	return StopServer(ctx, dataDir, syscall.SIGINT)
}

// retireService disables a service, and then stops it. A service that cannot be disabled keeps
// running, because it would return at the next boot anyway.
func (p Place) retireService(ctx context.Context, s Service, dataDir string) error {
	if err := p.DisableService(ctx, s); err != nil {
		return err
	}
	return p.StopService(ctx, s, dataDir)
}

// StopServer signals the server on a data directory, if there is one, and waits until it has exited.
func StopServer(ctx context.Context, dataDir string, signal syscall.Signal) error {
	find := func() (int, error) { return pgctl.Running(dataDir) }
	return process.StopServer(ctx, slog.New(slog.DiscardHandler), signal, find)
}

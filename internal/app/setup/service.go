package setup

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/process"
)

// These directories hold local systemd units, and the configuration of Debian's servers.
const (
	UnitDir         = "/etc/systemd/system"
	DebianConfigDir = "/etc/postgresql"
)

// Service is a systemd unit that runs PostgreSQL without pghad. Its JSON is stored.
type Service struct {
	Unit    string `json:"unit"`
	Enabled bool   `json:"enabled"` // it is enabled when it starts
	// DebianDir is the server's directory in DebianConfigDir, and Mode is the content of its start.conf.
	DebianDir string `json:"debian_dir,omitempty"`
	Mode      string `json:"mode,omitempty"`
	// Files holds the unit files that must be written before the service can start, by path.
	Files map[string]string `json:"files,omitempty"`
	// Dependents lists the running units that depend on this one.
	Dependents []string `json:"dependents,omitempty"`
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
	return samePath(dir, dataDir)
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

// AddDropIn adds a drop-in to the Files of a service.
func (s *Service) AddDropIn(name, content string) {
	s.Files = maps.Clone(s.Files)
	if s.Files == nil {
		s.Files = map[string]string{}
	}
	s.Files[filepath.Join(UnitDir, s.Unit+".d", name)] = content
}

// execLine formats a command for ExecStart, where systemd expands % and $ even in quotes.
func execLine(command []string) string {
	quoted := make([]string, len(command))
	for i, argument := range command {
		quoted[i] = strconv.Quote(argument)
	}
	return strings.NewReplacer("%", "%%", "$", "$$").Replace(strings.Join(quoted, " "))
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

// StopServer stops the server on a data directory, if there is one; see process.Shutdown.
func StopServer(ctx context.Context, dataDir string, report func(line string)) error {
	shutdown := process.Shutdown{DataDir: dataDir, Patience: 90 * time.Second, Report: report}
	return shutdown.Run(ctx)
}

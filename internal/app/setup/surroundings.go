package setup

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/pghad/pghad/internal/postgres/conf"
)

// This file adapts the things around a node: other services, and log rotation.

// occupy prepares the host of a new database server, and returns the services that it has turned
// into stand-ins. It does nothing unless systemd manages the node.
func (p Place) occupy(ctx context.Context, dataDir string, limits Limits) ([]Service, error) {
	if !p.Managed(ctx) {
		return nil, nil
	}
	services, err := p.ServicesFor(ctx, dataDir, "")
	if err != nil {
		return nil, err
	}
	if err := p.InstallStandIns(ctx, dataDir, services); err != nil {
		return nil, err
	}
	for _, s := range services {
		for _, file := range s.debianFiles() {
			_ = p.MarkUnread(file, dataDir) // The notice is only a courtesy.
		}
	}
	if err := p.SetLimits(ctx, limits); err != nil {
		return nil, err
	}
	return services, p.RotateLog(DefaultLog(dataDir))
}

// vacate undoes occupy, after the node's data has been renamed.
func (p Place) vacate(ctx context.Context, dataDir string) error {
	if err := p.releaseStandIns(ctx); err != nil {
		return err
	}
	services, _ := DebianServices(dataDir, "")
	for _, s := range services {
		for _, file := range s.debianFiles() {
			_ = MarkRead(file) // The notice is only a courtesy.
		}
	}
	if err := p.RemoveAgentExtras(); err != nil {
		return err
	}
	return p.Systemctl(ctx, "daemon-reload")
}

// RemoveAgentExtras undoes SetLimits and RotateLog.
func (p Place) RemoveAgentExtras() error {
	return removeSystemFiles(p.dropIn(agentUnit, LimitsFile), filepath.Join(rotationDir, rotationFile))
}

// debianFiles returns the configuration files of one of Debian's services.
func (s Service) debianFiles() (files []string) {
	if s.DebianDir == "" {
		return nil
	}
	for _, name := range []string{conf.MainFile, conf.HBAFile, conf.IdentFile} {
		files = append(files, filepath.Join(s.DebianDir, name))
	}
	return files
}

// DefaultLog returns the log file of a node that pghad init or pghad join has set up.
func DefaultLog(dataDir string) string { return dataDir + ".pghad/postgresql.log" }

const (
	rotationDir  = "/etc/logrotate.d"
	rotationFile = "pghad-node"
)

// rotationTemplate has the settings of the packaged file. It takes the log's path.
//
//nolint:dupword // the user and the group
const rotationTemplate = `# PostgreSQL's log on this node of pghad.
%q {
    su postgres postgres
    daily
    rotate 14
    compress
    delaycompress
    missingok
    notifempty
    copytruncate
}
`

// RotateLog configures logrotate for a file, unless it already covers that file.
func (p Place) RotateLog(path string) error {
	if isRotated(os.DirFS(rotationDir), path) {
		return nil
	}
	return p.WriteSystemFile(filepath.Join(rotationDir, rotationFile), fmt.Sprintf(rotationTemplate, path))
}

// isRotated reports whether one of logrotate's files has a pattern for a log. A second entry would be
// an error in each of its runs.
func isRotated(rules fs.FS, path string) bool {
	files, _ := fs.Glob(rules, "*") // The pattern is a valid constant.
	for _, file := range files {
		text, _ := fs.ReadFile(rules, file) // logrotate skips directories.
		for line := range strings.Lines(string(text)) {
			patterns, _, _ := strings.Cut(line, "#")
			for pattern := range strings.FieldsSeq(strings.ReplaceAll(unquoted(patterns), "{", "")) {
				if matches, _ := filepath.Match(pattern, path); matches {
					return true
				}
			}
		}
	}
	return false
}

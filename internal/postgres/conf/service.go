package conf

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg"
)

// CheckServiceFile checks the configuration file that a service uses to start the server. The file
// must be the data directory's postgresql.conf or must include it as its last setting. Otherwise
// the server would not see the managed settings, and a primary would accept writes without
// replicating them.
func CheckServiceFile(file, dataDir string) error {
	own := filepath.Join(dataDir, MainFile)
	text, err := os.ReadFile(file) //nolint:gosec // the path comes from the server's command line
	if err != nil {
		return host.FileFault(file, err)
	}
	last := ""
	for line := range strings.Lines(string(text)) {
		if name, _ := SplitSetting(line); name != "" {
			last = strings.TrimSpace(line)
		}
	}
	if isSameFile(file, own) || regexp.MustCompile(`(?i)^include\s*=?\s*'`+regexp.QuoteMeta(own)+`'`).MatchString(last) {
		return nil
	}
	return &pg.FaultError{
		Kind: pg.ErrParameter, Path: file, Err: errors.New("the service starts PostgreSQL with this file, which does not include the managed settings"),
		Remedy: "add this as its last line: include '" + own + "'",
	}
}

// CheckArguments calls CheckServiceFile for the configuration file that a postmaster's command line
// selects.
func CheckArguments(arguments []string, dataDir string) error {
	file := FileOfArguments(arguments)
	if file == "" { // the server uses PGDATA, which points to the data directory
		return nil
	}
	return CheckServiceFile(file, dataDir)
}

// FileOfArguments returns the configuration file that a postmaster's command line selects, or "".
func FileOfArguments(arguments []string) string {
	file := ""
	for i, argument := range arguments {
		next := ""
		if i+1 < len(arguments) {
			next = arguments[i+1]
		}
		dir, isDir := strings.CutPrefix(argument, "-D")
		if isDir && dir == "" {
			dir = next
		}
		if isDir && file == "" {
			file = filepath.Join(dir, MainFile)
		}
		setting := strings.TrimPrefix(strings.TrimPrefix(argument, "--"), "-c")
		if argument == "-c" {
			setting = next
		}
		name, value, _ := strings.Cut(setting, "=")
		if setting != argument && strings.ReplaceAll(name, "-", "_") == "config_file" {
			return value
		}
	}
	return file
}

// IsHBAFile reports whether path is the pg_hba.conf that Write generates.
func (c *Files) IsHBAFile(path string) bool {
	return path == c.dataPath(HBAFile) || isSameFile(path, c.dataPath(HBAFile))
}

func isSameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

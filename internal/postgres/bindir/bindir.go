// Package bindir finds the PostgreSQL binaries and reads their version.
package bindir

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pghad/pghad/pg"
)

// MinMajor is the oldest supported major version. PostgreSQL 13 introduced the wait event that
// verifies a fence, and pg_rewind --no-ensure-shutdown.
const MinMajor = 13

// MaxMajor is the newest supported major version. A later one may change the format of the
// control file or the WAL.
const MaxMajor = 19

// binaries lists the PostgreSQL binaries that a controller runs.
var binaries = []string{"postgres", "initdb", "pg_rewind", "pg_basebackup"}

// Find returns the directory of the newest binaries of a major version, such as 15, or of any supported
// version if major is 0. It searches /usr/lib/postgresql/*/bin, /usr/pgsql-*/bin and PATH.
func Find(major int) (string, error) {
	dirs, err := candidateBinDirs()
	if err != nil {
		return "", err
	}
	if dir := newestBinDir(dirs, major); dir != "" {
		return dir, nil
	}
	which := ""
	if major > 0 {
		which = " " + strconv.Itoa(major)
	}
	return "", &pg.FaultError{
		Kind: pg.ErrBinaries, Remedy: "install a server" + strings.Replace(which, " ", " of version ", 1) + ", or set Config.BinDir to the directory of its binaries",
		Err: fmt.Errorf("no PostgreSQL%s server found in /usr/lib/postgresql/*/bin, /usr/pgsql-*/bin or PATH", which),
	}
}

// Placeholder stands for the major version in the name of a directory.
const Placeholder = "{major}"

// Resolve returns the directory that pgctl.Config.BinDir selects for a major version, or
// for the newest installed version if major is 0. It returns a fixed directory unchanged, whatever
// its version is.
func Resolve(binDir string, major int) (string, error) {
	switch {
	case binDir == "":
		return Find(major)
	case !strings.Contains(binDir, Placeholder):
		return binDir, nil
	case major != 0:
		dir := strings.ReplaceAll(binDir, Placeholder, strconv.Itoa(major))
		if err := Check(dir); err != nil {
			return "", err
		}
		return dir, nil
	}
	for major := MaxMajor; major >= MinMajor; major-- {
		if dir, err := Resolve(binDir, major); err == nil {
			return dir, nil
		}
	}
	return "", &pg.FaultError{Kind: pg.ErrBinaries, Path: binDir, Err: errors.New("no supported PostgreSQL server found"), Remedy: binariesRemedy}
}

// candidateBinDirs returns the directories that may contain PostgreSQL binaries.
func candidateBinDirs() ([]string, error) {
	var dirs []string
	for _, pattern := range []string{"/usr/lib/postgresql/*/bin", "/usr/pgsql-*/bin"} {
		found, err := filepath.Glob(pattern)
		if err != nil {
			return nil, fmt.Errorf("could not search for PostgreSQL in %s: %w", pattern, err)
		}
		dirs = append(dirs, found...)
	}
	if path, err := exec.LookPath("postgres"); err == nil {
		if path, err = filepath.EvalSymlinks(path); err == nil {
			dirs = append(dirs, filepath.Dir(path))
		}
	}
	return dirs, nil
}

// newestBinDir returns the directory with the newest binaries of a major version, or of any
// supported version if major is 0. It returns "" if there is none.
func newestBinDir(dirs []string, major int) string {
	best := ""
	bestVersion := 0
	for _, dir := range dirs {
		version, err := Version(dir)
		if err != nil {
			continue
		}
		found := version / 10000
		if major != 0 && found != major {
			continue
		}
		if major == 0 && found > MaxMajor {
			version = 1 // last resort, so that the controller can report the unsupported version
		}
		if version > bestVersion && Check(dir) == nil {
			best = dir
			bestVersion = version
		}
	}
	return best
}

// Version returns the version of the PostgreSQL in binDir in the format of server_version_num, such
// as 150018 for 15.18. The minor version of a development build (19devel) is zero.
func Version(binDir string) (int, error) {
	return VersionOf(context.Background(), filepath.Join(binDir, "postgres"))
}

// VersionOf is like Version for the path of the postgres binary.
func VersionOf(ctx context.Context, path string) (int, error) {
	out, err := exec.CommandContext(ctx, path, "--version").Output()
	if err != nil {
		return 0, &pg.FaultError{Kind: pg.ErrBinaries, Path: path, Err: fmt.Errorf("could not run postgres --version: %w", err), Remedy: binariesRemedy}
	}
	version, err := parseVersion(string(out))
	if err != nil {
		return 0, &pg.FaultError{Kind: pg.ErrBinaries, Path: path, Err: err, Remedy: binariesRemedy}
	}
	return version, nil
}

// parseVersion parses output such as "postgres (PostgreSQL) 15.18 (Debian 15.18-0+deb12u1)".
func parseVersion(text string) (int, error) {
	fields := strings.Fields(text)
	i := slices.Index(fields, "(PostgreSQL)")
	if i < 0 || i+1 >= len(fields) {
		return 0, fmt.Errorf("unrecognized PostgreSQL version string %q", strings.TrimSpace(text))
	}
	major, rest := LeadingNumber(fields[i+1])
	if major == 0 {
		return 0, fmt.Errorf("unrecognized PostgreSQL version string %q", strings.TrimSpace(text))
	}
	minor := 0
	if strings.HasPrefix(rest, ".") {
		minor, _ = LeadingNumber(rest[1:])
	}
	return major*10000 + minor, nil
}

// Check returns an error unless dir has all binaries that a controller runs.
func Check(dir string) error {
	for _, name := range binaries {
		path := filepath.Join(dir, name)
		info, err := os.Stat(path)
		if err == nil && (info.IsDir() || info.Mode()&0o111 == 0) {
			err = errors.New("not an executable file")
		}
		if err != nil {
			return &pg.FaultError{Kind: pg.ErrBinaries, Path: path, Err: err, Remedy: binariesRemedy}
		}
	}
	return nil
}

const binariesRemedy = "set Config.BinDir to the directory that contains the PostgreSQL server and client binaries"

// LeadingNumber splits off the decimal number at the start of s. It returns 0 if there is none.
func LeadingNumber(s string) (n int, rest string) {
	digits := len(s) - len(strings.TrimLeft(s, "0123456789"))
	n, err := strconv.Atoi(s[:digits])
	if err != nil {
		return 0, s
	}
	return n, s[digits:]
}

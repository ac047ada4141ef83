package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg"
)

// VersionPath returns the path of PG_VERSION, whose existence marks a data directory.
func VersionPath(dataDir string) string { return filepath.Join(dataDir, "PG_VERSION") }

// Major returns the major version in PG_VERSION, such as "15". It returns pg.ErrNoData if the
// directory is missing or empty, and pg.ErrNotData if the directory has other content.
func Major(dataDir string) (string, error) {
	text, err := os.ReadFile(VersionPath(dataDir))
	if errors.Is(err, os.ErrNotExist) {
		empty, err := host.IsEmptyDir(dataDir)
		if err != nil {
			return "", fmt.Errorf("data directory %s: %w", dataDir, host.FileFault(dataDir, err))
		}
		if !empty {
			return "", &pg.FaultError{Kind: pg.ErrNotData, Path: dataDir, Err: errors.New("directory is not empty and has no PG_VERSION file"), Remedy: notDataRemedy}
		}
		return "", fmt.Errorf("data directory %s: %w", dataDir, pg.ErrNoData)
	}
	if err != nil {
		return "", fmt.Errorf("could not read version of data directory %s: %w", dataDir, host.FileFault(dataDir, err))
	}
	return strings.TrimSpace(string(text)), nil
}

const notDataRemedy = "set Config.DataDir to the data directory, or move the existing files elsewhere"

var manifestVersion = regexp.MustCompile(`(?m)^db-version="(\d+)"$`)

// RestoredMajor returns the major version of a backup that may be only partly restored, or "" if the
// version is unknown. pgBackRest copies the smallest files last, including PG_VERSION, but it saves
// its manifest before it copies any file.
func RestoredMajor(dataDir string) string {
	if version, _ := Major(dataDir); version != "" {
		return version
	}
	manifest, _ := os.ReadFile(filepath.Join(dataDir, "backup.manifest")) //nolint:gosec // the path is in a configured directory
	if found := manifestVersion.FindSubmatch(manifest); found != nil {
		return string(found[1])
	}
	return ""
}

// CheckVersion returns an error if the data and the binaries have different major versions. The version
// of the binaries is given as server_version_num.
func CheckVersion(dir, binDir string, version int) error {
	major, err := Major(dir)
	if err != nil {
		return err
	}
	if want := strconv.Itoa(version / 10000); major != want {
		return &pg.FaultError{
			Kind: pg.ErrUnsupported, Path: dir,
			Err:    fmt.Errorf("data is from PostgreSQL %s, but the binaries in %s are version %s", major, binDir, want),
			Remedy: "install version " + major + " and make sure that Config.BinDir selects it, or upgrade the data",
		}
	}
	return nil
}

package preflight

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/shell"
	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/postgres/major"
	"github.com/pghad/pghad/internal/postgres/process"
)

// startInputs describes everything that the expensive startup checks depend on, without reading a
// file or starting a process while nothing changes.
type startInputs struct {
	last   string
	binDir string // where PostgreSQL's binaries were last found
}

// describe returns a text that changes whenever an input does.
func (s *startInputs) describe(cfg *config.Config) string {
	if now := s.describeWithBinDir(cfg); now == s.last {
		return now
	}
	// The search starts processes. If it fails, the previous directory is where the binaries will
	// probably return.
	if version, err := major.Version(cfg.Postgres.DataDir); err == nil && !cfg.Witness.Enabled {
		if dir, err := bindir.Resolve(cfg.Postgres.BinDir, version); err == nil {
			s.binDir = dir
		}
	}
	s.last = s.describeWithBinDir(cfg)
	return s.last
}

func (s *startInputs) describeWithBinDir(cfg *config.Config) string {
	files := slices.Concat(configFiles(cfg), keyFiles(cfg), programFiles(cfg), installationFiles(s.binDir))
	// The content of the data directory changes all the time, but only its owner and mode matter.
	dataDir := describeFile(cfg.Postgres.DataDir, false)
	return fmt.Sprintln(cfg.Record().Version(), cfg.Record().Nonce(), dataDir, describeFiles(files))
}

// configFiles returns the files that config.Load reads.
func configFiles(cfg *config.Config) []string {
	return []string{cfg.File(), cfg.DCS.PasswordFile, cfg.API.PasswordFile, cfg.Postgres.Replication.PasswordFile}
}

// canReread reports whether the configuration can be loaded again. Reading a pipe would block, or
// take its content away from a reload.
func canReread(cfg *config.Config) bool {
	return !slices.ContainsFunc(configFiles(cfg), func(path string) bool {
		info, err := os.Stat(path)
		return err == nil && !info.Mode().IsRegular()
	})
}

func keyFiles(cfg *config.Config) []string {
	serverCert, serverKey := localnode.WitnessCertificate(cfg.Postgres.Parameters)
	files := []string{cfg.DCS.TLS.KeyFile, cfg.API.TLS.KeyFile, cfg.Postgres.Replication.SSLKey, serverKey}
	for _, certificate := range certificatesOf(cfg, serverCert) {
		files = append(files, certificate.path)
	}
	return files
}

// programFiles returns the programs and libraries that the configuration names, and the places
// where the system finds them. The time of a directory changes when a file is added or removed.
func programFiles(cfg *config.Config) []string {
	const systemLibraries = "/etc/ld.so.cache"
	files := []string{systemLibraries, cfg.Guard.Program, process.FindGuard()}
	named := shell.Programs(cfg.Postgres.Archive.Command)
	if len(named) > 0 {
		files = append(files, filepath.SplitList(os.Getenv("PATH"))...)
	}
	named = append(named, strings.Split(cfg.Postgres.Parameters["shared_preload_libraries"], ",")...)
	for _, name := range named {
		if path := strings.Trim(name, ` "`); filepath.IsAbs(path) {
			files = append(files, path, path+".so")
		}
	}
	return files
}

// installationFiles returns PostgreSQL's binaries, and the directories in which its builds keep
// their libraries.
func installationFiles(binDir string) (files []string) {
	if binDir == "" {
		return nil
	}
	for _, name := range []string{"postgres", "initdb", "pg_rewind", "pg_basebackup", "../lib", "../lib/postgresql", "../lib64/pgsql"} {
		files = append(files, filepath.Join(binDir, name))
	}
	return files
}

func describeFiles(paths []string) string {
	var text strings.Builder
	for _, path := range paths {
		if path != "" {
			text.WriteString(describeFile(path, true))
		}
	}
	return text.String()
}

// describeFile returns the identity and the permissions of a file, and optionally its size and
// time.
func describeFile(path string, withContent bool) string {
	info, err := os.Stat(path)
	if err != nil {
		return fmt.Sprintln(err)
	}
	facts := []any{path, info.Mode()}
	if stat, known := info.Sys().(*syscall.Stat_t); known {
		facts = append(facts, stat.Ino, stat.Uid, stat.Gid)
	}
	if withContent {
		facts = append(facts, info.Size(), info.ModTime().UnixNano())
	}
	return fmt.Sprintln(facts...)
}

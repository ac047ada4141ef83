package pgctl

import (
	"context"
	"os"
	"path/filepath"
	"time"

	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	// versionParameter is the entry of pg.Status.Pending for a server whose program or libraries have
	// been replaced on disk.
	versionParameter = "server_version"
	// installationInterval is the minimum interval between two checks of the binary's file.
	installationInterval = 2 * time.Second
)

// installation tracks the postgres binary and its libraries, which a package upgrade replaces while the
// server runs. The checks run in the background, so that they cannot delay a status.
type installation struct {
	*base
	// Only the current check uses these fields.
	file    os.FileInfo // the binary that was last run; may be nil
	version int

	// These fields are protected by mu.
	checking  bool
	checkedAt time.Time
	outdated  int // the postmaster that the last check found to differ from the files, or 0
}

func newInstallation(b *base) *installation {
	i := &installation{base: b, version: b.cfg.version}
	i.file, _ = os.Stat(i.path()) // After an error, the first check runs the binary.
	return i
}

func (i *installation) path() string { return filepath.Join(i.cfg.BinDir, "postgres") }

// needsRestart reports whether a restart would change the code of a postmaster that runs the given
// version, according to the last check. It starts the next check if that is due.
func (i *installation) needsRestart(postmaster, running int) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	isDue := !i.checking && i.clock.Since(i.checkedAt) >= installationInterval
	if isDue && !i.closed {
		i.checking = true
		i.tasks.Go(func() { i.check(postmaster, running) })
	}
	return postmaster != 0 && postmaster == i.outdated
}

func (i *installation) check(postmaster, running int) {
	ctx, cancel := timectx.With(i.lifetime, i.clock, time.Minute, "postgres --version")
	defer cancel()
	installed := i.currentVersion(ctx)
	// A link to a new installation changes the version without replacing a file.
	differs := installed != running || process.RunsReplacedCode(postmaster)
	i.mu.Lock()
	defer i.mu.Unlock()
	i.checking = false
	i.checkedAt = i.clock.Now()
	i.outdated = 0
	// A restart must not be suggested for another major version, which could not start on this data.
	if differs && installed/10000 == running/10000 {
		i.outdated = postmaster
	}
}

// currentVersion returns the version of the binary, or 0 if it is unknown. It runs the binary only if
// the file has changed.
func (i *installation) currentVersion(ctx context.Context) int {
	file, err := os.Stat(i.path())
	if err != nil {
		return 0
	}
	if isUnchanged(i.file, file) {
		return i.version
	}
	i.file = file
	if i.version, err = bindir.VersionOf(ctx, i.path()); err != nil {
		i.log.Debug("could not determine the version of the new PostgreSQL binary", "error", err.Error())
	}
	return i.version
}

func isUnchanged(before, now os.FileInfo) bool {
	return os.SameFile(before, now) && before.ModTime().Equal(now.ModTime()) && before.Mode() == now.Mode()
}

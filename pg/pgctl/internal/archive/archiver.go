// Package archive manages the WAL archiving of one server. An Archiver decides when the server may
// archive, and queues WAL again after a promotion. A Monitor keeps the archive of a running primary
// usable. Package walarchive runs the user's commands.
//
// If the archive command refuses a file, the file is skipped if the archive has an identical copy.
// It is also skipped if the archive has a different .partial segment or a placeholder under that
// name, because recovery does not need the skipped file.
//
// Placeholders for skipped timeline IDs are archived from the highest ID down, so that an
// interruption never leaves one as the latest timeline. No promotion waits for them, and a
// successor archives those that are left. With a restore command, only missing files are archived,
// and each is fetched back. Without one, a placeholder could overwrite the history file of an
// abandoned timeline, because pgBackRest does not protect such files. Placeholders are then
// archived only for promotions that never finished, and a refused one is retried at growing
// intervals of up to an hour.
package archive

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// Settings is the part of the configuration that can change at any time; see pgctl.Archive.
type Settings struct {
	Command        string
	RestoreCommand string
	Resend         uint64
	Timeout        time.Duration
}

// Config identifies the server whose WAL is archived.
type Config struct {
	DataDir  string
	StateDir string
	User     host.User
	// UnusedTimeline may be nil; see pgctl.Config.
	UnusedTimeline func(pg.Timeline) bool
	Clock          clock.Clock
	Logger         *slog.Logger
}

// Archiver grants and revokes the server's permission to archive WAL.
type Archiver struct {
	cfg      Config
	settings atomic.Pointer[Settings]
	lifetime context.Context // of the background work
	tasks    sync.WaitGroup

	mu         sync.Mutex // protects the next two fields
	expires    time.Time  // when the permission expires; zero without a guard
	unarchived pg.LSN     // the start of the WAL that this primary has not archived yet

	// The controller's operation lock protects the fields below.
	upstreamUnarchived pg.LSN   // the last primary's unarchived position; zero if unknown
	archivedAsPrimary  []string // the files that this server had archived when it stopped being the primary
}

// New returns an archiver whose background work ends with lifetime. It touches no file.
func New(lifetime context.Context, cfg Config, settings Settings) *Archiver {
	a := &Archiver{cfg: cfg, lifetime: lifetime}
	a.settings.Store(&settings)
	return a
}

// Wait waits until the background work has ended.
func (a *Archiver) Wait() { a.tasks.Wait() }

// Settings returns the current settings.
func (a *Archiver) Settings() Settings { return *a.settings.Load() }

// Enabled reports whether there is an archive command.
func (a *Archiver) Enabled() bool { return a.Settings().Command != "" }

// Use replaces the settings. The caller then writes the script and the server's configuration.
func (a *Archiver) Use(settings Settings) error {
	// Without a command, nothing would revoke the permit, and a later command would find it.
	if settings.Command == "" {
		if err := a.Forbid(); err != nil {
			return err
		}
	}
	a.settings.Store(&settings)
	return nil
}

func (a *Archiver) walPath(name ...string) string {
	return filepath.Join(a.cfg.DataDir, "pg_wal", filepath.Join(name...))
}

func (a *Archiver) statePath(name string) string { return filepath.Join(a.cfg.StateDir, name) }

func (a *Archiver) isStandby() (bool, error) {
	return host.Exists(filepath.Join(a.cfg.DataDir, datadir.SignalFile))
}

// permitPath returns the path of the permit file, without which the archive command refuses to
// run. The file contains either the constant unlimited or the Unix time at which the permission expires.
func (a *Archiver) permitPath() string { return a.statePath("archive.permit") }

// ServerCommand returns the archive_command, which checks the working directory and the permit, and
// then runs the scriptFile. Literal percent signs are doubled, as archive_command requires. It
// returns "" if archiving is disabled.
func (a *Archiver) ServerCommand() string {
	if !a.Enabled() {
		return ""
	}
	escape := strings.NewReplacer("%", "%%", "'", `'\''`)
	dataDir := "'" + escape.Replace(a.cfg.DataDir) + "'"
	permit := "'" + escape.Replace(a.permitPath()) + "'"
	script := "'" + escape.Replace(a.statePath(scriptFile)) + "'"
	tool := ""
	if strings.Contains(a.Settings().Command, "pgbackrest") {
		tool = ": pgbackrest; " // It refuses to take a backup unless archive_command contains its name.
	}
	// A copy of the data inherits this command, and finds the primary's permit on the same host. The
	// test -ef compares inodes, so the path may contain symbolic links.
	return fmt.Sprintf(`[ . -ef %s ] && p=$(cat %s 2>/dev/null) && { [ "$p" = %s ] || [ "$p" -gt "$(date +%%%%s)" ]; } || exit %d`+"\n%spghad_path='%%p' pghad_file='%%f'; . %s",
		dataDir, permit, unlimited, notPermitted, tool, script)
}

// scriptFile is the file in the state directory that has the user's archive command. The command may
// contain a credential, and archive_command is visible to every role, in the process list and in the log.
const scriptFile = "archive.sh"

// scriptFor returns the content of the scriptFile. Like PostgreSQL, it substitutes the placeholders
// before the shell parses the command, so that they also work in quotes.
func scriptFor(command string) string {
	return "eval '" + strings.NewReplacer("'", `'\''`, "%%", "%", "%p", `'"$pghad_path"'`, "%f", `'"$pghad_file"'`).Replace(command) + "'\n"
}

// WriteScript updates the scriptFile. If it is missing, archiving fails and PostgreSQL retries.
func (a *Archiver) WriteScript() error {
	command := a.Settings().Command
	path := a.statePath(scriptFile)
	if command == "" {
		return host.RemoveIfExists(path)
	}
	if old, err := host.ReadIfExists(path); err == nil && old == scriptFor(command) {
		return nil
	}
	return a.cfg.User.WriteFile(path, []byte(scriptFor(command)))
}

// Permit writes the permit file that enables archiving, unless the server is a standby or is
// being stopped. It is called when client access is open. The caller then reloads the
// configuration, which wakes the archiver.
func (a *Archiver) Permit(serving func() bool) error {
	if !a.Enabled() {
		return nil
	}
	standby, err := a.isStandby()
	if err != nil || standby {
		return err
	}
	if !serving() {
		return nil
	}
	a.mu.Lock()
	until := a.expires
	a.mu.Unlock()
	return a.cfg.User.WriteFile(a.permitPath(), []byte(permitText(until)))
}

// Forbid revokes the permission to archive. It does not wait for a running archive command.
func (a *Archiver) Forbid() error {
	if !a.Enabled() {
		return nil
	}
	if err := a.cfg.User.RemoveDurably(a.permitPath()); err != nil {
		return fmt.Errorf("could not revoke archive permit: %w", host.FileFault(a.permitPath(), err))
	}
	return nil
}

// forbidQuickly calls Forbid with a short timeout, because a hung file system must not delay a shutdown.
func (a *Archiver) forbidQuickly() {
	done := make(chan struct{})
	a.tasks.Go(func() {
		defer close(done)
		if err := a.Forbid(); err != nil {
			a.cfg.Logger.Warn("could not revoke archive permit; the stopping server may still archive WAL", "error", err.Error())
		}
	})
	timer := a.cfg.Clock.Timer(forbidTimeout)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
		a.cfg.Logger.Warn("could not revoke archive permit because the state directory is not responding; the stopping server may still archive WAL")
	}
}

// shutdownTimeout is how long an archive command may delay a shutdown.
const shutdownTimeout = 500 * time.Millisecond

// BeginShutdown revokes the permit. Until exited is closed, it also terminates any archive command of
// the postmaster that delays the shutdown, such as one that hangs. The WAL file remains unarchived,
// and the next primary archives it.
func (a *Archiver) BeginShutdown(postmaster int, exited <-chan struct{}) {
	if !a.Enabled() {
		return
	}
	a.forbidQuickly()
	a.tasks.Go(func() {
		for {
			timer := a.cfg.Clock.Timer(shutdownTimeout)
			select {
			case <-exited:
			case <-a.lifetime.Done():
			case <-timer.C:
				if process.EndArchiving(postmaster) {
					a.cfg.Logger.Warn("terminating archive command that is delaying the shutdown", "after", shutdownTimeout, "command", a.Settings().Command)
				}
				continue
			}
			timer.Stop()
			return
		}
	})
}

// commandGrace is how long a planned stop waits for an archive command that is running.
const commandGrace = 5 * time.Second

// AwaitCommand revokes the permit, and lets a running command finish while the server still serves
// clients. The shutdown would terminate the command, which may leave an incomplete file in the
// archive. After an error, AwaitCommand calls Permit, so client access must be open.
func (a *Archiver) AwaitCommand(ctx context.Context, postmaster int, serving func() bool) error {
	if !a.Enabled() {
		return nil
	}
	a.forbidQuickly()
	start := a.cfg.Clock.Now()
	for len(process.ArchiveCommand(postmaster)) > 0 && a.cfg.Clock.Since(start) < commandGrace {
		if err := timectx.Sleep(ctx, a.cfg.Clock, 50*time.Millisecond); err != nil {
			return errors.Join(err, a.Permit(serving))
		}
	}
	return nil
}

// SetDeadline updates the expiration time in the permit file to match the guard's deadline.
func (a *Archiver) SetDeadline(left time.Duration) error {
	until := a.cfg.Clock.Now().Add(left)
	a.mu.Lock()
	a.expires = until // A reload may enable archiving before the next deadline.
	a.mu.Unlock()
	if !a.Enabled() {
		return nil
	}
	// Write in place and without fsync, because the permit is irrelevant after a reboot.
	f, err := os.OpenFile(a.permitPath(), os.O_WRONLY|os.O_TRUNC, 0)
	if errors.Is(err, os.ErrNotExist) {
		return nil // archiving is not currently permitted
	}
	if err != nil {
		return fmt.Errorf("could not extend archive permit: %w", err)
	}
	_, err = f.WriteString(permitText(until))
	if err := errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("could not extend archive permit: %w", err)
	}
	return nil
}

// notPermitted is the exit status of the archive command when archiving is not permitted. A status
// above 128 makes the archiver exit immediately instead of retrying, so it cannot delay a shutdown.
// The postmaster restarts it after ten seconds.
const notPermitted = 130

// unlimited is the content of a permit that does not expire.
const unlimited = "open"

func permitText(until time.Time) string {
	if until.IsZero() {
		return unlimited
	}
	return strconv.FormatInt(until.Unix(), 10)
}

// forbidTimeout is how long a shutdown waits for the permit to be removed.
const forbidTimeout = 100 * time.Millisecond

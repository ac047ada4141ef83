package pgctl

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

// Archive configures WAL archiving. Only a primary with client access open archives WAL. A server
// that is being started, promoted, stopped or fenced does not, because the end of its WAL may not
// become part of the cluster's history. Under a guard, the permission to archive expires with the
// deadline, even if the controller has died. See [Controller.FinishArchiving] for the WAL that a
// shutdown leaves.
//
// After a promotion, the preceding WAL is archived again, because the former primary may not have
// archived all of it.
type Archive struct {
	// Command is the archive_command, with the placeholders %p and %f. It must not overwrite a file
	// with different content. It may fail if the archive already has an identical file. Default:
	// archiving is disabled.
	Command string
	// RestoreCommand is a restore_command that reads the archive, with %f and %p. The controller runs
	// it for CatchUp, to complete the backup of a CloneCommand, and to check whether a file that
	// Command refuses is already archived. The server never runs it. Default: none, in which case a
	// refused file blocks archiving unless the former primary has reported it as archived.
	RestoreCommand string
	// Resend is the number of bytes of WAL to archive again after a promotion. Default: 1 GiB.
	Resend uint64
	// Timeout is the archive_timeout, unless the user sets that parameter in any way. Default: none.
	Timeout time.Duration
}

// defaultResend covers the WAL that wal_keep_size and a few checkpoints retain.
const defaultResend = 1 << 30

// archiver grants and revokes the server's permission to archive WAL.
type archiver struct {
	*base
	archived time.Time // when the permission expires; zero without a guard; protected by mu
	// unarchived is the start of the WAL that this primary has not archived yet. It is protected by
	// mu.
	unarchived         pg.LSN
	upstreamUnarchived pg.LSN // the last primary's unarchived position; zero if unknown; protected by the operation lock
	// archivedAsPrimary lists the files that this server had archived when it stopped being the
	// primary. It is protected by the operation lock.
	archivedAsPrimary []string
}

// noteFormerPrimary remembers the files that a primary has archived. It must be called before the
// server becomes a standby, which marks files as archived without archiving them.
func (a *archiver) noteFormerPrimary() {
	// If the directory is unreadable, no file counts as archived.
	a.archivedAsPrimary, _ = datadir.Done(a.cfg.DataDir)
}

// noteUnarchived records and returns the start of the WAL that a primary has not archived yet. It
// returns zero if the archive status cannot be read.
func (a *archiver) noteUnarchived(segment uint64, timelineBegin, flushed pg.LSN) pg.LSN {
	from, err := datadir.Unarchived(a.cfg.DataDir, segment, timelineBegin, flushed)
	if err != nil {
		a.log.Debug("could not read WAL archive status", "error", err)
		return 0
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.unarchived = from
	return from
}

// archivePermit returns the path of the permit file, without which the archive command refuses to
// run. The file contains either archiveOpen or the Unix time at which the permission expires.
func (a *archiver) archivePermit() string { return a.statePath("archive.permit") }

// archiveCommand returns the archive_command, which checks the working directory and the permit, and
// then runs the archiveScript. Literal percent signs are doubled, as archive_command requires. It
// returns "" if archiving is disabled.
func (a *archiver) archiveCommand() string {
	if a.archiving.Load().Command == "" {
		return ""
	}
	escape := strings.NewReplacer("%", "%%", "'", `'\''`)
	dataDir := "'" + escape.Replace(a.cfg.DataDir) + "'"
	permit := "'" + escape.Replace(a.archivePermit()) + "'"
	script := "'" + escape.Replace(a.statePath(archiveScript)) + "'"
	tool := ""
	if strings.Contains(a.archiving.Load().Command, "pgbackrest") {
		tool = ": pgbackrest; " // It refuses to take a backup unless archive_command contains its name.
	}
	// A copy of the data inherits this command, and finds the primary's permit on the same host. The
	// test -ef compares inodes, so the path may contain symbolic links.
	return fmt.Sprintf(`[ . -ef %s ] && p=$(cat %s 2>/dev/null) && { [ "$p" = %s ] || [ "$p" -gt "$(date +%%%%s)" ]; } || exit %d`+"\n%spghad_path='%%p' pghad_file='%%f'; . %s",
		dataDir, permit, archiveOpen, notPermitted, tool, script)
}

// archiveScript is the file in the state directory that has the user's archive command. The command may
// contain a credential, and archive_command is visible to every role, in the process list and in the log.
const archiveScript = "archive.sh"

// scriptFor returns the content of the archiveScript. Like PostgreSQL, it substitutes the placeholders
// before the shell parses the command, so that they also work in quotes.
func scriptFor(command string) string {
	return "eval '" + strings.NewReplacer("'", `'\''`, "%%", "%", "%p", `'"$pghad_path"'`, "%f", `'"$pghad_file"'`).Replace(command) + "'\n"
}

// writeScript updates the archiveScript. If it is missing, archiving fails and PostgreSQL retries.
func (a *archiver) writeScript() error {
	command := a.archiving.Load().Command
	path := a.statePath(archiveScript)
	if command == "" {
		return host.RemoveIfExists(path)
	}
	if old, err := host.ReadIfExists(path); err == nil && old == scriptFor(command) {
		return nil
	}
	return a.cfg.account.WriteFile(path, []byte(scriptFor(command)))
}

// permitPrimary writes the permit file that enables archiving, unless the server is a standby or is
// being stopped. It is called when client access is open. The caller then reloads the
// configuration, which wakes the archiver.
func (a *archiver) permitPrimary(serving func() bool) error {
	if a.archiving.Load().Command == "" {
		return nil
	}
	standby, err := host.Exists(a.cfg.signalFile())
	if err != nil || standby {
		return err
	}
	if !serving() {
		return nil
	}
	a.mu.Lock()
	until := a.archived
	a.mu.Unlock()
	return a.cfg.account.WriteFile(a.archivePermit(), []byte(permitText(until)))
}

// forbidArchiving revokes the permission to archive. It does not wait for a running archive
// command.
func (a *archiver) forbidArchiving() error {
	if a.archiving.Load().Command == "" {
		return nil
	}
	if err := a.cfg.account.RemoveDurably(a.archivePermit()); err != nil {
		return fmt.Errorf("could not revoke archive permit: %w", host.FileFault(a.archivePermit(), err))
	}
	return nil
}

// forbidArchivingQuickly calls forbidArchiving with a short timeout, because a hung file system
// must not delay a shutdown.
func (a *archiver) forbidArchivingQuickly() {
	if a.archiving.Load().Command == "" {
		return
	}
	done := make(chan struct{})
	a.tasks.Go(func() {
		defer close(done)
		if err := a.forbidArchiving(); err != nil {
			a.log.Warn("could not revoke archive permit; the stopping server may still archive WAL", "error", err.Error())
		}
	})
	timer := a.clock.Timer(forbidTimeout)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
		a.log.Warn("could not revoke archive permit because the state directory is not responding; the stopping server may still archive WAL")
	}
}

// archiveDeadline updates the expiration time in the permit file to match the guard's deadline.
func (a *archiver) archiveDeadline(left time.Duration) error {
	until := a.clock.Now().Add(left)
	a.mu.Lock()
	a.archived = until // A reload may enable archiving before the next deadline.
	a.mu.Unlock()
	if a.archiving.Load().Command == "" {
		return nil
	}
	// Write in place and without fsync, because the permit is irrelevant after a reboot.
	f, err := os.OpenFile(a.archivePermit(), os.O_WRONLY|os.O_TRUNC, 0)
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

// resendArchive queues WAL from before a promotion for archiving: the complete segments of the
// ancestor timelines that are still on disk, and the history files of those timelines. PostgreSQL
// itself archives the partial last segment and the new history file.
func (a *archiver) resendArchive(timeline pg.Timeline, history pg.History) error {
	if a.archiving.Load().Command == "" {
		return nil
	}
	lineage := pg.Lineage{Timeline: timeline, History: history}
	unsent, err := datadir.FindArchiveBacklog(a.dataPath("pg_wal"), lineage, a.upstreamUnarchived, a.archiving.Load().Resend)
	if err != nil {
		return fmt.Errorf("could not queue pre-promotion WAL for archiving: %w", err)
	}
	if unsent.Gap.To > 0 {
		unsent.Gap.Found = a.clock.Now()
		_, hadGap, _ := a.gapFile().Read() // Write reports a damaged directory.
		a.log.Error("WAL archive may have a gap", "problem", unsent.Gap.String())
		if err := a.gapFile().Write(unsent.Gap); err != nil {
			return fmt.Errorf("could not queue pre-promotion WAL for archiving: %w", err)
		}
		if !hadGap { // The warning must outlast an earlier gap.
			a.tasks.Go(func() { a.dismissGap(unsent.Gap, lineage, unsent.SegmentSize) })
		}
	}
	reported := reportedFiles{Timeline: timeline, Names: slices.Concat(unsent.Reported, a.archivedAsPrimary)}
	if err := a.reportedFile().Write(reported); err != nil {
		return fmt.Errorf("could not queue pre-promotion WAL for archiving: %w", err)
	}
	if err := datadir.SendAgain(a.cfg.account, a.cfg.DataDir, unsent.Files); err != nil {
		return fmt.Errorf("could not queue pre-promotion WAL for archiving: %w", err)
	}
	a.log.Info("re-archiving WAL from before the promotion", "files", len(unsent.Files))
	return nil
}

// dismissGap withdraws the warning about a gap if the archive has all of its segments. The former
// primary may have archived them after it last published its position.
func (a *archiver) dismissGap(gap datadir.Gap, lineage pg.Lineage, size uint64) {
	if a.archiving.Load().RestoreCommand == "" {
		return
	}
	for at := gap.From; at < gap.To; at += pg.LSN(size) {
		name := wal.Geometry{Segment: size}.FileName(lineage.Owner(at+pg.LSN(size)-1), at)
		if segment, err := a.peekArchive(a.lifetime, name); err != nil || uint64(len(segment)) != size {
			return
		}
	}
	if current, _, err := a.gapFile().Read(); err == nil && current.To == gap.To && a.gapFile().Remove() == nil {
		a.log.Info("the WAL archive has no gap after all")
	}
}

func (a *archiver) gapFile() host.StateFile[datadir.Gap] {
	return host.NewStateFile[datadir.Gap](a.cfg.account, a.statePath("archive-gap.json"))
}

// reportedFiles lists the files that the former primary had reported as archived when this server
// was promoted to Timeline.
type reportedFiles struct {
	Timeline pg.Timeline `json:"timeline"`
	Names    []string    `json:"names"`
}

func (a *archiver) reportedFile() host.StateFile[reportedFiles] {
	return host.NewStateFile[reportedFiles](a.cfg.account, a.statePath("archive-reported.json"))
}

// withSlot adds the slot that retains unarchived WAL to the requested slots. On a primary, its
// position comes from the archive status. On a standby, the caller supplies the primary's position,
// which withSlot records so that the standby can archive the remaining WAL after a promotion.
func (a *archiver) withSlot(asked []pg.Slot) ([]pg.Slot, error) {
	standby, err := host.Exists(a.cfg.signalFile())
	if err != nil {
		return nil, err
	}
	if !standby {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.upstreamUnarchived = a.unarchived // this server may step down and be promoted again
		slot := pg.Slot{Name: pg.ArchiveSlot, Advance: a.unarchived, Absent: a.archiving.Load().Command == ""}
		return append(slices.Clone(asked), slot), nil
	}
	a.archivedAsPrimary = nil // This server follows another primary now.
	for _, slot := range asked {
		if slot.Name == pg.ArchiveSlot {
			a.upstreamUnarchived = slot.Advance
		}
	}
	return asked, nil
}

// notPermitted is the exit status of the archive command when archiving is not permitted. A status
// above 128 makes the archiver exit immediately instead of retrying, so it cannot delay a shutdown.
// The postmaster restarts it after ten seconds.
const notPermitted = 130

// archiveOpen is the content of a permit that does not expire.
const archiveOpen = "open"

func permitText(until time.Time) string {
	if until.IsZero() {
		return archiveOpen
	}
	return strconv.FormatInt(until.Unix(), 10)
}

// forbidTimeout is how long a shutdown waits for the permit to be removed.
const forbidTimeout = 100 * time.Millisecond

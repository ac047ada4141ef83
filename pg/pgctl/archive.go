package pgctl

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/datadir"
	"github.com/pghad/pghad/pg/pgctl/internal/host"
)

// Archive is how WAL is archived. Only a primary whose gate is open archives: not
// one that is being started, promoted, stopped or fenced, whose end of WAL may turn
// out not to be the cluster's. Under a guard the permission ends with the deadline,
// whatever becomes of the controller.
//
// After a promotion the WAL before it is sent to the archive again, because it is
// not known how much of it the former primary had archived.
type Archive struct {
	// Command is archive_command, with %p and %f. It must succeed, and change
	// nothing, for a file that the archive already has with the same content, and fail
	// for one with another content, as PostgreSQL's documentation asks for. Default:
	// nothing is archived.
	Command string
	// Resend is how many bytes of WAL before a promotion are sent again. Default: 1 GiB.
	Resend uint64
}

// defaultResend is as much as wal_keep_size and some checkpoints leave.
const defaultResend = 1 << 30

// archiver gives the server its permission to archive WAL, and takes it back.
type archiver struct {
	*base
	archived time.Time // until when the guard lets the server archive, zero without a guard; guarded by mu
	// unarchived is from where on the WAL of this primary is not in the archive yet; guarded by mu.
	unarchived         pg.LSN
	upstreamUnarchived pg.LSN // the same of the primary that this standby follows, zero if that is not known; needs the turn
}

// noteUnarchived looks at what waits for the archive on a primary, and returns from where on WAL does, zero if that
// cannot be read.
func (a *archiver) noteUnarchived(segment uint64, flushed pg.LSN) pg.LSN {
	from, err := datadir.Unarchived(a.cfg.DataDir, segment, flushed)
	if err != nil {
		a.log.Debug("the files that wait for the archive cannot be read", "error", err)
		return 0
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.unarchived = from
	return from
}

// archivePermit is the file whose content is the permission to archive: archiveOpen,
// or the second, since 1970, until which it holds.
func (a *archiver) archivePermit() string { return a.statePath("archive.permit") }

// archiveCommand is the user's command behind the question for the permission. In
// archive_command a percent sign is doubled. It is "" if nothing is archived.
func (a *archiver) archiveCommand() string {
	if a.cfg.Archive.Command == "" {
		return ""
	}
	permit := strings.ReplaceAll("'"+a.archivePermit()+"'", "%", "%%")
	return fmt.Sprintf(`p=$(cat %s 2>/dev/null) && { [ "$p" = %s ] || [ "$p" -gt "$(date +%%%%s)" ]; } || exit %d`+"\n%s",
		permit, archiveOpen, notPermitted, a.cfg.Archive.Command)
}

// permitPrimary lets a primary with an open gate archive, if it serves. The reload that follows wakes its archiver.
func (a *archiver) permitPrimary(serving func() bool) error {
	if a.cfg.Archive.Command == "" {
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

// forbidArchiving takes the permission back. It does not wait for a file that is
// being archived.
func (a *archiver) forbidArchiving() error {
	if a.cfg.Archive.Command == "" {
		return nil
	}
	if err := a.cfg.account.RemoveDurably(a.archivePermit()); err != nil {
		return fmt.Errorf("forbid archiving: %w", host.FileFault(a.archivePermit(), err))
	}
	return nil
}

// forbidArchivingQuickly is forbidArchiving for a stop, which no file system may hold up.
func (a *archiver) forbidArchivingQuickly() {
	if a.cfg.Archive.Command == "" {
		return
	}
	done := make(chan struct{})
	a.tasks.Go(func() {
		defer close(done)
		if err := a.forbidArchiving(); err != nil {
			a.log.Warn("stopped server may still archive WAL", "error", err.Error())
		}
	})
	timer := a.clock.Timer(forbidTimeout)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
		a.log.Warn("stopped server may still archive WAL: the state directory does not respond")
	}
}

// archiveDeadline moves the end of a permission on, together with that of the guard.
func (a *archiver) archiveDeadline(left time.Duration) error {
	if a.cfg.Archive.Command == "" {
		return nil
	}
	until := a.clock.Now().Add(left)
	a.mu.Lock()
	a.archived = until
	a.mu.Unlock()
	// In place and not durably: it matters only as long as the machine runs.
	f, err := os.OpenFile(a.archivePermit(), os.O_WRONLY|os.O_TRUNC, 0)
	if errors.Is(err, os.ErrNotExist) {
		return nil // there is no permission
	}
	if err != nil {
		return fmt.Errorf("move the permission to archive on: %w", err)
	}
	_, err = f.WriteString(permitText(until))
	if err := errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("move the permission to archive on: %w", err)
	}
	return nil
}

// resendArchive has the server archive what is left of the WAL before a promotion:
// complete files of its own lineage, and the histories of its ancestors. PostgreSQL
// sends the incomplete last file and the new history by itself.
func (a *archiver) resendArchive(timeline pg.Timeline, history pg.History) error {
	if a.cfg.Archive.Command == "" {
		return nil
	}
	unsent, err := datadir.FindUnsent(a.dataPath("pg_wal"), pg.Lineage{Timeline: timeline, History: history}, a.upstreamUnarchived, a.cfg.Archive.Resend)
	if err != nil {
		return fmt.Errorf("archive the WAL before the promotion: %w", err)
	}
	if unsent.Gap.To > 0 {
		unsent.Gap.Found = a.clock.Now()
		a.log.Error("archive has a gap", "problem", unsent.Gap.String())
		if err := a.gapFile().Write(unsent.Gap); err != nil {
			return fmt.Errorf("archive the WAL before the promotion: %w", err)
		}
	}
	if err := datadir.SendAgain(a.cfg.account, a.cfg.DataDir, unsent.Files); err != nil {
		return fmt.Errorf("archive the WAL before the promotion: %w", err)
	}
	a.log.Info("archiving the WAL before the promotion again", "files", len(unsent.Files))
	return nil
}

func (a *archiver) gapFile() host.Note[datadir.Gap] {
	return host.NewNote[datadir.Gap](a.cfg.account, a.statePath("archive-gap.json"))
}

// withSlot adds the slot that holds the WAL which is not in the archive yet. On a primary it goes by the files that wait.
// A standby is told where that of the primary stands: after a promotion it has to send the rest.
func (a *archiver) withSlot(asked []pg.Slot) ([]pg.Slot, error) {
	standby, err := host.Exists(a.cfg.signalFile())
	if err != nil {
		return nil, err
	}
	if !standby {
		a.mu.Lock()
		defer a.mu.Unlock()
		return append(slices.Clone(asked), pg.Slot{Name: pg.ArchiveSlot, Advance: a.unarchived, Absent: a.cfg.Archive.Command == ""}), nil
	}
	for _, slot := range asked {
		if slot.Name == pg.ArchiveSlot {
			a.upstreamUnarchived = slot.Advance
		}
	}
	return asked, nil
}

// notPermitted is the exit status of the archive command without permission. One
// above 128 ends the archiver at once: it does not hold up a shutdown by trying
// again, and is started anew ten seconds later.
const notPermitted = 130

// archiveOpen is the content of a permit that has no deadline.
const archiveOpen = "open"

func permitText(until time.Time) string {
	if until.IsZero() {
		return archiveOpen
	}
	return strconv.FormatInt(until.Unix(), 10)
}

// forbidTimeout is how long a stop waits for a file to be removed.
const forbidTimeout = 100 * time.Millisecond

package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg"
)

// Unarchived returns the LSN from which a primary's WAL has not been archived. That is the start of
// the oldest segment that is waiting for the archive command, or else of the current segment. The
// result is beyond timelineBegin only if the history file of the primary's timeline is archived.
func Unarchived(dataDir string, segment uint64, timelineBegin, flushed pg.LSN) (from pg.LSN, err error) {
	if segment == 0 {
		return 0, nil
	}
	files, err := Waiting(dataDir)
	from = flushed - flushed%pg.LSN(segment)
	if len(files) == 0 && timelineBegin > 0 {
		from = max(from, timelineBegin+1)
	}
	for _, file := range files {
		if _, end, ok := SegmentEnd(file, segment); ok {
			from = min(from, end-pg.LSN(segment))
		}
	}
	return from, err
}

// WaitingSince returns the time at which the oldest file that is waiting for the archive command
// became ready, or zero if no file is waiting.
func WaitingSince(dataDir string) time.Time {
	files, err := Waiting(dataDir)
	if err != nil {
		return time.Time{} // the server logs the cause of an error
	}
	return oldestMark(dataDir, files)
}

// oldestMark returns the time at which the first of the waiting files became ready, or zero.
func oldestMark(dataDir string, files []string) (since time.Time) {
	if len(files) == 0 {
		return since
	}
	info, err := os.Stat(filepath.Join(dataDir, archiveStatus, files[0]+".ready"))
	if err != nil {
		return since // the file was archived in the meantime
	}
	return info.ModTime()
}

// SendAgain marks files as ready for archiving, even if they have already been archived.
func SendAgain(user host.User, dataDir string, files []string) error {
	for _, name := range files {
		mark := filepath.Join(dataDir, archiveStatus, name)
		if err := user.WriteFile(mark+".ready", nil); err != nil {
			return err
		}
		if err := host.RemoveIfExists(mark + ".done"); err != nil {
			return err
		}
	}
	return nil
}

// MarkArchived records that the archive has a file, so that PostgreSQL does not archive it again.
func MarkArchived(user host.User, dataDir, name string) error {
	if err := user.MakeDir(filepath.Join(dataDir, archiveStatus), 0o700); err != nil { // a backup may lack it
		return err
	}
	mark := filepath.Join(dataDir, archiveStatus, name)
	if err := user.WriteFile(mark+".done", nil); err != nil {
		return err
	}
	return host.RemoveIfExists(mark + ".ready")
}

// IsWaiting reports whether a file is waiting for the archive command.
func IsWaiting(dataDir, name string) (bool, error) {
	return host.Exists(filepath.Join(dataDir, archiveStatus, name+".ready"))
}

// IsArchived reports whether a file is marked as archived.
func IsArchived(dataDir, name string) (bool, error) {
	return host.Exists(filepath.Join(dataDir, archiveStatus, name+".done"))
}

const archiveStatus = "pg_wal/archive_status"

// Waiting returns the sorted names of the files that are waiting for the archive command.
func Waiting(dataDir string) ([]string, error) { return withStatus(dataDir, ".ready") }

// Done returns the names of the files that are marked as archived. A standby marks every file that
// it receives, so the result is meaningful only on a primary.
func Done(dataDir string) ([]string, error) { return withStatus(dataDir, ".done") }

func withStatus(dataDir, suffix string) (files []string, err error) {
	directory, err := os.Open(filepath.Join(dataDir, archiveStatus)) //nolint:gosec // the path is in the data directory
	if err != nil {
		return nil, err
	}
	defer directory.Close() //nolint:errcheck // opened read-only
	names, err := directory.Readdirnames(-1)
	for _, name := range names {
		if file, matches := strings.CutSuffix(name, suffix); matches {
			files = append(files, file)
		}
	}
	slices.Sort(files)
	return files, err
}

// ArchiveBacklog lists the WAL that a new primary must archive on behalf of the former primary.
type ArchiveBacklog struct {
	Files       []string // complete segments and history files of the ancestor timelines
	Reported    []string // those of the files that the former primary has reported as archived
	Gap         Gap
	SegmentSize uint64
}

// Gap is a range of WAL that is not known to be archived and is not on the new primary. If the
// archive lacks it, a backup taken before the gap cannot be recovered past it.
type Gap struct {
	From, To pg.LSN // zero if there is no gap
	Found    time.Time
}

func (g Gap) String() string {
	return fmt.Sprintf("WAL from %s to %s may be missing from the archive: the former primary had not reported it as archived, and this server does not have it. "+
		"Take a new base backup now; without that WAL, older backups cannot be restored to any time after %s", g.From, g.To, g.Found.UTC().Format(time.RFC3339))
}

// FindArchiveBacklog searches a WAL directory for complete segments of the lineage's ancestor
// timelines that need archiving. The unarchivedFrom argument is the position from which the former
// primary had not archived its WAL, or zero if that is unknown. FindArchiveBacklog selects every
// segment from that position onward. It then adds older segments until the selection covers at
// least the number of bytes in the resend argument.
func FindArchiveBacklog(directory string, lineage pg.Lineage, unarchivedFrom pg.LSN, resend uint64) (found ArchiveBacklog, _ error) {
	entries, err := os.ReadDir(directory)
	if err != nil {
		return found, err
	}
	var segments []string
	var size uint64
	ends := map[pg.LSN]bool{} // end positions of the segments that exist
	for _, entry := range slices.Backward(entries) {
		info, err := entry.Info()
		if errors.Is(err, os.ErrNotExist) {
			continue // the file was recycled in the meantime
		}
		if err != nil {
			return found, err
		}
		name := entry.Name()
		timeline, end, ok := SegmentEnd(name, uint64(max(0, info.Size())))
		switch {
		case ok && timeline != lineage.Timeline && lineage.Contains(pg.Position{Timeline: timeline, LSN: end}):
			size = uint64(info.Size()) //nolint:gosec // SegmentEnd rejects a size of zero
			ends[end] = true
			if end > unarchivedFrom && unarchivedFrom > 0 || resend >= size {
				resend -= min(resend, size)
				segments = append(segments, name)
				if end <= unarchivedFrom {
					found.Reported = append(found.Reported, name)
				}
			}
		case strings.HasSuffix(name, ".history"):
			if timeline, err := ParseHexTimeline(strings.TrimSuffix(name, ".history")); err == nil && lineage.History.Has(timeline) {
				found.Files = append(found.Files, name)
				// A history file is archived before any WAL of its timeline.
				if lineage.Begin(timeline) < unarchivedFrom {
					found.Reported = append(found.Reported, name)
				}
			}
		}
	}
	found.Files = append(found.Files, segments...)
	if unarchivedFrom > 0 && size > 0 {
		found.SegmentSize = size
		found.Gap = gapIn(ends, unarchivedFrom, lineage.Begin(lineage.Timeline), pg.LSN(size))
	}
	return found, nil
}

// gapIn returns the range from the first to the last missing segment between two positions.
func gapIn(ends map[pg.LSN]bool, from, to, size pg.LSN) (gap Gap) {
	for begin := from - from%size; begin+size <= to; begin += size {
		if ends[begin+size] {
			continue
		}
		if gap.To == 0 {
			gap.From = begin
		}
		gap.To = begin + size
	}
	return gap
}

// CopyLabel is the backup label of clones, which distinguishes them from real backups.
const CopyLabel = "pghad copy"

// CopyStatusInterval is the option that makes pg_basebackup report its WAL position every second.
// Its default of 10 s exceeds the wal_sender_timeout that pghad sets. The source does request a
// reply before it times out, but on a slow link that request waits behind the WAL already sent.
const CopyStatusInterval = "--status-interval=1"

// BackedUp reports whether a base backup started in or after the segment that contains the given
// LSN. It relies on the backup history files that PostgreSQL leaves in the primary's WAL directory,
// and ignores clones.
func BackedUp(dataDir string, at pg.LSN, segment uint64) bool {
	names, _ := filepath.Glob(filepath.Join(EscapeGlob(dataDir), "pg_wal", "*.backup")) // Glob fails only on a malformed pattern
	return slices.ContainsFunc(names, func(path string) bool {
		file, _, _ := strings.Cut(filepath.Base(path), ".")
		if _, end, ok := SegmentEnd(file, segment); !ok || end <= at {
			return false
		}
		text, err := os.ReadFile(path) //nolint:gosec // the path is in the data directory
		isClone := strings.Contains(string(text), "\nLABEL: "+CopyLabel+"\n")
		return err == nil && !isClone
	})
}

// Package pitr describes a point-in-time recovery from a base backup.
package pitr

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

// Backup specifies a base backup and the point to which pgctl.Controller.Restore
// recovers it.
type Backup struct {
	// Command is the program, with its arguments, that fills the data directory. It runs as
	// the server's user. In each argument, {dir} is replaced by the directory, which exists and is empty.
	// The command must produce a base backup or the data of a server that was shut down. Its links
	// must lead to files that it has written; see DropForeignLinks.
	Command []string
	// RestoreCommand is the restore_command, with %f and %p. If it is empty, recovery uses only the
	// WAL that Command restored, and FallbackWALDirs.
	//
	// A failure of the command counts as a missing file only if the archive returns another file at that
	// time. Otherwise Restore retries for a minute, and then fails with pg.ErrRestoreCommand.
	RestoreCommand string
	// FallbackWALDirs lists directories that are searched, in order, for a file that the archive lacks.
	FallbackWALDirs []string `json:"-"`
	// Target is the kind of recovery target: time, lsn, name, xid or immediate. By default, recovery
	// continues to the end of the archive.
	Target string
	// Value is the value of the target, in PostgreSQL's syntax or one that Normalize accepts.
	Value string
	// Exclusive stops recovery just before the target instead of just after it.
	Exclusive bool
	// Timeline is the timeline to recover: latest, current or a number. The default is the timeline
	// that contains the target, or the latest if there is no target.
	Timeline string
	// WALDir, if set, is an empty or missing directory that receives the WAL. pg_wal links to it.
	WALDir string `json:"-"`
	// DisableSubscriptions disables the subscriptions in the recovered data, and names them to Progress.
	DisableSubscriptions bool `json:",omitempty"`
	// Progress, if set, receives a line of text for each step, at intervals during long steps, and
	// for the point at which recovery stopped.
	Progress func(line string) `json:"-"`
	// Review is for a restore on a host whose own server keeps running. If it is set, recovery uses
	// little memory. Review is then called while the recovered data is
	// open for reading on the controller's socket. Its error fails the restore.
	Review func() error `json:"-"`
	// CopyOnly makes Restore return ErrCopied before recovery. A later call for the same backup and
	// target recovers that copy.
	CopyOnly bool `json:"-"`
	// Growing is true if a cluster may archive further WAL while recovery runs to the end of the archive.
	Growing bool `json:"-"`
	// Recovered, if set, receives the time of the last replayed commit, which is zero if there was none.
	Recovered func(lastCommit time.Time) `json:"-"`
}

// ErrCopied is the result of a successful restore with Backup.CopyOnly.
var ErrCopied = errors.New("the backup was copied but not recovered")

// Normalize validates the target and the timeline, and returns b with Value in a form that both
// PostgreSQL and backup tools accept. A time must include its zone, as an offset, as UTC or Z, or as
// a name such as Europe/Berlin.
func (b Backup) Normalize() (Backup, error) {
	if err := b.Check(); err != nil {
		return b, err
	}
	target, err := b.ParseTarget()
	switch {
	case err != nil:
		return b, err
	case b.Target == "time":
		b.Value = target.Time.Format(TimeLayout)
	case b.Target == "lsn":
		b.Value = target.LSN.String()
	}
	return b, nil
}

// TimeLayout formats a time for PostgreSQL and for backup tools.
const TimeLayout = "2006-01-02 15:04:05.999999-07:00"

// Check validates every field except Value, because PostgreSQL accepts more formats for that field
// than ParseTarget can parse.
func (b Backup) Check() error {
	switch b.Target {
	case "", "immediate":
		if b.Value != "" {
			return fmt.Errorf("invalid recovery target %q with value %q: %s", b.Target, b.Value, wantTarget)
		}
	case "time", "lsn", "name", "xid":
		if b.Value == "" {
			return fmt.Errorf("recovery target %q has no value: %s", b.Target, wantTarget)
		}
	default:
		return fmt.Errorf("invalid recovery target %q: %s", b.Target, wantTarget)
	}
	if b.Timeline == "" || b.Timeline == "latest" || b.Timeline == "current" {
		return nil
	}
	if _, err := pg.ParseTimeline(b.Timeline); err != nil {
		return fmt.Errorf("invalid timeline %q: want latest, current or a positive number", b.Timeline)
	}
	return nil
}

const wantTarget = "want time, lsn, name or xid and a value, or immediate without one"

// ParseTarget parses Value.
func (b Backup) ParseTarget() (wal.Target, error) {
	const longestName = 63
	target := wal.Target{Exclusive: b.Exclusive}
	var err error
	switch b.Target {
	case "time":
		target.Time, err = parseTime(b.Value)
	case "lsn":
		if target.LSN, err = pg.ParseLSN(strings.TrimSpace(b.Value)); err != nil || target.LSN == 0 {
			err = errors.New("want two hexadecimal numbers such as 16/B374D848")
		}
	case "name":
		target.Name = b.Value
		if len(b.Value) > longestName {
			err = fmt.Errorf("want at most %d bytes", longestName)
		}
	case "xid":
		xid, invalid := strconv.ParseUint(b.Value, 0, 64)
		target.XID = uint32(xid) //nolint:gosec // PostgreSQL drops the epoch too
		if invalid != nil || target.XID == 0 {
			err = errors.New("want a positive transaction ID")
		}
	}
	if err != nil {
		return target, fmt.Errorf("invalid recovery target %s %q: %w", b.Target, b.Value, err)
	}
	return target, nil
}

func parseTime(text string) (time.Time, error) {
	text = strings.Join(strings.Fields(text), " ")
	zones := []string{"Z07", "Z0700", "Z07:00", " Z07", " Z0700", " Z07:00"}
	location := time.UTC
	if i := strings.LastIndex(text, " "); i > 0 {
		// Other abbreviations are ambiguous: PostgreSQL's CET has no daylight saving time, and Go's has.
		if name := text[i+1:]; name == "UTC" || name == "GMT" || strings.Contains(name, "/") {
			if named, err := time.LoadLocation(name); err == nil {
				text = text[:i]
				zones = []string{""}
				location = named
			}
		}
	}
	for _, layout := range []string{"2006-01-02 15:04:05", "2006-01-02T15:04:05", "2006-01-02 15:04", "2006-01-02T15:04"} {
		for _, zone := range zones {
			if at, err := time.ParseInLocation(layout+zone, text, location); err == nil {
				return at.Truncate(time.Microsecond), nil
			}
		}
	}
	return time.Time{}, errors.New("want a date, a time and a zone, such as '2026-05-04 13:59:00+02'")
}

// Settings returns the PostgreSQL settings for recovery from the backup's own timeline to a target
// timeline, with a restore_command.
func (b Backup) Settings(own, target pg.Timeline, command string) []conf.Setting {
	timeline := target.String()
	// PostgreSQL accepts a number only if the timeline has a history file. That of the backup's own
	// timeline is older than the backup, so it may have expired or may never have been archived.
	if target == own {
		timeline = "current"
	}
	inclusive := "on"
	if b.Exclusive {
		inclusive = "off"
	}
	settings := []conf.Setting{
		{Name: "restore_command", Value: command},
		{Name: "recovery_target_timeline", Value: timeline},
		{Name: "recovery_target_action", Value: "promote"},
		{Name: "recovery_target_inclusive", Value: inclusive},
		{Name: "listen_addresses", Value: ""},
		{Name: "hot_standby", Value: "off"}, // so that the original server's limits do not matter
		{Name: "archive_command", Value: ""},
		{Name: "synchronous_standby_names", Value: ""},
	}
	switch b.Target {
	case "":
		return settings
	case "immediate":
		return append(settings, conf.Setting{Name: "recovery_target", Value: "immediate"})
	}
	if normal, err := b.Normalize(); err == nil {
		b = normal
	}
	return append(settings, conf.Setting{Name: "recovery_target_" + b.Target, Value: b.Value})
}

// Source identifies the backup and the target, so that an interrupted recovery resumes only for the
// same request. RestoreCommand may change between attempts.
func (b Backup) Source() string {
	return fmt.Sprintf("%q until %q %q exclusive %t on %q", b.Command, b.Target, b.Value, b.Exclusive, b.Timeline)
}

// Reportf passes a line to Progress, if that is set.
func (b Backup) Reportf(format string, args ...any) {
	if b.Progress != nil {
		b.Progress(fmt.Sprintf(format, args...))
	}
}

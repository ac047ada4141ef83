package wal

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/pg"
)

// Target is a recovery target. Exactly one of Time, LSN, Name and XID is set.
type Target struct {
	Time      time.Time
	LSN       pg.LSN
	Name      string
	XID       uint32
	Exclusive bool
}

// These errors are returned by Locate.
var (
	ErrNotFound  = errors.New("recovery target not found")
	ErrAmbiguous = errors.New("recovery target is ambiguous")
)

// stopsAt reports whether PostgreSQL stops recovery at a record, and returns the record's time if
// it has one.
func (t Target) stopsAt(r Record) (time.Time, bool) {
	switch {
	case t.LSN != 0:
		return time.Time{}, r.Start >= t.LSN
	case t.Name != "":
		name, at, ok := r.restorePoint()
		return at, ok && name == t.Name
	}
	done, ok := r.completion()
	if t.XID != 0 {
		return done.at, ok && done.xid == t.XID
	}
	pastTarget := done.at.After(t.Time) || t.Exclusive && done.at.Equal(t.Time)
	return done.at, ok && pastTarget
}

// A stop is a record at which recovery to a target would stop.
type stop struct {
	via  pg.Timeline // a value of recovery_target_timeline that reaches the record
	span span        // the part of that path that has the record
	lsn  pg.LSN
	at   time.Time
	// exact is true if the target LSN is a record boundary on this branch.
	exact bool
}

// Locate returns the timeline on which recovery reaches the target. After a point-in-time recovery,
// the archive has several branches, and PostgreSQL would accept the target on any of them. For
// example, on a branch that started after a target time, the very first commit satisfies that
// target.
//
// For a target time, Locate selects the timeline that was in use at that time. Other targets must
// exist on exactly one branch. Locate reads the WAL of each branch up to the target.
func (a *Archive) Locate(target Target) (pg.Timeline, error) {
	stops, err := a.findStops(target)
	if err != nil {
		return 0, err
	}
	hint := "it is not on timeline " + join(a.Reachable(), ", ")
	switch {
	case !target.Time.IsZero():
		var current pg.Timeline
		if stops, current, err = a.atTime(stops, target.Time); err != nil {
			return 0, err
		}
		hint = fmt.Sprintf("timeline %d was in use at that time, and the archive has no later commit on it", current)
		if !a.paths[current].contains(a.backup.Checkpoint) {
			hint = fmt.Sprintf("timeline %d was in use at that time, and it branched off before this backup; restore an earlier backup", current)
		}
	case target.LSN != 0:
		stops = atLSN(stops, target.LSN)
		// The LSN may belong to a part of the parent timeline that is not in the archive.
		if len(stops) == 1 && !stops[0].exact && a.rewoundBetween(stops[0], a.backup.Checkpoint.Timeline) {
			return 0, fmt.Errorf("%w: it is not a record boundary on timeline %d, which an earlier recovery started; specify the timeline",
				ErrAmbiguous, stops[0].span.timeline)
		}
	}
	switch len(stops) {
	case 0:
		return 0, fmt.Errorf("%w: %s", ErrNotFound, hint)
	case 1:
		return stops[0].via, nil
	}
	return 0, fmt.Errorf("%w: it exists on %s; specify the timeline", ErrAmbiguous, join(stops, " and on "))
}

// String describes the stop by the timeline that an operator must specify to reach it.
func (s stop) String() string {
	if s.at.IsZero() {
		return fmt.Sprintf("timeline %d", s.via)
	}
	return fmt.Sprintf("timeline %d (%s)", s.via, s.at.Format(time.DateTime+"-07"))
}

func join[T any](items []T, separator string) string {
	texts := make([]string, len(items))
	for i, item := range items {
		texts[i] = fmt.Sprint(item)
	}
	return strings.Join(texts, separator)
}

// findStops returns the distinct records at which recovery would stop. WAL that several paths
// share is read once.
func (a *Archive) findStops(target Target) (stops []stop, err error) {
	start := a.backup.Checkpoint
	read := map[pg.Timeline]pg.LSN{start.Timeline: start.LSN} // the position up to which each timeline was read
	for _, timeline := range a.Reachable() {
		p := a.paths[timeline]
		onPath := func(s stop) bool { return p.contains(pg.Position{Timeline: s.span.timeline, LSN: s.lsn}) }
		if slices.ContainsFunc(stops, onPath) {
			continue
		}
		from := start.LSN
		for _, s := range p {
			from = max(from, min(read[s.timeline], s.to))
		}
		previous := from
		_, err := a.reader(p).Scan(from, func(r Record) bool {
			s := p.spanAt(r.Start)
			at, stopped := target.stopsAt(r)
			if stopped {
				// A page boundary does not identify a branch, because the flush position of a busy
				// server is often a page boundary on any branch.
				exact := r.Start == target.LSN || previous == target.LSN && uint64(previous)%a.backup.Geometry.Page != 0
				stops = append(stops, stop{via: timeline, span: s, lsn: r.Start, at: at, exact: exact})
			}
			read[s.timeline] = r.End
			previous = r.End
			return !stopped
		})
		if err != nil {
			return nil, err
		}
	}
	return stops, nil
}

// atLSN selects the stopping points that match a target LSN. The LSN ranges of branches overlap,
// but an LSN that came from a server or from pg_waldump is a record boundary on its own branch.
func atLSN(stops []stop, lsn pg.LSN) []stop {
	stops = preferStops(stops, func(s stop) bool { return s.span.from < lsn })
	return preferStops(stops, func(s stop) bool { return s.exact })
}

// preferStops returns the stops that satisfy a condition, or all stops if none does.
func preferStops(stops []stop, condition func(stop) bool) []stop {
	if !slices.ContainsFunc(stops, condition) {
		return stops
	}
	return slices.DeleteFunc(stops, func(s stop) bool { return !condition(s) })
}

// atTime selects the stopping points at which recovery produces the data as of the target time. It
// also returns the timeline that was in use at that time.
func (a *Archive) atTime(stops []stop, target time.Time) (selected []stop, current pg.Timeline, err error) {
	current = a.backup.Checkpoint.Timeline
	existed := map[pg.Timeline]bool{current: true}
	for _, timeline := range slices.Sorted(maps.Keys(a.paths))[1:] {
		p := a.paths[timeline]
		record, found, err := a.firstRecord(p.last())
		if err != nil {
			return nil, 0, err
		}
		if started, ok := record.timelineStart(); found && ok && !started.After(target) {
			existed[timeline] = true
			current = timeline
		}
	}
	for _, s := range stops {
		if existed[s.span.timeline] {
			selected = append(selected, s)
		}
	}
	if len(selected) > 0 {
		return selected, current, nil
	}
	// The first commit after the target may follow a failover.
	for _, s := range stops {
		if a.paths[s.via].index(current) >= 0 && !a.rewoundBetween(s, current) {
			return []stop{s}, current, nil
		}
	}
	return nil, current, nil
}

// firstRecord returns the first record of a timeline. If the timeline was short, only the first
// segment of a descendant has that record.
func (a *Archive) firstRecord(s span) (Record, bool, error) {
	for _, timeline := range slices.Sorted(maps.Keys(a.paths)) {
		if p := a.paths[timeline]; p.contains(pg.Position{Timeline: s.timeline, LSN: s.from}) {
			if record, found, err := a.reader(p).read(uint64(s.from)); err != nil || found {
				return record, found, err
			}
		}
	}
	return Record{}, false, nil
}

// rewoundBetween reports whether a point-in-time recovery started any timeline between the given
// ancestor and the stopping point.
func (a *Archive) rewoundBetween(s stop, ancestor pg.Timeline) bool {
	return slices.ContainsFunc(a.paths[s.via], func(between span) bool {
		return between.rewound && between.timeline > ancestor && between.timeline <= s.span.timeline
	})
}

// Consistent returns the target timeline for a recovery that stops at the end of the backup. It
// selects the timeline that branches off the backup's timeline last. The backup's own timeline may
// lack its last segment, which only a descendant timeline archives.
func (a *Archive) Consistent() pg.Timeline {
	base := a.backup.Checkpoint.Timeline
	best := base
	latestBranch := pg.LSN(0)
	for _, timeline := range a.Reachable() {
		if timeline == base {
			continue
		}
		p := a.paths[timeline]
		if branch := p[p.index(base)].to; branch > latestBranch {
			best = timeline
			latestBranch = branch
		}
	}
	return best
}

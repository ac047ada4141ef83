package archive

import (
	"context"
	"sync"
	"time"

	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/task"
)

// This file finds a host that has no access to the archive, before a failover makes it archive. Only a
// primary may write to the archive, so each node fetches a segment instead. That needs the same tool,
// configuration, credentials and mount as archiving does.

const (
	// accessInterval is the minimum interval after a successful test, which downloads a whole segment.
	accessInterval = time.Hour
	// accessRetry is the interval after a failed test.
	accessRetry = 15 * time.Second
)

// accessTest is the state of the periodic test.
type accessTest struct {
	work task.Task

	mu       sync.Mutex // protects the fields below
	settings Settings
	boundary pg.LSN // the start of the oldest unarchived segment at the last observation, or zero
	segment  string // the segment to fetch, or "" if no test is pending
	due      time.Time
	failures int
}

// ObserveProgress tests the access to the archive in the background when that is due. The unarchived
// argument is the position of pg.ArchiveSlot on a primary or a standby, or zero if it is unknown.
func (m *Monitor) ObserveProgress(lineage pg.Lineage, unarchived pg.LSN, segmentSize uint64) {
	t := &m.access
	settings := m.Settings()
	now := m.cfg.Clock.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	if settings != t.settings {
		t.settings = settings
		t.due = time.Time{}
	}
	if settings.Command == "" || settings.RestoreCommand == "" || unarchived == 0 {
		t.boundary = 0
		t.segment = ""
		t.failures = 0
		return
	}
	// The segment before the slot is missing if archiving has just been turned on. Only an advance of the
	// slot shows that a segment was archived, and also that the archive is not down for everyone.
	boundary := unarchived - unarchived%pg.LSN(segmentSize)
	advanced := t.boundary != 0 && boundary > t.boundary
	t.boundary = boundary
	isDue := !now.Before(t.due)
	if advanced && (isDue || t.segment != "") {
		t.segment = segmentBefore(lineage, boundary, segmentSize)
	}
	if segment := t.segment; segment != "" && isDue {
		t.work.StartIfIdle(m.lifetime, func(ctx context.Context) { m.testAccess(ctx, segment) })
	}
}

// segmentBefore returns the name of the segment that ends at a position.
func segmentBefore(lineage pg.Lineage, end pg.LSN, size uint64) string {
	return wal.Geometry{Segment: size}.FileName(lineage.Owner(end), end-1)
}

func (m *Monitor) testAccess(ctx context.Context, segment string) {
	_, err := m.peek(ctx, segment)
	if ctx.Err() != nil {
		return
	}
	t := &m.access
	t.mu.Lock()
	defer t.mu.Unlock()
	if err != nil {
		t.failures++
		if t.failures == 1 {
			m.cfg.Logger.Info("could not fetch an archived segment; retrying", "error", err.Error())
		}
		t.due = m.cfg.Clock.Now().Add(accessRetry)
		return
	}
	t.failures = 0
	t.segment = ""
	t.due = m.cfg.Clock.Now().Add(accessInterval)
}

// AccessWarnings returns a warning if the test has failed twice in a row.
func (m *Monitor) AccessWarnings() []pg.Warning {
	t := &m.access
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.failures < 2 {
		return nil
	}
	return warn.Archive.Each("this host cannot read a segment that the primary has archived; run pghad check --archive there to see the error")
}

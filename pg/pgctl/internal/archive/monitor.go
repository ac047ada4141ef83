package archive

import (
	"context"
	"sync"
	"time"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/task"
)

// delayThreshold is how long a WAL file may wait for archiving before it triggers a warning.
const delayThreshold = 5 * time.Minute

// Monitor works in the background. On a primary, it keeps the archive queue moving, and keeps the
// primary's timeline reachable in the archive. On any server, it tests the access to the archive.
type Monitor struct {
	*Archiver
	connect  func(context.Context, client.Purpose) (*client.Session, error)
	listings datadir.Listings

	queueWork    task.Task // runs CheckQueue
	timelineWork task.Task // runs keep
	access       accessTest

	mu      sync.Mutex  // protects the fields below
	checked time.Time   // when the last check of the queue ended
	failure string      // the failure that this check could not resolve, or ""
	started timelineJob // the last work on the timelines
	problem error       // the problem that this work has found
}

// NewMonitor returns a monitor that opens superuser sessions on the server with connect.
func NewMonitor(a *Archiver, connect func(context.Context, client.Purpose) (*client.Session, error)) *Monitor {
	return &Monitor{Archiver: a, connect: connect, listings: datadir.Listings{Clock: a.cfg.Clock}}
}

// End cancels the background work and waits for it. The next observation starts it again.
func (m *Monitor) End() {
	m.queueWork.End()
	m.timelineWork.End()
	m.access.work.End()
}

// Warnings returns the warnings about a primary's archive. It forgets a gap that was found at a
// promotion once a later base backup exists.
func (m *Monitor) Warnings(segmentSize uint64) (warnings []pg.Warning, _ error) {
	gap, found, err := m.gapFile().Read()
	switch {
	case err != nil:
		return nil, err
	case found && datadir.BackedUp(m.cfg.DataDir, gap.To, segmentSize):
		if err := m.gapFile().Remove(); err != nil {
			return nil, err
		}
	case found:
		warnings = append(warnings, warn.ArchiveGap.Newf("%s", gap))
	}
	if since := datadir.WaitingSince(m.cfg.DataDir); !since.IsZero() && m.cfg.Clock.Since(since) >= delayThreshold {
		warnings = append(warnings, warn.Archive.Newf("WAL archiving is falling behind: the oldest file has been waiting since %s. "+
			"Check the PostgreSQL log for archive command errors; unarchived WAL fills the disk and is not available for point-in-time recovery",
			since.UTC().Format(time.RFC3339)))
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.problem != nil {
		warnings = append(warnings, warn.ArchiveTimelines.Each(m.problem.Error())...)
	}
	return warnings, nil
}

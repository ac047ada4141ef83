package follow

import (
	"errors"
	"time"

	"github.com/pghad/pghad/ha/internal/retry"
	"github.com/pghad/pghad/internal/decide/rejoin"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// archiveAttempts tracks the attempts to catch up from the WAL archive since the server last streamed.
type archiveAttempts struct {
	failed  int
	pause   retry.Pause // the node is re-cloned if that becomes possible during this pause
	fetched pg.Position // the end of the local WAL before the last successful attempt
}

// decideWithStream completes the input of rejoin.Decide with the diagnosis of the stream, and returns
// the decision. If the only obstacle is WAL that the upstream has removed, the node first tries to
// get that WAL from the archive.
func (s *State) decideWithStream(v View, view *rejoin.View) rejoin.Plan {
	if !view.HasData || view.NoStream != "" {
		return rejoin.Decide(*view)
	}
	// Archived WAL is held to the same conditions as streamed WAL: the node must be entitled to follow
	// this upstream from its current position.
	mayFollow := rejoin.Decide(*view).Action == rejoin.Follow && !v.ElectionOpen
	positionIsKnown := !v.isUnqueryableCopy()
	mayUseArchive := v.HasArchive && mayFollow && positionIsKnown

	view.NoStream = s.NoStream(v)
	needsRemovedWAL := view.NoStream != "" && errors.Is(v.obstacle(), pg.ErrWALRemoved)
	if !needsRemovedWAL || !mayUseArchive {
		return rejoin.Decide(*view)
	}
	attempts := &s.Stream.archive
	switch why := attempts.pause.Reason(v.Now); {
	case why != "":
		view.NoStream = "the upstream has removed WAL that this node needs; " + why
	case attempts.fetched == view.Own:
		view.NoStream = "the upstream has removed WAL that this node needs, and the server did not replay the WAL from the archive"
	default:
		return rejoin.Plan{Action: rejoin.Action(CatchUp), Why: "fetching WAL from the archive, because " + v.Upstream.Address() + " has removed it"}
	}
	return rejoin.Decide(*view)
}

// CaughtUp records that the WAL after a position was fetched. The server gets the usual time to
// replay that WAL and to start streaming.
func (s *Stream) CaughtUp(from pg.Position) {
	s.reset()
	s.archive.fetched = from
}

// CatchUpFailed records a failed attempt. A problem with the archive or the disk space starts the
// backoff at once. Other errors, such as a lost connection to the upstream, are retried first, because
// a re-clone costs much more.
func (s *Stream) CatchUpFailed(err error, now time.Time, t timing.Timing) {
	s.archive.failed++
	if s.archive.failed >= promptCopies || errors.Is(err, pg.ErrRestoreCommand) || errors.Is(err, pg.ErrDiskFull) {
		s.archive.pause.Grow(err.Error(), now, 3*t.ElectionTimeout, LongestPause*t.ElectionTimeout)
	}
}

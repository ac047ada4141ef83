package follow

import (
	"errors"
	"time"

	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/internal/decide/rejoin"
	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// MaxRestarts is the number of consecutive restarts of a server that cannot stream from a reachable
// upstream, before the backoff starts. If the cause cannot be diagnosed by then, the required WAL
// is assumed to have been removed.
const MaxRestarts = 3

// Stream tracks how long a server has been without WAL from its upstream.
type Stream struct {
	Restarts int    // restarts since the server last streamed
	Trouble  string // the diagnosed cause, or ""

	from        Target    // the upstream that these fields refer to; survives server restarts
	downSince   time.Time // since when there has been no stable stream, or zero
	upSince     time.Time // since when every observation has shown a stream, or zero
	repointed   bool      // the upstream has changed within the term, and there has been no stable stream since
	mustCompare bool      // streaming was found to be impossible, so the histories must be compared
	archive     archiveAttempts
	work        uint64 // the last View.Work
}

// keep monitors a server that already points at its upstream. The node keeps following while the
// server streams or may soon do so.
func (s *State) keep(v View) Plan {
	stream := &s.Stream
	stream.await(v.Current)
	// A standby connects only after it has replayed its local WAL, which a restart would repeat.
	if v.Work != 0 && v.Work != stream.work {
		stream.work = v.Work
		stream.resetTimer()
	}
	hasLowLimits := len(v.Server.LowLimits) > 0
	plan := Plan{Action: Keep, Why: v.Why}
	waits := func(why string) Plan {
		if plan.Why == "" {
			plan.Why = why
		}
		return plan
	}
	switch {
	// The server does not start as a standby of this upstream, so compare the histories again.
	case v.Server.Ended() && (stream.Restarts > MaxRestarts || v.Data == role.DataNone):
		return Plan{Action: ClearUpstream}
	case v.Server.Ended():
		return Plan{Action: StartAgain}

	case !v.Server.IsStandby() && v.Directory == nil:
		return Plan{Action: CheckData}
	case !v.Server.IsStandby() && v.Directory.Deleted: // PostgreSQL would keep acknowledging commits for up to a minute
		return Plan{Action: Stop, Why: "the data directory of the running server was deleted"}
	// The server was restarted because it could not stream, and has not become consistent since. It
	// is safe to restart again, because such a copy does not count toward the quorum.
	case v.isUnqueryableCopy() && stream.Restarts > 0 && stream.downFor(v.Now) >= 3*v.Timing.ElectionTimeout:
		return s.restart(v)
	case !v.Server.IsStandby():
		return Plan{Action: Wait, Why: lead.NoResponse(v.Server.Process, v.Server.Err)}

	case !StreamsAs(v.Server, v.Upstream.Name): // the upstream was changed manually
		return Plan{Action: ClearUpstream}
	case v.reachedConsistency():
		return Plan{Action: MarkConsistent}
	case v.Server.StreamsFrom(v.Upstream):
		// The verification waits for one observation, so that it does not slow down a failover.
		if stream.noteStreaming(v.Now, v.Timing.Observe) {
			switch next, found := s.verifyStream(v); {
			case next.Action == Wait: // the receiver continues either way, so the routine work must too
				plan.Why = "could not verify the WAL of " + v.Upstream.Address() + ": " + next.Err.Error()
			case found:
				return next
			}
		}
		if s.Delay.Lifted {
			return Plan{Action: RestoreDelay}
		}
		s.Delay = ReplayDelay{}
		// The restart replays the WAL that has arrived, so that WAL must have been verified.
		if hasLowLimits && s.Verified(v.Server) {
			return Plan{Action: RaiseLimits}
		}
		return plan
	// The WAL receiver was waiting at the end of a timeline when the upstream changed, and
	// continued on its old connection. It has to be terminated.
	case v.Server.Streams() && stream.noteNotStreaming(v.Now) >= v.Timing.ElectionTimeout:
		return Plan{Action: ClearUpstream}
	case v.Server.Streams():
		return waits("waiting for the WAL receiver to disconnect from " + v.Server.Receiver.Host)
	// Paused replay never reconnects, so there is nothing to wait for, and no commit depends on a
	// server without a stream.
	case hasLowLimits && stream.Trouble == "":
		s.Delay = ReplayDelay{}
		return s.restart(v)
	case !hasLowLimits && s.Delay.holds(v.Server):
		return s.late(v)
	case stream.noteNotStreaming(v.Now) >= stream.timeout(v.Timing):
		return s.restart(v)
	case stream.Trouble != "":
		return waits("waiting to stream from " + v.Upstream.Address() + ": " + stream.Trouble)
	default:
		return waits("waiting to stream from " + v.Upstream.Address())
	}
}

// restart handles a server that does not stream although its upstream is reachable. A restart can
// help because a startup process that is waiting for one timeline does not switch to another that
// forked earlier. After the restart, the node compares the histories again.
//
// If the cause is diagnosed, a restart would not help. The node then waits or, if streaming is
// impossible, compares the histories.
func (s *State) restart(v View) Plan {
	stream := &s.Stream
	switch {
	case v.RemoteErr != nil:
		stream.resetTimer()
		return Plan{Action: Wait, Err: v.RemoteErr}
	case v.Remote == nil:
		return Plan{Action: Identify}
	}
	// A receiver that gets WAL from the wrong history reconnects again and again. A restart would
	// replay that WAL.
	if plan, found := v.verify(); found && v.Server.IsStandby() {
		return plan
	}
	switch {
	case v.Diagnosis == nil && v.Holds().LSN > 0:
		return Plan{Action: CheckStream}
	case IsDataError(v.obstacle()) && !stream.mustCompare: // if already compared, a partial record misled the check
		stream.mustCompare = true
		return Plan{Action: ClearUpstream}
	case v.obstacle() != nil && !IsDataError(v.obstacle()):
		stream.resetTimer()
		stream.Trouble = v.obstacle().Error()
		return Plan{Action: Blocked, Why: "waiting to stream from " + v.Upstream.Address() + ": " + stream.Trouble}
	default:
		stream.Trouble = ""
		return Plan{Action: Restart}
	}
}

// Restarted counts a restart of a server that could not stream.
func (s *Stream) Restarted() {
	s.resetTimer()
	s.mustCompare = false
	s.Restarts++
}

// StartFailed counts a failed start if the local data caused it. It reports whether there have been
// enough failures to consider the data unusable. The data is then replaced as soon as the cluster
// does not need it.
func (s *State) StartFailed(err error, now time.Time, t timing.Timing) bool {
	if !IsDataError(err) {
		return false
	}
	s.Stream.Restarts++
	if s.Stream.Restarts < MaxRestarts {
		return false
	}
	s.Unusable = err.Error()
	if s.Copies.fresh { // the source of the copy may be damaged too
		s.Copies.hold(err, now, t)
	}
	return true
}

// NoStream returns the reason why streaming from the upstream is impossible, or "" if it may be
// possible. See rejoin.NoStream.
func (s *State) NoStream(v View) string {
	if !s.Stream.Suspect() {
		return ""
	}
	if !v.Checkable && s.Question != "" && s.Stream.downFor(v.Now) >= 3*v.Timing.ElectionTimeout {
		s.Stream.resetTimer() // the leader has long refused to let the data be discarded, so retry
		s.Stream.Restarts = MaxRestarts - 1
		return ""
	}
	view := rejoin.StreamView{
		Restarts:   s.Stream.Restarts,
		Enough:     MaxRestarts,
		Checked:    v.Checkable,
		Incomplete: v.isUnqueryableCopy(),
	}
	if IsDataError(v.obstacle()) {
		view.Found = v.obstacle().Error()
	}
	return rejoin.NoStream(view)
}

// IsDataError reports whether err shows that the data is damaged, has diverged, or cannot catch up
// by streaming. No other error justifies discarding the data, because any other error is either
// transient or would affect a new copy too.
func IsDataError(err error) bool {
	return errors.Is(err, pg.ErrCorrupt) ||
		errors.Is(err, pg.ErrDiverged) ||
		errors.Is(err, pg.ErrNoHistory) ||
		errors.Is(err, pg.ErrWALRemoved)
}

// await resets the timers when the upstream or term changes. The restart count is reset only for a
// different server, because a new term on the same server has the same WAL.
func (s *Stream) await(from Target) {
	if s.from == from {
		return
	}
	// A cascading replica that can stream from neither its source nor the leader alternates between
	// them. It must still reach the timeout.
	repointed := s.from.Term == from.Term && s.from.Node != from.Node
	if !repointed || !s.repointed {
		s.downSince = time.Time{}
	}
	s.upSince = time.Time{}
	s.repointed = repointed
	if s.from.Upstream.Address() != from.Upstream.Address() {
		s.Restarts = 0
		s.Trouble = ""
		s.mustCompare = false
	}
	s.from = from
}

// timeout returns how long the server may be without a stream before it is restarted. It doubles
// after the first few unsuccessful restarts.
func (s *Stream) timeout(t timing.Timing) time.Duration {
	const most = 5 // doublings
	return t.ElectionTimeout << min(max(s.Restarts-MaxRestarts+1, 0), most)
}

func (s *Stream) reset() { *s = Stream{from: s.from} }

// noteStreaming records that the server was observed streaming. The state is reset only after the
// stream has been up for the duration given by the lasting argument, because streaming also starts
// briefly when the required WAL has been removed. It reports whether that time has passed.
func (s *Stream) noteStreaming(now time.Time, lasting time.Duration) (stable bool) {
	if s.upSince.IsZero() {
		s.upSince = now
	} else if since := s.upSince; now.Sub(since) >= lasting {
		s.reset()
		s.upSince = since
		stable = true
	}
	return stable
}

// Suspect reports whether the node should check if streaming is possible at all. It concerns the
// local stream, and is not a suspicion of the primary.
func (s *Stream) Suspect() bool { return s.mustCompare || s.Restarts > 0 }

// noteNotStreaming records an observation without a stream and returns how long there has been
// none.
func (s *Stream) noteNotStreaming(now time.Time) time.Duration {
	s.upSince = time.Time{}
	return s.downFor(now)
}

// downFor returns how long there has been no stable stream, measured from the first call.
func (s *Stream) downFor(now time.Time) time.Duration {
	if s.downSince.IsZero() {
		s.downSince = now
	}
	return now.Sub(s.downSince)
}

// resetTimer restarts the timeout, because the upstream is unreachable or the server was restarted.
func (s *Stream) resetTimer() { s.downSince = time.Time{} }

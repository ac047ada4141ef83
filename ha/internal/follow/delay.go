package follow

import (
	"time"

	"github.com/pghad/pghad/pg"
)

// ReplayDelay tracks a server that is not streaming because it has not replayed all of its local
// WAL. PostgreSQL starts the WAL receiver only after that. Replay may be delayed deliberately
// (recovery_min_apply_delay), be blocked by conflicting queries (max_standby_streaming_delay), or
// simply be in progress.
type ReplayDelay struct {
	Lifted bool // the delay is disabled until the server streams

	needed   time.Time // since when commits have been waiting for this node, or zero
	replayed pg.LSN    // the last observed replay position; zero if it was streaming
}

// holds reports whether pending replay is the reason that the server is not streaming. A restart
// would not help in that case.
func (d *ReplayDelay) holds(server pg.Status) bool {
	moves := d.replayed > 0 && server.Replayed > d.replayed
	d.replayed = server.Replayed
	isReplaying := !awaitsWAL(server) && (moves || d.Lifted)
	return heldBack(server) || isReplaying
}

// heldBack reports whether a setting is delaying the replay of local WAL.
func heldBack(server pg.Status) bool { return server.Delayed() || server.Conflicts() }

// late returns the plan for a server whose replay is held back. It leaves the replay delay and
// conflicting queries alone unless commits are waiting for this node, in which case it disables the
// delay after one TTL. The wait allows other members to return, such as the former primary after a
// switchover.
func (s *State) late(v View) Plan {
	d := &s.Delay
	needed := v.Counts && v.CommitsWait
	if !needed {
		d.needed = time.Time{}
	} else if d.needed.IsZero() {
		d.needed = v.Now
	}
	why := whyLate(v.Server) + "; will resume streaming from " + v.Upstream.Address() + " after replaying the local WAL"
	switch {
	case d.Lifted:
		why = "replaying without delay because commits are waiting for this replica"
	case needed && v.Now.Sub(d.needed) >= v.Timing.TTL && heldBack(v.Server):
		if s.Stream.noteNotStreaming(v.Now) >= s.Stream.timeout(v.Timing) { // disabling the delay had no effect
			return s.restart(v)
		}
		return Plan{Action: DisableDelay, Why: whyLate(v.Server)}
	case needed:
		why += "; commits are waiting for this replica"
	}
	s.Stream.resetTimer()
	return Plan{Action: Keep, Why: why}
}

// Replays records that the replay delay was disabled.
func (s *State) Replays() {
	s.Stream.resetTimer()
	s.Delay.Lifted = true
}

func whyLate(server pg.Status) string {
	switch {
	case server.Delayed():
		return "replay is delayed by recovery_min_apply_delay"
	case server.Conflicts():
		return "replay is waiting for conflicting queries (max_standby_streaming_delay)"
	default:
		return "replaying WAL"
	}
}

package follow

import (
	"fmt"
	"slices"

	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/pg"
)

// Comparison is the result of CompareWAL.
type Comparison struct {
	// Differs describes WAL that the timeline histories attribute to both servers, but whose content
	// is not the same. It is "" if no difference was found.
	Differs string
	// HasLast is true if the upstream has the last local record although its position is lower.
	HasLast bool
	Err     error
}

// Verified reports whether the server's current connection is known to deliver the same WAL that
// the server already had.
func (s *State) Verified(server pg.Status) bool {
	return server.Streams() && s.verified != nil && *s.verified == server.Receiver.PID
}

// NoteDisconnect reports whether a verified connection has ended since the last call.
func (s *State) NoteDisconnect(server pg.Status) bool {
	if s.verified == nil || !server.IsStandby() || server.Streams() {
		return false
	}
	s.verified = nil
	return true
}

// verify checks that the upstream has the same WAL as this node, wherever the timeline histories say
// so. PostgreSQL does not check that: a standby streams from any server with the right timeline ID,
// overwrites its own WAL, and acknowledges commits that it cannot replay. Such a server can be a
// copy of the primary, or the primary itself after it lost WAL and was started by hand.
//
// It returns false if no difference was found.
func (v View) verify() (Plan, bool) {
	switch {
	case !v.hasWALToVerify():
		return Plan{}, false
	case v.RemoteErr != nil:
		return Plan{Action: Wait, Err: v.RemoteErr}, true
	case v.Remote == nil:
		return Plan{Action: Identify}, true
	case v.upstreamIsBehind() && !v.Remote.Standby && !v.mayEndInPadding():
		return Plan{Action: Preserve, Why: fmt.Sprintf("this standby is ahead of the primary: it has WAL up to %s, but the primary only up to %s", v.Holds(), v.Remote.Flushed)}, true
	case v.Compared == nil:
		return Plan{Action: CompareWAL}, true
	case v.Compared.Err != nil:
		return Plan{Action: Wait, Err: v.Compared.Err}, true
	case v.Compared.Differs != "":
		return Plan{Action: Preserve, Why: "this standby was ahead of the primary, or has followed another server on the same timeline: " + v.Compared.Differs}, true
	}
	return Plan{}, false
}

// hasWALToVerify reports whether a comparison with the upstream's WAL could protect any commit.
func (v View) hasWALToVerify() bool {
	switch {
	case v.Data != role.DataPresent || v.Inconsistent:
		return false // An incomplete copy has no commits of its own.
	case v.CloneRequested:
		return false // An operator has ordered the data to be replaced.
	case v.DivergedTimeline != 0:
		return false // A timeline that the cluster did not start is known to differ.
	default:
		return v.Holds().LSN != 0
	}
}

// verifyStream verifies the server's current connection.
func (s *State) verifyStream(v View) (Plan, bool) {
	// Streaming alone proves nothing, because a WAL receiver reconnects by itself to whatever
	// server has the address. Each new connection is therefore verified.
	if s.Verified(v.Server) {
		return Plan{}, false
	}
	plan, found := v.verify()
	if !found && (v.Remote == nil || !v.upstreamIsBehind()) { // a lagging standby is verified when it has caught up
		pid := v.Server.Receiver.PID
		s.verified = &pid
	}
	return plan, found
}

// stayPreserved returns the plan for a standby that was ahead of its upstream. Its server keeps
// running, so that an operator can read the data.
func (v View) stayPreserved() Plan {
	if v.Server.Ended() {
		return Plan{Action: StayIsolated}
	}
	return Plan{Action: Hold}
}

// upstreamIsBehind reports whether the upstream is on the same timeline and has less WAL.
func (v View) upstreamIsBehind() bool {
	own := v.Holds()
	return own.Timeline == v.Remote.Lineage.Timeline && !v.idClashes() && own.LSN > v.Remote.Flushed
}

// minSegmentSize divides every WAL segment size.
const minSegmentSize = 1 << 20

// mayEndInPadding reports whether the local position may be ahead of the upstream's only because it
// includes the padding after a segment switch. A standby replays the switch at once, while the
// primary is still writing the padding. The comparison of the WAL settles the question.
func (v View) mayEndInPadding() bool {
	if v.Holds().LSN%minSegmentSize != 0 {
		return false // Padding ends at a segment boundary.
	}
	compared := v.Compared != nil && v.Compared.Err == nil
	return !compared || v.Compared.HasLast
}

// idClashes reports whether two different promotions used the ID of the local timeline.
func (v View) idClashes() bool {
	timeline := v.Holds().Timeline
	here := v.Lineage().Begin(timeline)
	there := v.Remote.Lineage.Begin(timeline)
	return here != 0 && there != 0 && here != there
}

// Lineage returns the lineage of Holds, or zero if it is unknown.
func (v View) Lineage() pg.Lineage {
	if v.Isolated != nil {
		return v.Isolated.Lineage
	}
	return v.Server.Lineage
}

// Shared returns the end of the WAL that both servers have according to their timeline histories, or
// zero if the upstream has not been on the local timeline.
func (v View) Shared() pg.Position {
	own := v.Holds()
	remote := v.Remote.Lineage
	switch at := slices.IndexFunc(remote.History, func(s pg.Switch) bool { return s.Timeline == own.Timeline }); {
	case v.idClashes() || at < 0 && own.Timeline != remote.Timeline:
		return pg.Position{}
	case at >= 0:
		for _, later := range remote.History[at:] {
			own.LSN = min(own.LSN, later.At)
		}
	}
	own.LSN = min(own.LSN, v.Remote.Flushed)
	return own
}

// Maintenance is the additional input of [State.Watch].
type Maintenance struct {
	PrimaryCrashed bool // the primary's agent reports a crash, or has disappeared
	Detached       bool // see localstate.LocalState.Detached
}

// Watch is the equivalent of Step in maintenance mode, in which no server may be started or stopped.
// It only keeps the standby from streaming from a primary that has lost WAL. The agent of a crashed
// primary does not check for that before an operator starts the server by hand.
func (s *State) Watch(v View, m Maintenance) Plan { return v.withArguments(s.watch(v, m)) }

func (s *State) watch(v View, m Maintenance) Plan {
	attached := StreamsAs(v.Server, v.Upstream.Name)
	switch {
	case !v.Server.IsStandby() || v.Stateless || v.isPreserved():
	case attached && !v.Server.Streams() && m.PrimaryCrashed:
		return Plan{Action: Detach}
	case v.Term == 0 || v.Upstream.Host == "" || v.Barred:
	case v.Current != v.Target() && v.streamsAlready():
		return Plan{Action: Adopt}
	case attached && v.Server.StreamsFrom(v.Upstream):
		if plan, found := s.verifyStream(v); found {
			return plan
		}
	case m.Detached && v.Server.Upstream == "" && !m.PrimaryCrashed:
		if plan, found := v.verify(); found {
			return plan
		}
		if v.Remote != nil && v.Remote.Lineage.Contains(v.Holds()) {
			return Plan{Action: SetUpstream}
		}
	}
	return Plan{Action: Keep}
}

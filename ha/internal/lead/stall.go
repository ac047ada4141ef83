package lead

import (
	"fmt"
	"slices"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// acks tracks whether the quorum keeps up with the primary's WAL. The self-check writes WAL once per
// Timing.Observe, so a stall also shows on an idle primary.
type acks struct {
	highest pg.LSN    // the highest position that enough standbys have flushed
	since   time.Time // when it last advanced, if WAL is waiting for acknowledgment; otherwise zero
	arrive  bool      // the last observation showed new acknowledgments, or none missing
	mark    pg.LSN    // highest, as of flowed
	flowed  time.Time // when highest last passed mark by goodFlow
}

// goodFlow is more WAL than a link that loses many packets delivers in two observation intervals.
const goodFlow = 64 << 10

func (a *acks) note(v View) {
	// Commits wait for the standbys in the server's setting. While a quorum change is unfinished, the
	// record can list other members, whose acknowledgments release no commit.
	setting := v.Server.Sync
	runsAsPrimary := v.Server.IsPrimary() && !v.Suspended
	needsAcks := v.Quorum.K != 0 && !setting.Empty()
	if !runsAsPrimary || !needsAcks {
		*a = acks{arrive: runsAsPrimary}
		return
	}
	var flushed []pg.LSN
	for _, sender := range v.Server.Senders {
		if setting.Has(sender.Name) || setting.Has("*") {
			flushed = append(flushed, sender.Flush)
		}
	}
	slices.Sort(flushed)
	var acked pg.LSN
	if len(flushed) >= setting.K {
		acked = flushed[len(flushed)-setting.K]
	}
	switch {
	case acked >= v.Server.Flushed:
		a.since = time.Time{}
	case acked > a.highest || a.since.IsZero():
		a.since = v.Now
	}
	a.arrive = acked >= v.Server.Flushed || acked > a.highest
	a.highest = max(a.highest, acked)
	if a.highest >= a.mark+goodFlow {
		a.mark = a.highest
		a.flowed = v.Now
	}
}

// Stalled returns how long commits have been blocked because too few members are flushing WAL.
func (s *State) Stalled(now time.Time) time.Duration {
	if s.acks.since.IsZero() {
		return 0
	}
	return now.Sub(s.acks.since)
}

// IsStalled reports whether two successive observations have shown commits waiting without progress.
func (s *State) IsStalled(now time.Time, t timing.Timing) bool {
	return s.Stalled(now) >= t.Observe*3/4
}

// mustYield reports whether commits are stalled or crawl, and another node could do better.
func (s *State) mustYield(v View) bool {
	stalls := s.Stalled(v.Now) >= 2*v.Timing.Observe
	// Slow responses alone could be due to load, which a failover would only move. Retransmissions are not,
	// unless the WAL itself fills the link.
	fillsLink := v.Now.Sub(s.acks.flowed) < 2*v.Timing.Observe
	crawls := v.LosesPackets && !fillsLink && s.MayHandOver(v)
	return v.Replacement != "" && (stalls || crawls) && !v.Maintenance
}

func yield(v View) Plan {
	why := "commits are stalled because the standbys cannot get WAL from this primary"
	if v.LosesPackets {
		why = "many of this primary's packets are lost"
	}
	return Plan{Action: Resign, Abstain: true, Why: why + ", and " + v.Replacement + " can replace it"}
}

// CannotCommit returns why the primary has been unable to commit for half a TTL, or "" if it has not.
// Shorter interruptions are not reported, because load balancers would end sessions that survive them.
func (s *State) CannotCommit(v View) string {
	switch {
	case s.IsFailing(v.Now, v.Timing):
		return s.failure
	case s.Stalled(v.Now) >= v.Timing.TTL/2:
		return tooFewAcks(v)
	}
	return ""
}

func tooFewAcks(v View) string {
	return fmt.Sprintf("fewer than %d of its standbys acknowledge commits", v.Server.Sync.K)
}

// Commits reports whether the last steps, on this view, have shown that clients can commit. If they have
// shown the opposite, it returns the reason. Unlike CannotCommit, it includes short interruptions.
func (s *State) Commits(v View) (proven bool, obstacle string) {
	switch server := v.Server; {
	case v.Suspended:
		return false, "the primary suspended PostgreSQL because neither the standbys nor the store respond"
	case !s.failingSince.IsZero():
		return false, s.failure
	case s.ServesUnobserved(server, v.Now, v.Timing):
		return s.written.Equal(v.Now), "" // by a self-check
	case server.Health == pg.HealthUnknown:
		return false, "PostgreSQL on the primary did not respond"
	case !server.IsPrimary():
		return false, fmt.Sprintf("PostgreSQL on the primary was %s", server.Process)
	case !server.GateOpen:
		return false, "client access was closed"
	case server.WritesRefused != "":
		return false, server.WritesRefused
	case v.Quorum.K == 0 && quorum.LacksStandbys(syncView(server)):
		return false, "the primary has too few synchronous standbys"
	case s.IsStalled(v.Now, v.Timing):
		return false, "on the primary, " + tooFewAcks(v)
	}
	return s.acks.arrive, ""
}

// Replica describes another node of the cluster, according to its record.
type Replica struct {
	Node   string
	Votes  bool // it is a recorded member with a running server
	MayWin bool
	MayAck bool // it may become a synchronous standby
	// CutOff is true if the node cannot get WAL from the primary's server
	// (record.Member.Unreachable). Reaches lists the nodes from which it could.
	CutOff  bool
	Reaches []string
}

// Replacement returns a node that could take over from a stalled primary and resume commits, or ""
// if there is none. The other nodes must be able to hold an election without the primary, and k of
// them must be able to reach the replacement, so that it can commit. Only nodes that cannot reach
// the primary are counted, because any other node can resume replication by itself.
func Replacement(recorded quorum.Config, replicas []Replica) string {
	voters := 0
	for _, r := range replicas {
		// The record of a node that has crashed remains for a TTL, so there must be a sign of life.
		reached := func(other Replica) bool { return other.CutOff && slices.Contains(other.Reaches, r.Node) }
		if r.Votes && (r.CutOff || slices.ContainsFunc(replicas, reached)) {
			voters++
		}
	}
	if recorded.K == 0 || voters < recorded.R() {
		return ""
	}
	for _, candidate := range replicas {
		standbys := 0
		for _, r := range replicas {
			if r.MayAck && r.CutOff && slices.Contains(r.Reaches, candidate.Node) {
				standbys++
			}
		}
		// The primary abstains after it resigns. If no other node could win, the cluster would have
		// no primary for that time.
		couldWin := candidate.Votes && candidate.MayWin
		couldCommit := standbys >= recorded.K
		if candidate.CutOff && couldWin && couldCommit {
			return candidate.Node
		}
	}
	return ""
}

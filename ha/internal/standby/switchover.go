package standby

import (
	"fmt"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

// maxLag is the maximum lag of the target, in bytes, at which the old leader stops receiving WAL.
const maxLag = 1 << 20

// Switchover is a request to make another node the standby leader. No server is stopped for it.
type Switchover struct {
	ID        string
	From      string
	To        quorum.Member // zero if the request predates the cluster's demotion
	Open      bool
	Committed bool // From has handed over
}

// handing records when the standby leader first saw a switchover request.
type handing struct {
	id    string
	since time.Time
}

// switchOver decides the standby leader's next step in a switchover. The target receives all of
// this node's WAL before it takes over. The other nodes can then follow it immediately, and it does
// not need WAL that a replication slot in the source cluster has already released.
func (s *State) switchOver(v View) Plan {
	asked := v.Switchover
	to := v.Switchover.To.Node
	if s.handing.id != asked.ID {
		s.handing = handing{asked.ID, v.Now}
	}
	late := v.Now.Sub(s.handing.since) >= v.Timing.ElectionTimeout
	streams, lag := v.receives(asked.To)
	behind := fmt.Sprintf("%s is %d bytes of WAL behind", to, lag)
	switch {
	case asked.Committed && to == v.Name:
		return Plan{Finish, ""}
	case asked.Committed:
		return Plan{Fail, fmt.Sprintf("%s did not take over in time, so %s became the standby leader", to, v.Name)}
	case asked.From != v.Name || to == "":
		return Plan{Fail, fmt.Sprintf("the request names %s as the standby leader, but the standby leader is %s", asked.From, v.Name)}
	case v.Server.IsStandby() && !v.Looked:
		return Plan{Position, ""}
	case v.End != nil && streams && lag == 0:
		return Plan{HandOver, ""}
	case late && !streams:
		return Plan{Fail, fmt.Sprintf("%s is not streaming from %s", to, v.Name)}
	case late:
		return Plan{Fail, behind}
	case !streams:
		return Plan{Lead, fmt.Sprintf("switchover: %s is not streaming from %s yet", to, v.Name)}
	case v.End == nil && lag > maxLag:
		return Plan{Lead, "switchover: " + behind}
	default:
		return Plan{Isolate, fmt.Sprintf("switchover: waiting for %s to receive the remaining WAL", to)}
	}
}

// receives reports whether a node is streaming from this one, and its lag in bytes.
func (v View) receives(to quorum.Member) (streams bool, lag pg.LSN) {
	held := v.Server.Held().LSN
	if v.End != nil {
		held = v.End.LSN
	}
	for _, sender := range v.Server.Senders {
		if v.Server.IsStandby() && sender.Name == to.String() {
			streams = sender.State == "streaming"
			lag = held - min(held, sender.Flush)
		}
	}
	return streams, lag
}

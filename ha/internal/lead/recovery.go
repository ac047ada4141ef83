package lead

import (
	"fmt"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/decide/switchover"
)

// LongReplay is the amount of WAL, in bytes, that takes longer to replay than a failover.
const LongReplay = 256 << 20

// Recovery describes the start of a primary, including the crash recovery that it must complete
// before it accepts writes.
type Recovery struct {
	Runs          bool
	Planned       bool          // the agent stopped the server on purpose
	Total         uint64        // bytes of WAL to replay; 0 if unknown
	Done          uint64        // bytes of WAL replayed so far
	For           time.Duration // time since the start
	StalledFor    time.Duration // time since the last observed progress
	Checkpointing bool          // replay is done, and the end-of-recovery checkpoint is running
	// Successor is a member that can take over immediately if this node resigns, or "".
	Successor string
}

// left estimates the remaining time from the average speed so far. It returns 0 if that is unknown.
func (r Recovery) left() time.Duration {
	if r.Done == 0 || r.Total <= r.Done {
		return 0
	}
	return time.Duration(float64(r.For) * float64(r.Total-r.Done) / float64(r.Done))
}

// String describes the progress of the recovery.
func (r Recovery) String() string {
	switch {
	case r.Checkpointing:
		return "PostgreSQL is writing a checkpoint after crash recovery"
	case r.Total == 0 && r.Planned:
		return "PostgreSQL is restarting"
	case r.Total == 0:
		return "PostgreSQL is in crash recovery"
	case !r.Runs:
		return fmt.Sprintf("PostgreSQL has %d MB of WAL to replay after a crash", r.Total>>20)
	}
	return fmt.Sprintf("PostgreSQL is in crash recovery and has replayed %d of %d MB of WAL", r.Done>>20, r.Total>>20)
}

// Successor returns a member that can take over immediately if this node resigns, or "" if there is
// none.
//
// The other nodes must be able to complete an election without this node, which can vote only after
// it has replayed all its WAL. Their votes then cover every acknowledged commit. There must also be
// enough of them to acknowledge commits, unless the alone argument is true, which means that the
// new primary may run without standbys. The replay argument is the number of WAL bytes that this
// node has left to replay. Each of the other nodes must have a much smaller backlog.
func Successor(recorded quorum.Config, alone bool, members []switchover.Candidate, replay uint64) string {
	needed := recorded.R()
	if !alone {
		needed = max(needed, recorded.K+1)
	}
	var ready []switchover.Candidate
	for _, c := range members {
		isConsistent := !c.Unknown && !c.BelowFloor
		hasSmallBacklog := c.ReplayLag <= max(switchover.MaxLag, replay/4)
		if c.Streams && isConsistent && hasSmallBacklog {
			ready = append(ready, c)
		}
	}
	next, ok := switchover.Choose(ready, "")
	if !ok || recorded.K == 0 || len(ready) < needed {
		return ""
	}
	return next.Node
}

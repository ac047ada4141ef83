package clusterstate

import (
	"strings"

	"github.com/pghad/pghad/internal/decide/switchover"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// Candidates returns the quorum members as possible switchover targets, with their replication
// state as seen by the primary.
func Candidates(now stored.Cluster, primary pg.Status) []switchover.Candidate {
	var all []switchover.Candidate
	for _, m := range now.Quorum.Value.Members {
		c := switchover.Candidate{Member: m, Unknown: true}
		if info, ok := recordOf(now, m); ok {
			c.Unknown = false
			c.NoSessions = info.NoSessions
			c.Unfit = Unfit(now, m.Node) != ""
			c.Priority = info.Priority
			c.NoFailover = info.NoFailover
			c.BelowFloor = isBelowMinRecoveryPoint(info)
			c.Cold = info.Cold()
			c.MissingSlots = strings.Join(primary.Logical.Lacking(info.SyncedSlots), ", ")
		}
		for _, s := range primary.Senders {
			if s.Name == m.String() && s.State == "streaming" {
				if m.IsWitness() { // it has nothing to replay
					s.Replay = s.Flush
				}
				c.Streams = true
				c.Lag = lagBytes(primary.Flushed, s.Flush)
				c.ReplayLag = lagBytes(primary.Flushed, s.Replay)
			}
		}
		all = append(all, c)
	}
	return all
}

func lagBytes(end, have pg.LSN) uint64 {
	if have >= end {
		return 0
	}
	return uint64(end - have)
}

package publish

import (
	"fmt"
	"time"

	"github.com/pghad/pghad/pg"
)

const (
	// wraparoundThreshold is the age of an ID that triggers a warning. It leaves more than 600 million
	// IDs, and is above the ages at which busy sites let autovacuum begin.
	wraparoundThreshold = 1_500_000_000

	// A standby replays all of its WAL before it votes. It is reported as behind if that WAL exceeds
	// backlogThreshold, or if some of it has been waiting for replayAgeThreshold. The latter is twice
	// the default time for which a query may block replay.
	backlogThreshold   = 1 << 30
	replayAgeThreshold = time.Minute
)

// wraparoundWarning returns the value of record.Member.Wraparound. The age is rounded down, so that the
// record rarely changes.
func wraparoundWarning(server pg.Status) string {
	kind := "transaction"
	age := server.XIDAge
	if server.MultiXactAge > age {
		kind = "multixact"
		age = server.MultiXactAge
	}
	if age < wraparoundThreshold {
		return ""
	}
	return fmt.Sprintf("the oldest %s ID has an age of %.2f billion", kind, float64(age/10_000_000)/100)
}

// replayBehind returns the value of record.Member.ReplayBehind.
func (s *State) replayBehind(v View) bool {
	if v.Own.ReplayStopped != "" {
		return true
	}
	backlog := v.Server.Backlog()
	if backlog == 0 || v.Delayed || v.Own.Witness {
		return false
	}
	return backlog >= backlogThreshold || s.received.since(v.Server.Replayed, v.Now) >= replayAgeThreshold
}

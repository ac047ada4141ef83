package follow

import (
	"fmt"
	"strings"
	"time"

	"github.com/pghad/pghad/pg"
)

// replayStallLimit is how long replay may stand still with WAL pending. It exceeds the 30 s for which
// a query may block replay by default.
const replayStallLimit = 40 * time.Second

// Replay detects a standby that has stopped replaying WAL.
type Replay struct {
	since      time.Time // since when replay has stood still with WAL pending, or zero
	generation uint64    // the server at that time
	replayed   pg.LSN    // its positions at that time
	received   pg.LSN
}

// Observe processes the status of a node's server, and returns the value of
// record.Member.ReplayStopped.
func (r *Replay) Observe(node string, server pg.Status, now time.Time) string {
	stalled := r.stalledFor(server, now) >= replayStallLimit
	switch {
	case len(server.LowLimits) > 0:
		return fmt.Sprintf("it needs a restart to raise %s to the primary's value; pghad restarts it when enough other replicas are streaming, "+
			"except in maintenance mode; to restart it now, run pghad restart %s", strings.Join(server.LowLimits, " and "), node)
	case server.ReplayPaused:
		return "replay was paused; to continue, call pg_wal_replay_resume() there"
	case stalled && server.Conflicts():
		return "a query blocks replay; end it, or lower max_standby_streaming_delay"
	case stalled:
		return "its startup process makes no progress; check its disk and the PostgreSQL log"
	default:
		return ""
	}
}

// stalledFor returns how long the server has had WAL to replay without replaying any.
func (r *Replay) stalledFor(server pg.Status, now time.Time) time.Duration {
	pending := server.Backlog() > 0 || server.Conflicts()
	if !pending || server.Delayed() {
		*r = Replay{}
		return 0
	}
	advanced := server.Generation != r.generation || server.Replayed != r.replayed
	if r.since.IsZero() || advanced {
		*r = Replay{since: now, generation: server.Generation, replayed: server.Replayed, received: server.Received}
	}
	// The backlog may be an incomplete record. A startup process that hangs while it waits for WAL
	// looks the same, until more WAL arrives.
	if awaitsWAL(server) && server.Received == r.received {
		return 0
	}
	return now.Sub(r.since)
}

// awaitsWAL reports whether the startup process is waiting for WAL that it does not have.
func awaitsWAL(server pg.Status) bool {
	return server.Startup == "RecoveryRetrieveRetryInterval" || server.Startup == "RecoveryWalStream"
}

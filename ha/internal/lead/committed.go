package lead

import (
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

// Committed returns the highest LSN of a primary that every automatic election preserves, or zero if
// too few standbys are connected. If commits wait for no standby, that is the flush position.
//
// The LSN must satisfy both the record and the server's setting. During a quorum change, either of
// them can be the stricter one, and the next election may use either.
func Committed(server pg.Status, recorded quorum.Config) pg.LSN {
	view := syncView(server)
	// The primary's own flush position is not enough. An ordinary failover can drop that WAL, and
	// the former primary would then be unable to rejoin.
	return min(view.FlushedBy(recorded.Setting()), view.FlushedBy(server.Sync))
}

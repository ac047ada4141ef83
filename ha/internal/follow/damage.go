package follow

import (
	"slices"

	"github.com/pghad/pghad/pg"
)

// lostWAL reports whether a former primary lost WAL in a crash. The own argument is the position at
// which crash recovery ended. WAL was lost if that is before a position that the primary is known
// to have written: either the crashed argument, or the point at which the new primary forked from
// the old timeline.
func lostWAL(crashed, own pg.Position, primary pg.Lineage) bool {
	written := crashed
	if i := slices.IndexFunc(primary.History, func(s pg.Switch) bool { return s.Timeline == crashed.Timeline }); i >= 0 {
		written.LSN = max(written.LSN, primary.History[i].At)
	}
	return written.LSN != 0 && own.Compare(written) < 0
}

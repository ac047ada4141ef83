package clusterstate

import (
	"slices"

	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// TimelineGap is the number of timeline IDs that a new primary skips if other servers may have used
// IDs that the records do not show. Two primaries with one ID would write different WAL under the same
// file names, which breaks the archive.
const TimelineGap = 16

// UsedTimeline returns the highest timeline ID that a server of the cluster may have used.
func UsedTimeline(now stored.Cluster) pg.Timeline {
	used := now.History.Value.Newest()
	// The store was restarted from a surviving member, which may have missed the elections of the lost nodes.
	mayLackTerms := slices.ContainsFunc(now.Repairs, func(r stored.Repair) bool {
		return r.Revision > now.History.Revision && len(r.Lost) > 0
	})
	if mayLackTerms {
		used += TimelineGap
	}
	used = max(used, now.Timeline.Value)
	for _, v := range now.Votes {
		used = max(used, v.Position.Timeline)
	}
	return used
}

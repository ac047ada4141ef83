package pg

import "context"

// SegmentSwitcher is an optional interface of a Controller. It keeps a standby that has WAL beyond a
// new primary's switch point from acknowledging commits that it lacks.
//
// Such a standby reports its old position when it connects. PostgreSQL lets it connect only if that
// position is in the same segment as the switch point, so no report reaches a later segment.
type SegmentSwitcher interface {
	// SwitchSegment completes the primary's current WAL segment and flushes it.
	SwitchSegment(ctx context.Context) error
}

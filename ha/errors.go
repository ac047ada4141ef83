package ha

import "errors"

// Errors that prevent a vote. Test for them with [errors.Is].
var (
	// ErrRolledBack indicates that the local data is behind a position that this node has voted
	// with or that the primary has seen it reach. The disk was restored or has lost writes.
	ErrRolledBack = errors.New("data was rolled back")
	// ErrUnrecordedTimeline indicates that the local data is on a timeline that no term in the
	// given records started. Either the records are outdated, or the server was promoted manually.
	ErrUnrecordedTimeline = errors.New("data is on a timeline that the cluster did not start")
)

package syncrep

import "github.com/pghad/pghad/ha/internal/piece"

//nolint:forcetypeassert,errcheck // the type is documented in package piece
func init() { //nolint:gochecknoinits // package piece cannot import this package
	piece.TrackerConfig = func(tracker any) any { return &tracker.(*QuorumTracker).cfg }
}

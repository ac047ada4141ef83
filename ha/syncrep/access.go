package syncrep

import "github.com/pghad/pghad/ha/internal/piece"

//nolint:forcetypeassert,errcheck // the type is documented in package piece
func init() { //nolint:gochecknoinits // package piece cannot import this package
	piece.OfTracker = func(tracker any) *piece.Handle { return &tracker.(*QuorumTracker).handle }
}

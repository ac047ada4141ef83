package leadership

import "github.com/pghad/pghad/ha/internal/piece"

//nolint:forcetypeassert,errcheck // the types are documented in package piece
func init() { //nolint:gochecknoinits // package piece cannot import this package
	piece.OfElector = func(elector any) *piece.Handle { return &elector.(*Elector).handle }
	piece.OfCoordinator = func(coordinator any) *piece.Handle { return &coordinator.(*SwitchoverCoordinator).handle }
}

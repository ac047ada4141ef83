package leadership

import "github.com/pghad/pghad/ha/internal/piece"

//nolint:forcetypeassert,errcheck // the types are documented in package piece
func init() { //nolint:gochecknoinits // package piece cannot import this package
	piece.ElectorConfig = func(elector any) any { return &elector.(*Elector).cfg }
	piece.CoordinatorConfig = func(coordinator any) any { return &coordinator.(*SwitchoverCoordinator).cfg }
}

// Package piece lets package ha connect pieces that already exist to a node. A program constructs
// the pieces before the ha.Instance that uses them, so it cannot put the node's callbacks into
// their configurations.
package piece

// Handle is the part of a piece that its node can access.
type Handle struct {
	Config    any    // a pointer to the piece's configuration
	Connected bool   // a node uses the piece
	Steps     uint64 // the number of calls of Step, except for an Elector
}

// These functions return the Handle of a *leadership.Elector, a *leadership.SwitchoverCoordinator
// and a *syncrep.QuorumTracker. Those packages set the variables, because this package cannot
// import them.
var (
	OfElector     func(elector any) *Handle
	OfCoordinator func(coordinator any) *Handle
	OfTracker     func(tracker any) *Handle
)

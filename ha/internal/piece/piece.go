// Package piece lets package ha connect pieces that already exist to a node. A program constructs the
// pieces before the ha.Instance that uses them, so it cannot put the node's callbacks into their
// configurations.
package piece

// These functions return a pointer to the configuration of a *leadership.Elector, a
// *leadership.SwitchoverCoordinator and a *syncrep.QuorumTracker. Those packages set the variables,
// because this package cannot import them.
var (
	ElectorConfig     func(elector any) any
	CoordinatorConfig func(coordinator any) any
	TrackerConfig     func(tracker any) any
)

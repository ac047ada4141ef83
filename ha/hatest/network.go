package hatest

import "time"

// Network describes the behavior of the simulated network in the absence of partitions. The zero
// value is a fast, reliable network.
type Network struct {
	// LatencyMin and LatencyMax bound the one-way latency of store requests, replies and watch
	// updates. The defaults are 0.2 ms and 2 ms. One message in a hundred takes up to Tail.
	LatencyMin, LatencyMax, Tail time.Duration
	// Loss is the probability that a request or reply is lost. Half of the lost requests still
	// arrive later, after the sender has timed out.
	Loss float64
	// Stale is the probability that a watch delivers an outdated state.
	Stale float64
	// Torn is the probability that a list or watch update is not an atomic snapshot, so that some
	// keys are slightly newer than others. Lists in ZooKeeper are never atomic.
	Torn float64
	// Dated is the probability that, after a session renewal, a node's watch updates carry the time
	// at which their contents were known to be current. A store that keeps all keys in a single
	// object always reports that time.
	Dated float64
	// Peers, if not zero, is the maximum one-way latency between two agents.
	Peers time.Duration
}

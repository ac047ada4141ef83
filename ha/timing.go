package ha

import "github.com/pghad/pghad/ha/timing"

// Timing contains the intervals and timeouts of a node. All nodes of a cluster should use the same
// values.
type Timing = timing.Timing

// Default values that Timing.Defaults applies.
const (
	DefaultTTL             = timing.DefaultTTL             // 10 s
	DefaultRenewEvery      = timing.DefaultRenewEvery      // 3 s
	DefaultMargin          = timing.DefaultMargin          // 2 s
	DefaultObserve         = timing.DefaultObserve         // 1 s
	DefaultRequest         = timing.DefaultRequest         // 2 s
	DefaultRemovalDelay    = timing.DefaultRemovalDelay    // 5 s
	DefaultElectionTimeout = timing.DefaultElectionTimeout // 10 s
	DefaultSilence         = timing.DefaultSilence         // 1 s
	DefaultMaxDrift        = timing.DefaultMaxDrift        // 1 %
)

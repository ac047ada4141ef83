// Package pace limits the rate at which a watch delivers a large state.
//
// Every update of a watch is a copy of all its keys. The number of changes also grows with the
// number of keys, so without a limit, the cost of watching many clusters would be quadratic.
package pace

import "time"

const (
	// fewKeys exceeds the number of keys of one cluster, whose watch must not be delayed.
	fewKeys = 500
	// perKey is about a hundred times the time that it takes to copy a key.
	perKey = 100 * time.Microsecond
)

// Interval returns the minimum time between two updates that contain the given number of keys.
func Interval(keys int) time.Duration {
	if keys <= fewKeys {
		return 0
	}
	return time.Duration(keys) * perKey
}

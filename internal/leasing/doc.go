// Package leasing contains the internals that dcs/lock and ha share: lease timing, the two clocks
// that expire a lease, the keys of a lock, and the lease operations that only package ha needs.
package leasing

import "github.com/pghad/pghad/dcs"

// TwinSuffix is appended to a lock's name to form the name of its companion key. See lock.Locker.
const TwinSuffix = ".twin"

// Deletions returns the operations that delete a lock key and its companion key.
func Deletions(key string) []dcs.Op {
	return []dcs.Op{{Key: key, Delete: true}, {Key: key + TwinSuffix, Delete: true}}
}

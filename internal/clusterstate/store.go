package clusterstate

import "github.com/pghad/pghad/internal/warn"

// checkStore adds the problems that the reader has found in the store. An election consists of
// writes, so a store that refuses them rules out any failover.
func (r Reading) checkStore(h *Health) {
	for _, warning := range r.StoreWarnings {
		code := warn.Code(warning.Code)
		if code == warn.StoreMemberDown && r.Store != nil {
			continue // storeTolerance names the members of the embedded etcd.
		}
		if code == warn.StoreReadOnly {
			h.Tolerated = 0
		}
		h.Warnings = append(h.Warnings, warning)
	}
}

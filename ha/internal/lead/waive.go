package lead

import (
	"fmt"

	"github.com/pghad/pghad/ha/quorum"
)

// Member describes a recorded member from the leader's point of view.
type Member struct {
	Suspects     bool // the member suspects that the leader has failed
	FastFailover bool // the member has fast failover enabled
	NoFailover   bool // the member may not win an election
	Available    bool // the member's server is running, or is about to start
}

// MayWaive returns "" if the leader may waive its lease, which allows the members to depose it
// before its lock expires. Otherwise it returns the reason why not. Enough members must be able to
// detect the leader's failure and hold an election without it, and one of them must then be able to
// become the primary and commit. The spares argument is the number of other replicas that such a
// primary could add to its quorum.
func MayWaive(recorded quorum.Config, members []Member, spares int) string {
	if recorded.Mode == quorum.ModeAsync || recorded.K < 1 {
		return "commits do not wait for any standby"
	}
	detectors := 0
	eligible := 0
	available := spares
	for _, m := range members {
		if m.Suspects {
			return "a member suspects that the leader has failed"
		}
		if m.FastFailover {
			detectors++
			if !m.NoFailover {
				eligible++
			}
		}
		if m.Available {
			available++
		}
	}
	switch need := recorded.K + 1; {
	case detectors < recorded.R():
		return fmt.Sprintf("%d members have fast failover enabled, but an election needs %d", detectors, recorded.R())
	case eligible == 0:
		return "no member with fast failover enabled may be promoted"
	case available < need:
		return fmt.Sprintf("%d replicas are available, but %d are needed for a new primary to commit", available, need)
	}
	return ""
}

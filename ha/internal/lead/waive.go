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
	Streams      bool
}

// MayWaive returns "" if the leader may waive its lease, which allows the members to depose it
// before its lock expires. Otherwise it returns the reason why not. Enough members must be able to
// detect the leader's failure and hold an election without it, and one of them must then be able to
// become the primary and commit.
func MayWaive(recorded quorum.Config, members []Member) string {
	if recorded.Mode == quorum.ModeAsync || recorded.K < 1 {
		return "commits do not wait for any standby"
	}
	detectors := 0
	eligible := 0
	streaming := 0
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
		if m.Streams {
			streaming++
		}
	}
	switch need := recorded.K + 1; {
	case detectors < recorded.R():
		return fmt.Sprintf("%d members have fast failover enabled, but an election needs %d", detectors, recorded.R())
	case eligible == 0:
		return "no member with fast failover enabled may be promoted"
	case streaming < need:
		return fmt.Sprintf("%d members are streaming, but %d are needed for a new primary to commit", streaming, need)
	}
	return ""
}

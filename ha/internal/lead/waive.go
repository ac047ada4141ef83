package lead

import (
	"fmt"

	"github.com/pghad/pghad/ha/quorum"
)

// Member is a recorded member as the leader sees it.
type Member struct {
	Misses     bool // it says that it misses the leader
	Silence    bool // it can miss one
	NoFailover bool // it may not win an election
	Streams    bool
}

// MayWaive says why a leader is to rely on its lease, "" if it may waive that: so many members can elect without it as soon as
// they miss it, and one of them could then lead and commit.
func MayWaive(recorded quorum.Config, members []Member) string {
	if recorded.Mode == quorum.ModeAsync || recorded.K < 1 {
		return "commits wait for no member"
	}
	silent, fit, streaming := 0, 0, 0
	for _, m := range members {
		if m.Misses {
			return "a member misses the leader"
		}
		if m.Silence {
			silent++
			if !m.NoFailover {
				fit++
			}
		}
		if m.Streams {
			streaming++
		}
	}
	switch need := recorded.K + 1; {
	case silent < recorded.R():
		return fmt.Sprintf("%d members can miss the leader, an election needs %d", silent, recorded.R())
	case fit == 0:
		return "no member may lead that can miss the leader"
	case streaming < need:
		return fmt.Sprintf("%d members stream, and a successor would need %d of them to commit", streaming, need)
	}
	return ""
}

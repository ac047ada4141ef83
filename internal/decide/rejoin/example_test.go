package rejoin_test

import (
	"fmt"

	"github.com/pghad/pghad/internal/decide/rejoin"
	"github.com/pghad/pghad/pg"
)

// A former primary wrote up to 0/5060 on timeline 1. The new primary branched off at 0/5000.
func ExampleDecide() {
	view := rejoin.View{
		HasData: true, Own: pg.Position{Timeline: 1, LSN: 0x5060}, Recorded: true, CanAskPrimary: true,
		Remote:   pg.Lineage{Timeline: 2, History: pg.History{{Timeline: 1, At: 0x5000}}},
		Expected: 2, Checkpointed: 2,
	}
	fmt.Println(rejoin.Decide(view))
	view.MayDiscardData = true
	fmt.Println(rejoin.Decide(view))
	view.Own.LSN = 0x5000
	fmt.Println(rejoin.Decide(view))
	// Output:
	// ask: (1, 0/5060) cannot follow timeline 2; keeping this node's data until enough other members have caught up with the primary
	// rewind: (1, 0/5060) has diverged from timeline 2
	// follow: (1, 0/5000) is part of timeline 2
}

package switchover_test

import (
	"fmt"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/decide/switchover"
)

// The primary a was asked to hand over to b.
func ExampleDecide() {
	a, b := quorum.Member{Node: "a", Incarnation: "1"}, quorum.Member{Node: "b", Incarnation: "1"}
	view := switchover.View{
		Self: a, Term: 8, Timeline: 3, Recorded: quorum.Config{Mode: quorum.ModeQuorum, Primary: a, Members: []quorum.Member{b}, K: 1},
		Phase: switchover.Scheduled, Request: switchover.Request{Hostname: "a", Timeline: 3, Destination: "b"},
		Candidates: []switchover.Candidate{{Member: b, Streams: true, Lag: 64}}, Prepare: 10 * time.Second,
	}
	plan := switchover.Decide(view)
	fmt.Println(plan.Action, plan.Target)

	view.Phase, view.Accepted, view.Target = switchover.Preparing, 8, b
	fmt.Println(switchover.Decide(view).Action)
	view.CheckpointHasFinished = true
	fmt.Println(switchover.Decide(view).Action)
	view.Phase = switchover.Stopping
	fmt.Println(switchover.Decide(view).Action)
	view.HandoverFailure = "b did not confirm"
	fmt.Println(switchover.Decide(view).Action)
	// Output:
	// accept b.1
	// checkpoint
	// stop
	// hand-over
	// fail
}

package quorum_test

import (
	"fmt"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

// A new standby is streaming. It is added to the record first and to the setting second, so that
// the record never claims more copies than exist.
func ExampleNext() {
	a, b, c := quorum.Member{Node: "a", Incarnation: "1"}, quorum.Member{Node: "b", Incarnation: "1"}, quorum.Member{Node: "c", Incarnation: "1"}
	view := quorum.View{
		Recorded: quorum.Config{Mode: quorum.ModeQuorum, Primary: a, Members: []quorum.Member{b}, K: 1},
		Sync: pg.SyncView{
			Setting: pg.SyncSetting{Method: pg.SyncAny, K: 1, Names: []string{"b.1"}}, Flush: 0x5000,
			Senders: []pg.Walsender{
				{PID: 1, Name: "b.1", State: "streaming", Flush: 0x5000, Sync: "quorum", Priority: 1},
				{PID: 2, Name: "c.1", State: "streaming", Flush: 0x5000, Sync: "async"},
			},
		},
		Candidates: []quorum.Candidate{{Member: b}, {Member: c}},
		MaxLag:     1 << 20,
	}
	step := quorum.Next(view)
	fmt.Println(step)

	view.Recorded = step.Record // the caller has written the record
	step = quorum.Next(view)
	fmt.Println(step)

	view.Sync.Setting = step.Setting // the caller has applied the setting
	fmt.Println(quorum.Next(view))
	// Output:
	// write record quorum a.1 + ANY 1 (b.1, c.1): adding c.1, which is streaming
	// write setting 'ANY 1 ("b.1", "c.1")': the current setting differs from the record
	// none: up to date
}

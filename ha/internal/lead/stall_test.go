package lead_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

// TestStalledPrimaryHandsOver verifies that a primary resigns only if its commits make no progress
// and another node could commit.
func TestStalledPrimaryHandsOver(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		replacement          string
		progress             pg.LSN // of the standby, per second
		maintenance, resigns bool
	}{
		"stalled, with a replacement":    {replacement: "b", resigns: true},
		"stalled, without a replacement": {},
		"lagging, but making progress":   {replacement: "b", progress: 1},
		"stalled in maintenance mode":    {replacement: "b", maintenance: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := serving()
			v := &n.view
			v.Server.Flushed, v.Replacement, v.Maintenance = 0x1000, tc.replacement, tc.maintenance
			for second := range 60 {
				plan := n.state.Step(*v, checked)
				require.Equal(t, tc.resigns && second >= 2, plan.Action == lead.Resign && plan.Abstain, "after %d s: %s", second, plan)
				require.Equal(t, tc.progress == 0 && second >= 5, n.state.CannotCommit(*v) != "", "after %d s", second)
				v.Now = v.Now.Add(time.Second)
				v.Server.Senders[0].Flush += tc.progress
			}
		})
	}
}

func TestPrimaryThatLosesPacketsHandsOver(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*lead.View){
		"":                       func(*lead.View) {},
		"WAL fills the link":     func(v *lead.View) { v.Server.Flushed, v.Server.Senders[0].Flush = 2<<20, 1<<20 },
		"it is only slow":        func(v *lead.View) { v.LosesPackets = false },
		"no node would do well":  func(v *lead.View) { v.Replacement = "" },
		"no successor is fit":    func(v *lead.View) { v.HasSuccessor = false },
		"it has just taken over": func(v *lead.View) { v.RecentFailovers = 1 },
		"maintenance mode":       func(v *lead.View) { v.Maintenance = true },
	} {
		n := serving()
		n.state.Began = n.view.Now
		n.view.LosesPackets, n.view.Replacement, n.view.HasSuccessor = true, "b", true
		change(&n.view)
		plan := n.state.Step(n.view, checked)
		require.Equal(t, name == "", plan.Action == lead.Resign && plan.Abstain, "%s: %s", name, plan)
	}
}

// TestStalledPrimaryWithUnsavedState verifies that a primary resigns if it cannot finish the quorum
// change that would release its commits.
func TestStalledPrimaryWithUnsavedState(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		standby                          string // in the server's setting; only b.1 is streaming
		unsaved, othersCanElect, resigns bool
	}{
		"the other nodes can take over":  {standby: "c.1", unsaved: true, othersCanElect: true, resigns: true},
		"too few nodes are running":      {standby: "c.1", unsaved: true},
		"the state can be saved":         {standby: "c.1", othersCanElect: true},
		"the change is not needed":       {standby: "B.1", unsaved: true, othersCanElect: true},
		"the setting accepts any sender": {standby: "*", unsaved: true, othersCanElect: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := serving()
			v := &n.view
			v.Quorum.Members = append(v.Quorum.Members, quorum.Member{Node: "c", Incarnation: "1"})
			v.Server.Sync.Names, v.OthersCanElect = []string{tc.standby}, tc.othersCanElect
			if tc.unsaved {
				v.StoreErr, v.Unsaved = "read-only file system", true
			}
			for second := range 60 {
				plan := n.state.Step(*v, lead.Done{lead.TryWrite: nil, lead.RepairSetting: nil})
				require.Equal(t, tc.resigns && second >= 10, plan.Action == lead.Resign && plan.Abstain, "after %d s: %s", second, plan)
				require.Equal(t, tc.standby == "c.1" && second >= 5, n.state.CannotCommit(*v) != "", "after %d s", second)
				v.Now = v.Now.Add(time.Second)
				v.Server.Flushed += 0x100
				v.Server.Senders[0].Flush += 0x100
			}
		})
	}
}

func TestReplacement(t *testing.T) {
	t.Parallel()
	recorded := func(k, members int) quorum.Config {
		return quorum.Config{Mode: quorum.ModeQuorum, K: k, Primary: quorum.Member{Node: "a"}, Members: make([]quorum.Member, members)}
	}
	cutOff := func(node string, reaches ...string) lead.Replica {
		return lead.Replica{Node: node, Votes: true, MayWin: true, MayAck: true, CutOff: true, Reaches: reaches}
	}
	with := func(r lead.Replica, change func(*lead.Replica)) lead.Replica {
		change(&r)
		return r
	}
	b, c := cutOff("b", "c"), cutOff("c", "b")
	noVote := func(r *lead.Replica) { r.Votes = false }
	for name, tc := range map[string]struct {
		recorded quorum.Config
		replicas []lead.Replica
		want     string
	}{
		"both replicas are cut off":       {recorded(1, 2), []lead.Replica{b, c}, "b"},
		"they do not reach each other":    {recorded(1, 2), []lead.Replica{cutOff("b"), cutOff("c")}, ""},
		"one still reaches the primary":   {recorded(1, 2), []lead.Replica{b, with(c, func(r *lead.Replica) { r.CutOff = false })}, ""},
		"one may not win":                 {recorded(1, 2), []lead.Replica{with(b, func(r *lead.Replica) { r.MayWin = false }), c}, "c"},
		"too few votes":                   {recorded(1, 2), []lead.Replica{b, with(c, noVote)}, ""},
		"a former member can acknowledge": {recorded(1, 1), []lead.Replica{b, with(c, noVote)}, "b"},
		"a voter has crashed":             {recorded(1, 3), []lead.Replica{b, c, {Node: "d", Votes: true}}, ""},
		"a voter is reachable":            {recorded(1, 3), []lead.Replica{b, cutOff("c", "b", "d"), {Node: "d", Votes: true}}, "b"},
		"two nodes":                       {recorded(1, 1), []lead.Replica{cutOff("b")}, ""},
		"five nodes, one link":            {recorded(2, 4), []lead.Replica{b, c, cutOff("d"), cutOff("e")}, ""},
		"five nodes, three connected":     {recorded(2, 4), []lead.Replica{b, c, cutOff("d", "b"), cutOff("e")}, "b"},
	} {
		require.Equal(t, tc.want, lead.Replacement(tc.recorded, tc.replicas), name)
	}
}

package switchover_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/decide/switchover"
)

func member(node string) quorum.Member { return quorum.Member{Node: node, Incarnation: "1"} }

// scheduled returns the view of a healthy cluster with a requested switchover to b.
func scheduled() switchover.View {
	return switchover.View{
		Self: member("a"), Term: 7, Timeline: 3,
		Recorded:   quorum.Config{Mode: quorum.ModeQuorum, Primary: member("a"), Members: []quorum.Member{member("b"), member("c")}, K: 1},
		Phase:      switchover.Scheduled,
		Request:    switchover.Request{Hostname: "a", Timeline: 3, Destination: "b"},
		Candidates: []switchover.Candidate{{Member: member("b"), Streams: true}, {Member: member("c"), Streams: true}},
		Prepare:    10 * time.Second,
	}
}

// noon is the time of a scheduled switchover.
var noon = time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC)

// due schedules the switchover for noon without naming a primary, and sets the current time
// relative to noon.
func due(after, tolerance time.Duration) func(*switchover.View) {
	return func(v *switchover.View) {
		v.Request = switchover.Request{Destination: "b", Due: noon, Tolerance: tolerance}
		v.Now = noon.Add(after)
	}
}

func accepted(phase switchover.Phase) func(*switchover.View) {
	return func(v *switchover.View) { v.Phase, v.Accepted, v.Target = phase, 7, member("b") }
}

func TestDecide(t *testing.T) {
	t.Parallel()
	type change = func(*switchover.View)
	preparing, stopping, committed := accepted(switchover.Preparing), accepted(switchover.Stopping), accepted(switchover.Committed)
	for name, c := range map[string]struct {
		change []change
		want   string
	}{
		"to a named node": {nil, "accept b.1"},
		"to the best, which is close": {[]change{func(v *switchover.View) {
			v.Request.Destination, v.Candidates[0].Lag = "", switchover.MaxLag+1
		}}, "accept c.1"},
		"to the best, by priority": {[]change{func(v *switchover.View) {
			v.Request.Destination, v.Candidates[1].Priority, v.Candidates[1].Lag = "", 2, 100
		}}, "accept c.1"},
		"to the best, by name": {[]change{func(v *switchover.View) { v.Request.Destination = "" }}, "accept b.1"},
		"request names the wrong primary": {
			[]change{func(v *switchover.View) { v.Request.Hostname = "c" }},
			`fail: the request names "c" as the primary, but the primary is a`,
		},
		"request names no primary": {[]change{func(v *switchover.View) { v.Request = switchover.Request{} }}, `fail: the request names "" as the primary, but the primary is a`},
		"request names an earlier timeline": {
			[]change{func(v *switchover.View) { v.Request.Timeline = 2 }},
			"fail: the request is for timeline 2, but the primary is on timeline 3",
		},
		"a record that cannot be read": {[]change{func(v *switchover.View) { v.RecordsProblem = "bad" }}, "fail: bad"},
		"to itself":                    {[]change{func(v *switchover.View) { v.Request.Destination = "a" }}, "fail: a is already the primary"},
		"to an unknown node": {
			[]change{func(v *switchover.View) { v.Request.Destination = "x" }},
			"fail: x is not a quorum member; only a synchronous standby can take over",
		},
		"to a node that may not lead": {
			[]change{func(v *switchover.View) { v.Candidates[0].NoFailover = true }}, "fail: b may not become the leader (nofailover)",
		},
		"to an incomplete copy": {
			[]change{func(v *switchover.View) { v.Candidates[0].BelowFloor = true }}, "fail: the clone on b is not consistent yet",
		},
		"to the best, none eligible": {[]change{func(v *switchover.View) {
			v.Request.Destination, v.Candidates[0].NoFailover, v.Candidates[1].BelowFloor = "", true, true
		}}, "fail: no node can take over: b may not become the leader (nofailover); the clone on c is not consistent yet"},
		"no members": {
			[]change{func(v *switchover.View) { v.Request.Destination, v.Candidates = "", nil }},
			"fail: a is the only recorded node, so there is no node to switch over to",
		},
		"in maintenance":               {[]change{func(v *switchover.View) { v.Maintenance = true }}, "fail: cannot switch over in maintenance mode"},
		"to one that is not streaming": {[]change{func(v *switchover.View) { v.Candidates[0].Streams = false }}, "wait: no eligible target is streaming"},
		"to a node that never streams": {
			[]change{func(v *switchover.View) { v.Candidates[0].Streams, v.Elapsed = false, 11*time.Second }},
			"fail: no eligible target was streaming within 10s",
		},

		"due later":                     {[]change{due(-time.Second, 0)}, "idle"},
		"due later, in maintenance":     {[]change{due(-time.Hour, 0), func(v *switchover.View) { v.Maintenance, v.Candidates = true, nil }}, "idle"},
		"due now":                       {[]change{due(0, 0)}, "accept b.1"},
		"due now, in another time zone": {[]change{due(0, 0), func(v *switchover.View) { v.Now = v.Now.In(time.FixedZone("", 3600)) }}, "accept b.1"},
		"due, another leads":            {[]change{due(time.Second, 0), func(v *switchover.View) { v.Self, v.Timeline, v.Candidates[1].Member = member("c"), 9, member("a") }}, "accept b.1"},
		"due, the target leads":         {[]change{due(time.Second, 0), func(v *switchover.View) { v.Self = member("b") }}, "fail: b is already the primary"},
		"due, the target has gone": {
			[]change{due(time.Second, 0), func(v *switchover.View) { v.Candidates = v.Candidates[1:] }},
			"fail: b is not a quorum member; only a synchronous standby can take over",
		},
		"due, in maintenance":          {[]change{due(0, 0), func(v *switchover.View) { v.Maintenance = true }}, "fail: cannot switch over in maintenance mode"},
		"due, is not streaming":        {[]change{due(0, 0), func(v *switchover.View) { v.Candidates[0].Streams = false }}, "wait: no eligible target is streaming"},
		"due, names the wrong primary": {[]change{due(0, 0), func(v *switchover.View) { v.Request.Hostname = "c" }}, `fail: the request names "c" as the primary, but the primary is a`},
		"late, within the tolerance":   {[]change{due(5*time.Minute, 0)}, "accept b.1"},
		"too late": {
			[]change{due(5*time.Minute+1, 0)},
			"fail: the switchover was scheduled for 2026-01-02T12:00:00Z but could not start within 5m0s, so it was dropped",
		},
		"too late, by its own tolerance": {
			[]change{due(11*time.Second, 10*time.Second), func(v *switchover.View) { v.Maintenance = true }},
			"fail: the switchover was scheduled for 2026-01-02T12:00:00Z but could not start within 10s, so it was dropped",
		},
		"started in time, now late": {[]change{due(time.Hour, 0), preparing}, "checkpoint b.1"},

		"prepare":         {[]change{preparing}, "checkpoint b.1"},
		"prepare, behind": {[]change{preparing, func(v *switchover.View) { v.Candidates[0].Lag = 2 << 20 }}, "wait b.1: b is 2097152 bytes of WAL behind; the limit is 1048576"},
		"prepare, lag below one second of WAL": {[]change{preparing, func(v *switchover.View) {
			v.Candidates[0].Lag, v.Candidates[0].ReplayLag, v.Speed = 18<<20, 30<<20, 66<<20
		}}, "checkpoint b.1"},
		"prepare, to replay":           {[]change{preparing, func(v *switchover.View) { v.Candidates[0].ReplayLag = 2 << 20 }}, "wait b.1: b has 2097152 bytes of WAL to replay; the limit is 1048576"},
		"prepare, busy":                {[]change{preparing, func(v *switchover.View) { v.Busy = "the gate is closed" }}, "wait b.1: the gate is closed"},
		"prepare, too long":            {[]change{preparing, func(v *switchover.View) { v.Candidates[0].Streams, v.Elapsed = false, 11*time.Second }}, "fail: not ready within 10s: b is not streaming"},
		"prepare, too late":            {[]change{preparing, func(v *switchover.View) { v.CheckpointHasFinished, v.Elapsed = true, 11*time.Second }}, "fail: not ready within 10s"},
		"prepare, maintenance":         {[]change{preparing, func(v *switchover.View) { v.Maintenance = true }}, "fail: maintenance mode was enabled"},
		"prepare, removed":             {[]change{preparing, func(v *switchover.View) { v.Candidates = v.Candidates[1:] }}, "fail: b.1 is no longer a quorum member"},
		"prepare, another incarnation": {[]change{preparing, func(v *switchover.View) { v.Candidates[0].Member.Incarnation = "2" }}, "fail: b.1 is no longer a quorum member"},
		"prepared":                     {[]change{preparing, func(v *switchover.View) { v.CheckpointHasFinished = true }}, "stop b.1"},
		"prepare, another term":        {[]change{preparing, func(v *switchover.View) { v.Term = 8 }}, "fail: the primary of term 7 did not complete the switchover; a is the leader in term 8"},

		"stopping":                      {[]change{stopping}, "hand-over b.1"},
		"stopping, the target has gone": {[]change{stopping, func(v *switchover.View) { v.Candidates[0].Streams = false }}, "fail: b is not streaming"},
		"stopping, not done":            {[]change{stopping, func(v *switchover.View) { v.HandoverFailure = "frozen" }}, "fail: frozen"},
		"stopping, another term":        {[]change{stopping, func(v *switchover.View) { v.Term = 8 }}, "fail: the primary of term 7 did not complete the switchover; a is the leader in term 8"},
		"stopping, maintenance":         {[]change{stopping, func(v *switchover.View) { v.Maintenance = true }}, "fail: maintenance mode was enabled"},

		"committed, taken over": {[]change{committed, func(v *switchover.View) { v.TargetTerm, v.Term, v.Self = 8, 8, member("b") }}, "finish b.1"},
		"stopping, the target has won an election": {
			[]change{stopping, func(v *switchover.View) { v.Term, v.Self, v.Lossless = 8, member("b"), true }},
			"finish b.1: the handover did not complete, but b won the election that followed",
		},
		"stopping, the target has won with a possible loss": {
			[]change{stopping, func(v *switchover.View) { v.Term, v.Self = 8, member("b") }},
			"fail: the primary of term 7 did not complete the switchover; b is the leader in term 8",
		},
		"committed, another has won": {
			[]change{committed, func(v *switchover.View) { v.TargetTerm, v.Term, v.Self = 8, 9, member("c") }},
			"fail: b did not take over in term 8; c is the leader in term 9",
		},
		"done":   {[]change{accepted(switchover.Done)}, "idle"},
		"failed": {[]change{accepted(switchover.Failed)}, "idle"},
		"none":   {[]change{func(v *switchover.View) { v.Phase = switchover.None }}, "idle"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v := scheduled()
			for _, f := range c.change {
				f(&v)
			}
			require.Equal(t, c.want, switchover.Decide(v).String())
		})
	}
}

func TestMissingSlots(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		abandon bool
		elapsed time.Duration
		want    switchover.Action
	}{
		"waits":                 {false, 10 * time.Second, switchover.Wait},
		"refuses":               {false, 15 * time.Second, switchover.Fail},
		"waits although agreed": {true, time.Second, switchover.Wait},
		"abandons":              {true, 10 * time.Second, switchover.Stop},
	} {
		v := scheduled()
		accepted(switchover.Preparing)(&v)
		v.Candidates[0].MissingSlots, v.Request.AbandonSlots = "cdc", c.abandon
		v.CheckpointHasFinished, v.Prepare, v.Elapsed = true, time.Minute, c.elapsed
		require.Equal(t, c.want, switchover.Decide(v).Action, name)
	}
	v := scheduled()
	v.Request.Destination, v.Candidates[0].MissingSlots, v.Candidates[0].Priority = "", "cdc", 9
	require.Equal(t, member("c"), switchover.Decide(v).Target, "the best candidate has the slots")
}

func TestLocalSlots(t *testing.T) {
	t.Parallel()
	v := scheduled()
	v.LocalSlots = []string{"cdc"}
	require.Equal(t, switchover.Fail, switchover.Decide(v).Action)
	v.Request.AbandonSlots = true
	require.Equal(t, switchover.Accept, switchover.Decide(v).Action)

	accepted(switchover.Preparing)(&v)
	v.CheckpointHasFinished = true
	require.Equal(t, switchover.Stop, switchover.Decide(v).Action)
	v.Request.AbandonSlots = false
	require.Equal(t, switchover.Fail, switchover.Decide(v).Action)
}

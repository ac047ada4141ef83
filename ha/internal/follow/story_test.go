package follow_test

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/follow"
	"github.com/pghad/pghad/ha/rejoin"
	"github.com/pghad/pghad/ha/role"
	"github.com/pghad/pghad/ha/timing"
	"github.com/pghad/pghad/internal/script"
	"github.com/pghad/pghad/pg"
)

// story is the node c in a cluster that b leads, told line by line; see testdata/stories.
type story struct {
	state  follow.State
	view   follow.View
	remote pg.Remote
	away   error // why b does not answer
	found  error // what keeps the stream away
	broken error // why copies of the data fail, nil if they do not
	own    follow.Isolated
	other  *follow.Primary // of the cluster that this one follows, nil if there are terms
}

// TestStories plays testdata/stories/*.txt. After each "node" stands, indented, what c does in one step: its
// questions, and the plan. What a plan does to the server is part of the story, but for what node c remembers of it.
func TestStories(t *testing.T) {
	t.Parallel()
	script.Stories(t, "testdata/stories/*.txt", func(t *testing.T) func([]string) string {
		t.Helper()
		s := &story{
			view: follow.View{
				Replica: replica(), Now: time.Unix(0, 0), Timing: timing.Timing{}.Defaults(), Data: role.DataPresent,
				Term: 8, Leader: "b", Timeline: 4, Promoted: true, Aim: "b", Upstream: server("b"), Recorded: true, Counts: true,
			},
			remote: pg.Remote{Lineage: pg.Lineage{Timeline: 4, History: pg.History{{Timeline: 3, At: 0x140}}}, CheckpointTimeline: 4, Flushed: 0x400},
			own:    follow.Isolated{Own: pg.Position{Timeline: 3, LSN: 0x148}},
		}
		s.view.Checkable = true
		return func(words []string) string {
			said, err := s.order(words)
			require.NoError(t, err, words)
			return said
		}
	})
}

// order takes one line. It returns what is to be shown.
func (s *story) order(words []string) (string, error) {
	rest, v := strings.Join(words[1:], " "), &s.view
	on := rest != "no"
	var err error
	switch words[0] {
	case "after":
		var passed time.Duration
		passed, err = time.ParseDuration(rest)
		v.Now = v.Now.Add(passed)
	case "follows": // b, in its term
		v.Before, v.Pledge = v.Target(), v.Term
		s.state.Copies.Ran(true)
		s.state.Copies.Failed = 0
		s.runs(pg.Position{Timeline: 4, LSN: 0x200})
		v.Server.Receiver = &pg.Receiver{State: "streaming", Host: "b", Port: 5432, Timeline: 4}
	case "stopped":
		v.Server = pg.Status{Process: pg.ProcessStopped, Health: pg.HealthDead}
	case "silent":
		v.Server = pg.Status{Process: pg.ProcessRunning, Health: pg.HealthUnknown, Err: "timeout"}
	case "runs", "replays": // TIMELINE LSN, without a stream
		at := pg.Position{}
		if _, err = fmt.Sscan(words[1], &at.Timeline); err == nil {
			at.LSN, err = pg.ParseLSN(words[2])
		}
		if s.runs(at); words[0] == "replays" {
			s.view.Server.Startup = ""
		}
	case "waits": // for something before it replays on
		v.Server.Startup = strings.Replace(rest, "for its delay", pg.StartupDelays, 1)
	case "data":
		if v.Data = role.DataPresent; !on {
			v.Data = role.DataNone
		}
	case "b": // answers, or why it does not
		if s.away = errors.New(rest); rest == "answers" {
			s.away = nil
		}
	case "keeps-away": // the stream
		s.found = map[string]error{"no": nil, "removed WAL": &pg.FaultError{Kind: pg.ErrWALRemoved, Err: errors.New("the WAL from 0/200 on was removed")}}[rest]
		if s.found == nil && on {
			s.found = errors.New(rest)
		}
	case "crashed-as-primary": // TIMELINE LSN, as in localstate.LocalState.Crashed
		if _, err = fmt.Sscan(words[1], &v.Crashed.Timeline); err == nil {
			v.Crashed.LSN, err = pg.ParseLSN(words[2])
		}
	case "async":
		v.Async = on
	case "removed-from-the-quorum":
		v.Recorded = false
	case "commits-wait":
		v.CommitsWait = on
	case "spared":
		v.Spared = on
	case "incomplete": // the copy of b, made in its term, before 0/300
		v.BelowFloor, v.Floor, v.Aside.Source = true, pg.Position{Timeline: 4, LSN: 0x300}, v.Term
	case "standby-cluster": // of which b is the leader
		s.other, v.Term, v.Pledge, v.Leader = &follow.Primary{Upstream: server("p")}, 0, 0, ""
	case "copies": // of the data fail, because of
		s.broken = map[string]error{
			"work": nil, "no room": &pg.FaultError{Kind: pg.ErrDiskFull, Err: errors.New("no room")},
			"broken off": errors.New("broken off"),
		}[rest]
	case "offers": // the node that offers itself for copies
		v.Offers = []rejoin.Source{{Name: rest, Streams: true, Holds: pg.Position{Timeline: 4, LSN: 0x200}}}
		v.Published = pg.Position{Timeline: 4, LSN: 0x200}
	case "ordered": // by an operator: a new copy
		s.state.Copies.Order(rest == "from the leader")
	case "nothing-to-follow": // and why
		v.Upstream, v.Why = pg.Upstream{}, rest
	case "directories": // of data, of which one was kept beside a copy
		v.Aside.Kept = rest == "2"
	case "standby-b": // TIMELINE, which begins at LSN on the one before
		now := &s.remote.Lineage
		if _, err = fmt.Sscan(words[1], &now.Timeline); err == nil {
			now.History = pg.History{{Timeline: now.Timeline - 1}}
			now.History[0].At, err = pg.ParseLSN(words[2])
		}
		s.remote.Standby = true
	case "primary": // of the other cluster, on the timeline of b
		if s.other.Err = errors.New("no server answers"); rest == "answers" {
			s.other.Err, s.other.Remote = nil, s.remote
			s.other.Remote.Standby, s.other.Remote.CheckpointTimeline = false, s.remote.Lineage.Timeline
		}
	case "node":
		return s.step(), nil
	default:
		err = fmt.Errorf("unknown order %q", words[0])
	}
	return "", err
}

// runs has the server run as a standby without a stream.
func (s *story) runs(at pg.Position) {
	s.own.Own = at
	s.view.Server = pg.Status{
		Process: pg.ProcessRunning, Health: pg.HealthAlive, Role: pg.RoleStandby, Timeline: at.Timeline, Replayed: at.LSN, Upstream: "host=b application_name=c.1",
		Startup: "RecoveryWalStream",
	}
}

// step answers the questions of a step, and notes what ha.Node does of its plan.
func (s *story) step() string {
	v, said, decide := s.view, "", s.state.Step
	v.Ordered = s.state.Copies.Renews(v.Now, v.Recorded && v.CommitsWait)
	if s.other != nil {
		decide = s.state.StepStandby
	}
	for {
		plan := decide(v)
		said += plan.String() + "\n"
		switch plan.Action {
		case follow.LookForData:
			v.Looked, v.Deleted = true, v.Data == role.DataNone
		case follow.Isolate:
			v.Isolated, s.view.Before = &s.own, follow.Pointed{}
		case follow.Identify:
			v.Remote, v.RemoteErr = &s.remote, s.away
		case follow.FindPrimary:
			v.Primary = s.other
		case follow.CheckStream:
			v.Checked, v.Found = true, s.found
		case follow.Restart:
			s.state.Stream.Restarted()
			s.view.Before = follow.Pointed{}
			return said
		case follow.Preserve:
			s.view.Ahead, s.view.Recorded = true, false
			return said
		case follow.Count:
			s.view.BelowFloor, s.view.Floor = false, pg.Position{}
			return said
		case follow.Replay:
			s.state.Replays()
			return said
		case follow.Delay:
			s.state.Delay = follow.Lateness{}
			return said
		case follow.Forget, follow.Stop:
			s.view.Before = follow.Pointed{}
			return said
		case follow.Again:
			s.state.Stream.Restarts++
			return said
		case follow.Point, follow.Adopt, follow.Start:
			s.view.Before, s.view.Pledge = v.Target(), v.Term
			return said
		case follow.Action(rejoin.Rewind), follow.Action(rejoin.Clone):
			if s.state.Copies.Begin() {
				said += "  the operator is told that it begins\n"
			}
			if s.broken != nil {
				s.state.Copies.Fail(follow.Failure{
					At: v.Now, How: plan.Action, Term: v.Term, From: cmp.Or(plan.Source, v.Aim), Replaced: v.Data == role.DataPresent, Err: s.broken,
				}, v.Timing)
				return said
			}
			s.state.OtherData(true)
			s.view.Before, s.view.Pledge = v.Target(), v.Term
			return said
		default:
			return said
		}
	}
}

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
	"github.com/pghad/pghad/internal/decide/rejoin"
	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/internal/test/script"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// story simulates node c in a cluster whose leader is b. See testdata/stories.
type story struct {
	state       follow.State
	view        follow.View
	remote      pg.Remote
	unreachable error // the error from querying b
	found       error // the result of diagnosing the stream
	broken      error // the error from rewinds and clones, or nil
	archive     error // the error from catching up, or nil
	differs     string
	receivers   int
	maintenance *follow.Maintenance // nil outside maintenance mode
	own         follow.Isolated
	other       *follow.Primary // the source's primary in a standby cluster; otherwise nil
}

// TestStories runs testdata/stories/*.txt. The command "node" runs one step of c, and the indented
// lines after it are the expected plans. The script itself must apply a plan's effects on the
// server.
func TestStories(t *testing.T) {
	t.Parallel()
	script.Stories(t, "testdata/stories/*.txt", func(t *testing.T) func([]string) string {
		t.Helper()
		s := &story{
			view: follow.View{
				Replica: replica(), Now: time.Unix(0, 0), Timing: timing.Timing{}.Defaults(), Data: role.DataPresent,
				Term: 8, Leader: "b", Timeline: 4, Promoted: true, UpstreamNode: "b", Upstream: server("b"), Recorded: true, Counts: true,
			},
			remote: pg.Remote{Lineage: pg.Lineage{Timeline: 4, History: pg.History{{Timeline: 3, At: 0x140}}}, CheckpointTimeline: 4, Flushed: 0x400},
			own:    follow.Isolated{Own: pg.Position{Timeline: 3, LSN: 0x148}},
		}
		s.view.Checkable = true
		return func(words []string) string {
			output, err := s.execute(words)
			require.NoError(t, err, words)
			return output
		}
	})
}

// execute runs one command and returns its output.
func (s *story) execute(words []string) (string, error) {
	rest, v := strings.Join(words[1:], " "), &s.view
	on := rest != "no"
	var err error
	switch words[0] {
	case "after":
		var passed time.Duration
		passed, err = time.ParseDuration(rest)
		v.Now = v.Now.Add(passed)
	case "follows": // stream from b in its term
		v.Current, v.PromisedTerm = v.Target(), v.Term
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
	case "waits": // set the wait event of the startup process
		v.Server.Startup = strings.Replace(rest, "for its delay", pg.StartupDelays, 1)
	case "needs": // the limits that are too low
		v.Server.LowLimits = words[1:]
		v.Server.Startup = "RecoveryPause"
	case "data":
		if v.Data = role.DataPresent; !on {
			v.Data = role.DataNone
		}
	case "b": // "answers", or an error
		if s.unreachable = errors.New(rest); rest == "answers" {
			s.unreachable = nil
		}
	case "keeps-away": // the reason why streaming fails
		s.found = map[string]error{"no": nil, "removed WAL": &pg.FaultError{Kind: pg.ErrWALRemoved, Err: errors.New("the WAL from 0/200 on was removed")}}[rest]
		if s.found == nil && on {
			s.found = errors.New(rest)
		}
	case "crashed-as-primary": // TIMELINE LSN, as in localstate.LocalState.Crashed
		if _, err = fmt.Sscan(words[1], &v.Crashed.Timeline); err == nil {
			v.Crashed.LSN, err = pg.ParseLSN(words[2])
		}
	case "differs": // the result of comparing the WAL with b
		if s.differs = rest; !on {
			s.differs = ""
		}
	case "reconnects": // the WAL receiver connects to b by itself
		s.receivers++
		v.Server.Receiver = &pg.Receiver{State: "streaming", Host: "b", Port: 5432, Timeline: 4, PID: s.receivers}
	case "detached":
		v.Server.Upstream, v.Server.Receiver = "", nil
	case "maintenance": // "crashed" if b has crashed
		s.maintenance = &follow.Maintenance{PrimaryCrashed: rest == "crashed", Detached: v.Server.Upstream == ""}
	case "removed-from-the-quorum":
		v.Recorded = false
	case "commits-wait":
		v.CommitsWait = on
	case "spared":
		v.MayDiscard = on
	case "incomplete": // a clone of b with the minimum recovery point 0/300
		v.Inconsistent, v.MinRecoveryPoint, v.Aside.Source = true, pg.Position{Timeline: 4, LSN: 0x300}, v.Term
	case "standby-cluster": // b is the standby leader
		s.other, v.Term, v.PromisedTerm, v.Leader = &follow.Primary{Upstream: server("p")}, 0, 0, ""
	case "copies": // "work", or the reason why copies fail
		s.broken = map[string]error{
			"work": nil, "no room": &pg.FaultError{Kind: pg.ErrDiskFull, Err: errors.New("no room")},
			"broken off": errors.New("broken off"),
		}[rest]
	case "archive": // "works", or the reason why catching up fails
		v.HasArchive, s.archive = true, map[string]error{
			"works": nil, "has a gap": &pg.FaultError{Kind: pg.ErrRestoreCommand}, "interrupted": errors.New("connection lost"),
		}[rest]
	case "election":
		v.ElectionOpen = on
	case "promised": // a newer term
		v.Barred = on
	case "offers": // the node with the clonefrom tag
		v.Offers = []rejoin.Source{{Name: rest, Streams: true, Holds: pg.Position{Timeline: 4, LSN: 0x200}}}
		v.Published = pg.Position{Timeline: 4, LSN: 0x200}
	case "ordered": // an operator requests a re-clone
		s.state.Copies.Request(rest == "from the leader")
	case "nothing-to-follow": // REASON
		v.Upstream, v.Why = pg.Upstream{}, rest
	case "directories": // the number of data directories
		v.Aside.Kept = rest == "2"
	case "standby-b": // TIMELINE LSN, where LSN is the switch point
		now := &s.remote.Lineage
		if _, err = fmt.Sscan(words[1], &now.Timeline); err == nil {
			now.History = pg.History{{Timeline: now.Timeline - 1}}
			now.History[0].At, err = pg.ParseLSN(words[2])
		}
		s.remote.Standby = true
	case "primary": // the source cluster's primary, on b's timeline
		if s.other.Err = errors.New("no server answers"); rest == "answers" {
			s.other.Err, s.other.Remote = nil, s.remote
			s.other.Remote.Standby, s.other.Remote.CheckpointTimeline = false, s.remote.Lineage.Timeline
		}
	case "node":
		return s.step(), nil
	default:
		err = fmt.Errorf("unknown command %q", words[0])
	}
	return "", err
}

// runs starts the server as a standby that is not streaming.
func (s *story) runs(at pg.Position) {
	s.own.Own = at
	s.view.Server = pg.Status{
		Process: pg.ProcessRunning, Health: pg.HealthAlive, Role: pg.RoleStandby, Timeline: at.Timeline, Replayed: at.LSN, Upstream: "host=b application_name=c.1",
		Startup: "RecoveryWalStream",
	}
}

// step runs one step, answers its requests for information, and updates the state as ha.Node would.
func (s *story) step() string {
	v, output, decide := s.view, "", s.state.Step
	v.CloneRequested = s.state.Copies.Reclones(v.Now, v.Recorded && v.CommitsWait)
	if s.other != nil {
		decide = s.state.StepStandby
	}
	if s.maintenance != nil {
		decide = func(v follow.View) follow.Plan { return s.state.Watch(v, *s.maintenance) }
	}
	for {
		plan := decide(v)
		output += plan.String() + "\n"
		switch plan.Action {
		case follow.CheckData:
			v.Directory = &follow.Directory{Deleted: v.Data == role.DataNone}
		case follow.Isolate:
			v.Isolated, s.view.Current = &s.own, follow.Target{}
		case follow.Identify:
			v.Remote, v.RemoteErr = &s.remote, s.unreachable
		case follow.CompareWAL:
			v.Compared = &follow.Comparison{Differs: s.differs}
		case follow.FindPrimary:
			v.Primary = s.other
		case follow.CheckStream:
			v.Diagnosis = &follow.Diagnosis{Obstacle: s.found}
		case follow.Restart:
			s.state.Stream.Restarted()
			s.view.Current = follow.Target{}
			return output
		case follow.CatchUp:
			if s.archive != nil {
				s.state.Stream.CatchUpFailed(s.archive, v.Now, v.Timing)
				return output
			}
			s.state.Stream.CaughtUp(v.Holds())
			s.view.Current, s.view.PromisedTerm = v.Target(), v.Term
			return output
		case follow.Preserve:
			s.view.Ahead, s.view.Recorded = true, false
			return output
		case follow.MarkConsistent:
			s.view.Inconsistent, s.view.MinRecoveryPoint = false, pg.Position{}
			return output
		case follow.DisableDelay:
			s.state.Replays()
			return output
		case follow.RestoreDelay:
			s.state.Delay = follow.ReplayDelay{}
			return output
		case follow.ClearUpstream, follow.Stop:
			s.view.Current = follow.Target{}
			return output
		case follow.StartAgain:
			s.state.Stream.Restarts++
			return output
		case follow.SetUpstream, follow.Adopt, follow.Start:
			s.view.Current, s.view.PromisedTerm = v.Target(), v.Term
			return output
		case follow.Action(rejoin.Rewind), follow.Action(rejoin.Clone):
			if s.state.Copies.Begin() {
				output += "  the operator is notified that the clone has started\n"
			}
			if s.broken != nil {
				s.state.Copies.Fail(follow.Failure{
					At: v.Now, How: plan.Action, Term: v.Term, From: cmp.Or(plan.Source, v.UpstreamNode), Replaced: v.Data == role.DataPresent, Err: s.broken,
				}, v.Timing)
				return output
			}
			s.state.DataReplaced(true)
			s.view.Current, s.view.PromisedTerm = v.Target(), v.Term
			return output
		default:
			return output
		}
	}
}

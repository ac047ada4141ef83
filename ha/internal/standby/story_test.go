package standby_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/standby"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/test/script"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// story simulates node b in a standby cluster with the nodes a, b and c. See testdata/stories.
type story struct {
	state    standby.State
	view     standby.View
	taken    bool // another node acquires the lock first
	isolated bool
}

// TestStories runs testdata/stories/*.txt. The command "node" runs one step of b, and the indented
// lines after it are the expected plans.
func TestStories(t *testing.T) {
	t.Parallel()
	script.Stories(t, "testdata/stories/*.txt", func(t *testing.T) func([]string) string {
		t.Helper()
		s := &story{view: standby.View{
			Now: time.Unix(0, 0), Timing: timing.Timing{}.Defaults(), Name: "b", Server: replica(0x100),
			Peers: []standby.Peer{{Name: "a", Runs: true, Holds: pg.Position{Timeline: 3, LSN: 0x80}}, {Name: "c", Runs: true, Holds: pg.Position{Timeline: 3, LSN: 0x80}}},
		}}
		return func(words []string) string {
			output, err := s.execute(words)
			require.NoError(t, err, words)
			return output
		}
	})
}

func replica(held pg.LSN) pg.Status {
	return pg.Status{Process: pg.ProcessRunning, Health: pg.HealthAlive, Role: pg.RoleStandby, Timeline: 3, Replayed: held}
}

// execute runs one command and returns its output.
func (s *story) execute(words []string) (output string, err error) {
	rest, v := strings.Join(words[1:], " "), &s.view
	switch words[0] {
	case "after":
		var passed time.Duration
		passed, err = time.ParseDuration(rest)
		v.Now = v.Now.Add(passed)
	case "leader": // the holder of the lock, or "none"
		if v.Holder, v.Mine = rest, rest == "b"; rest == "none" {
			v.Holder = ""
		}
	case "restarted": // b's agent restarts
		s.state, v.Mine = standby.State{}, false
	case "stopped": // b's server stops
		v.Server = pg.Status{Process: pg.ProcessStopped, Health: pg.HealthDead}
	case "taken": // another node wins the race for the lock
		s.taken = rest != "no"
	case "barred":
		if v.Barred = rest; rest == "no" {
			v.Barred = ""
		}
	case "a", "c":
		err = s.peer(&v.Peers[int(words[0][0]-'a')/2], words[1:])
	case "switchover": // FROM TO, a new request
		v.Switchover = standby.Switchover{ID: v.Switchover.ID + "1", From: words[1], Open: true}
		if len(words) > 2 {
			v.Switchover.To = quorum.Member{Node: words[2], Incarnation: "1"}
		}
	case "handed-over": // the old leader commits the switchover
		v.Switchover.Committed, v.Holder, v.Mine = true, "", false
	case "node":
		return s.step(), nil
	default:
		err = fmt.Errorf("unknown command %q", words[0])
	}
	return "", err
}

// peer changes another node.
func (s *story) peer(peer *standby.Peer, words []string) (err error) {
	switch words[0] {
	case "off", "back":
		peer.Runs = words[0] == "back"
		s.view.Server.Senders = nil
	case "barred":
		peer.Barred = true
	case "holds":
		peer.Holds.LSN, err = pg.ParseLSN(words[1])
	case "streams": // LSN that the peer has received from b
		sender := pg.Walsender{Name: peer.Name + ".1", State: "streaming"}
		sender.Flush, err = pg.ParseLSN(words[1])
		s.view.Server.Senders = []pg.Walsender{sender}
	default:
		err = fmt.Errorf("unknown command %q", words[0])
	}
	return err
}

// step runs one step, answers its requests for information, and updates the state as ha.Node would.
func (s *story) step() (output string) {
	v := s.view
	for {
		plan := s.state.Step(v)
		output += plan.String() + "\n"
		switch plan.Action {
		case standby.Take:
			if v.Mine, v.Refused = !s.taken, s.taken; v.Mine {
				s.view.Holder, s.view.Mine = "b", true
			}
			continue
		case standby.Position:
			if v.Looked = true; s.isolated {
				end := v.Server.Held()
				v.End = &end
			}
			continue
		case standby.Resign:
			s.view.Holder, s.view.Mine = "", false
		case standby.HandOver:
			s.view.Switchover.Committed, s.view.Holder, s.view.Mine = true, "", false
		case standby.Finish, standby.Fail:
			s.view.Switchover.Open, s.view.Switchover.Committed = false, false
		default:
		}
		s.isolated = plan.Action == standby.Isolate
		return output
	}
}

// demotion simulates a, the leader of a cluster that is being demoted. See testdata/demotion.
type demotion struct {
	state       standby.State
	view        standby.Demoting
	other       standby.Server
	unreachable error // the error from Search
	fails       error // the error from Ship
	lost        bool  // writes to the store fail
}

// TestDemotion runs testdata/demotion/*.txt. The command "leader" runs one step.
func TestDemotion(t *testing.T) {
	t.Parallel()
	script.Stories(t, "testdata/demotion/*.txt", func(t *testing.T) func([]string) string {
		t.Helper()
		s := &demotion{
			view: standby.Demoting{
				ID: "1", Term: 7, Leads: true, Configured: true, Server: pg.Status{
					Process: pg.ProcessRunning, Health: pg.HealthAlive, Role: pg.RolePrimary, Flushed: 0xa00000, Generation: 1,
					Senders: []pg.Walsender{{Name: "b.81e6cd3a", State: "streaming", Flush: 0xa00000}, {Name: "far/d", State: "streaming", Flush: 0x9fff00}},
				},
			},
			other: standby.Server{Upstream: pg.Upstream{Host: "d", Port: 5432}, Remote: pg.Remote{Standby: true, Flushed: 0x9fff00}},
		}
		return func(words []string) string {
			output, err := s.execute(words)
			require.NoError(t, err, words)
			return output
		}
	})
}

// execute runs one command and returns its output.
func (s *demotion) execute(words []string) (output string, err error) {
	rest, v := strings.Join(words[1:], " "), &s.view
	on := rest != "no"
	switch words[0] {
	case "asked": // a new request
		v.ID, v.AllowDataLoss, v.Leads = v.ID+"1", rest == "with data loss", true
	case "term":
		_, err = fmt.Sscan(rest, &v.Term)
	case "leads":
		v.Leads = on
	case "maintenance":
		v.Maintenance = on
	case "switchover":
		v.Switchover = on
	case "configured":
		v.Configured = on
	case "server": // the local server
		switch rest {
		case "silent":
			v.Server.Health = pg.HealthUnknown
		case "runs": // it is restarted
			v.Server.Process, v.Server.Health = pg.ProcessRunning, pg.HealthAlive
			v.Server.Generation++
		default:
			err = fmt.Errorf("unknown server %q", rest)
		}
	case "other": // the other cluster
		switch s.unreachable = nil; words[1] {
		case "primary": // it has its own primary
			s.other.Remote.Standby = false
		case "holds":
			s.other.Remote.Flushed, err = pg.ParseLSN(words[2])
		case "streams": // whether its most advanced server is streaming
			if v.Server.Senders[1].State = "streaming"; words[2] == "no" {
				v.Server.Senders[1].State = "catchup"
			}
		default:
			s.unreachable = errors.New(rest)
		}
	case "confirms": // "all", or the error from Ship
		if s.fails = errors.New(rest); rest == "all" {
			s.fails = nil
		}
	case "store":
		s.lost = rest == "away"
	case "leader":
		return s.step(), nil
	default:
		err = fmt.Errorf("unknown command %q", words[0])
	}
	return "", err
}

// step runs one step, answers its requests for information, and updates the state as ha.Node would.
func (s *demotion) step() (output string) {
	v := s.view
	for {
		plan := s.state.Demote(v)
		output += plan.String() + "\n"
		switch plan.Action {
		case standby.Search:
			v.Other, v.OtherErr = &s.other, s.unreachable
			continue
		case standby.Ship:
			output += "  as " + v.Receiver() + "\n"
			s.stopped()
			v.Server, v.Shipped, v.ShipErr = s.view.Server, s.fails == nil, s.fails
			continue
		case standby.Stop:
			s.stopped()
		case standby.Refuse, standby.Demote:
			s.view.Leads = s.lost
		default:
		}
		return output
	}
}

func (s *demotion) stopped() {
	server := &s.view.Server
	server.Process, server.Health = pg.ProcessStopped, pg.HealthDead
	server.Generation++
}

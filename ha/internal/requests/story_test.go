package requests_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/requests"
	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/internal/test/script"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// story simulates a node that receives operator requests. See testdata/stories.
type story struct {
	request *requests.Request
	view    requests.View
	busy    error
	due     time.Time
}

// TestStories runs testdata/stories/*.txt. The command "node" runs one step, and the indented lines
// after it are the expected plans.
func TestStories(t *testing.T) {
	t.Parallel()
	script.Stories(t, "testdata/stories/*.txt", func(t *testing.T) func([]string) string {
		t.Helper()
		s := &story{view: requests.View{Now: time.Unix(0, 0), Timing: timing.Timing{}.Defaults()}}
		s.runs(pg.RoleStandby)
		return func(words []string) string {
			output, err := s.line(words)
			require.NoError(t, err, words)
			return output
		}
	})
}

// runs starts the server in the given role and sets the node's plan to match.
func (s *story) runs(as pg.Role) {
	generation := s.view.Server.Generation + 1
	s.view.Server = pg.Status{Process: pg.ProcessRunning, Health: pg.HealthAlive, Role: as, Version: 150018, GateOpen: true, Generation: generation}
	if s.view.Plan = (role.Plan{Action: role.Follow}); as == pg.RolePrimary {
		s.view.Plan.Action = role.Lead
	}
}

// line runs one command and returns its output.
func (s *story) line(words []string) (output string, err error) {
	rest, v := strings.Join(words[1:], " "), &s.view
	on := rest != "no"
	switch words[0] {
	case "after":
		var passed time.Duration
		passed, err = time.ParseDuration(rest)
		v.Now = v.Now.Add(passed)
	case "restart": // CONDITION...
		s.request = &requests.Request{Pending: slices.Contains(words, "pending")}
		for _, word := range words[1:] {
			switch word {
			case "primary", "replica":
				s.request.Role = word
			case "older":
				s.request.OlderThan = 150018
			}
		}
	case "copy":
		s.request = &requests.Request{Copy: true}
	case "scheduled": // DURATION from now, possibly negative
		var until time.Duration
		until, err = time.ParseDuration(rest)
		s.due = v.Now.Add(until)
	case "primary", "replica": // start the server in that role
		s.runs(map[string]pg.Role{"primary": pg.RolePrimary, "replica": pg.RoleStandby}[words[0]])
		v.Server.GateOpen = rest != "without clients"
	case "stopped":
		v.Server.Process, v.Server.Health, v.Why = pg.ProcessStopped, pg.HealthDead, rest
	case "elects": // the cluster has no leader
		v.Plan = role.Plan{Action: role.Elect, Why: "there is no leader"}
	case "leader":
		v.Leader = rest
	case "store": // "answers", or an error
		if v.StoreErr = errors.New(rest); rest == "answers" {
			v.StoreErr = nil
		}
	case "maintenance":
		v.Maintenance = strings.TrimPrefix(rest, "no")
	case "switchover":
		v.Switchover = strings.TrimPrefix(rest, "no")
	case "incomplete": // the data is not consistent yet
		v.Incomplete = on
	case "needed": // commits are waiting for this node
		v.Needed = on
	case "another": // another server is restarting
		if s.busy = nil; on {
			s.busy = errors.New("remaster is held by c")
		}
	case "node":
		return s.step(), nil
	default:
		err = fmt.Errorf("unknown line %q", words[0])
	}
	return "", err
}

// step runs one step, answers its request for the lock, and updates the state as ha.Node would.
func (s *story) step() (output string) {
	if !s.due.IsZero() {
		due := requests.Due(s.due, s.view.Now)
		if due == requests.Wait {
			return string(due) + "\n"
		}
		if s.due = (time.Time{}); due == requests.Drop {
			return string(due) + "\n"
		}
		output, s.request = string(due)+"\n", &requests.Request{}
	}
	if s.request == nil {
		return output + "no pending request\n"
	}
	v := s.view
	for {
		plan := s.request.Step(v)
		output += plan.String() + "\n"
		switch plan.Action {
		case requests.TakeLock:
			v.Asked, v.Busy = true, s.busy
			continue
		case requests.Stop:
			s.view.Server.Process, s.view.Server.Health = pg.ProcessStopped, pg.HealthDead
			s.view.Server.Generation++
		case requests.Refuse, requests.Done, requests.Unfinished:
			s.request = nil
		default:
		}
		return output
	}
}

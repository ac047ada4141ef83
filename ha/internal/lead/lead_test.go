package lead_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/test/script"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// TestScripts runs the cases of testdata/decide.txt.
func TestScripts(t *testing.T) {
	t.Parallel()
	script.Cases(t, "testdata/decide.txt", func(t *testing.T, body string) string {
		l := leader(t, body)
		return l.step()[len(l.output)-1]
	})
}

// node simulates the leader a, whose only member is b.
type node struct {
	state    lead.State
	view     lead.View
	failures lead.Done // the errors of preparatory actions
	output   []string  // the plans of the last step
}

// step runs one step, including any preparatory actions, and returns all plans.
func (n *node) step() []string {
	n.output = nil
	done := lead.Done{}
	for {
		plan := n.state.Step(n.view, done)
		n.output = append(n.output, plan.String())
		switch plan.Action {
		case lead.RewriteQuorum, lead.Prepare, lead.RepairSetting, lead.ReadFiles, lead.TryWrite, lead.RequestSwitchover:
			done[plan.Action] = n.failures[plan.Action]
		default:
			return n.output
		}
	}
}

// checked is a step in which the self-check has passed.
var checked = lead.Done{lead.TryWrite: nil}

// serving returns node a as the healthy primary of term 7 on timeline 4.
func serving() *node {
	self := quorum.Member{Node: "a", Incarnation: "1"}
	return &node{state: lead.State{Promoted: true}, failures: lead.Done{}, view: lead.View{
		Now: time.Unix(1000, 0), Timing: timing.Timing{}.Defaults(),
		Self: self, Term: 7, HoldsLock: true, Lasts: 8 * time.Second, Settled: true, Saved: true, Reserved: 4,
		Records:  lead.Records{LockHasToken: true, Election: 7, Won: true, Begun: true},
		Takeover: lead.Takeover{Switched: true},
		Disk:     pg.OnDisk{Clean: true},
		Server: pg.Status{
			Process: pg.ProcessRunning, Health: pg.HealthAlive, Role: pg.RolePrimary, GateOpen: true, Timeline: 4, Flushed: 0x148,
			Sync:    pg.SyncSetting{Method: pg.SyncAny, K: 1, Names: []string{"b.1"}},
			Senders: []pg.Walsender{{Name: "b.1", State: "streaming", Flush: 0x148, Sync: "quorum"}},
		},
		Quorum: quorum.Config{Mode: quorum.ModeQuorum, K: 1, Primary: self, Members: []quorum.Member{{Node: "b", Incarnation: "1"}}},
	}}
}

// leader returns a serving node, modified by the lines of a case.
func leader(t *testing.T, body string) *node {
	t.Helper()
	n := serving()
	v := &n.view
	for line := range strings.Lines(body) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
		var err error
		switch key {
		case "":
		case "store":
			v.StoreErr = value
		case "maintenance":
			v.Maintenance = value == "on"
		case "lease ended, the server may serve for":
			v.HoldsLock = false
			v.Lasts, err = time.ParseDuration(value)
		case "leader": // another node, "none", or "a" with another token
			v.LockHasToken = false
			if value != "a" && value != "none" {
				v.Rival = value
			}
		case "election":
			v.Won = false
			_, err = fmt.Sscan(value, &v.Election)
		case "recorded primary":
			v.Quorum.Primary, err = quorum.ParseMember(value)
		case "switchover":
			v.PromisedNext = value == "pledged"
		case "record":
			v.Settled, v.Saved = value != "unsettled", false
		case "server":
			v.Server.GateOpen = false
			switch value {
			case "crashed", "stopped":
				v.Server.Process, v.Server.Health, v.Server.Role = pg.Process(value), pg.HealthDead, pg.RoleUnknown
			case "starting": // in place
				v.Server.Process, v.Server.Health, v.Server.Role, v.Recovery.Runs = pg.ProcessStarting, pg.HealthUnknown, pg.RoleUnknown, true
			case "silent":
				v.Server.Health, v.Server.Role, v.Server.Err = pg.HealthUnknown, pg.RoleUnknown, "timeout"
			case "standby":
				v.Server.Role = pg.RoleStandby
			default:
				require.Equal(t, "closed primary", value)
			}
		case "ended as": // as a standby
			v.Disk.Standby, n.state.Promoted = true, false
		case "b holds":
			v.Server.Senders[0].Flush, err = pg.ParseLSN(value)
		case "b has had time to come":
			n.step()
			v.Now = v.Now.Add(v.Timing.Observe)
		case "the former primary":
			n.state.Won = v.Now
		case "timeline":
			_, err = fmt.Sscan(value, &v.Server.Timeline)
		case "promotion": // not recorded, and either "seen" or not
			v.Begun, v.Switched, n.state.Promoted = false, false, value == "seen"
		case "failed starts":
			for range value[0] - '0' {
				n.step()
			}
		case "to replay":
			_, err = fmt.Sscanf(value, "%d MB", &v.Recovery.Total)
			v.Recovery.Total <<= 20
		case "replayed":
			took := ""
			_, err = fmt.Sscanf(value, "%d MB in %s", &v.Recovery.Done, &took)
			require.NoError(t, err, line)
			v.Recovery.Done <<= 20
			v.Recovery.For, err = time.ParseDuration(took)
		case "has not advanced for":
			v.Recovery.StalledFor, err = time.ParseDuration(value)
		case "all is replayed":
			v.Recovery.Checkpointing = true
		case "successor":
			v.Recovery.Successor = value
		default:
			t.Fatalf("unknown line %q", line)
		}
		require.NoError(t, err, line)
	}
	return n
}

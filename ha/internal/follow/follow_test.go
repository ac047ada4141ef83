package follow_test

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/follow"
	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/internal/test/script"
	"github.com/pghad/pghad/pg"
)

// TestDecideScripts runs the cases of testdata/decide.txt.
func TestDecideScripts(t *testing.T) {
	t.Parallel()
	script.Cases(t, "testdata/decide.txt", func(t *testing.T, body string) string {
		v := follow.View{
			Replica: replica(), Data: role.DataPresent, Term: 8, Leader: "b", Timeline: 4, Promoted: true, UpstreamNode: "b", Upstream: server("b"),
		}
		for line := range strings.Lines(body) {
			switch key, value, _ := strings.Cut(strings.TrimSpace(line), ": "); key {
			case "data": // data without saved state, or unchanged by a failed copy
				v.Stateless, v.Untouched = value == "unknown", value == "untouched"
			case "two directories":
				v.Aside.Kept = true
			case "pledge":
				_, err := fmt.Sscan(value, &v.PromisedTerm)
				require.NoError(t, err)
				v.Barred = v.PromisedTerm > v.Term
			case "leader": // the same timeline, or not promoted yet
				v.Promoted = value != "to be promoted"
				v.SameTimeline = value == "same timeline"
			case "stream from":
				v.UpstreamNode, v.Upstream = value, server(value)
			case "wait":
				v.Upstream, v.Why = pg.Upstream{}, value
			case "ordered":
				v.CloneRequested = true
			case "commits are confirmed by others":
				v.CanWait = true
			default:
				applyLine(t, &v.Replica, key, value)
			}
		}
		return new(follow.State).Step(v).String()
	})
}

// TestServeReads verifies that a node without a leader or an election keeps its server available for
// reads. While the store is unavailable, the node may restart its server as a standby of its former
// primary only if it has not promised a newer term. Otherwise it would receive WAL after its vote.
func TestServeReads(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change func(*follow.Unattached)
		want   follow.Action
	}{
		"server running":                   {func(v *follow.Unattached) { v.Server.Process = pg.ProcessRunning }, follow.Wait},
		"server stopped":                   {func(*follow.Unattached) {}, follow.StartAlone},
		"store unavailable":                {func(v *follow.Unattached) { v.NoStore = true }, follow.StartAgain},
		"newer term promised":              {func(v *follow.Unattached) { v.NoStore, v.PromisedTerm = true, 8 }, follow.StartAlone},
		"inconsistent clone":               {func(v *follow.Unattached) { v.Inconsistent = true }, follow.Wait},
		"old data kept alongside a clone":  {func(v *follow.Unattached) { v.OldData = true }, follow.Wait},
		"state lost":                       {func(v *follow.Unattached) { v.Stateless = true }, follow.NewIncarnation},
		"state lost and store unavailable": {func(v *follow.Unattached) { v.Stateless, v.NoStore, v.PromisedTerm = true, true, 0 }, follow.StartAlone},
	} {
		v := follow.Unattached{Replica: replica()}
		v.Server.Process = pg.ProcessStopped
		c.change(&v)
		require.Equal(t, c.want, follow.ServeReads(v).Action, name)
	}
}

// TestElectScripts runs the cases of testdata/elect.txt.
func TestElectScripts(t *testing.T) {
	t.Parallel()
	script.Cases(t, "testdata/elect.txt", func(t *testing.T, body string) string {
		v := follow.Leaderless{Replica: replica(), Data: true}
		for line := range strings.Lines(body) {
			switch key, value, _ := strings.Cut(strings.TrimSpace(line), ": "); key {
			case "promised":
				var err error
				v.Promised, err = time.ParseDuration(value)
				require.NoError(t, err)
			case "the leader is missed":
				v.LeaderSuspected = true
			case "it led, and could not be reached":
				v.WasIsolated = true
			case "no data":
				v.Data = false
			case "two directories":
				v.Aside.Kept = true
			case "winner":
				v.Winner, v.Own = value, value == "c"
			case "commits are confirmed by others":
				v.CanWait = true
			default:
				applyLine(t, &v.Replica, key, value)
			}
		}
		return follow.Elect(v).String()
	})
}

// TestRoutineScripts runs the cases of testdata/routine.txt.
func TestRoutineScripts(t *testing.T) {
	t.Parallel()
	script.Cases(t, "testdata/routine.txt", func(t *testing.T, body string) string {
		v := follow.Following{Replica: replica(), Saved: 3}
		v.Election, v.Server.GateOpen = 7, true
		for line := range strings.Lines(body) {
			var err error
			switch key, value, _ := strings.Cut(strings.TrimSpace(line), ": "); key {
			case "saved timeline":
				_, err = fmt.Sscan(value, &v.Saved)
			case "newest election":
				_, err = fmt.Sscan(value, &v.Election)
			case "taking over with k":
				v.TakingOver = true
				_, err = fmt.Sscan(value, &v.K)
			case "the quorum has changed":
				v.Sync = pg.SyncSetting{Method: pg.SyncAny, K: 1, Names: []string{"b.1"}}
			case "client access is closed":
				v.Server.GateOpen = false
			case "cascading":
				v.Cascades = true
			case "streams from":
				v.Server.Receiver.Host = value
			case "not streaming":
				v.Server.Receiver = nil
			default:
				applyLine(t, &v.Replica, key, value)
			}
			require.NoError(t, err)
		}
		r, work := follow.Maintain(v), []string{}
		add := func(due bool, text string) {
			if due {
				work = append(work, text)
			}
		}
		add(r.Connected, "connected")
		add(r.Eligible, "eligible")
		add(r.Save != pg.Position{}, "save "+r.Save.String())
		add(r.PresetSync, "preset the setting")
		add(r.OpenAccess, "open client access")
		add(r.CloseAccess, "close client access")
		add(len(work) == 0, "nothing")
		return strings.Join(work, ", ")
	})
}

// TestPromiseScripts runs the cases of testdata/promise.txt.
func TestPromiseScripts(t *testing.T) {
	t.Parallel()
	script.Cases(t, "testdata/promise.txt", func(t *testing.T, body string) string {
		v := follow.Promising{Server: replica().Server, Name: "c.1", Following: 7, PromisedTerm: 7, Election: 7, Taken: true}
		for line := range strings.Lines(body) {
			switch key, value, _ := strings.Cut(strings.TrimSpace(line), ": "); key {
			case "":
			case "no store":
				v.NoStore, v.Election, v.Taken = true, 0, false
			case "stale store":
				v.Stale = true
			case "the agent was restarted":
				v.Following = 0
			case "copy":
				v.Inconsistent = true
			case "replaceable":
				v.Replaceable = true
			case "promised term":
				_, err := fmt.Sscan(value, &v.PromisedTerm)
				require.NoError(t, err)
			case "election": // ID PHASE
				_, err := fmt.Sscan(value, &v.Election, &v.Phase)
				require.NoError(t, err)
				v.Open, v.Taken = v.Phase == "open", v.Phase == "taken"
			default:
				t.Fatalf("unknown line %q", key)
			}
		}
		return cmp.Or(follow.RefusePromise(v), "promise")
	})
}

func TestClientsWait(t *testing.T) {
	t.Parallel()
	r := replica()
	require.True(t, r.ClientsWait(role.Elect, false), "a standby can vote")
	require.True(t, r.ClientsWait(role.Lead, false), "the leader is not promoted yet")
	require.False(t, r.ClientsWait(role.Lead, true), "a promotion needs the store")
	require.False(t, r.ClientsWait(role.Follow, false))
	applyLine(t, &r, "handed over by", "a at 0/148")
	require.True(t, r.ClientsWait(role.Follow, false), "the target of a switchover needs a standby")
	applyLine(t, &r, "server", "stopped standby")
	require.False(t, r.ClientsWait(role.Elect, false), "the server must be started first")
}

func TestIsolation(t *testing.T) {
	t.Parallel()
	stopped := pg.Status{Process: pg.ProcessStopped}
	for name, c := range map[string]struct {
		replica follow.Replica
		want    follow.Isolation
	}{
		"no data":                  {follow.Replica{Server: stopped}, follow.NoData},
		"data of a lost bootstrap": {follow.Replica{Server: stopped, Present: true, Creating: true}, follow.NoData},
		"stopped server":           {follow.Replica{Server: stopped, Present: true}, follow.StartIsolated},
		"running standby":          {follow.Replica{Server: replica().Server, Present: true}, follow.Disconnect},
		"copy that does not run":   {follow.Replica{Server: stopped, Present: true, Inconsistent: true}, follow.StopServer},
		"copy that responds":       {follow.Replica{Server: replica().Server, Present: true, Inconsistent: true}, follow.Disconnect},
	} {
		require.Equal(t, c.want, c.replica.Isolation(), name)
	}
}

func server(node string) pg.Upstream { return pg.Upstream{Host: node, Port: 5432, Name: "c.1"} }

// replica is the server of c, which has streamed from a in term 7, on timeline 3.
func replica() follow.Replica {
	return follow.Replica{
		Server: pg.Status{
			Process: pg.ProcessRunning, Health: pg.HealthAlive, Role: pg.RoleStandby, Timeline: 3, Replayed: 0x148, Upstream: "host=a application_name=c.1",
			Receiver: &pg.Receiver{State: "streaming", Host: "a", Port: 5432, Timeline: 3},
		},
		Current: follow.Target{Term: 7, Node: "a", Upstream: server("a")}, PromisedTerm: 7,
	}
}

// applyLine applies one line of a case to the replica.
func applyLine(t *testing.T, r *follow.Replica, key, value string) {
	t.Helper()
	switch key {
	case "":
	case "the agent was restarted":
		r.Current = follow.Target{}
	case "pointed at": // NODE, in term 8
		r.Current, r.PromisedTerm = follow.Target{Term: 8, Node: value, Upstream: server(value)}, 8
		r.Server.Upstream = "host=" + value + " application_name=c.1"
		r.Server.Receiver = &pg.Receiver{State: "streaming", Host: value, Port: 5432, Timeline: 4}
	case "under the name":
		r.Current.Upstream.Name = value
		r.Server.Upstream = "application_name=" + value
	case "copy": // not consistent yet
		r.Inconsistent = true
	case "server": // cleanly shut down, as a primary or a standby
		r.Server = pg.Status{Process: pg.ProcessStopped, Health: pg.HealthDead}
		r.Disk = pg.OnDisk{Clean: true, Standby: value == "stopped standby", Timeline: 3}
		r.Current = follow.Target{}
	case "handed over by": // NODE at LSN
		words := strings.Fields(value)
		at, err := pg.ParseLSN(words[2])
		require.NoError(t, err)
		r.End = &follow.End{From: words[0], Own: words[0] == "c", Position: pg.Position{Timeline: 3, LSN: at}}
	default:
		t.Fatalf("unknown line %q", key)
	}
}

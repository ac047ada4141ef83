package publish_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha/internal/publish"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/script"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// story simulates node a, which either streams from b or is the primary of b and c. It writes its
// records to an in-memory store. See testdata/stories.
type story struct {
	t       *testing.T
	cluster *memory.Cluster
	store   dcs.Store
	keys    record.Keys

	state  publish.State
	view   publish.View
	status stored.Status // the leader's status
	writes int
}

// TestStories runs testdata/stories/*.txt. The command "node" makes one observation. Each indented
// line after it is an expected transaction, with its records and the reason.
func TestStories(t *testing.T) {
	t.Parallel()
	script.Stories(t, "testdata/stories/*.txt", func(t *testing.T) func([]string) string {
		t.Helper()
		keys, err := record.NewKeys("service", "test")
		require.NoError(t, err)
		cluster := memory.New(memory.Config{})
		t.Cleanup(cluster.Close)
		began := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
		s := &story{t: t, cluster: cluster, store: cluster.Client("a"), keys: keys}
		s.view = publish.View{
			Now: began, Wall: began, Timing: timing.Timing{}.Defaults(), Name: "a", Data: role.DataPresent,
			Own: stored.Member{Format: stored.Format, Incarnation: "1", Pledge: 1, Pause: new(bool)},
		}
		s.newSession()
		s.write(keys.Quorum(), stored.Encode(stored.Quorum{
			Format: stored.Format, Version: 1, Nonce: "x",
			Mode: quorum.ModeQuorum, K: 1, Primary: quorum.Member{Node: "b", Incarnation: "1"}, Members: []quorum.Member{{Node: "a", Incarnation: "1"}, {Node: "c", Incarnation: "1"}},
		}))
		s.follows()
		return func(content []string) string {
			output, err := s.execute(content)
			require.NoError(t, err, content)
			return output
		}
	})
}

// follows makes node a stream from node b.
func (s *story) follows() {
	s.view.Leads, s.view.Own.Follows = false, "b"
	s.view.Server = pg.Status{
		Process: pg.ProcessRunning, Health: pg.HealthAlive, Role: pg.RoleStandby, Timeline: 1, Replayed: 100 << 20, Received: 100 << 20,
		Receiver: &pg.Receiver{State: "streaming", Timeline: 1},
	}
}

// leads makes node a the leader, with nodes b and c streaming and caught up.
func (s *story) leads() {
	s.view.Leads, s.view.Own.Follows = true, ""
	s.status = stored.Status{Term: 2, Gate: "open", Spared: map[string]string{}}
	at := pg.LSN(100 << 20)
	s.view.Server = pg.Status{Process: pg.ProcessRunning, Health: pg.HealthAlive, Role: pg.RolePrimary, Timeline: 1, Flushed: at, GateOpen: true}
	for _, node := range []string{"b", "c"} {
		s.view.Server.Senders = append(s.view.Server.Senders, pg.Walsender{Name: node + ".1", State: "streaming", Flush: at, Replay: at})
	}
	s.slots(at)
}

// slots creates the slots for b and c.
func (s *story) slots(from pg.LSN) {
	s.view.Server.Slots, s.view.Server.SlotsFrom = nil, map[string]pg.LSN{}
	for _, node := range []string{"b", "c"} {
		s.view.Server.Slots = append(s.view.Server.Slots, record.SlotName(node))
		s.view.Server.SlotsFrom[record.SlotName(node)] = from
	}
}

// execute runs one command and returns its output.
func (s *story) execute(content []string) (string, error) {
	v, rest := &s.view, strings.Join(content[1:], " ")
	switch content[0] {
	case "node":
		return s.observe(), nil
	case "after":
		passed, err := time.ParseDuration(rest)
		s.advanceClock(passed)
		return "", err
	case "minute": // observe every second for a minute, writing BYTES of WAL each time
		return s.minute(content[1])
	case "follows":
		s.follows()
	case "leads":
		s.leads()
	case "stopped":
		v.Server = pg.Status{Process: pg.ProcessStopped, Health: pg.HealthDead}
	case "wal":
		return "", s.wal(rest)
	case "commits": // a client commits 100 bytes of WAL
		v.Server.Writes++
		s.status.Committed.Position = pg.Position{Timeline: 1, LSN: v.Server.Flushed + 100}
		return "", s.wal("100")
	case "asks":
		v.Own.Rejoin = rest
	case "waits":
		v.Own.Why = rest
	case "promises":
		_, err := fmt.Sscan(rest, &v.Own.Pledge)
		return "", err
	case "copies":
		v.Busy, v.Own.Why = rest != "no", "cloning the data from b"

	case "away": // NODE disconnects from a
		v.Server.Senders = slices.DeleteFunc(v.Server.Senders, func(w pg.Walsender) bool { return w.Name == rest+".1" })
	case "has": // NODE BYTES, the node's lag
		var node string
		var less pg.LSN
		_, err := fmt.Sscan(rest, &node, &less)
		for i := range v.Server.Senders {
			if sender := &v.Server.Senders[i]; sender.Name == node+".1" {
				sender.Flush, sender.Replay = v.Server.Flushed-less, v.Server.Flushed-less
			}
		}
		return "", err
	case "slot-lost":
		v.Server.SlotsFrom[record.SlotName(rest)] = 0
	case "archived": // all WAL has been archived
		v.Server.SlotsFrom[pg.ArchiveSlot] = v.Server.Flushed
	case "answers": // NODE QUESTION
		s.status.Spared = map[string]string{content[1]: content[2]}
	case "says-of":
		return s.publishedStatus(rest), nil

	case "new-agent": // restart the agent
		s.state = publish.State{}
	case "session-ends":
		s.cluster.Expire(v.Session)
		s.newSession()
	case "deletes": // KEY
		_, err := s.store.Commit(s.t.Context(), dcs.Txn{Then: []dcs.Op{{Key: s.keys.Prefix() + rest, Delete: true}}})
		return "", err
	case "writes": // KEY VALUE
		s.write(s.keys.Prefix()+content[1], []byte(strings.Join(content[2:], " ")))
	case "shows":
		kv, err := s.store.Get(s.t.Context(), s.keys.Prefix()+rest)
		return string(kv.Value), err
	default:
		return "", errors.New("unknown command")
	}
	return "", nil
}

func (s *story) newSession() {
	session, err := s.store.NewSession(s.t.Context(), time.Hour)
	require.NoError(s.t, err)
	s.view.Session = session.ID()
}

func (s *story) write(key string, value []byte) {
	_, err := s.store.Commit(s.t.Context(), dcs.Txn{Then: []dcs.Op{{Key: key, Value: value}}})
	require.NoError(s.t, err)
}

func (s *story) advanceClock(d time.Duration) {
	s.view.Now, s.view.Wall = s.view.Now.Add(d), s.view.Wall.Add(d)
}

// wal writes the given number of bytes and replicates them to all streaming nodes.
func (s *story) wal(text string) error {
	var more pg.LSN
	_, err := fmt.Sscan(text, &more)
	server := &s.view.Server
	if server.IsPrimary() {
		server.Flushed += more
	} else {
		server.Received, server.Replayed = server.Received+more, server.Replayed+more
	}
	for i := range server.Senders {
		server.Senders[i].Flush, server.Senders[i].Replay = server.Senders[i].Flush+more, server.Senders[i].Replay+more
	}
	return err
}

func (s *story) minute(wal string) (string, error) {
	before := s.writes
	for range 60 {
		s.advanceClock(time.Second)
		if err := s.wal(wal); err != nil {
			return "", err
		}
		s.observe()
	}
	return fmt.Sprintf("%d transactions", s.writes-before), nil
}

// observe makes one observation and commits the resulting plans.
func (s *story) observe() string {
	kvs, err := s.store.List(s.t.Context(), s.keys.Prefix())
	require.NoError(s.t, err)
	s.view.Records = stored.Parse(s.keys, kvs)
	require.Empty(s.t, s.view.Records.Errs)
	output := s.commit(s.state.Step(s.view))
	if s.view.Leads {
		output += s.commit(s.state.Lead(s.view, s.status, 1)) + s.commit(publish.Pause(s.view.Records)) + s.commit(publish.Switchover(s.view.Records))
	}
	return output
}

func (s *story) commit(plan publish.Plan) string {
	if plan.Why == "" {
		return ""
	}
	s.writes++
	var records []string
	for _, op := range plan.Txn.Then {
		name := strings.TrimPrefix(op.Key, s.keys.Prefix())
		if op.Delete {
			name = "no " + name
		}
		records = append(records, name)
	}
	output := strings.Join(records, ", ") + ": " + plan.Why + "\n"
	if _, err := s.store.Commit(s.t.Context(), plan.Txn); err != nil {
		return output + err.Error() + "\n"
	}
	s.state.Written(plan)
	if len(plan.LostSlots) > 0 {
		output += "warning: lost WAL: the slot of " + strings.Join(plan.LostSlots, ", ") + "\n"
	}
	if plan.Ignored != "" {
		output += "warning: ignored: " + plan.Ignored + "\n"
	}
	return output
}

// publishedStatus returns the leader's published status of a node.
func (s *story) publishedStatus(node string) string {
	kv, err := s.store.Get(s.t.Context(), s.keys.Status())
	require.NoError(s.t, err)
	status, err := stored.Decode[stored.Status](kv.Key, kv.Value)
	require.NoError(s.t, err)
	if _, there := status.Nodes[node]; !there {
		return "nothing"
	}
	return string(stored.Encode(status.Nodes[node]))
}

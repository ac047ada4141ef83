package stored_test

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

func TestNews(t *testing.T) {
	t.Parallel()
	keys, err := record.NewKeys("service", "test")
	require.NoError(t, err)
	reader := stored.NewReader(keys)
	now := time.Now()
	member := stored.Member{Format: 1, Role: "replica", State: "streaming", XlogLSN: 1, Received: 1, Replayed: 1, Sampled: now}
	status := stored.Status{Format: 1, Term: 7, Flushed: 1, Nodes: map[string]stored.NodeStatus{"b": {Health: "alive", Lag: 1}}}
	replics := stored.ReplicsInfo{Format: 1, Sampled: now, Senders: []pg.Walsender{{Name: "b.1", Flush: 1, Replay: 1}}}
	write := func(revision dcs.Revision, change func(*stored.Member, *stored.Status, *stored.ReplicsInfo)) stored.News {
		m, s, r := member, status, replics
		s.Nodes = map[string]stored.NodeStatus{"b": status.Nodes["b"]}
		r.Senders = []pg.Walsender{replics.Senders[0]}
		if change != nil {
			change(&m, &s, &r)
		}
		return reader.News([]dcs.KV{
			{Key: keys.Leader(), Value: []byte("a"), Created: 1, Revision: 1},
			{Key: keys.Member("b"), Value: stored.Encode(m), Created: 2, Revision: revision, Session: "x"},
			{Key: keys.Status(), Value: stored.Encode(s), Created: 3, Revision: revision},
			{Key: keys.ReplicsInfo(), Value: stored.Encode(r), Created: 4, Revision: revision},
		})
	}
	before := write(5, nil)
	require.Len(t, before, 4)
	require.Equal(t, before, write(6, func(m *stored.Member, s *stored.Status, r *stored.ReplicsInfo) {
		m.XlogLSN, m.Received, m.Replayed, m.Sampled = 2, 2, 2, now.Add(1)
		s.Flushed, s.Nodes["b"] = 2, stored.NodeStatus{Health: "alive", Lag: 2}
		r.Sampled, r.Senders[0].Flush, r.Senders[0].Replay = now.Add(1), 2, 2
	}), "position changes must be ignored")
	for name, change := range map[string]func(*stored.Member, *stored.Status, *stored.ReplicsInfo){
		"rejoin request": func(m *stored.Member, _ *stored.Status, _ *stored.ReplicsInfo) { m.Rejoin = "x" },
		"promised term":  func(m *stored.Member, _ *stored.Status, _ *stored.ReplicsInfo) { m.Pledge = 8 },
		"rejoin response": func(_ *stored.Member, s *stored.Status, _ *stored.ReplicsInfo) {
			s.Spared = map[string]string{"b": "x"}
		},
		"walsender state": func(_ *stored.Member, _ *stored.Status, r *stored.ReplicsInfo) { r.Senders[0].State = "catchup" },
	} {
		require.NotEqual(t, before, write(6, change), name)
	}
	require.Equal(t, uint64(1), status.Nodes["b"].Lag, "the original record must not be modified")
	leader := func(revision dcs.Revision) stored.News {
		return reader.News([]dcs.KV{{Key: keys.Leader(), Value: []byte("a"), Created: 1, Revision: revision}})
	}
	require.True(t, leader(1).Equal(leader(1)))
	require.False(t, leader(1).Equal(leader(2)), "any write to another key must count")
	broken := func(revision dcs.Revision) stored.News {
		return reader.News([]dcs.KV{{Key: keys.Status(), Value: []byte("{"), Revision: revision}})
	}
	require.NotEqual(t, broken(1), broken(2), "any write of an unreadable record must count")
}

// TestMemberVersion verifies that Patroni's tools see a Patroni version in a member record, and
// that pghad reads its own version from both current and older records.
func TestMemberVersion(t *testing.T) {
	t.Parallel()
	member := stored.Member{Format: 1, Role: "replica", Version: "1.2"}
	var seen map[string]any
	require.NoError(t, json.Unmarshal(stored.Encode(member), &seen))
	require.Equal(t, stored.PatroniVersion, seen["version"])
	for _, text := range []string{string(stored.Encode(member)), `{"conn_url":"","role":"replica","state":"","format":1,"version":"1.2","pledge":0,"sampled":"0001-01-01T00:00:00Z"}`} {
		var read stored.Member
		require.NoError(t, json.Unmarshal([]byte(text), &read))
		require.Equal(t, member, read)
	}
}

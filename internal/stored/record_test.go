package stored_test

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

func member(node string) quorum.Member { return quorum.Member{Node: node, Incarnation: "1"} }

func requireRoundTrip[T any](t *testing.T, value T) {
	t.Helper()
	data := stored.Encode(value)
	back, err := stored.Decode[T]("key", data)
	require.NoError(t, err, string(data))
	require.Equal(t, value, back, string(data))
	require.Equal(t, string(data), string(stored.Encode(back)))
}

func TestRoundTrips(t *testing.T) {
	t.Parallel()
	requireRoundTrip(t, stored.Quorum{
		Format: stored.Format, Version: 12, Nonce: "ab",
		Mode: quorum.ModeQuorum, Primary: member("a"), Members: []quorum.Member{member("b"), member("c-1")}, K: 1,
	})
	requireRoundTrip(t, stored.FailoverState{
		Format: stored.Format, ID: 8, Nonce: "cd", Phase: stored.PhaseWon, Manager: "b", Electorate: []quorum.Member{member("b")},
		QuorumRevision: 1 << 40, Deadline: record.Duration(10 * time.Second), Winner: member("b"), Reason: "leader is gone",
	})
	requireRoundTrip(t, stored.FailoverState{Format: stored.Format, Phase: stored.PhaseFencing})
	requireRoundTrip(t, stored.Vote{
		Format: stored.Format, ID: 8, Member: member("b"), Position: pg.Position{Timeline: 3, LSN: 0x5000148}, HasPosition: true, MayWin: true, Priority: -1,
	})
	requireRoundTrip(t, stored.Switchover{
		Format: stored.Format, Destination: "b", ID: "5e", Due: time.Date(2026, 5, 6, 7, 8, 9, 0, time.UTC), Tolerance: record.Duration(time.Minute),
	})
	requireRoundTrip(t, stored.Promoting{Host: "b", Term: 8})
	requireRoundTrip(t, stored.Status{
		Format: stored.Format, Term: 8, Leader: "b", Flushed: 7, Nodes: map[string]stored.NodeStatus{"c": {Health: "alive", Lag: 5}},
	})
	requireRoundTrip(t, stored.Member{
		Format: stored.Format, ConnURL: "postgres://b:5432/postgres", Role: "replica", Floor: &pg.Position{Timeline: 2, LSN: 9},
		Sampled: time.Date(2024, 5, 6, 7, 8, 9, 10, time.UTC),
	})
	requireRoundTrip(t, stored.ReplicsInfo{Format: stored.Format, Senders: []pg.Walsender{{PID: 7, Name: "b.1", Flush: 3}}})
	requireRoundTrip(t, history())
}

func history() stored.History {
	return stored.History{
		{ID: 1, Primary: "a", Timeline: 1, At: "2024-05-06T07:08:09Z"},
		{ID: 7, Primary: "b", Timeline: 3, Parent: 1, SwitchAt: 0x5000148, At: "2024-05-06T07:09:09Z"},
		{ID: 8, Primary: "c", Timeline: 4, Parent: 3},
	}
}

// TestHistoryKeepsBegins verifies that Term.Begins survives a round trip. The entries in history
// are in the older format, which lacks it.
func TestHistoryKeepsBegins(t *testing.T) {
	t.Parallel()
	requireRoundTrip(t, stored.History{{ID: 9, Primary: "d", Timeline: 5, Parent: 4, Begins: 0x7000000}})
}

// TestHistoryTruncation verifies that truncated entries do not count as lost.
func TestHistoryTruncation(t *testing.T) {
	t.Parallel()
	var c stored.Cluster
	var whole stored.History
	for id := range uint64(300) {
		term := stored.Term{ID: id + 1, Primary: "a", Timeline: pg.Timeline(id + 1), Parent: pg.Timeline(id), SwitchAt: pg.LSN(id + 1)}
		whole, c.History.Value = append(whole, term), c.Began(term)
	}
	require.Len(t, c.History.Value, 250)
	whole[50].Origin = stored.Origin(whole, stored.Quorum{}) // The origin moves to the first remaining entry.
	require.Equal(t, whole[50:], c.History.Value)
	require.Zero(t, whole.Lost(c.History.Value))
	require.Zero(t, whole.Forked(c.History.Value))
	require.Equal(t, pg.Timeline(299), whole.Lost(append(c.History.Value[:248:248], whole[299])), "a missing later entry must count as lost")
	require.Empty(t, c.History.Value.Unrecorded(pg.Lineage{Timeline: 7}), "a truncated timeline must not be reported")
}

// TestUnrecordedTimelines verifies that data from a manual promotion is detected by its timeline
// number or switch point.
func TestUnrecordedTimelines(t *testing.T) {
	t.Parallel()
	h := append(history(), stored.Term{ID: 9, Primary: "d", Timeline: 5, Parent: 4, Begins: 0x7000000})
	from := func(parent pg.Timeline, at pg.LSN) pg.History { return pg.History{{Timeline: parent, At: at}} }
	for name, c := range map[string]struct {
		data pg.Lineage
		why  string
	}{
		"first timeline":                    {pg.Lineage{Timeline: 1}, ""},
		"not known":                         {pg.Lineage{}, ""},
		"recorded timeline":                 {pg.Lineage{Timeline: 3, History: from(1, 0x5000148)}, ""},
		"its history file is lost":          {pg.Lineage{Timeline: 3}, ""},
		"its history file only reserves it": {pg.Lineage{Timeline: 3, History: from(1, 1)}, ""},
		"timeline without a term":           {pg.Lineage{Timeline: 2, History: from(1, 0x5000148)}, "timeline 2 is not in the cluster's history"},
		"newer than all":                    {pg.Lineage{Timeline: 6}, "timeline 6 is not in the cluster's history"},
		"same number, earlier switch point": {pg.Lineage{Timeline: 3, History: from(1, 0x5000100)}, "its timeline 3 starts at 0/5000100, but the cluster's starts at 0/5000148"},
		"recorded switch point unknown":     {pg.Lineage{Timeline: 4, History: from(3, 0x6000000)}, ""},
		"reserved, expected switch point":   {pg.Lineage{Timeline: 5, History: from(4, 0x7000000)}, ""},
		"reserved, different switch point":  {pg.Lineage{Timeline: 5, History: from(4, 0x6000000)}, "its timeline 5 starts at 0/6000000, but the cluster's starts at 0/7000000"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			require.Equal(t, c.why, h.Unrecorded(c.data))
			require.Empty(t, stored.History(nil).Unrecorded(c.data), "nothing is recorded")
		})
	}
	taken := stored.History{{ID: 1, Primary: "a", Timeline: 7}} // an adopted cluster with older timelines
	require.Empty(t, taken.Unrecorded(pg.Lineage{Timeline: 3}))
	require.True(t, h.Led("c", 4))
	require.False(t, h.Led("c", 3))
}

// TestHistoryExtendsPatroniFormat verifies the JSON format. Patroni's tools read the first five
// elements.
func TestHistoryExtendsPatroniFormat(t *testing.T) {
	t.Parallel()
	require.JSONEq(t, `[
		[0, 0, "same timeline", "2024-05-06T07:08:09Z", "a", {"term": 1, "timeline": 1}],
		[1, 83886408, "failover", "2024-05-06T07:09:09Z", "b", {"term": 7, "timeline": 3}],
		[3, 0, "reserved", "", "c", {"term": 8, "timeline": 4}]
	]`, string(stored.Encode(history())))
	require.Equal(t, pg.Timeline(4), history().Newest())
	require.Zero(t, stored.History(nil).Newest())
	found, ok := history().Find(7)
	require.True(t, ok)
	require.Equal(t, "b", found.Primary)
	_, ok = history().Find(6)
	require.False(t, ok)
}

func TestHistoryRejectsInvalidEntries(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		`[[1, 2, "no recovery target specified", "2024-05-06T07:08:09Z", "a"]]`, // Patroni's own format, without a term
		`[[1, 2, "r", "t", "a", 7]]`, `[{"term": 1}]`, `[["x", 2, "r", "t", "a", {}]]`, `[[-1, 2, "r", "t", "a", {}]]`, `{}`,
	} {
		_, err := stored.Decode[stored.History]("/service/x/history", []byte(text))
		require.ErrorContains(t, err, "/service/x/history", text)
	}
}

func TestNewerFormatIsAnError(t *testing.T) {
	t.Parallel()
	newer := []byte(`{"format": 2, "version": 3, "mode": "telepathy", "k": {}}`)
	_, err := stored.Decode[stored.Quorum]("quorum", newer)
	require.ErrorIs(t, err, stored.ErrNewer)
	require.ErrorContains(t, err, "record quorum")
	_, err = stored.Decode[stored.Quorum]("quorum", append([]byte("\n "), newer...))
	require.ErrorIs(t, err, stored.ErrNewer, "leading whitespace must not hide the format")
	_, err = stored.Decode[stored.Vote]("vote", newer)
	require.ErrorIs(t, err, stored.ErrNewer)
}

func TestDecode(t *testing.T) {
	t.Parallel()
	empty, err := stored.Decode[stored.Quorum]("quorum", nil)
	require.NoError(t, err)
	require.Zero(t, empty)
	for _, text := range []string{`{`, `[]`, `7`, `{"format": "1"}`, `{"members": ["b"]}`, `{"primary": "a."}`, "\x00"} {
		_, err := stored.Decode[stored.Quorum]("quorum", []byte(text))
		require.ErrorContains(t, err, "record quorum", text)
		require.NotErrorIs(t, err, stored.ErrNewer)
	}
	more, err := stored.Decode[stored.Quorum]("quorum", []byte(`{"format": 1, "version": 3, "colour": "red"}`))
	require.NoError(t, err, "unknown fields in the same format must be ignored")
	require.Equal(t, uint64(3), more.Version)
	_, err = stored.Decode[stored.FailoverState]("failover_state", []byte(`{"deadline": "10"}`))
	require.Error(t, err, "a duration requires a unit")
}

// TestPublishedByOutlivesSession verifies that the position that a primary published as the leader
// is still known after its member record has expired.
func TestPublishedByOutlivesSession(t *testing.T) {
	t.Parallel()
	a := quorum.Member{Node: "a", Incarnation: "1"}
	cluster := stored.Cluster{}
	require.Zero(t, cluster.PublishedBy(a))

	cluster.Status.Value = stored.Status{Term: 7, Leader: "a", Flushed: 0x5000}
	require.Zero(t, cluster.PublishedBy(a), "the term is not in the history")

	cluster.History.Value = stored.History{{ID: 7, Primary: "a", Timeline: 3}}
	require.Equal(t, pg.Position{Timeline: 3, LSN: 0x5000}, cluster.PublishedBy(a))
	require.Zero(t, cluster.PublishedBy(quorum.Member{Node: "b", Incarnation: "1"}))

	cluster.Members = []stored.Host{{Name: "a", Rec: record.Rec[stored.Member]{Value: stored.Member{Incarnation: "1", Timeline: 3, XlogLSN: 0x6000}}}}
	require.Equal(t, pg.Position{Timeline: 3, LSN: 0x6000}, cluster.PublishedBy(a))
	cluster.Members[0].Value.Incarnation = "2"
	require.Equal(t, pg.Position{Timeline: 3, LSN: 0x5000}, cluster.PublishedBy(a))

	b := quorum.Member{Node: "b", Incarnation: "1"}
	cluster.History.Value = append(cluster.History.Value, stored.Term{ID: 8, Primary: "b", Timeline: 4, Cause: stored.CauseFailover})
	require.Zero(t, cluster.PublishedBy(b), "the winner of an election may lack what a published")
	cluster.History.Value[1].Cause = stored.CauseSwitchover
	require.Equal(t, pg.Position{Timeline: 3, LSN: 0x5000}, cluster.PublishedBy(b))
}

func TestPublishedByInRebuiltRecords(t *testing.T) {
	t.Parallel()
	committed := pg.Position{Timeline: 3, LSN: 0x5000}
	cluster := stored.Cluster{}
	cluster.Status.Value = stored.Status{Committed: stored.Committed{Term: 7, Position: committed}}
	cluster.History.Value = stored.History{{ID: 7, Primary: "a", Timeline: 3}}
	require.Equal(t, committed, cluster.PublishedBy(quorum.Member{Node: "a", Incarnation: "1"}))
	require.Zero(t, cluster.PublishedBy(quorum.Member{Node: "b", Incarnation: "1"}))
}

func TestElectionIsOpenUntilTaken(t *testing.T) {
	t.Parallel()
	for phase, open := range map[stored.Phase]bool{"": false, stored.PhaseFencing: true, stored.PhaseWon: true, stored.PhaseTaken: false} {
		require.Equal(t, open, stored.FailoverState{Phase: phase}.Open(), phase)
	}
}

func TestNames(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"a", "0", "main-db_1", strings.Repeat("a", 48)} {
		require.NoError(t, record.ValidName("node", name), name)
	}
	for _, name := range []string{"", "A", "a.b", "-a", "_a", "a b", "a/b", "ä", "a\x00", strings.Repeat("a", 49), "a" + strings.Repeat("-", 40)} {
		require.ErrorContains(t, record.ValidName("node", name), "node", name)
	}
	require.NoError(t, record.ValidName("cluster", strings.Repeat("a", 63)))
	require.Error(t, record.ValidName("cluster", strings.Repeat("a", 64)))
	_, err := record.NewKeys("service", "a/b")
	require.ErrorContains(t, err, "cluster")
	_, err = record.NewKeys("", "main")
	require.ErrorContains(t, err, "namespace")
}

func TestKeys(t *testing.T) {
	t.Parallel()
	keys, err := record.NewKeys("service", "main")
	require.NoError(t, err)
	for key, want := range map[string]string{
		keys.Leader():               "leader",
		keys.EpochManager():         "epoch_manager",
		keys.SyncReplica():          "sync_replica",
		keys.Removed("b"):           "removed/b",
		keys.Alive("b"):             "alive/b",
		keys.QuorumMember("b"):      "quorum/members/b",
		keys.Initialize():           "initialize",
		keys.Timeline():             "timeline",
		keys.History():              "history",
		keys.Quorum():               "quorum",
		keys.ReplicsInfo():          "replics_info",
		keys.FailoverState():        "failover_state",
		keys.CurrentPromotingHost(): "current_promoting_host",
		keys.Status():               "status",
		keys.Member("b"):            "members/b",
		keys.Vote(8, "b"):           "election/8/b",
	} {
		require.Equal(t, "/service/main/"+want, key)
		require.True(t, strings.HasPrefix(key, keys.Prefix()))
	}
}

// TestSlotNamesAreInjective verifies that slot names are valid in PostgreSQL and that no two nodes
// share one.
func TestSlotNamesAreInjective(t *testing.T) {
	t.Parallel()
	const alphabet = "am_-0"
	names := []string{""}
	seen := map[string]string{}
	for at := 0; at < len(names); at++ {
		name := names[at]
		if record.ValidName("node", name) == nil {
			slot := record.SlotName(name)
			require.Empty(t, strings.Trim(slot, "abcdefghijklmnopqrstuvwxyz0123456789_"), slot)
			require.LessOrEqual(t, len(slot), 63)
			require.Empty(t, seen[slot], "%s and %s share %s", seen[slot], name, slot)
			seen[slot] = name
			node, ok := record.SlotNode(slot)
			require.True(t, ok)
			require.Equal(t, name, node)
		}
		if len(name) < 6 {
			for _, c := range alphabet {
				names = append(names, name+string(c))
			}
		}
	}
	require.Greater(t, len(seen), 5000)
}

func FuzzSlotName(f *testing.F) {
	f.Add("a-b", "a_mb")
	f.Add("a__b", "a_-b")
	f.Fuzz(func(t *testing.T, a, b string) {
		if record.ValidName("node", a) != nil || record.ValidName("node", b) != nil {
			t.Skip()
		}
		require.Equal(t, a == b, record.SlotName(a) == record.SlotName(b))
	})
}

// FuzzDecode verifies that decoding terminates for any input, and that any accepted value survives
// a round trip.
func FuzzDecode(f *testing.F) {
	f.Add(stored.Encode(stored.Quorum{Format: 1, Primary: member("a"), Members: []quorum.Member{member("b")}}))
	f.Add(stored.Encode(stored.FailoverState{Format: 1, Deadline: 1, Electorate: []quorum.Member{{}}}))
	f.Add(stored.Encode(history()))
	f.Add([]byte(`{"format": 9}`))
	f.Add([]byte(` {"format": 1}`))
	f.Add([]byte("{"))
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzzOne[stored.Quorum](t, data)
		fuzzOne[stored.FailoverState](t, data)
		fuzzOne[stored.Vote](t, data)
		fuzzOne[stored.History](t, data)
		fuzzOne[stored.Member](t, data)
		fuzzOne[stored.Status](t, data)
	})
}

func fuzzOne[T any](t *testing.T, data []byte) {
	t.Helper()
	value, err := stored.Decode[T]("key", data)
	if err != nil {
		require.ErrorContains(t, err, "record key")
		return
	}
	if reflect.ValueOf(&value).Elem().IsZero() {
		return
	}
	var head struct {
		Format int `json:"format"`
	}
	if json.Unmarshal(data, &head) == nil {
		require.LessOrEqual(t, head.Format, stored.Format, "a newer format was accepted")
	}
	once := stored.Encode(value)
	again, err := stored.Decode[T]("key", once)
	require.NoError(t, err, string(once))
	require.JSONEq(t, string(once), string(stored.Encode(again)))
}

func TestAddress(t *testing.T) {
	t.Parallel()
	for _, at := range []string{"10.0.0.1", "db1.example", "fd00::1"} {
		var m stored.Member
		m.SetAddress(at, 5433)
		host, port, err := m.Address()
		require.NoError(t, err)
		require.Equal(t, at, host)
		require.Equal(t, 5433, port)
	}
	for url, want := range map[string]string{
		"": "no host and port", "postgres://a/postgres": "no host and port", "postgres://:5432": "no host and port", "postgres://a:b:c\x7f": "conn_url",
	} {
		_, _, err := stored.Member{ConnURL: url}.Address()
		require.ErrorContains(t, err, want, url)
	}
}

func TestHistoryLostTimelines(t *testing.T) {
	t.Parallel()
	first := stored.Term{ID: 1, Primary: "a", Timeline: 1}
	second := stored.Term{ID: 2, Primary: "b", Timeline: 2, Parent: 1, SwitchAt: 0x100}
	returned := stored.Term{ID: 3, Primary: "b", Timeline: 2}
	third := stored.Term{ID: 4, Primary: "a", Timeline: 3, Parent: 2}
	by := func(t stored.Term, primary string) stored.Term { t.Primary = primary; return t }
	for name, c := range map[string]struct {
		before, now stored.History
		lost        pg.Timeline
	}{
		"empty earlier history":            {nil, stored.History{first, second}, 0},
		"it has grown":                     {stored.History{first, second}, stored.History{first, second, returned, third}, 0},
		"switch point added":               {stored.History{first, {ID: 2, Primary: "b", Timeline: 2, Parent: 1}}, stored.History{first, second}, 0},
		"history deleted":                  {stored.History{first, second}, nil, 0},
		"an older copy":                    {stored.History{first, second, returned, third}, stored.History{first, second}, 0},
		"timeline started by another node": {stored.History{first, by(second, "c"), by(third, "c")}, stored.History{first, second, returned, third}, 2},
		"timeline missing":                 {stored.History{first, second, third}, stored.History{first, second, {ID: 9, Primary: "b", Timeline: 2}}, 3},
		"term without a promotion":         {stored.History{first, second, returned}, stored.History{first, second, third}, 0},
	} {
		require.Equal(t, c.lost, c.before.Lost(c.now), name)
		require.Equal(t, c.lost, c.before.Forked(c.now), name)
		rebuilt := append(slices.Clone(c.now), stored.Term{ID: 1000, Primary: "b", Timeline: 2, Cause: stored.CauseRebuilt})
		require.Zero(t, c.before.Forked(rebuilt), name)
	}
}

// TestSwitched verifies that a promotion also supplies the switch points of ancestor timelines
// whose promotions were interrupted.
func TestSwitched(t *testing.T) {
	t.Parallel()
	h := stored.History{
		{ID: 1, Timeline: 1}, {ID: 2, Timeline: 2, Parent: 1}, {ID: 3, Timeline: 2}, {ID: 4, Timeline: 3, Parent: 2}, {ID: 5, Timeline: 5, Parent: 2},
	}
	done := pg.Promotion{Timeline: 5, SwitchAt: 0x200, History: pg.History{{Timeline: 1, At: 0x100}, {Timeline: 2, At: 0x200}}}
	now := h.Switched(done)
	require.Equal(t, pg.Lineage{Timeline: 5, History: done.History}, now.Lineage(5))
	require.Zero(t, now[3].SwitchAt, "timeline 3 is not an ancestor")
	require.Zero(t, h[1].SwitchAt, "the original history must not be modified")

	done.History = nil
	require.Equal(t, pg.LSN(0x200), h.Switched(done)[4].SwitchAt)
}

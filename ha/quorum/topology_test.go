package quorum_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

// site is a primary named a1 with walsenders that reload and flush immediately. The zone of a node
// is the first letter of its name, and w is a witness.
type site struct {
	t      *testing.T
	view   quorum.View
	noSync string
}

func newSite(t *testing.T, mode quorum.Mode, zones bool) *site {
	s := &site{t: t, view: quorum.View{Recorded: quorum.Config{Mode: mode, Primary: siteMember("a1")}, Zones: map[string]string{}}}
	s.view.Sync.Flush = 100
	for node := range strings.FieldsSeq("a1 a2 a3 b1 b2 w") {
		if zones {
			s.view.Zones[node] = node[:1]
		}
	}
	return s
}

func siteMember(node string) quorum.Member {
	if node == "w" {
		return quorum.Member{Node: node, Incarnation: quorum.WitnessIncarnation("1")}
	}
	return quorum.Member{Node: node, Incarnation: "1"}
}

// settle runs the tracker while the given nodes are streaming and all others are lost. It returns
// each record that was written.
func (s *site) settle(streaming string) (records []quorum.Config) {
	v := &s.view
	for range 200 {
		v.Candidates, v.Sync.Senders = nil, nil
		for i, node := range strings.Fields(streaming) {
			m := siteMember(node)
			priority := slices.Index(v.Sync.Setting.Names, m.String()) + 1
			if v.Sync.Setting.Method == pg.SyncAny {
				priority = min(priority, 1)
			}
			v.Candidates = append(v.Candidates, quorum.Candidate{Member: m, NoSync: node == s.noSync})
			v.Sync.Senders = append(v.Sync.Senders, pg.Walsender{PID: i + 1, Name: m.String(), State: "streaming", Flush: 100, Priority: priority})
		}
		v.Lost = slices.DeleteFunc(slices.Clone(v.Recorded.Members), func(m quorum.Member) bool { return quorum.Streams(v.Sync, m) })
		step := quorum.Next(*v)
		if step.Idle() {
			require.Equal(s.t, quorum.None, step.Kind, "%s", step)
			return records
		}
		switch v.Progress = v.After(step); step.Kind {
		case quorum.WriteRecord:
			v.Recorded, records = step.Record, append(records, step.Record)
		case quorum.WriteSetting:
			v.Sync.Setting = step.Setting
		case quorum.ReadBarrier:
			v.Progress = v.Progress.Read(v.Sync)
		default:
		}
	}
	require.Fail(s.t, "the quorum does not settle", "%v", records)
	return nil
}

// expect settles and compares the record with a text such as "1 of a2 w".
func (s *site) expect(streaming, want string) []quorum.Config {
	s.t.Helper()
	records := s.settle(streaming)
	got := []string{fmt.Sprintf("%d of", s.view.Recorded.K)}
	for _, m := range s.view.Recorded.Members {
		got = append(got, m.Node)
	}
	require.Equal(s.t, want, strings.Join(got, " "), "while %q are streaming", streaming)
	return records
}

func TestWitnessIsNeverTheOnlyMember(t *testing.T) {
	t.Parallel()
	s := newSite(t, quorum.ModeQuorum, false)
	s.expect("w", "0 of")
	s.expect("a2 a3 w", "2 of a2 a3 w")
	s.expect("w", "1 of a2 w")
	s.view.Removed = []string{"a2"}
	s.expect("w", "1 of a2 w")
	s.expect("a3 w", "1 of a3 w")
	s.view.Relaxed = true
	s.expect("w", "1 of a3 w")
	s.expect("", "0 of")

	s = newSite(t, quorum.ModeSync, false)
	s.expect("a2 w", "1 of a2")
	s.expect("w", "1 of a2 w")
	s.expect("a3 w", "1 of a3")
	s.noSync = "a3"
	s.expect("a3 w", "1 of a3")
}

func TestZones(t *testing.T) {
	t.Parallel()
	s := newSite(t, quorum.ModeQuorum, true)
	s.expect("b1 w", "1 of b1 w")
	records := slices.Concat(
		s.expect("a2 b1 w", "1 of b1 w"),
		s.expect("a2 a3 b1 b2 w", "2 of a2 b1 b2 w"),
		s.expect("a3 b1 b2 w", "2 of a3 b1 b2 w"),
		s.expect("a2 a3 w", "2 of a3 b1 b2 w"),
		s.expect("a2 a3", "2 of a3 b1 b2 w"),
	)
	s.view.Removed = []string{"b2"}
	for _, record := range append(records, s.expect("a2 a3 b1 w", "1 of b1 w")...) {
		require.True(t, record.SpansZones(s.view.Zones), "%s", record)
	}
	s.view.Relaxed = true
	s.expect("a2 a3", "1 of a2 a3")

	// One node of a lost zone returns, and takes only one of the two places.
	s = newSite(t, quorum.ModeQuorum, true)
	s.view.Zones["b3"] = "b"
	s.expect("a2 b1 b2 b3 w", "2 of a2 b1 b2 w")
	for _, record := range s.expect("a2 b3 w", "2 of a2 b2 b3 w") {
		require.True(t, record.SpansZones(s.view.Zones), "%s", record)
	}

	s = newSite(t, quorum.ModeQuorum, true)
	s.expect("b1 b2", "1 of b1 b2")
	for _, record := range s.expect("a2 a3 b1 b2", "2 of a2 b1 b2") {
		require.True(t, record.SpansZones(s.view.Zones), "%s", record)
	}
}

// TestLostZoneKeepsItsPlaces tries every sequence of two sets of streaming nodes. Some of them add a
// replacement before the member that it replaces can be removed.
func TestLostZoneKeepsItsPlaces(t *testing.T) {
	t.Parallel()
	subsets := []string{""}
	for node := range strings.FieldsSeq("a2 a3 b1 b2 w") {
		for _, subset := range subsets {
			subsets = append(subsets, subset+" "+node)
		}
	}
	for _, first := range subsets {
		for _, second := range subsets {
			s := newSite(t, quorum.ModeQuorum, true)
			s.expect("a2 a3 b1 b2 w", "2 of a2 b1 b2 w")
			for _, record := range slices.Concat(s.settle(first), s.settle(second)) {
				require.Subset(t, record.Members, []quorum.Member{siteMember("b1"), siteMember("b2"), siteMember("w")}, "%q, then %q", first, second)
				require.Equal(t, 2, record.K, "%q, then %q", first, second)
			}
		}
	}
}

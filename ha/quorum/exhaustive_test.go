package quorum

import (
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
)

func testMembers(names ...string) []Member {
	all := make([]Member, len(names))
	for i, name := range names {
		m, err := ParseMember(name)
		if err != nil {
			panic(err)
		}
		all[i] = m
	}
	return all
}

func config(k int, primary Member, members ...Member) Config {
	return Config{Mode: ModeQuorum, Primary: primary, Members: members, K: k}
}

func requireNone(t *testing.T, path []string) {
	t.Helper()
	require.Empty(t, path, "\n"+strings.Join(path, "\n"))
}

// ends checks that a state converges without further faults, and returns "" if it does. The result
// must have the requested mode, the running standbys as members, and k equal to half of them,
// rounded up. In sync mode there is one member, and in async mode k is zero.
func (u *universe) ends(s state) string {
	s = u.calm(s)
	wrong, known := u.ended[s]
	if !known {
		wrong = u.end(s)
		u.ended[s] = wrong
	}
	return wrong
}

func (u *universe) end(s state) string {
	end, step := u.settled(s)
	c := u.records.values[end.rec]
	nobody := len(u.view(end).Candidates) == 0 && u.strict && !s.lax && c.K > 0
	if nobody && c.K == 1 && len(c.Members) > 0 {
		return "" // no standby can replace the last members, so commits wait
	}
	if step.Kind != None {
		return fmt.Sprintf("without faults it stays at: %s", step)
	}
	var up []Member
	for i, m := range u.members {
		if i != int(s.primary) && s.gone&bit(i) == 0 {
			up = append(up, m)
		}
	}
	slices.SortFunc(up, Member.Compare)
	want := Config{Mode: c.Mode, Primary: c.Primary, Members: up, K: (len(up) + 1) / 2}
	if len(u.modes) > 0 {
		want.Mode = u.modes[s.want]
	}
	switch {
	case want.Mode == ModeAsync:
		want.K = 0
	case want.Mode == ModeSync && len(up) > 0:
		if want.K = 1; len(c.Members) == 1 && slices.Contains(up, c.Members[0]) {
			want.Members = c.Members
		}
	}
	if !c.Equal(want) || u.settings.values[end.conf].String() != c.Setting().String() {
		return fmt.Sprintf("without faults it ends at %s with the setting '%s', not at %s: %s", c, u.settings.values[end.conf], want, step)
	}
	return ""
}

// exhaustive makes the tests explore all faults in combination and to a greater depth. This takes
// two minutes and several gigabytes of memory. By default, the tests explore a few faults at a time
// and take seconds, and they cover the larger clusters only with PGHAD_EXHAUSTIVE=1.
var exhaustive = flag.Bool("exhaustive", false, "explore small clusters with all faults combined")

// TestEveryStateOfSmallClusters explores all events for one and two standbys: commits, flushes,
// lagging walsenders and checkpointer, tracker crashes (also during a write), members that come and
// go, and failovers. It also checks that every state converges.
func TestEveryStateOfSmallClusters(t *testing.T) {
	t.Parallel()
	prove.SkipIfShort(t)
	for _, strict := range []bool{false, true} {
		for n := 1; n <= prove.Size(1, 2); n++ {
			t.Run(fmt.Sprintf("standbys %d strict %t", n, strict), func(t *testing.T) {
				t.Parallel()
				u := newUniverse(testMembers("a.1", "b.1", "c.1")[:n+1]...)
				u.strict, u.acks = strict, true
				count, path := u.walk(u.stableStates(state{crashes: 1, toggles: 2, failovers: 1, writes: unlimited}), u.ends)
				requireNone(t, path)
				t.Logf("%d states", count)
			})
		}
	}
}

// TestEveryChangeOfMode explores every change between the three modes, with and without strict. It
// includes commits, flushes, lagging walsenders, tracker crashes at any point, members that come
// and go, and lossy failovers in async mode.
func TestEveryChangeOfMode(t *testing.T) {
	t.Parallel()
	prove.SkipIfShort(t)
	modes := []Mode{ModeQuorum, ModeSync, ModeAsync}
	for _, mode := range modes {
		for n := 1; n <= prove.Size(1, 2); n++ {
			t.Run(fmt.Sprintf("from %s, standbys %d", mode, n), func(t *testing.T) {
				t.Parallel()
				budgets := []state{{changes: 1, crashes: 1, writes: unlimited}, {changes: 1, toggles: 1, writes: unlimited}, {changes: 1, failovers: 1, writes: unlimited}}
				if n == 1 {
					budgets = []state{{changes: 2, crashes: 1, writes: unlimited}, {changes: 2, toggles: 1, writes: unlimited}, {changes: 1, crashes: 1, failovers: 1, writes: unlimited}}
				}
				if *exhaustive {
					budgets = []state{{changes: 2, crashes: 1, toggles: 1, failovers: 1, writes: unlimited}}
				}
				for _, budget := range budgets {
					u := newUniverse(testMembers("a.1", "b.1", "c.1")[:n+1]...)
					u.strict, u.acks, u.modes = true, true, modes
					budget.want = uint8(slices.Index(modes, mode))
					count, path := u.walk(u.stableStates(budget), u.ends)
					requireNone(t, path)
					t.Logf("%d states", count)
				}
			})
		}
	}
}

// TestEveryChangeOfModeOfFiveStandbys is like TestEveryRecordOfFiveStandbys, but explores every
// change of the mode or of strict.
func TestEveryChangeOfModeOfFiveStandbys(t *testing.T) {
	t.Parallel()
	prove.SkipIfShort(t)
	modes := []Mode{ModeQuorum, ModeSync, ModeAsync}
	for want, mode := range modes {
		t.Run(string(mode), func(t *testing.T) {
			t.Parallel()
			total := 0
			for recorded := range prove.Size(2, 6) {
				for k := range recorded + 1 {
					if mode == ModeAsync && k > 0 {
						continue
					}
					u := newUniverse(testMembers("a.1", "b.1", "c.1", "d.1", "e.1", "f.1")...)
					u.strict, u.modes = true, modes
					c := config(k, u.members[0], u.members[1:recorded+1]...)
					c.Mode = mode
					s := u.start(c)
					s.gone = bit(1) // b.1 has lost its lock but keeps streaming
					s.crashes, s.changes, s.writes, s.want = 1, 1, 3, uint8(want)
					if mode == ModeAsync {
						s.writes = 6 // affordable because the search has few branches
					}
					if *exhaustive {
						s.writes = 7
					}
					count, path := u.walk([]state{s}, nil)
					requireNone(t, path)
					total += count
				}
			}
			t.Logf("%d states", total)
		})
	}
}

// TestEveryRecordOfFiveStandbys checks the invariant for every setting in use, with five standbys,
// every record, any number of them down, mixed walsender states, and a crash between any two
// writes. It ignores WAL positions and stops after one change of the record.
func TestEveryRecordOfFiveStandbys(t *testing.T) {
	t.Parallel()
	prove.SkipIfShort(t)
	for _, strict := range []bool{false, true} {
		t.Run(fmt.Sprintf("strict %t", strict), func(t *testing.T) {
			t.Parallel()
			total := 0
			for recorded := range prove.Size(2, 6) {
				for k := range recorded + 1 {
					for away := range 1 << 2 {
						u := newUniverse(testMembers("a.1", "b.1", "c.1", "d.1", "e.1", "f.1")...)
						u.strict = strict
						s := u.start(config(k, u.members[0], u.members[1:recorded+1]...))
						// The first one or two members and the last candidate are down.
						s.gone = uint8(away&1)<<1 | uint8(away>>1)<<2 | uint8(away&1)<<5
						s.up &^= uint8(away>>1) << 2 // b.1 keeps streaming without its lock
						s.crashes, s.writes = 1, 5
						if *exhaustive {
							s.writes = unlimited
						}
						count, path := u.walk([]state{s}, nil)
						requireNone(t, path)
						total += count
					}
				}
			}
			t.Logf("%d states", total)
		})
	}
}

// TestForeignSettingsAreRepaired starts from any setting that an operator or an earlier leader may
// have left, with any mix of walsenders and a crash at any time. No record may claim more than is
// true, and the state must converge.
func TestForeignSettingsAreRepaired(t *testing.T) {
	t.Parallel()
	for _, foreign := range []string{"", "ANY 1 (*)", `ANY 1 ("b.1")`, `ANY 1 ("x.1", "b.1")`, `FIRST 1 ("b.1", "c.1")`, `2 ("b.1", "x.9", "c.1")`, `ANY 2 ("b.1", "c.1")`} {
		t.Run(foreign, func(t *testing.T) {
			t.Parallel()
			setting, err := pg.ParseSyncSetting(foreign)
			require.NoError(t, err)
			u := newUniverse(testMembers("a.1", "b.1", "c.1")...)
			u.acks, u.strict = true, true
			var starts []state
			for _, s := range u.stableStates(state{crashes: 1, writes: unlimited}) {
				for _, backends := range []bool{false, true} {
					s.conf = u.settings.id(setting)
					s.file, s.dirty = s.conf, true
					s.copies[1] = s.conf
					s.defined = backends
					starts = append(starts, s)
				}
			}
			count, path := u.walk(starts, u.ends)
			requireNone(t, path)
			t.Logf("%d states", count)
		})
	}
}

// newIncarnation returns a model in which a recorded node has returned as a new incarnation.
func newIncarnation(strict bool) (*universe, []state) {
	u := newUniverse(testMembers("a.1", "b.1", "c.1", "b.2")...)
	u.acks, u.strict, u.dead = true, strict, bit(1)
	var starts []state
	for k := range 3 {
		s := u.start(config(k, u.members[0], u.members[1], u.members[2]))
		s.crashes, s.writes = 1, unlimited
		starts = append(starts, s)
		s.gone |= bit(2)
		s.up &^= bit(2)
		starts = append(starts, s)
	}
	return u, starts
}

func TestNewIncarnationIsAnotherMember(t *testing.T) {
	t.Parallel()
	for _, strict := range []bool{false, true} {
		u, starts := newIncarnation(strict)
		_, path := u.walk(starts, u.ends)
		requireNone(t, path)
	}
}

// stableStates returns a stable state for every record of a prefix of the standbys, with the given
// fault budgets.
func (u *universe) stableStates(budget state) []state {
	var starts []state
	for n := range len(u.members) {
		for k := range n + 1 {
			c := config(k, u.members[0], u.members[1:n+1]...)
			if len(u.modes) > 0 {
				c.Mode = u.modes[budget.want]
			}
			if c.Mode == ModeAsync && k > 0 {
				continue
			}
			s := u.start(c)
			s.crashes, s.toggles, s.failovers, s.writes = budget.crashes, budget.toggles, budget.failovers, budget.writes
			s.changes, s.want = budget.changes, budget.want
			starts = append(starts, s)
		}
	}
	return starts
}

func TestProbeNeverMeetsShownPriority(t *testing.T) {
	t.Parallel()
	all := testMembers("a.1", "b.1", "c.1", "d.1")
	c := config(2, all[0], all[1:]...)
	first := Probe(c, pg.SyncView{})
	require.Equal(t, `FIRST 2 ("pghad!adoption", "b.1", "c.1", "d.1")`, first.String())
	view := pg.SyncView{Setting: c.Setting(), Senders: []pg.Walsender{
		{Name: "b.1", State: "streaming", Flush: 5, Priority: 2}, {Name: "c.1", State: "streaming", Flush: 9, Priority: 1},
	}}
	require.Equal(t, `FIRST 2 ("pghad!adoption", "c.1", "b.1", "d.1")`, Probe(c, view).String())
	view.Senders[0].Priority = 3
	require.Equal(t, `FIRST 2 ("pghad!adoption", "pghad!adoption2", "c.1", "b.1", "d.1")`, Probe(c, view).String())
}

package quorum

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
)

// mutant is a variant of Next with one planted ordering bug.
type mutant func(v View) Step

// adds reports whether a step adds members to the record.
func (v View) adds(s Step) bool {
	return s.Kind == WriteRecord && len(s.Record.Members) > len(v.Recorded.Members)
}

func (v View) lowers(s Step) bool { return s.Kind == WriteRecord && s.Record.K < v.Recorded.K }

// instead returns a mutant that changes the kind of every step whose kind is listed in the variadic
// argument.
func instead(kind Kind, of ...Kind) mutant {
	return func(v View) Step {
		s := Next(v)
		if slices.Contains(of, s.Kind) {
			s.Kind = kind
		}
		return s
	}
}

// settingFirst applies the setting before the record is written.
func settingFirst(which func(View, Step) bool) mutant {
	return func(v View) Step {
		s := Next(v)
		if which(v, s) && !covers(v.Sync.Setting, s.Record) {
			s.Kind, s.Setting = WriteSetting, s.Record.Setting()
		}
		return s
	}
}

// recordFirst writes the record before the proof.
func recordFirst(v View) Step {
	s := Next(v)
	if s.Kind == WriteSetting && s.proves && !s.Record.Equal(v.Recorded) {
		s.Kind = WriteRecord
	}
	return s
}

func membersAndK(v View) Step {
	s := Next(v)
	if v.adds(s) {
		s.Record.K++
	}
	return s
}

func swapIncarnations(v View) Step {
	s := Next(v)
	if v.adds(s) {
		s.Record.Members = slices.DeleteFunc(slices.Clone(s.Record.Members), func(m Member) bool {
			return slices.ContainsFunc(s.Record.Members, func(o Member) bool { return o.Node == m.Node && o.Incarnation > m.Incarnation })
		})
	}
	return s
}

// plainRaise is a mutant that wrongly assumes that walsenders show the K of an ANY setting.
func plainRaise(v View) Step {
	s := Next(v)
	if s.Kind == WriteSetting && s.proves {
		s.Setting = s.Record.Setting()
	}
	return s
}

// oneDummy is a mutant that ignores the priorities that the walsenders already show.
func oneDummy(v View) Step {
	s := Next(v)
	if s.Kind == WriteSetting && isProbe(s.Setting) {
		names := slices.DeleteFunc(slices.Clone(s.Setting.Names), isDummy)
		s.Setting.Names = append([]string{dummy}, names...)
	}
	return s
}

// earlyBarrier is a mutant that reads the barrier position before the walsenders have reloaded the
// setting.
func earlyBarrier(v View) Step {
	waiting := v
	waiting.Progress.Barrier = 0
	s := Next(waiting)
	switch {
	case s.Kind == AwaitAdoption && v.Progress.Barrier == 0:
		s.Kind = ReadBarrier
		return s
	case s.Kind == ReadBarrier:
		return Next(v)
	default:
		return s
	}
}

// trustsFile assumes that the configuration file has no pending value.
func trustsFile(v View) Step {
	if !v.wroteSetting() {
		v.Progress = Progress{wrote: true, setting: v.Sync.Setting, sound: v.sound()}
	}
	return Next(v)
}

// repairWithoutProbe is a mutant that repairs a setting without using a Probe, so that a tracker
// that resumes after a crash cannot tell that the repair is unfinished.
func repairWithoutProbe(v View) Step {
	s := Next(v)
	if s.Kind == WriteSetting && s.proves && s.Record.Equal(v.Recorded) {
		s.Setting, s.proves = v.Recorded.Setting(), false
	}
	return s
}

func trustsUnreported(v View) Step {
	v.Sync.Senders = slices.Clone(v.Sync.Senders)
	v.Sync.Senders = slices.DeleteFunc(v.Sync.Senders, func(w pg.Walsender) bool { return w.Flush == 0 })
	return Next(v)
}

func (v View) toAsync(s Step) bool {
	return s.Kind == WriteRecord && s.Record.Mode == ModeAsync && v.Recorded.Mode != ModeAsync
}

// modeWithK changes the mode and k in one write.
func modeWithK(v View) Step {
	s := Next(v)
	if s.Kind == WriteRecord && s.Record.Mode != v.Recorded.Mode && s.Record.Mode != ModeAsync {
		s.Record.K = min(1, len(s.Record.Members))
	}
	return s
}

// swapMember replaces the member of sync mode in one write.
func swapMember(v View) Step {
	s := Next(v)
	if v.Recorded.Mode == ModeSync && v.adds(s) {
		s.Record.Members = slices.DeleteFunc(slices.Clone(s.Record.Members), v.Recorded.InD)
	}
	return s
}

// laxUnderStrict releases commits that are waiting for lost members.
func laxUnderStrict(v View) Step {
	v.Relaxed = true
	return Next(v)
}

// keepsK keeps k when it records async mode.
func keepsK(v View) Step {
	s := Next(v)
	if v.toAsync(s) {
		s.Record.K = v.Recorded.K
	}
	return s
}

// TestWrongOrdersAreCaught verifies that the search, which finds no fault in Next, catches every
// mutant.
func TestWrongOrdersAreCaught(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	once := state{toggles: 1, crashes: 1, writes: 255}
	two := func() (*universe, []state) {
		u := newUniverse(testMembers("a.1", "b.1", "c.1")...)
		u.acks = true
		return u, u.stableStates(once)
	}
	raised := func() (*universe, []state) { // k is raised to 2, then a member is lost
		u := newUniverse(testMembers("a.1", "b.1", "c.1", "d.1")...)
		u.acks = true
		s := u.start(config(1, u.members[0], u.members[1:]...))
		s.toggles, s.writes = 1, 255
		connecting := s
		connecting.null = bit(1)
		return u, []state{s, connecting}
	}
	pending := func() (*universe, []state) { // a setting was written and never reloaded
		u := newUniverse(testMembers("a.1", "b.1", "c.1")...)
		u.acks = true
		s := u.start(config(0, u.members[0], u.members[1]))
		s.file = u.settings.id(config(1, u.members[0], u.members[1]).Setting())
		s.gone |= bit(1)
		s.toggles, s.writes = 2, 255
		return u, []state{s}
	}
	foreign := func() (*universe, []state) {
		u := newUniverse(testMembers("a.1", "b.1", "c.1")...)
		u.acks = true
		s := u.start(config(1, u.members[0], u.members[1:]...))
		s.conf = u.settings.id(pg.SyncSetting{})
		s.file, s.dirty, s.defined = s.conf, true, false
		s.crashes, s.toggles, s.writes = 1, 1, 255
		return u, []state{s}
	}
	modal := func() (*universe, []state) { // the mode changes, and a member goes or comes
		u := newUniverse(testMembers("a.1", "b.1", "c.1")...)
		u.acks, u.strict, u.modes = true, true, []Mode{ModeQuorum, ModeSync, ModeAsync}
		return u, u.stableStates(state{changes: 1, toggles: 1, writes: 255})
	}
	returning := func() (*universe, []state) { // leaving async mode
		u, _ := modal()
		return u, u.stableStates(state{changes: 1, want: 2, writes: 255})
	}
	sync := func() (*universe, []state) { // the one member is lost
		u, _ := modal()
		return u, u.stableStates(state{want: 1, toggles: 1, writes: 255})
	}
	onlyStandby := func() (*universe, []state) { // the only standby is lost
		u := newUniverse(testMembers("a.1", "b.1")...)
		u.acks, u.strict = true, true
		return u, u.stableStates(state{toggles: 1, writes: 255})
	}
	reincarnated := func() (*universe, []state) { return newIncarnation(true) }
	for _, world := range []func() (*universe, []state){two, raised, pending, foreign, modal, returning, sync, onlyStandby, reincarnated} {
		u, starts := world()
		_, path := u.walk(starts, nil)
		requireNone(t, path)
	}
	for name, m := range map[string]struct {
		step  mutant
		world func() (*universe, []state)
	}{
		"record before barrier is passed":     {instead(WriteRecord, AwaitBarrier), two},
		"record without barrier":              {instead(WriteRecord, ReadBarrier), two},
		"barrier before adoption":             {earlyBarrier, two},
		"adoption skipped":                    {instead(ReadBarrier, AwaitAdoption), two},
		"checkpoints skipped":                 {instead(ReadBarrier, Checkpoint), two},
		"setting before record, adding":       {settingFirst(View.adds), two},
		"setting before record, lowering":     {settingFirst(View.lowers), two},
		"record before setting":               {recordFirst, two},
		"members and k in one step":           {membersAndK, two},
		"k raised by a setting without marks": {plainRaise, two},
		"probe like the one before":           {oneDummy, raised},
		"pending setting ignored":             {trustsFile, pending},
		"walsender without position trusted":  {trustsUnreported, raised},
		"incarnations swapped in one write":   {swapIncarnations, reincarnated},
		"repair without a probe":              {repairWithoutProbe, foreign},
		"setting before record, to async":     {settingFirst(View.toAsync), modal},
		"k kept in async":                     {keepsK, modal},
		"k claimed with the mode":             {modeWithK, returning},
		"sync member swapped in one write":    {swapMember, sync},
		"commits released in strict mode":     {laxUnderStrict, onlyStandby},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			u, starts := m.world()
			u.next = m.step
			_, path := u.walk(starts, nil)
			require.NotEmpty(t, path, "not caught")
			for _, line := range path {
				t.Log(line)
			}
		})
	}
}

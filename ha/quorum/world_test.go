package quorum

import (
	"fmt"
	"math/bits"
	"slices"
	"strings"

	"github.com/pghad/pghad/pg"
)

// universe is the fixed part of a model: its members and the rules of the search. States refer to
// settings, records and progress by index.
type universe struct {
	members []Member // the first one starts as the primary
	dead    uint8    // incarnations that a newer one has replaced
	strict  bool
	modes   []Mode // the modes that may be requested, initially the first; empty keeps the recorded one
	acks    bool   // model WAL positions; otherwise everything is flushed everywhere
	levels  uint8
	next    func(View) Step

	settings table[pg.SyncSetting]
	records  table[Config]
	progress table[Progress]

	// Caches for results that depend on only part of the state.
	unsafe    map[[2]uint16]bool
	decisions map[state]decision
	ended     map[state]string
}

// table assigns an index to each distinct value, based on its text.
type table[T any] struct {
	values []T
	ids    map[string]uint16
	text   func(T) string
}

func (t *table[T]) id(v T) uint16 {
	key := t.text(v)
	id, known := t.ids[key]
	if !known {
		id = uint16(len(t.values))
		t.values = append(t.values, v)
		t.ids[key] = id
	}
	return id
}

func newUniverse(members ...Member) *universe {
	return &universe{
		members: members, levels: 3, next: Next,
		unsafe: map[[2]uint16]bool{}, decisions: map[state]decision{}, ended: map[state]string{},
		settings: table[pg.SyncSetting]{ids: map[string]uint16{}, text: pg.SyncSetting.String},
		records:  table[Config]{ids: map[string]uint16{}, text: func(c Config) string { return string(c.Mode) + c.String() }},
		progress: table[Progress]{ids: map[string]uint16{}, text: func(p Progress) string { return fmt.Sprint(p) }},
	}
}

const maxMembers = 6

// state is one state of the model. It is comparable, so that the search visits it only once.
type state struct {
	rec        uint16 // the record in the store
	file, conf uint16 // the setting in the configuration file, and in the postmaster
	prog       uint16
	copies     [maxMembers]uint16 // each walsender's own copy of the setting
	primary    uint8
	up         uint8 // walsenders that are connected
	null       uint8 // connected walsenders that have not reported a position
	gone       uint8 // members without their lock for longer than the removal delay
	defined    bool  // the checkpointer has published that backends must wait
	dirty      bool  // an unsafe setting was in effect; checks are suspended until it is repaired
	pos        [maxMembers]uint8
	acked      uint8
	crashes    uint8 // remaining tracker crashes
	toggles    uint8
	failovers  uint8
	changes    uint8 // remaining changes of the requested mode
	writes     uint8 // remaining writes, or unlimited
	want       uint8 // index into modes
	lax        bool  // strict has been turned off
	broken     bool  // the tracker has made a forbidden change
}

const unlimited = 255

func bit(i int) uint8 { return 1 << i }

func (u *universe) index(name string) int {
	return slices.IndexFunc(u.members, func(m Member) bool { return m.String() == name })
}

// start returns the stable state for a record.
func (u *universe) start(c Config) state {
	s := state{rec: u.records.id(c), defined: c.K > 0, primary: uint8(u.index(c.Primary.String()))}
	s.conf = u.settings.id(c.Setting())
	s.file = s.conf
	s.prog = u.progress.id(Progress{})
	for i := range u.members {
		s.copies[i], s.pos[i] = s.conf, 1
		if u.dead&bit(i) == 0 {
			s.up |= bit(i)
		} else {
			s.gone |= bit(i)
		}
	}
	s.up &^= bit(int(s.primary))
	s.acked = 1
	return s
}

func (u *universe) lsn(level uint8) pg.LSN { return pg.LSN(level) * 0x100 }

// view returns the tracker's view of a state.
func (u *universe) view(s state) View {
	v := View{Recorded: u.records.values[s.rec], Relaxed: !u.strict || s.lax, Progress: u.progress.values[s.prog]}
	if len(u.modes) > 0 {
		v.Mode = u.modes[s.want]
	}
	v.Sync = pg.SyncView{Setting: u.settings.values[s.conf], Flush: u.lsn(s.pos[s.primary])}
	for i, m := range u.members {
		if i == int(s.primary) {
			continue
		}
		if s.gone&bit(i) == 0 {
			v.Candidates = append(v.Candidates, Candidate{Member: m})
		} else if slices.Contains(v.Recorded.Members, m) && u.dead&bit(i) == 0 {
			v.Lost = append(v.Lost, m)
		}
		if s.up&bit(i) == 0 {
			continue
		}
		w := pg.Walsender{PID: 100 + i, Name: m.String(), State: "streaming"}
		if s.null&bit(i) == 0 {
			w.Flush, w.Priority = u.lsn(s.pos[i]), priority(u.settings.values[s.copies[i]], w.Name)
		}
		v.Sync.Senders = append(v.Sync.Senders, w)
	}
	v.MaxLag = 1 << 20
	return v
}

// releases returns the highest position up to which walsender e releases commits, given that it
// counts only the walsenders that the counted function selects.
func (u *universe) releases(s state, e int, counted func(i int) bool) uint8 {
	k := u.settings.values[s.copies[e]].K
	for level := s.pos[s.primary]; level > s.acked; level-- {
		n := 0
		for i := range u.members {
			if s.up&bit(i) != 0 && s.null&bit(i) == 0 && s.pos[i] >= level && counted(i) {
				n++
			}
		}
		if n >= k {
			return level
		}
	}
	return s.acked
}

// listed reports whether walsender i counts according to its own copy of the setting, as in
// PostgreSQL.
func (u *universe) listed(s state, i int) bool {
	return priority(u.settings.values[s.copies[i]], u.members[i].String()) != 0
}

// acknowledge acknowledges as many commits as possible, which is the worst case. A walsender counts
// the others either by their copies of the setting, as PostgreSQL does, or by its own copy alone.
func (u *universe) acknowledge(s state) state {
	if !s.defined {
		s.acked = s.pos[s.primary]
		return s
	}
	best := s.acked
	for e := range u.members {
		if s.up&bit(e) == 0 || s.null&bit(e) != 0 || !u.listed(s, e) {
			continue
		}
		own := u.settings.values[s.copies[e]]
		best = max(best,
			u.releases(s, e, func(i int) bool { return u.listed(s, i) }),
			u.releases(s, e, func(i int) bool { return priority(own, u.members[i].String()) != 0 }))
	}
	s.acked = best
	return s
}

// lacking reports whether setting can acknowledge a commit that has fewer than w copies in D. It
// tries every set of acknowledgments.
func (u *universe) lacking(rec, setting uint16) bool {
	key := [2]uint16{rec, setting}
	answer, known := u.unsafe[key]
	if known {
		return answer
	}
	c, s := u.records.values[rec], u.settings.values[setting]
	var names []string
	for _, name := range s.Names {
		if !isDummy(name) {
			names = append(names, name)
		}
	}
	if s.Empty() {
		answer = c.K > 0
	}
	for set := range uint(1) << len(names) {
		if s.Empty() || bits.OnesCount(set) != s.K {
			continue
		}
		copies := 1 // the primary's copy
		for i, name := range names {
			if set&(1<<i) != 0 && slices.ContainsFunc(c.Members, func(m Member) bool { return m.String() == name }) {
				copies++
			}
		}
		answer = answer || copies < c.W()
	}
	u.unsafe[key] = answer
	return answer
}

// violation describes a violated invariant, or returns "".
func (u *universe) violation(s state) string {
	if s.broken {
		return "the previous step changed more than one thing, or lowered k although strict forbids it"
	}
	if s.dirty {
		return ""
	}
	c := u.records.values[s.rec]
	if c.K > 0 && !s.defined {
		return "the record claims acknowledgments, but backends do not wait"
	}
	for i, m := range u.members {
		if s.up&bit(i) != 0 && u.listed(s, i) && u.lacking(s.rec, s.copies[i]) {
			return fmt.Sprintf("walsender of %s uses '%s'", m, u.settings.values[s.copies[i]])
		}
	}
	for _, setting := range []uint16{s.file, s.conf} {
		if u.lacking(s.rec, setting) {
			return fmt.Sprintf("setting '%s' is or may come into effect", u.settings.values[setting])
		}
	}
	holders := 0
	for i, m := range u.members {
		if s.pos[i] >= s.acked && c.InD(m) {
			holders++
		}
	}
	if holders < c.W() {
		return fmt.Sprintf("only %d recorded nodes have the acknowledged commits, w = %d", holders, c.W())
	}
	return ""
}

// move is one possible event. It is formatted only on demand, because most moves are never
// reported.
type move struct {
	to      state
	what    string // a template with {member}, {setting} and {step}
	member  int
	setting uint16
}

func (u *universe) format(from state, m move) string {
	return strings.NewReplacer(
		"{member}", u.members[m.member].String(),
		"{setting}", fmt.Sprintf("'%s'", u.settings.values[m.setting]),
		"{step}", u.next(u.view(from)).String(),
	).Replace(m.what)
}

// moves returns all events that can happen next.
func (u *universe) moves(s state) []move {
	var all []move
	add := func(m move) {
		if m.to = u.acknowledge(m.to); m.to != s {
			all = append(all, m)
		}
	}
	u.trackerMoves(s, add)
	u.serverMoves(s, add)
	if u.acks {
		u.walMoves(s, add)
	}
	u.faults(s, add)
	return all
}

type adder func(move)

func (u *universe) trackerMoves(s state, add adder) {
	step := u.decide(s)
	if s.writes > 0 {
		add(move{to: step.apply(s), what: "tracker: {step}"})
	}
	if s.crashes == 0 {
		return
	}
	crashed := s
	crashed.crashes--
	crashed.prog = u.progress.id(Progress{})
	add(move{to: crashed, what: "tracker crashes"})
	if step.kind == WriteSetting {
		crashed.file = step.writes
		add(move{to: crashed, what: "tracker crashes before the reload of {setting}", setting: step.writes})
	}
}

// decision is the tracker's next step and its effect on the model.
type decision struct {
	kind     Kind
	writes   uint16 // the record or setting that it writes
	prog     uint16 // the progress after the step
	waits    bool   // for a checkpoint: backends wait afterward
	repaired bool   // the step claims that a repair is complete
	illegal  bool
}

// decide calls the tracker, and caches the result for states that look the same to it.
func (u *universe) decide(s state) decision {
	seen := state{rec: s.rec, conf: s.conf, prog: s.prog, primary: s.primary, up: s.up, null: s.null, gone: s.gone, want: s.want, lax: s.lax}
	for i := range u.members {
		if s.up&bit(i) != 0 || i == int(s.primary) {
			seen.copies[i], seen.pos[i] = s.copies[i], s.pos[i]
		}
	}
	if d, known := u.decisions[seen]; known {
		return d
	}
	view := u.view(s)
	step := u.next(view)
	d := decision{kind: step.Kind, waits: !view.Sync.Setting.Empty()}
	progress := view.After(step)
	switch step.Kind {
	case WriteRecord:
		d.writes, d.illegal = u.records.id(step.Record), !permitted(view, step.Record)
		d.repaired = step.Record.K > view.Recorded.K || len(step.Record.Members) < len(view.Recorded.Members) && step.Record.K > 0
	case WriteSetting:
		d.writes = u.settings.id(step.Setting)
		d.repaired = isProbe(view.Sync.Setting) && !isProbe(step.Setting) && view.Recorded.K > 0
	case ReadBarrier:
		progress = view.Progress.Read(view.Sync)
	default:
	}
	d.prog = u.progress.id(progress)
	u.decisions[seen] = d
	return d
}

// apply returns the state after the step.
func (d decision) apply(s state) state {
	switch d.kind {
	case WriteRecord:
		s.rec, s.broken = d.writes, d.illegal
	case WriteSetting:
		s.conf, s.file = d.writes, d.writes
	case Checkpoint:
		s.defined = d.waits
	case ReadBarrier:
	default:
		return s
	}
	s.prog = d.prog
	s.dirty = s.dirty && !d.repaired
	if s.writes != unlimited {
		s.writes--
	}
	return s
}

// permitted reports whether next may follow the current record. One step may change one member, k,
// or the mode, where a change to async also sets k to zero. With strict, k must not drop to zero
// unless async mode was requested.
func permitted(v View, next Config) bool {
	now := v.Recorded
	added := slices.DeleteFunc(slices.Clone(next.Members), now.InD)
	removed := slices.DeleteFunc(slices.Clone(now.Members), next.InD)
	changes := len(added) + len(removed)
	switch {
	case now.Mode != next.Mode && next.Mode == ModeAsync:
		changes++
		if next.K != 0 {
			return false
		}
	case now.Mode != next.Mode:
		changes++
		if now.K != next.K {
			return false
		}
	case now.K != next.K:
		changes++
	}
	if now.Mode != next.Mode && next.Mode != v.Mode {
		return false // this mode was not requested
	}
	lowered := now.K > 0 && next.K == 0
	return changes == 1 && now.Primary == next.Primary && (!lowered || v.Relaxed || v.Mode == ModeAsync)
}

func (u *universe) serverMoves(s state, add adder) {
	if s.file != s.conf {
		to := s
		to.conf = s.file
		add(move{to: to, what: "postmaster reloads {setting}", setting: s.file})
	}
	if waits := !u.settings.values[s.conf].Empty(); waits != s.defined {
		to := s
		to.defined = waits
		add(move{to: to, what: "checkpointer re-reads {setting}", setting: s.conf})
	}
	for i := range u.members {
		if s.up&bit(i) == 0 {
			continue
		}
		for _, setting := range []uint16{s.conf, s.file} {
			to := s
			to.copies[i] = setting
			add(move{to: to, what: "walsender of {member} re-reads {setting}", member: i, setting: setting})
		}
	}
}

func (u *universe) walMoves(s state, add adder) {
	if s.pos[s.primary]+1 < u.levels {
		to := s
		to.pos[s.primary]++
		add(move{to: to, what: "a commit is written"})
	}
	for i := range u.members {
		if s.up&bit(i) == 0 {
			continue
		}
		to := s
		to.pos[i] = s.pos[s.primary]
		to.null &^= bit(i)
		add(move{to: to, what: "{member} flushes and reports", member: i})
	}
}

func (u *universe) faults(s state, add adder) {
	for i := range u.members {
		if i == int(s.primary) || u.dead&bit(i) != 0 || s.toggles == 0 {
			continue
		}
		to := s
		to.toggles--
		if s.gone&bit(i) == 0 {
			to.gone |= bit(i)
			add(move{to: to, what: "{member} loses its lock", member: i})
			to.up &^= bit(i)
			add(move{to: to, what: "{member} is gone", member: i})
			continue
		}
		to.gone &^= bit(i)
		to.up |= bit(i)
		if u.acks {
			to.null |= bit(i)
		}
		to.copies[i] = s.conf
		add(move{to: to, what: "{member} connects", member: i})
	}
	if s.failovers > 0 && !s.dirty {
		u.failoverMoves(s, add)
	}
	if s.changes == 0 {
		return
	}
	s.changes--
	for i, mode := range u.modes {
		to := s
		to.want = uint8(i)
		add(move{to: to, what: "request mode " + string(mode)})
	}
	if u.strict {
		to := s
		to.lax = !s.lax
		add(move{to: to, what: "strict is toggled"})
	}
}

// failoverMoves promotes every node that R votes can elect. In async mode any recorded node can
// win, and the commits that it lacks are lost.
func (u *universe) failoverMoves(s state, add adder) {
	c := u.records.values[s.rec]
	for q, m := range u.members {
		if q == int(s.primary) || !c.InD(m) || u.dead&bit(q) != 0 {
			continue
		}
		votes := 0
		for i, o := range u.members {
			if c.InD(o) && u.dead&bit(i) == 0 && s.pos[i] <= s.pos[q] {
				votes++
			}
		}
		if votes < c.R() && c.Mode != ModeAsync {
			continue
		}
		after := c.After(m)
		to := s
		if votes < c.R() {
			to.acked = min(to.acked, s.pos[q])
		}
		to.failovers--
		to.primary = uint8(q)
		to.rec, to.conf = u.records.id(after), u.settings.id(after.Setting())
		to.file, to.prog, to.defined = to.conf, u.progress.id(Progress{}), after.K > 0
		to.up, to.gone = 0, u.dead
		for i := range u.members {
			to.copies[i], to.pos[i] = to.conf, min(s.pos[i], s.pos[q])
			if i != q && u.dead&bit(i) == 0 {
				to.up |= bit(i)
			}
		}
		if u.acks {
			to.null = to.up
		}
		add(move{to: to, what: "{member} is promoted", member: q})
	}
}

// walk visits every reachable state and calls visit, if not nil, for each. It returns the number of
// states and the path to the first violation.
func (u *universe) walk(starts []state, visit func(state) string) (int, []string) {
	known := map[state]bool{}
	var queue []state
	var from []int32 // the predecessor of each state; an initial state is its own
	meet := func(s state, origin int) {
		if !known[s] {
			known[s] = true
			queue, from = append(queue, s), append(from, int32(origin))
		}
	}
	for _, s := range starts {
		meet(u.acknowledge(s), len(queue))
	}
	for at := 0; at < len(queue); at++ { //nolint:intrange // the queue grows
		s := queue[at]
		violation := u.violation(s)
		if violation == "" && visit != nil {
			violation = visit(s)
		}
		if violation != "" {
			return len(queue), append(u.trace(queue, from, at), violation)
		}
		for _, m := range u.moves(s) {
			meet(m.to, at)
		}
	}
	return len(queue), nil
}

// trace describes the path to the state at the given index of the queue.
func (u *universe) trace(queue []state, from []int32, at int) []string {
	origin := int(from[at])
	if origin == at {
		return []string{u.describe(queue[at])}
	}
	moves := u.moves(queue[origin])
	i := slices.IndexFunc(moves, func(m move) bool { return m.to == queue[at] })
	return append(u.trace(queue, from, origin), u.format(queue[origin], moves[i]))
}

func (u *universe) describe(s state) string {
	return fmt.Sprintf("%s, setting '%s', gone %06b", u.records.values[s.rec], u.settings.values[s.conf], s.gone)
}

// calm returns s after all events other than faults and tracker steps. It omits details that do not
// affect convergence.
func (u *universe) calm(s state) state {
	c := state{rec: s.rec, file: s.file, conf: s.file, prog: s.prog, primary: s.primary, up: s.up, gone: s.gone, want: s.want, lax: s.lax}
	c.defined = !u.settings.values[c.conf].Empty()
	for i := range u.members {
		if s.up&bit(i) != 0 || i == int(s.primary) {
			c.copies[i], c.pos[i] = c.conf, s.pos[s.primary]
		}
	}
	return c
}

// settled runs the tracker without faults until it is idle, for a limited number of steps. It
// returns the final state and step.
func (u *universe) settled(s state) (state, Step) {
	for range 200 {
		step := u.next(u.view(s))
		if step.Idle() {
			return s, step
		}
		s = u.calm(u.decide(s).apply(s))
	}
	return s, u.next(u.view(s))
}

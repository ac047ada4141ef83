package hatest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/simworld/words"
	"github.com/pghad/pghad/pg"
)

// Expectation is what one plan expects beyond what must always hold: in the end, at
// a time, at every moment of a span, or at some moment of it.
//
//	expect leader a                     in the end, when all is well
//	expect at 40s leader a              then
//	expect from 20s until 40s leader a  all the time between
//	expect from 20s by 40s leader a     at some time between
//
// What is true at a moment:
//
//	leader a            who holds the leader lock; "nobody"
//	primary a           whose server takes writes of clients; "nobody", "a+b"
//	alone nobody        whose server takes writes and waits for no standby
//	switchover done     the phase of the last switchover; "none"
//	maintenance on      whether it is on, "leaving", or "off"
//	mode quorum         the recorded mode
//	sync-replica b      who holds the sign of the one member in mode sync; "nobody"
//	quorum b,c          the recorded members, by the names of their nodes
//	quorum +b           it has a member on that node; -b: it has none
//	k 1                 how many acknowledgements are recorded
//	running 2+          how many servers run
//	server a running    the state of a server's processes: stopped, crashed, ...
//	role a standby      what a server is: primary, standby, unknown
//	streams b a         from where a server streams; "nobody"
//	copy-of b a         of which node the data was last cloned; "nobody"
//	slots b a,c         the nodes that a server keeps slots for, and slots of other names
//	says b its copy     a part of what a node publishes of itself: what it waits for
//	switch-reason text  a part of what the last switchover says of itself
//
// What is counted: from the beginning, or within a span that ends "until":
//
//	failovers 1         promotions after the first term
//	terms 2             elections that were won, and other beginnings of a term
//	rebuilds 0          rewinds and clones, besides the first copy of each node
//	rewinds a 1         of one node, by an agent of it
//	clones a 0          the same, besides its first copy
//	starts a 0          how often its server was started
//	acks a 0            commits that it has acknowledged to clients
//
// A word after ! is meant to be another one. A number is meant exactly, or is the least ("2+") or the most ("2-") that is well.
// Of the whole run there is also
//
//	writes 5s           no longer than that without an acknowledged commit
//
// which looks from the first commit to the end of the plan's length.
type Expectation struct {
	At              time.Duration // zero: in the end, unless it is of a span
	From, Until, By time.Duration // of a span: all of it until Until, or some time by By
	What            string
	Of              string // the node that it is about; empty: the cluster
	Want            string
}

// span reports whether the expectation is of a span.
func (e Expectation) span() bool { return e.Until > 0 || e.By > 0 }

// String is the line of the plan.
func (e Expectation) String() string {
	var b strings.Builder
	b.WriteString("expect ")
	switch {
	case e.At > 0:
		fmt.Fprintf(&b, "at %s ", e.At)
	case e.Until > 0:
		fmt.Fprintf(&b, "from %s until %s ", e.From, e.Until)
	case e.By > 0:
		fmt.Fprintf(&b, "from %s by %s ", e.From, e.By)
	}
	b.WriteString(e.What + " ")
	if e.Of != "" {
		b.WriteString(e.Of + " ")
	}
	return b.String() + e.Want
}

// wanted is how what is looked at is compared with what is wanted.
type wanted int

const (
	word     wanted = iota // it is the same
	amount                 // the number, at least, or at most
	duration               // it is no longer
	text                   // it contains the rest of the line
	names                  // exactly these, or with one, or without one
)

// sight is something that an expectation looks at.
type sight struct {
	wanted  wanted
	of      bool // a node
	counter bool
	got     func(s *simulation, of string) string
}

// sights are all that expectations can look at, by their names.
var sights = map[string]sight{
	"leader":        {got: func(s *simulation, _ string) string { return s.records.Leader.Holder }},
	"primary":       {got: func(s *simulation, _ string) string { return strings.Join(s.serving(), "+") }},
	"alone":         {got: func(s *simulation, _ string) string { return strings.Join(s.alone(), "+") }},
	"switchover":    {got: func(s *simulation, _ string) string { return cmp.Or(string(s.records.SwitchoverState.Value), "none") }},
	"switch-reason": {wanted: text, got: func(s *simulation, _ string) string { return s.records.Switchover.Value.Reason }},
	"maintenance":   {got: func(s *simulation, _ string) string { return maintenanceWords[s.records.Maintenance.Mode.Value] }},
	"sync-replica":  {got: func(s *simulation, _ string) string { return s.records.SyncReplica.Holder }},
	"mode":          {got: func(s *simulation, _ string) string { return string(s.records.Quorum.Value.Mode) }},
	"quorum":        {wanted: names, got: func(s *simulation, _ string) string { return nodesOf(s.records.Quorum.Value.Members) }},
	"k":             {wanted: amount, got: func(s *simulation, _ string) string { return strconv.Itoa(s.records.Quorum.Value.K) }},
	"running":       {wanted: amount, got: func(s *simulation, _ string) string { return strconv.Itoa(s.running()) }},
	"server": {of: true, got: func(s *simulation, of string) string {
		return s.unlessSuspended(of, string(s.servers.cluster.Server(of).Process))
	}},
	"role": {of: true, got: func(s *simulation, of string) string {
		return s.unlessSuspended(of, string(s.servers.cluster.Server(of).Role))
	}},
	"streams": {of: true, got: func(s *simulation, of string) string { return s.servers.cluster.Server(of).Receiver }},
	"copy-of": {of: true, got: func(s *simulation, of string) string { return s.servers.cluster.Server(of).Origin }},
	"slots":   {wanted: names, of: true, got: func(s *simulation, of string) string { return s.slotsOf(of) }},
	"says":    {wanted: text, of: true, got: (*simulation).says},

	"failovers": {wanted: amount, counter: true, got: func(s *simulation, _ string) string { return strconv.Itoa(s.result.Failovers) }},
	"terms":     {wanted: amount, counter: true, got: func(s *simulation, _ string) string { return strconv.Itoa(len(s.records.History.Value)) }},
	"rebuilds":  {wanted: amount, counter: true, got: func(s *simulation, _ string) string { return strconv.Itoa(s.oracle.rebuilds) }},
	"rewinds":   {wanted: amount, counter: true, of: true, got: counted("rewind")},
	"clones":    {wanted: amount, counter: true, of: true, got: counted("clone")},
	"starts":    {wanted: amount, counter: true, of: true, got: counted("start")},
	"acks":      {wanted: amount, counter: true, of: true, got: counted("ack")},

	"writes": {wanted: duration, counter: true, got: func(s *simulation, _ string) string { return s.oracle.silence.String() }},
}

var maintenanceWords = map[record.MaintenanceMode]string{
	record.MaintenanceOff: "off", record.MaintenanceOn: "on", record.MaintenanceLeaving: "leaving",
}

// slotsOf are the nodes that a server keeps slots for, and the names of its other
// slots.
func (s *simulation) slotsOf(node string) string {
	var names []string
	for _, slot := range s.servers.cluster.Server(node).Slots {
		if i := slices.IndexFunc(s.plan.nodeNames(), func(n string) bool { return record.SlotName(n) == slot }); i >= 0 {
			slot = s.plan.nodeNames()[i]
		}
		names = append(names, slot)
	}
	slices.Sort(names)
	return strings.Join(names, ",")
}

// tally is something that the oracle counts for expectations.
type tally struct{ what, of string }

func counted(what string) func(*simulation, string) string {
	return func(s *simulation, of string) string { return strconv.Itoa(s.oracle.counts[tally{what, of}]) }
}

func parseExpectation(line []string) (Expectation, error) {
	var e Expectation
	r := &words.Reader{Words: line}
	if len(r.Words) > 0 {
		switch r.Words[0] {
		case "at":
			r.Word()
			e.At = r.Duration()
		case "from":
			r.Word()
			e.readSpan(r)
		}
	}
	e.What = r.Word()
	sight, known := sights[e.What]
	if r.Err == nil && !known {
		return e, fmt.Errorf("unknown expectation %q", e.What)
	}
	if sight.of {
		e.Of = r.Word()
	}
	e.Want = r.Word()
	if sight.wanted == text {
		e.Want, r.Words = strings.Join(append([]string{e.Want}, r.Words...), " "), nil
	}
	if err := r.End(); err != nil {
		return e, err
	}
	return e, e.check(sight)
}

// readSpan reads "from" a time "until" or "by" another.
func (e *Expectation) readSpan(r *words.Reader) {
	e.From = r.Duration()
	end := &e.Until
	switch how := r.Word(); how {
	case "until":
	case "by":
		end = &e.By
	default:
		r.Fail(fmt.Errorf("want \"until\" or \"by\", not %q", how))
	}
	if *end = r.Duration(); *end <= e.From {
		r.Fail(errors.New("a span ends after it begins"))
	}
}

// check says why nothing could come up to the expectation, or everything.
func (e Expectation) check(what sight) error {
	switch {
	case e.What == "writes" && (e.At > 0 || e.span()):
		return errors.New("this is an expectation of the whole run")
	case what.counter && e.By > 0:
		return errors.New("what is counted is counted until the end of a span")
	case what.wanted == duration:
		_, err := time.ParseDuration(e.Want)
		return err
	case what.wanted == amount:
		_, _, err := e.bounds()
		return err
	}
	return nil
}

// bounds are the least and the most that is well; -1: no bound.
func (e Expectation) bounds() (least, most int, err error) {
	digits := strings.TrimRight(e.Want, "+-")
	n, err := strconv.ParseUint(digits, 10, 31)
	if err != nil {
		return 0, 0, err
	}
	least, most = int(n), int(n)
	switch e.Want[len(digits):] {
	case "":
	case "+":
		if most = -1; least == 0 {
			return 0, 0, errors.New("no number is less than nought")
		}
	case "-":
		least = -1
	default:
		return 0, 0, fmt.Errorf("want a number, or one with + or -, not %q", e.Want)
	}
	return least, most, nil
}

// met compares.
func (e Expectation) met(got string) bool {
	switch sights[e.What].wanted {
	case amount:
		n, err := strconv.Atoi(got)
		least, most, _ := e.bounds()
		return err == nil && n >= least && (most < 0 || n <= most)
	case duration:
		is, err := time.ParseDuration(got)
		limit, _ := time.ParseDuration(e.Want)
		return err == nil && is <= limit
	case text:
		return strings.Contains(got, e.Want)
	case names:
		if node, with := strings.CutPrefix(e.Want, "+"); with {
			return slices.Contains(strings.Split(got, ","), node)
		}
		if node, without := strings.CutPrefix(e.Want, "-"); without {
			return !slices.Contains(strings.Split(got, ","), node)
		}
	case word:
		if other, is := strings.CutPrefix(e.Want, "!"); is {
			return got != other
		}
	}
	return got == e.Want
}

// watched is an expectation of a span that has begun.
type watched struct {
	Expectation
	before int // of a counter, when the span began
}

// expectAt schedules the expectations that have a time.
func (s *simulation) expectAt() {
	for n, e := range s.plan.Expect {
		id := newDigest().Str("expect").Num(uint64(n))
		switch {
		case e.At > 0:
			s.world.After(e.At, id, nil, func() { s.expect(e) })
		case e.span():
			w := &watched{Expectation: e}
			s.world.After(e.From, id, nil, func() { s.watch(w) })
			s.world.After(max(e.Until, e.By), id.Str("end"), nil, func() { s.endWatch(w) })
		}
	}
}

// watch begins with a span.
func (s *simulation) watch(w *watched) {
	if sights[w.What].counter {
		w.before, _ = strconv.Atoi(s.sees(w.Expectation))
	}
	s.spans = append(s.spans, w)
	s.watchAll()
}

// watchAll looks at all spans, after every event. What is found does not need to be
// looked at any more, either way.
func (s *simulation) watchAll() {
	s.spans = slices.DeleteFunc(s.spans, func(w *watched) bool {
		if sights[w.What].counter {
			return false
		}
		got := s.sees(w.Expectation)
		met := w.met(got)
		if !met && w.Until > 0 {
			s.unmet(w.Expectation, got)
		}
		return met == (w.By > 0)
	})
}

// endWatch ends a span.
func (s *simulation) endWatch(w *watched) {
	n := slices.Index(s.spans, w)
	if n < 0 {
		return
	}
	s.spans = slices.Delete(s.spans, n, n+1)
	got := s.sees(w.Expectation)
	switch {
	case w.By > 0:
		s.unmet(w.Expectation, got)
	case sights[w.What].counter:
		after, _ := strconv.Atoi(got)
		if got = strconv.Itoa(after - w.before); !w.met(got) {
			s.unmet(w.Expectation, got)
		}
	}
}

// expectInTheEnd looks at those that have no time.
func (s *simulation) expectInTheEnd() {
	for _, e := range s.plan.Expect {
		if e.At == 0 && !e.span() {
			s.expect(e)
		}
	}
}

func (s *simulation) expect(e Expectation) {
	if got := s.sees(e); !e.met(got) {
		if e.What == "writes" {
			got += ", until " + s.oracle.silentTill.String()
		}
		s.unmet(e, got)
	}
}

// unmet keeps what was expected in vain. The run goes on: there may be more.
func (s *simulation) unmet(e Expectation, got string) {
	v := &Violation{Rule: ruleExpectation, Text: fmt.Sprintf("%s: it is %s", e, got), At: s.world.Now()}
	s.world.Printf("!!! %s", v)
	s.result.Unmet = append(s.result.Unmet, v)
}

func (s *simulation) sees(e Expectation) string {
	return cmp.Or(sights[e.What].got(s, e.Of), "nobody")
}

// unlessSuspended returns "suspended" if the server of a node is suspended, and otherwise state.
func (s *simulation) unlessSuspended(node, state string) string {
	if s.servers.cluster.Server(node).Suspended {
		return "suspended"
	}
	return state
}

// serving are the hosts whose servers take writes of clients.
func (s *simulation) serving() []string {
	var names []string
	for _, h := range s.world.machines() {
		if server := s.servers.cluster.Server(h.name); serves(server) && !h.Halted {
			names = append(names, h.name)
		}
	}
	return names
}

// alone are those of them where commits wait for no standby.
func (s *simulation) alone() []string {
	return slices.DeleteFunc(s.serving(), func(name string) bool { return s.servers.cluster.Server(name).Commits })
}

// running is how many servers run.
func (s *simulation) running() int {
	n := 0
	for _, h := range s.world.machines() {
		if s.servers.cluster.Server(h.name).Process == pg.ProcessRunning && !h.Halted {
			n++
		}
	}
	return n
}

// says is what a node publishes of itself: what it does or waits for.
func (s *simulation) says(node string) string {
	kv, err := s.world.Store().Get(context.Background(), s.keys.Member(node))
	if err != nil {
		return ""
	}
	said, err := record.Decode[record.Member](kv.Key, kv.Value)
	if err != nil {
		return ""
	}
	return said.Why
}

// nodesOf are the names of the members' nodes.
func nodesOf(members []quorum.Member) string {
	var nodes []string
	for _, m := range members {
		nodes = append(nodes, m.Node)
	}
	return strings.Join(nodes, ",")
}

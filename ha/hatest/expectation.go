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
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/simworld"
	"github.com/pghad/pghad/pg"
)

// Expectation is an assertion that a plan makes in addition to the invariants. It can apply to the
// end of the run, to a point in time, or to an interval:
//
//	expect leader a                     at the end, once the cluster is healthy
//	expect at 40s leader a              at that time
//	expect from 20s until 40s leader a  throughout the interval
//	expect from 20s by 40s leader a     at some time in the interval
//
// These expectations check the current state:
//
//	leader a            the holder of the leader lock, or "nobody"
//	primary a           the servers that accept writes, such as "a+b" or "nobody"
//	alone nobody        the servers that accept writes without a synchronous standby
//	switchover done     the phase of the latest switchover, or "none"
//	maintenance on      the maintenance mode: "on", "leaving" or "off"
//	mode quorum         the recorded replication mode
//	sync-replica b      the holder of the sync replica lock in sync mode, or "nobody"
//	quorum b,c          the quorum members
//	quorum +b           b is a quorum member; -b means that it is not
//	k 1                 the recorded number of required acknowledgments
//	running 2+          the number of running servers
//	paused 0            the number of standbys that have stopped replaying for their limit
//	server a running    a server's process state, such as "stopped" or "crashed"
//	role a standby      a server's role: "primary", "standby" or "unknown"
//	streams b a         the node that b streams from, or "nobody"
//	copy-of b a         the node that b was last cloned from, or "nobody"
//	slots b a,c         the replication slots on b, by node name where possible
//	says b text         a substring of the status message that b publishes
//	switch-reason text  a substring of the reason in the latest switchover record
//
// These count events since the start of the run, or within an "until" interval:
//
//	failovers 1         promotions after the first term
//	terms 2             terms in the history
//	recoveries 0        starts of a clone, or of a primary that has not shut down cleanly
//	losses 0            terms in the history that report a possible loss
//	final-archives 1    times that a stopped primary archived its remaining WAL
//	rebuilds 0          rewinds and re-clones on all nodes
//	rewinds a 1         rewinds of a node by its agent
//	clones a 0          re-clones of a node, excluding its initial clone
//	starts a 0          starts of a node's server
//	interruptions a 0   operations that a "large" incident prolonged and that did not finish
//	acks a 0            commits that a node acknowledged to clients
//
// A word with the prefix "!" matches any other value. A number must match exactly, unless it is a
// lower bound ("2+") or an upper bound ("2-").
//
// One expectation applies to the whole period from the first commit to the plan's length:
//
//	writes 5s           the longest permitted interval without an acknowledged commit
type Expectation struct {
	at              time.Duration // zero means the end of the run, unless an interval is set
	from, until, by time.Duration // an interval: must hold throughout From..Until, or at least once in From..By
	what            string
	of              string // the node to check; empty for the cluster
	want            string
}

// span reports whether the expectation applies to an interval.
func (e Expectation) span() bool { return e.until > 0 || e.by > 0 }

// String returns the expectation as a line of a plan.
func (e Expectation) String() string {
	var b strings.Builder
	b.WriteString("expect ")
	switch {
	case e.at > 0:
		fmt.Fprintf(&b, "at %s ", e.at)
	case e.until > 0:
		fmt.Fprintf(&b, "from %s until %s ", e.from, e.until)
	case e.by > 0:
		fmt.Fprintf(&b, "from %s by %s ", e.from, e.by)
	}
	b.WriteString(e.what + " ")
	if e.of != "" {
		b.WriteString(e.of + " ")
	}
	return b.String() + e.want
}

// comparison selects how an observed value is compared with the expected one.
type comparison int

const (
	word     comparison = iota // equal, or not equal with "!"
	amount                     // an exact number, or a lower or upper bound
	duration                   // at most the given duration
	text                       // contains the rest of the line
	names                      // an exact list, or one that includes or excludes a name
)

// probe reads the value that an expectation checks.
type probe struct {
	comparison comparison
	of         bool // whether it takes a node argument
	counter    bool
	got        func(s *simulation, of string) string
}

// probes maps the keywords of expectations to their probes.
var probes = map[string]probe{
	"leader":        {got: func(s *simulation, _ string) string { return s.records.Leader.Holder }},
	"primary":       {got: func(s *simulation, _ string) string { return strings.Join(s.serving(), "+") }},
	"alone":         {got: func(s *simulation, _ string) string { return strings.Join(s.alone(), "+") }},
	"switchover":    {got: func(s *simulation, _ string) string { return cmp.Or(string(s.records.SwitchoverState.Value), "none") }},
	"switch-reason": {comparison: text, got: func(s *simulation, _ string) string { return s.records.Switchover.Value.Reason }},
	"maintenance":   {got: func(s *simulation, _ string) string { return maintenanceWords[s.records.Maintenance.Mode.Value] }},
	"sync-replica":  {got: func(s *simulation, _ string) string { return s.records.SyncReplica.Holder }},
	"mode":          {got: func(s *simulation, _ string) string { return string(s.records.Quorum.Value.Mode) }},
	"quorum":        {comparison: names, got: func(s *simulation, _ string) string { return nodesOf(s.records.Quorum.Value.Members) }},
	"k":             {comparison: amount, got: func(s *simulation, _ string) string { return strconv.Itoa(s.records.Quorum.Value.K) }},
	"running":       {comparison: amount, got: func(s *simulation, _ string) string { return strconv.Itoa(s.running()) }},
	"paused":        {comparison: amount, got: func(s *simulation, _ string) string { return strconv.Itoa(s.pausedForLimit()) }},
	"server": {of: true, got: func(s *simulation, of string) string {
		return s.unlessSuspended(of, string(s.servers.cluster.Server(of).Process))
	}},
	"role": {of: true, got: func(s *simulation, of string) string {
		return s.unlessSuspended(of, string(s.servers.cluster.Server(of).Role))
	}},
	"streams": {of: true, got: func(s *simulation, of string) string { return s.servers.cluster.Server(of).Receiver }},
	"copy-of": {of: true, got: func(s *simulation, of string) string { return s.servers.cluster.Server(of).Origin }},
	"slots":   {comparison: names, of: true, got: func(s *simulation, of string) string { return s.slotsOf(of) }},
	"says":    {comparison: text, of: true, got: (*simulation).publishedReason},

	"failovers":  {comparison: amount, counter: true, got: func(s *simulation, _ string) string { return strconv.Itoa(s.result.Failovers) }},
	"terms":      {comparison: amount, counter: true, got: func(s *simulation, _ string) string { return strconv.Itoa(len(s.records.History.Value)) }},
	"rebuilds":   {comparison: amount, counter: true, got: func(s *simulation, _ string) string { return strconv.Itoa(s.oracle.rebuilds) }},
	"recoveries": {comparison: amount, counter: true, got: counted("recovery")},
	"losses":     {comparison: amount, counter: true, got: (*simulation).reportedLosses},
	"rewinds":    {comparison: amount, counter: true, of: true, got: counted("rewind")},
	"clones":     {comparison: amount, counter: true, of: true, got: counted("clone")},
	"starts":     {comparison: amount, counter: true, of: true, got: counted("start")},
	"acks":       {comparison: amount, counter: true, of: true, got: counted("ack")},
	"final-archives": {comparison: amount, counter: true, got: func(s *simulation, _ string) string {
		return strconv.Itoa(s.servers.finishedArchives)
	}},
	"interruptions": {comparison: amount, counter: true, of: true, got: func(s *simulation, of string) string {
		return strconv.Itoa(s.world.host(of).large.interrupted)
	}},

	"writes": {comparison: duration, counter: true, got: func(s *simulation, _ string) string { return s.oracle.longestOutage.String() }},
}

var maintenanceWords = map[record.MaintenanceMode]string{
	record.MaintenanceOff: "off", record.MaintenanceOn: "on", record.MaintenanceLeaving: "leaving",
}

// slotsOf returns a server's replication slots as a sorted list. Slots of cluster nodes are shown
// by node name.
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

// reportedLosses returns the number of terms that began with a possible loss.
func (s *simulation) reportedLosses(string) string {
	losses := 0
	for _, term := range s.records.History.Value {
		if term.Loss != nil {
			losses++
		}
	}
	return strconv.Itoa(losses)
}

// tally identifies a counter that the oracle maintains for expectations.
type tally struct{ what, of string }

func counted(what string) func(*simulation, string) string {
	return func(s *simulation, of string) string { return strconv.Itoa(s.oracle.counts[tally{what, of}]) }
}

func parseExpectation(line []string) (Expectation, error) {
	var e Expectation
	r := &simworld.PlanLine{Words: line}
	if len(r.Words) > 0 {
		switch r.Words[0] {
		case "at":
			r.Word()
			e.at = r.Duration()
		case "from":
			r.Word()
			e.readSpan(r)
		}
	}
	e.what = r.Word()
	probe, known := probes[e.what]
	if r.Err == nil && !known {
		return e, fmt.Errorf("unknown expectation %q", e.what)
	}
	if probe.of {
		e.of = r.Word()
	}
	e.want = r.Word()
	if probe.comparison == text {
		e.want, r.Words = strings.Join(append([]string{e.want}, r.Words...), " "), nil
	}
	if err := r.End(); err != nil {
		return e, err
	}
	return e, e.check(probe)
}

// readSpan parses the interval after "from".
func (e *Expectation) readSpan(r *simworld.PlanLine) {
	e.from = r.Duration()
	end := &e.until
	switch how := r.Word(); how {
	case "until":
	case "by":
		end = &e.by
	default:
		r.Fail(fmt.Errorf("expected \"until\" or \"by\", not %q", how))
	}
	if *end = r.Duration(); *end <= e.from {
		r.Fail(errors.New("an interval must end after it starts"))
	}
}

// check rejects expectations that are malformed or could never fail.
func (e Expectation) check(what probe) error {
	switch {
	case e.what == "writes" && (e.at > 0 || e.span()):
		return errors.New("\"writes\" applies to the whole run and cannot have a time")
	case what.counter && e.by > 0:
		return errors.New("counters require \"until\" instead of \"by\"")
	case what.comparison == duration:
		_, err := time.ParseDuration(e.want)
		return err
	case what.comparison == amount:
		_, _, err := e.bounds()
		return err
	}
	return nil
}

// bounds returns the lower and upper bound of a numeric expectation. A bound of -1 means unlimited.
func (e Expectation) bounds() (least, most int, err error) {
	digits := strings.TrimRight(e.want, "+-")
	n, err := strconv.ParseUint(digits, 10, 31)
	if err != nil {
		return 0, 0, err
	}
	least, most = int(n), int(n)
	switch e.want[len(digits):] {
	case "":
	case "+":
		if most = -1; least == 0 {
			return 0, 0, errors.New("\"0+\" is always true")
		}
	case "-":
		least = -1
	default:
		return 0, 0, fmt.Errorf("expected a number with an optional + or - suffix, not %q", e.want)
	}
	return least, most, nil
}

// met reports whether an observed value satisfies the expectation.
func (e Expectation) met(got string) bool {
	switch probes[e.what].comparison {
	case amount:
		n, err := strconv.Atoi(got)
		least, most, _ := e.bounds()
		return err == nil && n >= least && (most < 0 || n <= most)
	case duration:
		is, err := time.ParseDuration(got)
		limit, _ := time.ParseDuration(e.want)
		return err == nil && is <= limit
	case text:
		return strings.Contains(got, e.want)
	case names:
		if node, with := strings.CutPrefix(e.want, "+"); with {
			return slices.Contains(strings.Split(got, ","), node)
		}
		if node, without := strings.CutPrefix(e.want, "-"); without {
			return !slices.Contains(strings.Split(got, ","), node)
		}
	case word:
		if other, is := strings.CutPrefix(e.want, "!"); is {
			return got != other
		}
	}
	return got == e.want
}

// watched is an expectation whose interval has started.
type watched struct {
	Expectation
	before int // the counter's value at the start of the interval
}

// expectAt schedules the expectations that have a time.
func (s *simulation) expectAt() {
	for n, e := range s.plan.Expect {
		id := newDigest().Str("expect").Num(uint64(n))
		switch {
		case e.at > 0:
			s.world.After(e.at, id, nil, func() { s.expect(e) })
		case e.span():
			w := &watched{Expectation: e}
			s.world.After(e.from, id, nil, func() { s.watch(w) })
			s.world.After(max(e.until, e.by), id.Str("end"), nil, func() { s.endWatch(w) })
		}
	}
}

// watch starts checking an expectation at the start of its interval.
func (s *simulation) watch(w *watched) {
	if probes[w.what].counter {
		w.before, _ = strconv.Atoi(s.observe(w.Expectation))
	}
	s.spans = append(s.spans, w)
	s.watchAll()
}

// watchAll checks the active intervals after every event, and removes those whose outcome is
// decided.
func (s *simulation) watchAll() {
	s.spans = slices.DeleteFunc(s.spans, func(w *watched) bool {
		if probes[w.what].counter {
			return false
		}
		got := s.observe(w.Expectation)
		met := w.met(got)
		if !met && w.until > 0 {
			s.unmet(w.Expectation, got)
		}
		return met == (w.by > 0)
	})
}

// endWatch evaluates an expectation at the end of its interval.
func (s *simulation) endWatch(w *watched) {
	n := slices.Index(s.spans, w)
	if n < 0 {
		return
	}
	s.spans = slices.Delete(s.spans, n, n+1)
	got := s.observe(w.Expectation)
	switch {
	case w.by > 0:
		s.unmet(w.Expectation, got)
	case probes[w.what].counter:
		after, _ := strconv.Atoi(got)
		if got = strconv.Itoa(after - w.before); !w.met(got) {
			s.unmet(w.Expectation, got)
		}
	}
}

// expectInTheEnd checks the expectations that have no time or interval.
func (s *simulation) expectInTheEnd() {
	for _, e := range s.plan.Expect {
		if e.at == 0 && !e.span() {
			s.expect(e)
		}
	}
}

func (s *simulation) expect(e Expectation) {
	if got := s.observe(e); !e.met(got) {
		if e.what == "writes" {
			got += ", until " + s.oracle.outageEnd.String()
		}
		s.unmet(e, got)
	}
}

// unmet records a failed expectation. The run continues so that it can report the others too.
func (s *simulation) unmet(e Expectation, got string) {
	v := &Violation{Rule: ruleExpectation, Text: fmt.Sprintf("%s: got %s", e, got), At: s.world.Now()}
	s.world.Printf("!!! %s", v)
	s.result.Unmet = append(s.result.Unmet, v)
}

func (s *simulation) observe(e Expectation) string {
	return cmp.Or(probes[e.what].got(s, e.of), "nobody")
}

// unlessSuspended returns "suspended" if the server of a node is suspended, and otherwise returns
// the state argument.
func (s *simulation) unlessSuspended(node, state string) string {
	if s.servers.cluster.Server(node).Suspended {
		return "suspended"
	}
	return state
}

// serving returns the hosts whose servers accept writes.
func (s *simulation) serving() []string {
	var names []string
	for _, h := range s.world.machines() {
		if server := s.servers.cluster.Server(h.name); serves(server) && !h.Halted {
			names = append(names, h.name)
		}
	}
	return names
}

// alone returns the hosts whose servers accept writes without waiting for a standby.
func (s *simulation) alone() []string {
	return slices.DeleteFunc(s.serving(), func(name string) bool { return s.servers.cluster.Server(name).Commits })
}

// running returns the number of running servers.
func (s *simulation) running() int {
	n := 0
	for _, h := range s.world.machines() {
		if s.servers.cluster.Server(h.name).Process == pg.ProcessRunning && !h.Halted {
			n++
		}
	}
	return n
}

// publishedReason returns the status message in a node's member record.
func (s *simulation) publishedReason(node string) string {
	kv, err := s.world.Store().Get(context.Background(), s.keys.Member(node))
	if err != nil {
		return ""
	}
	published, err := stored.Decode[stored.Member](kv.Key, kv.Value)
	if err != nil {
		return ""
	}
	return published.Why
}

// nodesOf returns the members' node names, separated by commas.
func nodesOf(members []quorum.Member) string {
	var nodes []string
	for _, m := range members {
		nodes = append(nodes, m.Node)
	}
	return strings.Join(nodes, ",")
}

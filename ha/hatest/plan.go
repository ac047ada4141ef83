package hatest

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/simworld"
	"github.com/pghad/pghad/internal/simworld/words"
)

// Plan is everything that is decided about a run before it begins. Its text is
// what a failure is saved as: it does not change when the code that draws plans
// from seeds does.
//
// The text has a line for each setting, and then a line for each Incident.
// Empty lines and lines that begin with # are ignored.
type Plan struct {
	Seed     uint64 // of everything that is not in the plan: latencies, jitter
	Nodes    int
	Clients  int           // besides one that is pinned to each node
	Every    time.Duration // between two inserts of a client, on average
	Length   time.Duration // of the time with faults; then everything is healed
	SlowDown float64       // of servers and disks
	Retry    time.Duration // wal_retrieve_retry_interval of the servers
	Timing   ha.Timing
	Network  Network
	Rates    []float64 // of each node's clock; missing ones are exact
	Core     []string  // the nodes that are healed in the end; empty: all
	Leaves   string    // the node that is lost once all is well; empty: none
	Mode     quorum.Mode
	Guard    bool // a guard holds each server's deadline
	// NoFailover are the nodes that may not win an election, Interval is the least one
	// between two automatic failovers.
	NoFailover []string
	Interval   time.Duration
	// First are nodes of a higher priority than all others.
	First []string
	// Own are nodes whose agents have another timing than Timing. Next, where it is not
	// zero, is that of all agents that are not the first on their host: a change that is
	// rolled out by restarts, and may never be complete.
	Own  []OwnTiming
	Next ha.Timing
	// Relaxed are nodes whose own configuration lets commits wait for no standby when
	// none is left, as long as the cluster's does not say.
	Relaxed []string
	// Careless is how many more clients lower synchronous_commit, each to another level.
	Careless int
	// Budget leaves out what would strike while so many other hosts are in trouble that
	// the cluster need not be able to bear it.
	Budget bool
	// Object makes the store of one object: sessions end by the clocks of the nodes.
	Object bool

	Incidents []Incident
	Expect    []Expectation // beyond what must always hold
}

// shortestTTL is that of all timings that a node may have.
func (p Plan) shortestTTL() time.Duration {
	shortest := p.Timing.TTL
	for _, own := range append([]OwnTiming{{Timing: p.Next}}, p.Own...) {
		if own.Timing.TTL > 0 {
			shortest = min(shortest, own.Timing.TTL)
		}
	}
	return shortest
}

// OwnTiming is the timing of one node.
type OwnTiming struct {
	Node   string
	Timing ha.Timing
}

// timingOf is what an agent of a node goes by, after so many agents there.
func (p Plan) timingOf(node string, life int) ha.Timing {
	if p.Next.TTL > 0 && life > 0 {
		return p.Next
	}
	for _, own := range p.Own {
		if own.Node == node {
			return own.Timing
		}
	}
	return p.Timing
}

// slowest is, of each duration, the longest that any agent goes by.
func (p Plan) slowest() ha.Timing {
	t := p.Timing
	for _, o := range append([]OwnTiming{{Timing: p.Next}}, p.Own...) {
		t.TTL, t.RenewEvery, t.Margin = max(t.TTL, o.Timing.TTL), max(t.RenewEvery, o.Timing.RenewEvery), max(t.Margin, o.Timing.Margin)
		t.Observe, t.Request = max(t.Observe, o.Timing.Observe), max(t.Request, o.Timing.Request)
		t.RemovalDelay, t.ElectionTimeout = max(t.RemovalDelay, o.Timing.RemovalDelay), max(t.ElectionTimeout, o.Timing.ElectionTimeout)
	}
	return t
}

// settings are those of a node.
func (p Plan) settings(node string) ha.Settings {
	own := ha.Settings{NoFailover: slices.Contains(p.NoFailover, node), MinFailoverInterval: p.Interval, Relaxed: slices.Contains(p.Relaxed, node)}
	if slices.Contains(p.First, node) {
		own.Priority = 1
	}
	return own
}

// Incident is something that is done to the cluster: at a time, or when an
// agent passes a crash point for the nth time since then.
type Incident struct {
	At    time.Duration
	Point string // "before election/vote", "does yield/signal"; empty: at the time At
	Host  string // whose agent passes Point; "any"
	Nth   int

	Verb string
	Args []string
	For  time.Duration // zero: for good, or at once
}

// String is the line of the plan.
func (i Incident) String() string { return simworld.Incident(i).String() }

// String is the text that ParsePlan reads.
func (p Plan) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "seed %d\nnodes %d\nclients %d every=%s\nlength %s\n", p.Seed, p.Nodes, p.Clients, p.Every, p.Length)
	fmt.Fprintf(&b, "servers slowdown=%g retry=%s\n", p.SlowDown, p.Retry)
	b.WriteString("timing " + timingText(p.Timing))
	fmt.Fprintf(&b, "network %s\n", simworld.Network(p.Network))
	if len(p.Rates) > 0 {
		b.WriteString("rates")
		for _, r := range p.Rates {
			fmt.Fprintf(&b, " %g", r)
		}
		b.WriteString("\n")
	}
	if len(p.Core) > 0 {
		fmt.Fprintf(&b, "core %s\n", strings.Join(p.Core, " "))
	}
	if p.Leaves != "" {
		fmt.Fprintf(&b, "leaves %s\n", p.Leaves)
	}
	if p.Mode != "" {
		fmt.Fprintf(&b, "mode %s\n", p.Mode)
	}
	if p.Guard {
		b.WriteString("guard\n")
	}
	if len(p.NoFailover) > 0 {
		fmt.Fprintf(&b, "nofailover %s\n", strings.Join(p.NoFailover, " "))
	}
	if len(p.First) > 0 {
		fmt.Fprintf(&b, "first %s\n", strings.Join(p.First, " "))
	}
	if p.Interval > 0 {
		fmt.Fprintf(&b, "interval %s\n", p.Interval)
	}
	for _, own := range p.Own {
		fmt.Fprintf(&b, "own-timing %s %s", own.Node, timingText(own.Timing))
	}
	if p.Next.TTL > 0 {
		b.WriteString("next-timing " + timingText(p.Next))
	}
	if len(p.Relaxed) > 0 {
		fmt.Fprintf(&b, "relaxed %s\n", strings.Join(p.Relaxed, " "))
	}
	if p.Careless > 0 {
		fmt.Fprintf(&b, "careless %d\n", p.Careless)
	}
	if p.Budget {
		b.WriteString("budget\n")
	}
	if p.Object {
		b.WriteString("object-store\n")
	}
	b.WriteString("\n")
	for _, i := range p.Incidents {
		b.WriteString(i.String() + "\n")
	}
	for _, e := range p.Expect {
		b.WriteString(e.String() + "\n")
	}
	return b.String()
}

func timingText(t ha.Timing) string {
	text := fmt.Sprintf("ttl=%s renew=%s margin=%s observe=%s request=%s removal=%s election=%s",
		t.TTL, t.RenewEvery, t.Margin, t.Observe, t.Request, t.RemovalDelay, t.ElectionTimeout)
	if t.Silence >= 0 {
		text += " silence=" + t.Silence.String()
	}
	return text + "\n"
}

// ParsePlan reads the text of a plan.
func ParsePlan(text string) (Plan, error) {
	var p Plan
	for number, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		if err := p.parse(line); err != nil {
			return Plan{}, fmt.Errorf("plan line %d %q: %w", number+1, line, err)
		}
	}
	if p.Nodes < 1 || p.Length <= 0 || p.Every <= 0 || p.SlowDown <= 0 || p.Retry <= 0 {
		return Plan{}, errors.New("plan: nodes, length, clients and servers are required, and positive")
	}
	for _, own := range append([]OwnTiming{{"", p.Timing}, {"", cmp.Or(p.Next, p.Timing)}}, p.Own...) {
		if err := own.Timing.Validate(); err != nil {
			return Plan{}, fmt.Errorf("plan: timing %s: %w", own.Node, err)
		}
	}
	for _, e := range p.Expect {
		if max(e.At, e.Until, e.By) > p.Length {
			return Plan{}, fmt.Errorf("plan: %q is after the end of its length, %s", e, p.Length)
		}
		if e.Of != "" && !slices.Contains(p.nodeNames(), e.Of) {
			return Plan{}, fmt.Errorf("plan: %q: there is no node %q", e, e.Of)
		}
	}
	return p, p.checkNames()
}

func (p *Plan) parse(line string) error {
	all := strings.Fields(line)
	r := &words.Reader{Words: all[1:]}
	switch all[0] {
	case "seed":
		p.Seed = r.Uint()
	case "nodes":
		p.Nodes = int(r.Uint()) //nolint:gosec // checked by its use
	case "clients":
		p.Clients = int(r.Uint()) //nolint:gosec // checked by its use
		r.Pairs(map[string]any{"every": &p.Every})
	case "length":
		p.Length = r.Duration()
	case "servers":
		r.Pairs(map[string]any{"slowdown": &p.SlowDown, "retry": &p.Retry})
	case "timing":
		p.Timing = readTiming(r)
	case "own-timing":
		node := r.Word()
		p.Own = append(p.Own, OwnTiming{node, readTiming(r)})
	case "next-timing":
		p.Next = readTiming(r)
	case "relaxed":
		p.Relaxed, r.Words = r.Words, nil
	case "careless":
		p.Careless = int(r.Uint()) //nolint:gosec // checked by its use
	case "network":
		(*simworld.Network)(&p.Network).Read(r)
	case "rates":
		for len(r.Words) > 0 {
			p.Rates = append(p.Rates, r.Float(r.Word()))
		}
	case "core":
		p.Core, r.Words = r.Words, nil
	case "leaves":
		p.Leaves = r.Word()
	case "mode":
		p.Mode = quorum.Mode(r.Word())
	case "guard":
		p.Guard = true
	case "nofailover":
		p.NoFailover, r.Words = r.Words, nil
	case "first":
		p.First, r.Words = r.Words, nil
	case "interval":
		p.Interval = r.Duration()
	case "budget":
		p.Budget = true
	case "object-store":
		p.Object = true
	case "at", "on", "from":
		i, err := parseIncident(line)
		p.Incidents = append(p.Incidents, i)
		return err
	case "expect":
		e, err := parseExpectation(r.Words)
		p.Expect = append(p.Expect, e)
		return err
	default:
		return fmt.Errorf("unknown word %q", all[0])
	}
	return r.End()
}

func parseIncident(line string) (Incident, error) {
	read, err := simworld.ParseIncident(line, verbs)
	i := Incident(read)
	if err != nil {
		return i, err
	}
	if _, known := rubbish[strings.Join(i.Args, " ")]; i.Verb == "garbage" && !known {
		return i, fmt.Errorf("unknown kind of rubbish %q", i.Args)
	}
	if i.Verb == "spoil" && spoils[i.Args[1]] == "" {
		return i, fmt.Errorf("unknown way to spoil a record %q", i.Args[1])
	}
	if i.Verb == "delete-lock" && deletedLocks[i.Args[0]] == nil {
		return i, fmt.Errorf("unknown lock %q", i.Args[0])
	}
	if i.Verb == "wrong-store" && !slices.Contains(foreignKinds, i.Args[1]) {
		return i, fmt.Errorf("unknown kind of cluster %q: expected one of %q", i.Args[1], foreignKinds)
	}
	if i.Verb == "damage-wal" {
		if _, err := strconv.ParseUint(i.Args[1], 10, 40); err != nil || i.Args[2] != "server" && i.Args[2] != "agent" {
			return i, fmt.Errorf("invalid arguments %q: expected a node, a number of bytes, and \"server\" or \"agent\"", i.Args)
		}
	}
	if i.Verb == "schedule" {
		for _, text := range i.Args[1:] {
			if _, err := time.ParseDuration(text); err != nil {
				return i, fmt.Errorf("want who takes over, in how long and with which tolerance: %w", err)
			}
		}
	}
	if !configured(i) {
		return i, fmt.Errorf("mode is quorum, sync or async, strict is on or off, not %q", i.Args)
	}
	return i, nil
}

// readTiming reads the rest of a line. Without a silence there is none: see timing.Timing.Silence.
func readTiming(r *words.Reader) ha.Timing {
	t := ha.Timing{}.Defaults()
	t.Silence = -1
	r.Pairs(map[string]any{
		"ttl": &t.TTL, "renew": &t.RenewEvery, "margin": &t.Margin, "observe": &t.Observe,
		"request": &t.Request, "removal": &t.RemovalDelay, "election": &t.ElectionTimeout, "silence": &t.Silence,
	})
	return t
}

// strikes reports whether the plan has an incident of a kind.
func (p Plan) strikes(verb string) bool {
	return slices.ContainsFunc(p.Incidents, func(i Incident) bool { return i.Verb == verb })
}

// nodeNames are a, b, c, ...
func (p Plan) nodeNames() []string {
	names := make([]string, p.Nodes)
	for i := range names {
		names[i] = string(rune('a' + i))
	}
	return names
}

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
	"github.com/pghad/pghad/internal/test/simworld"
	"github.com/pghad/pghad/pg"
)

// Plan describes a simulated cluster and its incidents. Failures are saved in the plan's text form,
// which, unlike a seed, stays valid when the plan generator changes.
//
// The text has one line per setting, followed by one line per [Incident] or [Expectation]. Empty
// lines and lines that start with # are ignored.
type Plan struct {
	Seed     uint64 // seeds everything that the plan leaves open, such as latencies
	Nodes    int
	Clients  int           // in addition to one client pinned to each node
	Every    time.Duration // mean interval between a client's inserts
	Length   time.Duration // duration of the fault phase, after which all faults are healed
	SlowDown float64       // factor for the duration of server and disk operations
	Retry    time.Duration // the servers' wal_retrieve_retry_interval
	Timing   ha.Timing
	Network  Network
	Rates    []float64 // clock speed of each node relative to true time; the default is 1
	Core     []string  // nodes that survive the fault phase; empty means all
	Leaves   string    // a node that is lost permanently after the cluster has recovered
	Mode     quorum.Mode
	Guard    bool // whether a guard enforces each server's deadline
	// NoFailover lists the nodes that must not win an election. Interval is the minimum interval
	// between automatic failovers.
	NoFailover []string
	Interval   time.Duration
	manual     bool // only an operator starts a failover
	// witness is the node that stores only WAL, or "". zones has the zone of each node, in order,
	// or is empty. Both apply only to [Simulate].
	witness string
	zones   []string
	// First lists the nodes that have a higher failover priority than the others.
	First []string
	// Own overrides Timing for individual nodes. The Next field, if not zero, is the timing of
	// every agent that has been restarted. It simulates a rolling configuration change, which may
	// never complete.
	Own  []OwnTiming
	Next ha.Timing
	// Relaxed lists the nodes whose local configuration allows commits without a synchronous
	// standby when none is available. The cluster configuration takes precedence.
	Relaxed []string
	// Careless is the number of additional clients that set synchronous_commit, each to a different
	// level.
	Careless int
	// consumer adds the consumer of a logical replication slot.
	consumer bool
	// features lists the optionalFeatures that the controllers support.
	features []pg.Feature
	// Budget, if true, skips incidents that would affect more hosts at once than the cluster is
	// designed to tolerate.
	Budget bool
	// object selects a store that keeps all keys in a single object, where the nodes' clocks
	// determine when sessions expire.
	object bool
	// embedded selects a store whose servers run with the agents. It is available only while a majority
	// of them is running.
	embedded bool
	// withoutModule leaves it to the checkpointer to make commits wait; see pgmodel.Config.Module.
	withoutModule bool

	Incidents []Incident
	Expect    []Expectation // checked in addition to the invariants
}

// shortestTTL returns the shortest TTL that any node may use.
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

// timingOf returns the timing of a node's agent after the given number of restarts.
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

// slowest returns, for each timing parameter, the longest value that any agent uses.
func (p Plan) slowest() ha.Timing {
	t := p.Timing
	for _, o := range append([]OwnTiming{{Timing: p.Next}}, p.Own...) {
		t.TTL, t.RenewEvery, t.Margin = max(t.TTL, o.Timing.TTL), max(t.RenewEvery, o.Timing.RenewEvery), max(t.Margin, o.Timing.Margin)
		t.Observe, t.Request = max(t.Observe, o.Timing.Observe), max(t.Request, o.Timing.Request)
		t.RemovalDelay, t.ElectionTimeout = max(t.RemovalDelay, o.Timing.RemovalDelay), max(t.ElectionTimeout, o.Timing.ElectionTimeout)
	}
	return t
}

// retriesRenewals reports whether the lease of every node outlasts a lost renewal.
func (p Plan) retriesRenewals() bool {
	return !slices.ContainsFunc(append([]OwnTiming{{Timing: p.Timing}, {Timing: p.Next}}, p.Own...), func(o OwnTiming) bool {
		t := o.Timing
		return t.TTL != 0 && t.TTL <= t.Margin+t.RenewEvery+2*t.Request
	})
}

// settings returns the local settings of a node.
func (p Plan) settings(node string) ha.Settings {
	own := ha.Settings{NoFailover: slices.Contains(p.NoFailover, node), MinFailoverInterval: p.Interval, ManualFailover: p.manual, Relaxed: slices.Contains(p.Relaxed, node)}
	if own.Zone = p.zoneOf(node); slices.Contains(p.First, node) {
		own.Priority = 1
	}
	return own
}

// zoneOf returns the zone of a node, or "".
func (p Plan) zoneOf(node string) string {
	if n := slices.Index(p.nodeNames(), node); n >= 0 && n < len(p.zones) {
		return p.zones[n]
	}
	return ""
}

// Incident is a fault or an operator action. It occurs at time At or, if Point is set, the Nth time
// that an agent passes that crash point after At.
type Incident struct {
	At    time.Duration
	Point string // a crash point such as "before election/vote"; optional
	Host  string // the host whose agent must pass Point, or "any"
	Nth   int

	Verb string
	Args []string
	For  time.Duration // duration; zero means until the end of the plan, or instantaneous
}

// String returns the incident as a line of a plan.
func (i Incident) String() string { return simworld.Incident(i).String() }

// String returns the plan in the format that [ParsePlan] reads.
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
	if p.witness != "" {
		fmt.Fprintf(&b, "witness %s\n", p.witness)
	}
	if len(p.zones) > 0 {
		fmt.Fprintf(&b, "zones %s\n", strings.Join(p.zones, " "))
	}
	if len(p.NoFailover) > 0 {
		fmt.Fprintf(&b, "nofailover %s\n", strings.Join(p.NoFailover, " "))
	}
	if len(p.First) > 0 {
		fmt.Fprintf(&b, "first %s\n", strings.Join(p.First, " "))
	}
	if p.manual {
		b.WriteString("manual\n")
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
	if p.consumer {
		b.WriteString("consumer\n")
	}
	for _, feature := range p.features {
		fmt.Fprintf(&b, "feature %s\n", feature)
	}
	if p.Careless > 0 {
		fmt.Fprintf(&b, "careless %d\n", p.Careless)
	}
	if p.Budget {
		b.WriteString("budget\n")
	}
	if p.object {
		b.WriteString("object-store\n")
	}
	if p.embedded {
		b.WriteString("embedded-store\n")
	}
	if p.withoutModule {
		b.WriteString("without-module\n")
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

// ParsePlan parses and validates the text form of a plan.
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
		return Plan{}, errors.New("plan: the settings nodes, length, clients and servers are required and must be positive")
	}
	for _, own := range append([]OwnTiming{{"", p.Timing}, {"", cmp.Or(p.Next, p.Timing)}}, p.Own...) {
		if err := own.Timing.Validate(); err != nil {
			return Plan{}, fmt.Errorf("plan: timing %s: %w", own.Node, err)
		}
	}
	for _, e := range p.Expect {
		if max(e.at, e.until, e.by) > p.Length {
			return Plan{}, fmt.Errorf("plan: %q extends beyond the plan's length of %s", e, p.Length)
		}
		if e.of != "" && !slices.Contains(p.nodeNames(), e.of) {
			return Plan{}, fmt.Errorf("plan: %q: unknown node %q", e, e.of)
		}
	}
	return p, p.checkNames()
}

func (p *Plan) parse(line string) error {
	all := strings.Fields(line)
	r := &simworld.PlanLine{Words: all[1:]}
	switch all[0] {
	case "seed":
		p.Seed = r.Uint()
	case "nodes":
		p.Nodes = int(r.Uint()) //nolint:gosec // plans are trusted test input
	case "clients":
		p.Clients = int(r.Uint()) //nolint:gosec // plans are trusted test input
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
	case "consumer":
		p.consumer = true
	case "feature":
		feature := pg.Feature(r.Word())
		if !slices.Contains(optionalFeatures, feature) {
			return fmt.Errorf("unknown feature %q: expected one of %q", feature, optionalFeatures)
		}
		p.features = append(p.features, feature)
	case "careless":
		p.Careless = int(r.Uint()) //nolint:gosec // plans are trusted test input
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
	case "witness":
		p.witness = r.Word()
	case "zones":
		p.zones, r.Words = r.Words, nil
	case "first":
		p.First, r.Words = r.Words, nil
	case "manual":
		p.manual = true
	case "interval":
		p.Interval = r.Duration()
	case "budget":
		p.Budget = true
	case "object-store":
		p.object = true
	case "without-module":
		p.withoutModule = true
	case "embedded-store":
		p.embedded = true
	case "at", "on", "from":
		i, err := parseIncident(line)
		p.Incidents = append(p.Incidents, i)
		return err
	case "expect":
		e, err := parseExpectation(r.Words)
		p.Expect = append(p.Expect, e)
		return err
	default:
		return fmt.Errorf("unknown keyword %q", all[0])
	}
	return r.End()
}

func parseIncident(line string) (Incident, error) {
	read, err := simworld.ParseIncident(line, verbs)
	i := Incident(read)
	if err != nil {
		return i, err
	}
	if _, known := invalidSwitchovers[strings.Join(i.Args, " ")]; i.Verb == "garbage" && !known {
		return i, fmt.Errorf("unknown kind of garbage %q", i.Args)
	}
	if i.Verb == "spoil" && corruptValues[i.Args[1]] == "" {
		return i, fmt.Errorf("unknown kind of corruption %q", i.Args[1])
	}
	if i.Verb == "delete-lock" && deletedLocks[i.Args[0]] == nil {
		return i, fmt.Errorf("unknown lock %q", i.Args[0])
	}
	if i.Verb == "wrong-store" && !slices.Contains(foreignKinds, i.Args[1]) {
		return i, fmt.Errorf("unknown kind of cluster %q: expected one of %q", i.Args[1], foreignKinds)
	}
	if choices := scopes[i.Verb]; choices != nil && !slices.Contains(choices, i.Args[1]) {
		return i, fmt.Errorf("invalid argument %q: expected one of %q", i.Args[1], choices)
	}
	if i.Verb == "damage-wal" {
		if _, err := strconv.ParseUint(i.Args[1], 10, 40); err != nil || i.Args[2] != "server" && i.Args[2] != "agent" {
			return i, fmt.Errorf("invalid arguments %q: expected a node, a number of bytes, and \"server\" or \"agent\"", i.Args)
		}
	}
	if i.Verb == "schedule" {
		for _, text := range i.Args[1:] {
			if _, err := time.ParseDuration(text); err != nil {
				return i, fmt.Errorf("expected a target, a delay and a tolerance: %w", err)
			}
		}
	}
	if !validConfigValue(i) {
		return i, fmt.Errorf("invalid value %q: mode must be quorum, sync or async, and strict must be on or off", i.Args)
	}
	return i, nil
}

// readTiming parses the rest of a timing line. Fast failover is disabled unless the line sets
// "silence"; see timing.Timing.Silence.
func readTiming(r *simworld.PlanLine) ha.Timing {
	t := ha.Timing{}.Defaults()
	t.Silence = -1
	r.Pairs(map[string]any{
		"ttl": &t.TTL, "renew": &t.RenewEvery, "margin": &t.Margin, "observe": &t.Observe,
		"request": &t.Request, "removal": &t.RemovalDelay, "election": &t.ElectionTimeout, "silence": &t.Silence,
	})
	return t
}

// hasIncident reports whether the plan contains an incident with the given verb.
func (p Plan) hasIncident(verb string) bool {
	return slices.ContainsFunc(p.Incidents, func(i Incident) bool { return i.Verb == verb })
}

// storeHosts implements ha.NodeConfig.StoreHosts.
func (p Plan) storeHosts() []string {
	if !p.embedded {
		return nil
	}
	return p.nodeNames()
}

// nodeNames returns the names of the nodes: a, b, c and so on.
func (p Plan) nodeNames() []string {
	names := make([]string, p.Nodes)
	for i := range names {
		names[i] = string(rune('a' + i))
	}
	return names
}

// Package cascade chooses the upstream of a node that is configured to stream from another standby
// (the replicatefrom tag). It performs no I/O; ha.Node executes the plan.
//
// The configured source is used while it streams from the current primary, directly or through
// other standbys. If the source fails, the node switches to the primary after a delay. If the
// source recovers, the node switches back after the same delay, which prevents flapping.
//
// A cascading standby does not count toward the quorum, so a node that must count streams from the
// primary.
package cascade

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Peer describes another node, according to its record.
type Peer struct {
	Name    string
	Source  string // its configured source; "" for the primary
	Follows string // the node that its server points at, or ""
	// Streams is true if the node is streaming from Follows in the current term and timeline, with
	// consistent data.
	Streams bool
}

// View is the input of the decision.
type View struct {
	Self    string
	Source  string // the configured source; "" for the primary
	Primary string // the primary of the current term
	Peers   []Peer
	// Current is the node that the server points at in this term, or "". Dry is true if the server
	// is not streaming from it.
	Current string
	Dry     bool
	// Refused is the reason why a recent attempt to use the source failed.
	Refused string
	// Recorded is true if the quorum record lists this incarnation of the node. Incomplete is true
	// if the node's data has not reached its minimum recovery point.
	Recorded, Incomplete bool

	// Usable is the value from the previous Plan, and Stood is how long that value has been
	// unchanged.
	Usable bool
	Stood  time.Duration
	Delay  time.Duration
}

// Plan names the node to stream from, or "" if the node should wait. Why explains any deviation
// from the configured source. Pass Usable to the next View.
type Plan struct {
	Upstream string
	Usable   bool
	Why      string
}

// String formats the plan for logs and tests.
func (p Plan) String() string {
	text := "wait"
	if p.Upstream != "" {
		text = p.Upstream
	}
	if p.Usable {
		text += " (source usable)"
	}
	if p.Why != "" {
		text += ": " + p.Why
	}
	return text
}

// Decide chooses the node's upstream.
func Decide(v View) Plan {
	switch {
	case v.Source == "" || v.Source == v.Primary:
		return Plan{Upstream: v.Primary}
	case v.Recorded:
		return Plan{Upstream: v.Primary, Why: fmt.Sprintf("streaming from %s until this node has left the quorum, then from %s", v.Primary, v.Source)}
	case v.Incomplete:
		return Plan{Upstream: v.Primary, Why: fmt.Sprintf("streaming from %s until the clone is consistent, then from %s", v.Primary, v.Source)}
	}
	if cycle := v.cycle(); cycle != "" {
		return Plan{Upstream: v.Primary, Why: "the replicatefrom tags form a cycle (" + cycle + "); streaming from " + v.Primary}
	}
	trouble := v.trouble()
	stood := v.Stood
	if v.Usable != (trouble == "") {
		stood = 0
	}
	if trouble == "" {
		return v.usable(stood)
	}
	switch left := v.Delay - stood; {
	case left > 0 && v.Current == v.Source:
		return Plan{Upstream: v.Source, Why: fmt.Sprintf("%s; will stream from %s if that lasts for %s", trouble, v.Primary, v.Delay)}
	case left > 0 && v.Current == "" && v.Refused == "":
		return Plan{Why: fmt.Sprintf("%s; will stream from %s if that lasts for %s", trouble, v.Primary, v.Delay)}
	default:
		return Plan{Upstream: v.Primary, Why: fmt.Sprintf("%s; streaming from %s", trouble, v.Primary)}
	}
}

// usable returns the plan for a usable source: stay with it, or return to it after the delay.
func (v View) usable(stood time.Duration) Plan {
	if v.Current == "" || v.Current == v.Source || stood >= v.Delay {
		return Plan{Upstream: v.Source, Usable: true}
	}
	return Plan{Upstream: v.Primary, Usable: true, Why: fmt.Sprintf("streaming from %s; will return to %s once it has been streaming for %s", v.Primary, v.Source, v.Delay)}
}

// cycle returns the chain of replicatefrom tags that leads back to this node, or "" if there is no
// such cycle.
func (v View) cycle() string {
	path := []string{v.Self}
	for name := v.Source; name != ""; {
		if slices.Contains(path, name) {
			if name != v.Self {
				return "" // the cycle is among other nodes, which fall back to the primary
			}
			return strings.Join(append(path, name), ", ")
		}
		path = append(path, name)
		p, _ := v.peer(name)
		name = p.Source
	}
	return ""
}

func (v View) peer(name string) (Peer, bool) {
	for _, p := range v.Peers {
		if p.Name == name {
			return p, true
		}
	}
	return Peer{}, false
}

// trouble returns the reason why the source cannot be used, or "" if it streams from the primary
// directly or indirectly.
func (v View) trouble() string {
	if v.Refused != "" {
		return v.Refused
	}
	if v.Dry && v.Current == v.Source {
		return "no stream from " + v.Source
	}
	seen := map[string]bool{v.Self: true}
	for name := v.Source; name != v.Primary; {
		if seen[name] {
			return fmt.Sprintf("%s streams from %s in a cycle", v.Source, name)
		}
		seen[name] = true
		p, known := v.peer(name)
		switch {
		case !known:
			return name + " has not published its status"
		case !p.Streams || p.Follows == "":
			return name + " is not streaming from " + v.Primary
		}
		name = p.Follows
	}
	return ""
}

package hatest

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// checkNames rejects a plan that refers to an unknown node. Otherwise the incident would have no
// effect and the run would pass without testing anything.
func (p Plan) checkNames() error {
	nodes := p.nodeNames()
	there := func(what, name string) error {
		if slices.Contains(nodes, name) {
			return nil
		}
		return fmt.Errorf("plan: %s: unknown node %q (the nodes are %s)", what, name, strings.Join(nodes, ", "))
	}
	for _, setting := range []struct {
		name  string
		nodes []string
	}{{"core", p.Core}, {"nofailover", p.NoFailover}, {"first", p.First}, {"relaxed", p.Relaxed}, {"witness", strings.Fields(p.witness)}} {
		for _, name := range setting.nodes {
			if err := there(setting.name, name); err != nil {
				return err
			}
		}
	}
	if p.Leaves != "" {
		if err := there("leaves", p.Leaves); err != nil {
			return err
		}
	}
	for _, own := range p.Own {
		if err := there("own-timing", own.Node); err != nil {
			return err
		}
	}
	for _, i := range p.Incidents {
		if name := p.unknownNode(i); name != "" {
			return there(strconv.Quote(i.String()), name)
		}
	}
	return nil
}

// unknownNode returns the first invalid node name in an incident, or "" if all are valid.
func (p Plan) unknownNode(i Incident) string {
	for _, name := range i.nodes() {
		if !slices.Contains(p.nodeNames(), name) && !p.isPlaceholder(name) {
			return name
		}
	}
	return ""
}

// nodes returns the node names and placeholders that an incident refers to.
func (i Incident) nodes() []string {
	var names []string
	if i.Point != "" && i.Host != "any" {
		names = append(names, i.Host)
	}
	switch i.Verb {
	case "cut", "part":
		for _, end := range i.Args {
			if end != storeHost && end != operatorHost && end != spareHost {
				names = append(names, end)
			}
		}
	case "switchover", "schedule", "failover", "remove", "clonefrom":
		if i.Args[0] != "best" {
			names = append(names, i.Args[0])
		}
	case "replicatefrom":
		names = append(names, i.Args[0])
		if i.Args[1] != "primary" {
			names = append(names, i.Args[1])
		}
	default:
		if kinds[i.Verb].targetsHost() {
			names = append(names, i.Args[0])
		}
	}
	return names
}

// isPlaceholder reports whether word refers to a node that is determined only when the incident
// starts. See simulation.resolve.
func (p Plan) isPlaceholder(word string) bool {
	if number, is := strings.CutPrefix(word, "replica"); is {
		n, err := strconv.Atoi(number)
		return err == nil && 0 < n && n < p.Nodes
	}
	return word == "leader" || word == "target" || word == "self"
}

// Package zones implements the rule by which a cluster survives the loss of a zone: every zone
// holds fewer than half of the voters. Any majority then spans two zones, and the voters outside
// any one zone are a majority. The rule applies both to the recorded quorum and to the embedded
// store.
package zones

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
)

// Node is a node that may become a voter.
type Node struct {
	Name, Zone string
	Witness    bool
}

// Layout is the set of nodes from which the voters are chosen.
type Layout []Node

// Zones returns the sorted names of the zones.
func (l Layout) Zones() []string {
	found := map[string]bool{}
	for _, n := range l {
		if n.Zone != "" {
			found[n.Zone] = true
		}
	}
	return slices.Sorted(maps.Keys(found))
}

// In returns the names of the nodes in a zone, or of those without a zone if the argument is "".
func (l Layout) In(zone string) (names []string) {
	for _, n := range l {
		if n.Zone == zone {
			names = append(names, n.Name)
		}
	}
	return names
}

// hasDataOutside reports whether a node outside the zone could become the primary.
func (l Layout) hasDataOutside(zone string) bool {
	return slices.ContainsFunc(l, func(n Node) bool { return n.Zone != zone && !n.Witness })
}

// Limit returns the number of voters that a zone may have, which is at least 1. Only the largest
// zone can have more nodes than that.
//
// Two zones cannot meet the rule, but equal halves still put every commit in both. A zone has no
// limit if leaving its nodes out would gain nothing, or would leave fewer than three voters.
func (l Layout) Limit(zone string) int {
	outside := len(l) - len(l.In(zone))
	switch {
	case len(l.In("")) > 0 || outside < 2 || !l.hasDataOutside(zone):
		return math.MaxInt
	case len(l.Zones()) == 2:
		return outside
	default:
		return outside - 1
	}
}

// Problem explains why no choice of voters lets the cluster survive the loss of every zone, and how
// to fix that. It returns "" if there is such a choice, or if no node has a zone.
func (l Layout) Problem() string {
	zones := l.Zones()
	if len(zones) == 0 {
		return ""
	}
	if missing := l.In(""); len(missing) > 0 {
		return fmt.Sprintf("zones are ignored because no zone is set on %s; set zone on every node", strings.Join(missing, ", "))
	}
	for _, zone := range zones {
		if !l.hasDataOutside(zone) {
			return fmt.Sprintf("the cluster cannot survive the loss of zone %s, which has every database server; add a database server in another zone", zone)
		}
	}
	if len(zones) > 2 {
		return ""
	}
	if len(l.In(zones[1])) > len(l.In(zones[0])) {
		zones = zones[1:]
	} else if len(l.In(zones[1])) < len(l.In(zones[0])) {
		zones = zones[:1]
	}
	return fmt.Sprintf("the cluster cannot survive the loss of zone %s, because the other zone has no majority; add a witness in a third zone", strings.Join(zones, " or "))
}

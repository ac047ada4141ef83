package quorum

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/pghad/pghad/internal/zones"
)

// SpansZones reports whether every commit is flushed in two zones. That is the case if the members
// in the primary's zone are too few to acknowledge a commit. The map gives the zone of each node.
func (c Config) SpansZones(zoneOf map[string]string) bool {
	home := zoneOf[c.Primary.Node]
	near := slices.DeleteFunc(slices.Clone(c.Members), func(m Member) bool {
		return zoneOf[m.Node] != "" && zoneOf[m.Node] != home
	})
	return home != "" && len(near) < c.K
}

// usesZones reports whether zones affect the choice of members.
func (v View) usesZones() bool {
	lacksZone := func(m Member) bool { return v.Zones[m.Node] == "" }
	return v.Recorded.Mode == ModeQuorum && !slices.ContainsFunc(v.Recorded.recordedNodes(), lacksZone)
}

// keepsZones reports whether the quorum spans zones and must continue to do so. The primary's zone
// has a surplus member while one of its members is being replaced. The other zones must not lose
// their places meanwhile, so the surplus does not count. It does count with Relaxed, where a quorum
// that cannot commit moves into the primary's zone on purpose.
func (v View) keepsZones() bool {
	if !v.usesZones() {
		return false
	}
	if v.Recorded.SpansZones(v.Zones) {
		return true
	}
	home := v.Zones[v.Recorded.Primary.Node]
	return !v.Relaxed && v.layout(v.Recorded.Members).Limit(home) <= v.Recorded.K
}

// holdsPlace reports whether a member that is down stays recorded. The member leaves only if an
// operator removes it, if a node of its zone can take its place, or if commits are blocked and
// Relaxed is set.
func (v View) holdsPlace(m Member) bool {
	if !v.keepsZones() || slices.Contains(v.Removed, m.Node) {
		return false
	}
	// Members are replaced one at a time, because one node cannot take two places.
	replaces := func(c Member) bool { return v.Zones[c.Node] == v.Zones[m.Node] && (hasData(c) || m.IsWitness()) }
	replaced := v.inZone(v.Lost, v.Zones[m.Node])[0] == m && slices.ContainsFunc(v.ready(), replaces)
	return !replaced && (!v.Relaxed || streaming(v.Sync, v.Recorded.Members) >= v.Recorded.K)
}

// layout returns the nodes of the primary and the given members.
func (v View) layout(members []Member) (layout zones.Layout) {
	for _, m := range slices.Concat([]Member{v.Recorded.Primary}, members) {
		if !slices.ContainsFunc(layout, func(n zones.Node) bool { return n.Name == m.Node }) {
			layout = append(layout, zones.Node{Name: m.Node, Zone: v.Zones[m.Node], Witness: m.IsWitness()})
		}
	}
	return layout
}

// room returns how many members a node's zone may have in addition to the given ones. The result is
// negative if the zone has too many.
func (v View) room(members []Member, node string) int {
	if !v.usesZones() {
		return math.MaxInt
	}
	zone := v.Zones[node]
	limit := v.layout(slices.Concat(members, v.ready())).Limit(zone)
	return limit - len(v.inZone(append(slices.Clone(members), v.Recorded.Primary), zone))
}

// isNear reports whether zones are in use and a node is in the primary's zone.
func (v View) isNear(m Member) bool {
	return v.usesZones() && v.Zones[m.Node] == v.Zones[v.Recorded.Primary.Node]
}

func (v View) inZone(members []Member, zone string) []Member {
	return slices.DeleteFunc(slices.Clone(members), func(m Member) bool { return v.Zones[m.Node] != zone })
}

// zoneSurplus returns the least preferred member of a zone that has too many.
func (v View) zoneSurplus(staying []Member) (memberRemoval, bool) {
	crowded := slices.DeleteFunc(slices.Clone(staying), func(m Member) bool { return v.room(staying, m.Node) >= 0 })
	if len(crowded) == 0 {
		return memberRemoval{}, false
	}
	worst := slices.MinFunc(crowded, func(a, b Member) int {
		return cmp.Or(compareBools(Streams(v.Sync, a), Streams(v.Sync, b)), v.comparePreference(a, b))
	})
	return memberRemoval{worst, fmt.Sprintf("removing %s, because zone %s must have fewer than half of the votes", worst, v.Zones[worst.Node])}, true
}

// addition returns the target that adds a candidate. A member in the primary's zone could let
// commits stay within that zone while k is still low, so k is raised first if that prevents it.
func (v View) addition(staying []Member, m Member) target {
	now := v.Recorded
	home := v.Zones[v.Recorded.Primary.Node]
	if !v.isNear(m) || !now.SpansZones(v.Zones) {
		return v.with(m)
	}
	near := len(v.inZone(staying, home)) + 1
	if near < now.K || near >= v.wantK(len(now.Members)+1) || streaming(v.Sync, now.Members) <= now.K {
		return v.with(m)
	}
	return v.toK(now.K+1, fmt.Sprintf("setting k = %d before adding %s, so that every commit stays in two zones", now.K+1, m))
}

// compareBools orders false before true.
func compareBools(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	default:
		return 1
	}
}

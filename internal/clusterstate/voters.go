package clusterstate

import (
	"cmp"
	"math"
	"slices"

	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/zones"
)

// Voters applies the zone rule to the members of the embedded etcd.
type Voters struct {
	members []string
	layout  zones.Layout // the members, and the running nodes that are ready to become members
	zoneOf  map[string]string
}

// NewVoters returns the Voters for the given members.
func NewVoters(now stored.Cluster, members []string) Voters {
	v := Voters{members: members, zoneOf: Zones(now)}
	names := slices.Clone(members)
	for _, h := range now.Members {
		if settingsOf(h.Value)[SettingEmbedded] == "true" && !slices.Contains(names, h.Name) {
			names = append(names, h.Name)
		}
	}
	for _, name := range names {
		v.layout = append(v.layout, zones.Node{Name: name, Zone: v.zoneOf[name], Witness: IsWitness(now, name)})
	}
	return v
}

// Surplus reports whether a node must run no member, because the other members in its zone already
// have all the votes that the zone may have. The defaultZone applies until the node has registered.
func (v Voters) Surplus(node, defaultZone string) bool {
	zone := cmp.Or(v.zoneOf[node], defaultZone)
	layout := v.layout
	if !slices.ContainsFunc(layout, func(n zones.Node) bool { return n.Name == node }) {
		layout = append(slices.Clone(layout), zones.Node{Name: node, Zone: zone})
	}
	// Fewer members tolerate fewer failed hosts. That pays off only if the store then survives the
	// loss of every zone.
	limit := math.MaxInt
	if layout.Problem() == "" {
		limit = layout.Limit(zone)
	}
	others := slices.DeleteFunc(slices.Clone(v.members), func(m string) bool { return m == node || v.zoneOf[m] != zone })
	return len(others) >= limit
}

// Removable reports whether a member is surplus even if no other node joins. A node that is ready
// to join may never succeed, and the store would then be left with too few members.
func (v Voters) Removable(node string) bool {
	actual := v
	actual.layout = v.layout[:len(v.members)]
	return v.Surplus(node, "") && actual.Surplus(node, "")
}

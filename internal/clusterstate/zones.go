package clusterstate

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/internal/zones"
)

// Zones returns the zone of every node that has one, including the nodes that are down.
func Zones(now stored.Cluster) map[string]string {
	zoneOf := map[string]string{}
	for node, status := range now.Status.Value.Nodes {
		if _, present := now.Member(node); !present && status.Zone != "" {
			zoneOf[node] = status.Zone
		}
	}
	for _, h := range now.Members {
		if h.Value.Zone != "" {
			zoneOf[h.Name] = h.Value.Zone
		}
	}
	return zoneOf
}

// Layout returns all nodes of the cluster with their zones.
func Layout(now stored.Cluster) (layout zones.Layout) {
	zoneOf := Zones(now)
	for _, node := range Nodes(now) {
		layout = append(layout, zones.Node{Name: node, Zone: zoneOf[node], Witness: IsWitness(now, node)})
	}
	return layout
}

// checkZones determines whether the cluster survives the loss of any one zone. It judges the
// recorded quorum and the nodes that are available now, because a planned quorum protects no commit
// yet.
func (r Reading) checkZones(h *Health, available map[string]stored.Member, hasLeader bool) {
	layout := Layout(r.Cluster)
	if len(layout.Zones()) == 0 {
		return
	}
	problem := layout.Problem()
	if hasLeader {
		problem = r.zoneProblem(layout, available)
	}
	if problem != "" {
		warnf(h, warn.Zones, "%s", problem)
	}
	survives := problem == "" && h.Tolerated > 0
	h.SurvivesZone = &survives
}

func (r Reading) zoneProblem(layout zones.Layout, available map[string]stored.Member) string {
	recorded := r.Quorum.Value.Config
	zoneOf := Zones(r.Cluster)
	if !r.Follows() && recorded.Mode != quorum.ModeQuorum {
		return fmt.Sprintf("zones are ignored in %s mode, so commits can be lost with a zone; to protect them, run pghad edit-config --set mode=quorum", recorded.Mode)
	}
	var losses []string
	if home := zoneOf[recorded.Primary.Node]; home != "" && !recorded.SpansZones(zoneOf) {
		losses = append(losses, "commits can be lost with zone "+home+", because they do not have to wait for another zone")
	}
	if problem := layout.Problem(); problem != "" {
		return strings.Join(append(losses, problem), "; ")
	}
	for _, zone := range layout.Zones() {
		if why := r.lossOfZone(layout.In(zone), available); why != "" {
			losses = append(losses, fmt.Sprintf("the cluster would not survive the loss of zone %s, because %s", zone, why))
		}
	}
	return strings.Join(losses, "; ")
}

// lossOfZone explains why the cluster would stop without the given nodes, or returns "".
func (r Reading) lossOfZone(lost []string, available map[string]stored.Member) string {
	recorded := r.Quorum.Value.Config
	left := 0
	candidate := false
	for _, m := range recorded.D() {
		info, up := available[m.Node]
		leads := m == recorded.Primary
		isAvailable := up && info.Incarnation == m.Incarnation
		if !slices.Contains(lost, m.Node) && (leads || isAvailable) {
			left++
			candidate = candidate || leads || !info.NoFailover
		}
	}
	switch needed := max(recorded.R(), recorded.W()); {
	case r.Follows():
	case left < needed:
		return fmt.Sprintf("only %d of the %d required quorum nodes are available in the other zones; start or add a node there", left, needed)
	case !candidate:
		return "no available node in the other zones may be promoted; start a replica there, or check tags.nofailover"
	}
	if r.Store == nil {
		return ""
	}
	var voters, responding int
	for _, m := range r.Store.Members {
		if m.Votes {
			voters++
		}
		if m.Votes && m.Responds && !slices.Contains(lost, m.Node) {
			responding++
		}
	}
	if responding <= voters/2 {
		return fmt.Sprintf("only %d of the store's %d voters are available in the other zones; start or add a store member there", responding, voters)
	}
	return ""
}

package setup

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/zones"
)

// IsWitness reports whether a current or former node is a witness.
func (c *Cluster) IsWitness(node string) bool { return slices.Contains(c.Witnesses, node) }

// setWitness records whether a node is a witness.
func (c *Cluster) setWitness(node string, witness bool) {
	c.Witnesses = slices.DeleteFunc(c.Witnesses, func(name string) bool { return name == node })
	if witness {
		c.Witnesses = append(c.Witnesses, node)
	}
}

// setZone records the zone of a node. An empty zone removes it.
func (c *Cluster) setZone(node, zone string) {
	if c.Zones == nil {
		c.Zones = map[string]string{}
	}
	c.Zones[node] = zone
	if zone == "" {
		delete(c.Zones, node)
	}
}

// AddWitnesses adds witnesses, such as "w=10.0.0.13", to a new cluster.
func (c *Cluster) AddWitnesses(witnesses []string) error {
	servers := len(c.Nodes)
	if len(witnesses) > 0 && servers < 2 {
		return errors.New("a witness requires two database servers, because it can never become the primary; specify another node in --nodes")
	}
	for _, item := range witnesses {
		nodes, err := appendNode(c.Nodes, item)
		if err != nil {
			return fmt.Errorf("invalid --witness: %w", err)
		}
		c.Nodes = nodes
		c.setWitness(nodes[len(nodes)-1].Name, true)
	}
	return nil
}

// AssignZones sets the zones of a new cluster from items such as "db1=east".
func (c *Cluster) AssignZones(items []string) error {
	for _, item := range items {
		node, zone, _ := strings.Cut(item, "=")
		node = strings.TrimSpace(node)
		zone = strings.TrimSpace(zone)
		if _, err := c.Find(node); err != nil {
			return fmt.Errorf("invalid --zones: %w", err)
		}
		if err := record.ValidName("zone", zone); err != nil {
			return fmt.Errorf("invalid --zones: node %s: %w; use the form %[1]s=east", node, err)
		}
		if c.Zones[node] != "" {
			return fmt.Errorf("invalid --zones: node %s is listed twice", node)
		}
		c.setZone(node, zone)
	}
	if missing := c.Layout().In(""); len(items) > 0 && len(missing) > 0 {
		return fmt.Errorf("invalid --zones: no zone is given for %s; specify a zone for every node", strings.Join(missing, ", "))
	}
	return nil
}

// Learn updates the witnesses and zones from the cluster's records, because an operator may have
// edited the configuration of a node.
func (c *Cluster) Learn(now stored.Cluster) {
	for _, node := range clusterstate.Layout(now) {
		// The records may have lost these details of a node that is down.
		_, running := now.Member(node.Name)
		if running || node.Witness {
			c.setWitness(node.Name, node.Witness)
		}
		if running || node.Zone != "" {
			c.setZone(node.Name, node.Zone)
		}
	}
}

// Layout returns the nodes with their zones.
func (c *Cluster) Layout() (layout zones.Layout) {
	for _, node := range c.Nodes {
		layout = append(layout, zones.Node{Name: node.Name, Zone: c.Zones[node.Name], Witness: c.IsWitness(node.Name)})
	}
	return layout
}

// zoneProblem explains why a cluster of the given nodes would not survive the loss of every zone,
// and how to fix that. It returns "" if it would, or if no node has a zone.
func (c *Cluster) zoneProblem(layout zones.Layout) string {
	if problem := layout.Problem(); problem != "" || c.Store.Type != config.StoreEmbedded {
		return problem
	}
	var named []string
	voters := slices.DeleteFunc(slices.Clone(layout), func(n zones.Node) bool {
		node, err := c.known(n.Name)
		if err != nil || net.ParseIP(node.Address) != nil {
			return false
		}
		named = append(named, n.Name+" in zone "+n.Zone)
		return true
	})
	if len(voters.Zones()) >= min(len(layout.Zones()), 3) {
		return ""
	}
	return fmt.Sprintf("the embedded etcd cannot survive the loss of zone %s, because a node with a host name runs no member; give an IP address to %s",
		strings.Join(voters.Zones(), " or "), strings.Join(named, ", "))
}

// spreadOverZones orders the nodes so that the zones take turns. The first node stays first.
func (c *Cluster) spreadOverZones(nodes []Node) {
	turn := map[string]int{}  // by node
	taken := map[string]int{} // by zone
	for _, node := range nodes {
		turn[node.Name] = taken[c.Zones[node.Name]]
		taken[c.Zones[node.Name]]++
	}
	slices.SortStableFunc(nodes, func(a, b Node) int { return turn[a.Name] - turn[b.Name] })
}

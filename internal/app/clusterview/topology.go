package clusterview

import (
	"fmt"
	"io"
	"strings"

	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/clusterstate"
)

// WriteTopology writes the replication topology as a tree rooted at the leader. Nodes with an
// unknown upstream appear at the top level.
func WriteTopology(w io.Writer, v View) error {
	var text strings.Builder
	fmt.Fprintf(&text, "%s\n", v.Cluster)
	shown := map[string]bool{}
	var branch func(node *view.Node, depth int)
	branch = func(node *view.Node, depth int) {
		shown[node.Name] = true
		lag := ""
		if node.Lag != nil {
			lag = fmt.Sprintf(", %d B behind", *node.Lag)
		}
		zone := ""
		if node.Zone != "" {
			zone = ", zone " + node.Zone
		}
		fmt.Fprintf(&text, "%s%s  %s, %s%s%s\n", strings.Repeat("  ", depth), node.Name, node.Role, node.State, lag, zone)
		for i := range v.Nodes {
			if child := &v.Nodes[i]; !shown[child.Name] && v.source(child) == node.Name {
				branch(child, depth+1)
			}
		}
	}
	for _, leads := range []bool{true, false} {
		for i := range v.Nodes {
			if node := &v.Nodes[i]; !shown[node.Name] && node.Leader == leads {
				branch(node, 1)
			}
		}
	}
	if _, err := io.WriteString(w, clusterstate.Printable(text.String())); err != nil {
		return fmt.Errorf("could not write the topology of cluster %s: %w", v.Cluster, err)
	}
	return nil
}

// source returns the upstream node of a replica. If the replica reports no upstream but is
// streaming, source returns the leader.
func (v View) source(node *view.Node) string {
	if node.Upstream != "" || node.State != "streaming" {
		return node.Upstream
	}
	return v.Leader
}

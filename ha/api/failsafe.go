package api

import "github.com/pghad/pghad/internal/stored"

// failsafeOf builds the response to GET /failsafe. It returns the API URLs of the nodes that keep
// the primary writable during a store outage by exchanging promises not to elect another primary.
func failsafeOf(records *stored.Cluster) map[string]string {
	nodes := map[string]string{}
	for _, m := range records.Quorum.Value.D() {
		if info, there := records.Member(m.Node); there && info.Incarnation == m.Incarnation && info.APIURL != "" {
			nodes[m.Node] = info.APIURL
		}
	}
	return nodes
}

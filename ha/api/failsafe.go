package api

import "github.com/pghad/pghad/ha/record"

// failsafeOf returns the API URLs of the nodes that take part in promises during a store outage.
func failsafeOf(records *record.Cluster) map[string]string {
	nodes := map[string]string{}
	for _, m := range records.Quorum.Value.D() {
		if info, there := records.Member(m.Node); there && info.Incarnation == m.Incarnation && info.APIURL != "" {
			nodes[m.Node] = info.APIURL
		}
	}
	return nodes
}

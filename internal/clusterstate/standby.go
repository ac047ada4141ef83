package clusterstate

import (
	"fmt"

	"github.com/pghad/pghad/internal/stored"
)

// StandbyCluster is the Verdict code of a standby cluster.
const StandbyCluster = "standby"

// StandbyClusterVerdict returns the verdict for a standby cluster, which is read-only by design.
func StandbyClusterVerdict(now stored.Cluster) Verdict {
	v := Verdict{Code: StandbyCluster, Details: []string{}}
	leader := now.StandbyLeader.Holder
	source := now.Status.Value.Source
	const standby = "Standby cluster (read-only). "
	switch {
	case leader == "":
		v.Text = standby + "No node is streaming from the source cluster."
	case source == nil || now.Status.Value.Leader != leader:
		v.Text = standby + leader + " is connecting to the source cluster."
	case !source.Streams && source.Trouble != "":
		v.Text = standby + leader + " is not receiving WAL."
		v.Details = append(v.Details, "Reason: "+sentence(source.Trouble))
	case !source.Streams:
		v.Text = fmt.Sprintf("%s%s is not receiving WAL from the source cluster%s.", standby, leader, lastSource(source.Address))
	default:
		what := "primary"
		if !source.Primary {
			what = "standby"
		}
		v.Text = fmt.Sprintf("%s%s is streaming from %s (a %s in the source cluster), timeline %s, lag %d bytes.",
			standby, leader, source.Address, what, source.Timeline, source.Lag)
	}
	if info, _ := now.Member(leader); info.Why != "" {
		v.Details = append(v.Details, Reading{Cluster: now}.nodeStatus(leader))
	}
	v.Details = append(v.Details, "To accept writes here, run pghad promote-cluster.")
	return v
}

func lastSource(address string) string {
	if address == "" {
		return ""
	}
	return "; last source: " + address
}

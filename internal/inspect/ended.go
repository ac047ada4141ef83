package inspect

import (
	"fmt"

	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/warn"
)

// Assess returns the verdict and the health. After pghad leave, the usual advice to restore the
// cluster's nodes would be wrong, so only the next step is reported.
func Assess(reading clusterstate.Reading) (clusterstate.Verdict, clusterstate.Health) {
	if reading.Departed == "" {
		return reading.Judge(), reading.Health()
	}
	// A departure is permanent, so it does not matter whether the records are current.
	verdict := clusterstate.Reading{Cluster: reading.Cluster}.Judge()
	verdict.Details = []string{}
	return verdict, clusterstate.Health{Warnings: warn.NoWrites.Each(adviceAfterLeave(reading.Cluster))}
}

// adviceAfterLeave names the exception, because a reset would take the former primary out of service.
func adviceAfterLeave(records stored.Cluster) string {
	return fmt.Sprintf("the cluster has ended, and %s continues as a plain server; run pghad reset on every node except %[1]s", records.Departed)
}

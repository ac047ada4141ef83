package stored

import "github.com/pghad/pghad/ha/record"

// Summary returns what a policy gets to see of the records.
func (c Cluster) Summary() record.Cluster {
	recorded := c.Quorum.Value
	summary := record.Cluster{
		Leader:      c.Leader.Holder,
		Primary:     recorded.Primary.Node,
		Term:        c.Failover.Value.ID,
		Maintenance: c.Maintenance.On(),
		Replacing:   c.ReplacementLock.Holder != "" && c.ReplacementLock.Holder == recorded.Primary.Node,
	}
	for _, member := range recorded.Members {
		summary.Members = append(summary.Members, member.Node)
	}
	for _, host := range c.Members {
		summary.Running = append(summary.Running, host.Name)
	}
	return summary
}

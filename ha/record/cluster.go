package record

// Cluster summarizes a cluster's records for a policy.
type Cluster struct {
	Leader  string   // the node that holds the leader lock, or ""
	Primary string   // the recorded primary, which a failover would replace
	Members []string // the recorded quorum members, apart from the primary
	Running []string // the nodes whose agents are connected to the store
	Term    uint64   // the number of the latest election

	Maintenance bool // maintenance mode is on
	Replacing   bool // the primary has stopped for an upgrade or a restore
}

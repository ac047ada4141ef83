// Package role defines the roles that the Observe method of ha.Instance returns.
package role

// Action identifies what a node should do in one iteration of its loop.
type Action string

// Each role but Wait has a method of ha.Instance.
const (
	Bootstrap Action = "bootstrap" // the cluster does not exist; see CreateCluster
	Elect     Action = "elect"     // the cluster has no leader, and this node has a vote; see Vote
	Lead      Action = "lead"      // this node is the leader; see Lead
	Follow    Action = "follow"    // another node is the leader; see Follow
	Wait      Action = "wait"      // the caller has nothing to do
)

package ha

import (
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/rejoin"
)

// Policy lets a program veto automatic actions of its node. Each function is called before the
// action and must not block. A call does not imply that the action follows. The function returns
// the reason for refusing the action, or "" to allow it. After a refusal, the node waits and calls
// the function again; NodeStatus.Why and "pghad why" show the reason. A nil function allows
// everything, and actions that an operator requested are always allowed.
//
// Use the same policy on all nodes of a cluster. Otherwise one node may do what another refuses.
type Policy struct {
	// Failover is called repeatedly while the cluster has no leader or the members suspect that the
	// leader has failed. A refusal prevents this node from starting a failover. It does not affect
	// an election in progress, or the recorded primary in a cluster without a leader.
	Failover func(now record.Cluster) (refusal string)
	// Rebuild is called before the node's data is rewound or re-cloned. It is not called for a
	// clone alongside the old data (rejoin.Beside).
	Rebuild func(plan rejoin.Plan) (refusal string)
}

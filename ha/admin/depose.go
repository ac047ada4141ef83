package admin

import (
	"errors"
	"fmt"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/election"
	"github.com/pghad/pghad/ha/record"
)

// previewDeposition completes the preview of a failover that replaces a running leader.
func previewDeposition(p FailoverPreview, req FailoverRequest) (FailoverPreview, error) {
	leader := p.now.Leader.Holder
	switch {
	case req.Candidate == leader:
		return p, fmt.Errorf("failover %w: %s is already the leader", ErrRefused, leader)
	case len(p.Recorded.Members) == 0:
		return p, fmt.Errorf("failover %w: %s is the only recorded node, so no other node could be elected", ErrRefused, leader)
	// The former primary abstains, and with k = 0 no other node is known to have every commit.
	case p.Recorded.K == 0 && !req.AllowLoss:
		return p, fmt.Errorf("failover %w: commits on %s do not wait for a standby and may be lost; use a switchover, or allow data loss", ErrRefused, leader)
	}
	p.Open, p.Deposes, p.Undecided = false, leader, errors.New(leader+" is still the leader")
	return p, nil
}

// depose returns the transaction that deletes the leader lock and opens an election. It leaves the
// lock's companion key alone, so that the nodes vote only after the leader has stopped its server or
// its session has expired.
func depose(now record.Cluster, keys record.Keys, state record.FailoverState) dcs.Txn {
	state.Cause, state.Reason = string(election.CodeDeposed), "an operator deposed "+now.Leader.Holder
	return dcs.Txn{
		If: []dcs.Guard{
			dcs.Held(keys.Leader(), now.Leader.Created),
			now.Quorum.Guard(keys.Quorum()), now.Failover.Guard(keys.FailoverState()), now.Maintenance.Mode.Guard(keys.Maintenance()),
		},
		Then: []dcs.Op{{Key: keys.Leader(), Delete: true}, {Key: keys.FailoverState(), Value: record.Encode(state)}},
	}
}

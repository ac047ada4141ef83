package admin

import (
	"errors"
	"fmt"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/decide/election"
	"github.com/pghad/pghad/internal/stored"
)

// previewDeposition completes the preview of a failover that replaces a running leader.
func previewDeposition(p FailoverPreview, req FailoverRequest) (FailoverPreview, error) {
	leader := p.now.Leader.Holder
	switch {
	case req.Candidate != "":
		return p, fmt.Errorf("failover %w: the election that follows chooses the successor of %s; do not name a candidate", ErrRefused, leader)
	case len(p.Recorded.Members) == 0:
		return p, fmt.Errorf("failover %w: %s is the only recorded node, so no other node could be elected", ErrRefused, leader)
	// The former primary abstains, so the other votes alone must cover every commit.
	case !clusterstate.CanElectWithoutPrimary(p.now) && !req.AllowLoss:
		return p, fmt.Errorf("failover %w: the other running nodes cannot elect a primary that is sure to have every commit of %s (commits wait for %s); "+
			"start the missing nodes, use a switchover, or allow data loss", ErrRefused, leader, clusterstate.WaitsFor(p.Recorded))
	}
	p.Open = false
	p.Deposes = leader
	p.Undecided = errors.New(leader + " is still the leader")
	return p, nil
}

// depose returns the transaction that deletes the leader lock and opens an election. It leaves the
// lock's companion key alone, so that the nodes vote only after the leader has stopped its server or
// its session has expired.
func depose(now stored.Cluster, keys record.Keys, state stored.FailoverState) dcs.Txn {
	state.Cause = string(election.CodeDeposed)
	state.Reason = "an operator deposed " + now.Leader.Holder
	return dcs.Txn{
		If: []dcs.Guard{
			dcs.Held(keys.Leader(), now.Leader.Created),
			now.Quorum.Guard(keys.Quorum()),
			now.Failover.Guard(keys.FailoverState()),
			now.Maintenance.Mode.Guard(keys.Maintenance()),
		},
		Then: []dcs.Op{{Key: keys.Leader(), Delete: true}, {Key: keys.FailoverState(), Value: stored.Encode(state)}},
	}
}

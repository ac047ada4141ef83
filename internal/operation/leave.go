package operation

import (
	"context"
	"fmt"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/defaults"
	"github.com/pghad/pghad/internal/stored"
)

// RecordDeparture ends the cluster for good, so that its primary can continue without an agent. No node
// can become the primary afterward, whatever its version, and not even by a forced failover. Repeating
// the call has no effect.
//
// It returns ErrRefused unless the given incarnation is the recorded primary and maintenance mode is on,
// which keeps its server running.
func (c *Client) RecordDeparture(ctx context.Context, primary quorum.Member) error {
	nonce, err := defaults.Nonce(c.cfg.Rand)
	if err != nil {
		return err
	}
	return c.Commit(ctx, Write{What: "could not record the departure", Plan: func(now stored.Cluster) (dcs.Txn, error) {
		if now.Departed == primary.Node {
			return dcs.Txn{}, nil
		}
		if why := cannotDepart(now, primary); why != "" {
			return dcs.Txn{}, fmt.Errorf("departure %w: %s", ErrRefused, why)
		}
		keys := now.Keys
		recorded := now.Quorum.Value
		return dcs.Txn{
			If: []dcs.Guard{
				now.Quorum.Guard(keys.Quorum()), now.Failover.Guard(keys.FailoverState()),
				now.Promoting.Guard(keys.CurrentPromotingHost()), now.Maintenance.Mode.Guard(keys.Maintenance()),
			},
			Then: []dcs.Op{
				// No other node can vote, even if an operator deletes the next record.
				{Key: keys.Quorum(), Value: stored.Encode(recorded.Next(nonce, quorum.Config{Mode: recorded.Mode, Primary: primary}))},
				// Every version stops acting on a record in a newer format, and no leader repairs this one.
				{Key: keys.CurrentPromotingHost(), Value: fmt.Appendf(nil, `{"format":2,"departed":%q}`, primary.Node)},
			},
		}, nil
	}})
}

func cannotDepart(now stored.Cluster, primary quorum.Member) string {
	switch {
	case len(now.Errs) > 0:
		return now.Errs[0].Error()
	case clusterstate.Stale(now) != "":
		return clusterstate.Stale(now)
	case now.Quorum.Value.Primary != primary || now.Failover.Value.Phase != stored.PhaseTaken:
		return primary.Node + " is no longer the primary"
	case now.Generation.Value.Pending != nil:
		return "an upgrade or a restore is in progress"
	case now.Maintenance.Mode.Value != record.MaintenanceOn:
		return "maintenance mode is off"
	}
	return ""
}

package operation

import (
	"context"
	"fmt"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/defaults"
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/internal/stored"
)

// Reclone describes the source cluster's data, which replaces that of a standby cluster.
type Reclone struct {
	SystemID string
	Major    int
	Cause    record.GenerationCause
	By       string
}

// RecloneStandbyCluster starts a new data generation in a standby cluster. As after an upgrade or a
// restore, every node retires its data and clones the new data, including nodes that return later.
//
// It returns ErrRefused unless the cluster is a standby cluster, and the records are sound.
func (c *Client) RecloneStandbyCluster(ctx context.Context, r Reclone) error {
	nonce, err := defaults.Nonce(c.cfg.Rand)
	if err != nil {
		return err
	}
	applied := func(now stored.Cluster) bool { return now.Generation.Value.Nonce == nonce }
	return c.Commit(ctx, Write{What: "re-clone the standby cluster", Applied: applied, Plan: func(now stored.Cluster) (dcs.Txn, error) {
		var why string
		switch {
		case applied(now):
			return dcs.Txn{}, nil
		case len(now.Errs) > 0 || generationIsUnreadable(now):
			why = "some records are unreadable"
		case !now.Follows(): // It may have commits of its own.
			why = "this is not a standby cluster"
		case clusterstate.Stale(now) != "":
			why = clusterstate.Stale(now)
		default:
			return recloneTxn(now, r, nonce, c.Now()), nil
		}
		return dcs.Txn{}, fmt.Errorf("re-clone %w: %s", ErrRefused, why)
	}})
}

func recloneTxn(now stored.Cluster, r Reclone, nonce, at string) dcs.Txn {
	keys := now.Keys
	recorded := now.Quorum.Value
	// The final position of a demotion describes the old data.
	standby := stored.Standby{Since: recorded.Standby.Since, By: recorded.Standby.By, Origin: stored.Origin(nil, recorded)}
	// The nodes compare terms to find out whether their data is outdated. They count a cluster that has
	// never had a term as being in term 1.
	state := stored.FailoverState{
		Format: stored.Format,
		ID:     max(now.Failover.Value.ID, now.HighestPledge(), 1) + 1,
		Nonce:  nonce,
		Phase:  stored.PhaseTaken,
		Opened: at,
		Reason: "re-clone of the standby cluster",
	}
	generation := stored.Generation{
		Format:   stored.Format,
		Number:   now.Generation.Value.Number + 1,
		Nonce:    nonce,
		Cause:    r.Cause,
		Term:     state.ID,
		Major:    r.Major,
		Former:   now.Initialize.Value,
		What:     fmt.Sprintf("re-cloned from the source cluster (PostgreSQL %d)", r.Major),
		By:       r.By,
		At:       at,
		Previous: newestGenerations(now.Generation.Value, keptGenerations),
	}
	return dcs.Txn{
		If: append(ElectionGuards(now, keys), now.Generation.Guard(keys.Generation()), now.Initialize.Guard(keys.Initialize())),
		// Without its lock, the standby leader cannot publish the positions of the old data again.
		Then: append(leasing.Deletions(keys.StandbyLeader()),
			dcs.Op{Key: keys.Initialize(), Value: []byte(r.SystemID)},
			dcs.Op{Key: keys.Quorum(), Value: stored.Encode(recorded.Follow(nonce, standby))},
			dcs.Op{Key: keys.FailoverState(), Value: stored.Encode(state)},
			dcs.Op{Key: keys.Generation(), Value: stored.Encode(generation)},
			dcs.Op{Key: keys.Status(), Value: stored.Encode(stored.Status{Format: stored.Format, CreatedSlots: now.Status.Value.CreatedSlots})},
		),
	}
}

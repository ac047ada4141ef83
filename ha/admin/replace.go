package admin

import (
	"cmp"
	"context"
	"fmt"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/decide/election"
	"github.com/pghad/pghad/internal/defaults"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// unrecorded returns the candidate's WAL position if the candidate's data is not in the quorum
// record. If candidate is "", it returns the best node with such data, but only if none of the
// copies in the quorum record is left.
func unrecorded(now stored.Cluster, candidate string) (clusterstate.NodePosition, bool) {
	if candidate == "" && !clusterstate.NoRecordedDataLeft(now) {
		return clusterstate.NodePosition{}, false
	}
	for _, h := range clusterstate.Unrecorded(now) {
		if candidate == "" || h.Member.Node == candidate {
			return h, true
		}
	}
	return clusterstate.NodePosition{}, false
}

// nonVoter returns the candidate if it is running and has data but no vote with a position. If its
// server reports no position, the result has the last one that is known.
func nonVoter(now stored.Cluster, candidate string, known map[quorum.Member]pg.Position) (clusterstate.NodePosition, bool) {
	for _, h := range clusterstate.NonVoters(now) {
		if h.Member.Node == candidate {
			h.Position = cmp.Or(h.Position, known[h.Member], pg.Position{Timeline: now.Timeline.Value})
			return h, true
		}
	}
	return clusterstate.NodePosition{}, false
}

// replace records the winner from the preview as the primary and as the only copy of the data. That
// node's vote alone decides the next election, and the other nodes rejoin as its replicas. The new
// history entry records the data loss; no node is the leader in the entry's term.
func (o *Operator) replace(ctx context.Context, shown FailoverPreview, req FailoverRequest) error {
	by := cmp.Or(req.By, operation.DefaultRequester)
	nonce, err := defaults.Nonce(o.cfg.Rand)
	if err != nil {
		return err
	}
	now := shown.now
	keys := o.cfg.Keys
	winner := shown.Override.Winner
	recorded := now.Quorum.Value
	next := recorded.Next(nonce, recorded.Alone(winner))
	state := stored.FailoverState{
		Format:     stored.Format,
		ID:         nextElectionID(now),
		Nonce:      nonce,
		Phase:      stored.PhaseTaken,
		Manager:    by,
		Electorate: next.D(),
		Winner:     winner,
		Opened:     o.client.Now(),
		Loss:       shown.Loss(),
		Reason:     fmt.Sprintf("%s chose the data of %s to replace all other copies", by, winner.Node),
	}
	term := stored.Term{
		ID:       state.ID,
		Primary:  winner.Node,
		Timeline: shown.Override.Position.Timeline,
		At:       state.Opened,
		Loss:     state.Loss,
		Cause:    stored.CauseOperator,
	}
	if now.Failover.Value.Open() { // The winner catches up from the voters in this report.
		plan := election.Plan{Code: election.CodeOperator, Winner: winner, Why: state.Reason}
		term.Report = clusterstate.WithWinner(now, plan).Report
		term.Report.By = by
	}
	txn := dcs.Txn{
		If: append(operation.ElectionGuards(now, keys), now.History.Guard(keys.History())),
		Then: []dcs.Op{
			{Key: keys.Quorum(), Value: stored.Encode(next)},
			{Key: keys.FailoverState(), Value: stored.Encode(state)},
			{Key: keys.History(), Value: stored.Encode(now.Began(term))},
		},
	}
	req.reserveTimelines(&txn, now, shown.Override.Position)
	err = o.client.Commit(ctx, operation.Write{
		What: "record the replacement data", Previewed: true,
		Plan: func(stored.Cluster) (dcs.Txn, error) { return txn, nil },
		Applied: func(now stored.Cluster) bool {
			_, ok := now.History.Value.Find(state.ID)
			return ok
		},
		Lost: func(before, now stored.Cluster) bool { return now.History.Revision == before.History.Revision },
	})
	if err == nil {
		o.cfg.Logger.WarnContext(ctx, "operator chose one node's data to replace all other copies", "primary", winner.String(), "by", by)
	}
	return err
}

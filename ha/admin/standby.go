package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/defaults"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// PromotionRequest is a request to promote a standby cluster.
type PromotionRequest struct {
	By string // the person or program that makes the request
	// AllowDataLoss permits the promotion although an unavailable node may hold WAL that the other
	// nodes lack. The history records the possible loss.
	AllowDataLoss bool
	// SourceDemoted states that the source cluster was demoted without data loss. Otherwise the history
	// reports that commits of the source may be missing.
	SourceDemoted bool
}

// PromoteCluster turns a standby cluster into an independent cluster. Its nodes elect the running
// node with the most WAL as the primary, and commits wait for standbys from the start. The call has
// no effect if the cluster is not a standby cluster. Use AwaitPromotion to wait for the primary.
//
// It returns ErrRefused if no node has data that can be promoted, or if a node that cannot vote may
// hold more WAL than the voters and the request does not allow data loss.
func (o *Operator) PromoteCluster(ctx context.Context, req PromotionRequest) error {
	nonce, err := defaults.Nonce(o.cfg.Rand)
	if err != nil {
		return fmt.Errorf("promote the cluster: %w", err)
	}
	err = o.client.Commit(ctx, operation.Write{What: "promote the cluster", Plan: func(now stored.Cluster) (dcs.Txn, error) {
		return o.promotionTxn(now, nonce, req)
	}})
	if err == nil {
		o.cfg.Logger.InfoContext(ctx, "promoted the standby cluster", "by", req.By)
	}
	return err
}

// AwaitPromotion waits up to limit for the first primary of a promoted standby cluster, like
// AwaitFailover.
//
// A node that failed just before the promotion still appears to be running, so the election waits
// for its vote. If that node may hold more WAL than the others and has not voted after an election
// timeout, AwaitPromotion returns ErrRefused and the election keeps waiting. If the request allows
// data loss, AwaitPromotion decides the election without the node instead.
func (o *Operator) AwaitPromotion(ctx context.Context, req PromotionRequest, limit time.Duration, progress func(FailoverProgress)) (stored.Cluster, error) {
	for patience := o.cfg.Timing.ElectionTimeout; limit > patience; limit -= patience {
		now, err := o.AwaitFailover(ctx, patience, progress)
		if err != nil || now.Leader.Held() {
			break
		}
		var missing []string
		for _, m := range clusterstate.Election(now).MissingRequired() {
			missing = append(missing, m.Node)
		}
		if len(missing) == 0 || now.Failover.Value.Phase != stored.PhaseFencing {
			continue
		}
		if !req.AllowDataLoss {
			return now, fmt.Errorf("%w; the cluster no longer follows its source and has no primary until then", mayLoseWAL(missing))
		}
		decision := FailoverRequest{By: req.By, AllowLoss: true}
		shown, err := previewFailover(now, decision)
		if err == nil && shown.Undecided == nil {
			err = o.DecideElection(ctx, shown, decision)
		}
		if err != nil && !errors.Is(err, dcs.ErrConflict) { // After a conflict, the next round decides again.
			return now, err
		}
	}
	return o.AwaitFailover(ctx, limit, progress)
}

func mayLoseWAL(nodes []string) error {
	return fmt.Errorf("promotion %w: %s cannot vote and may hold WAL that the other nodes lack; start pghad there, or use --allow-data-loss",
		ErrRefused, strings.Join(nodes, ", "))
}

// promotionLoss describes the WAL that may be lost by promoting the cluster without the given
// nodes, which may hold more WAL than the voters.
func promotionLoss(now stored.Cluster, nodes []string) *record.Loss {
	loss := &record.Loss{Unknown: true}
	for _, node := range nodes {
		info, _ := now.Member(node) // The record of a node expires with its session.
		loss.Missing = append(loss.Missing, quorum.Member{Node: node, Incarnation: cmp.Or(info.Incarnation, "unknown")})
	}
	loss.Of = loss.Missing[0]
	return loss
}

// promotionTxn creates the records of an ordinary cluster as if the standby leader had been its
// primary and had failed. That triggers an election in which all nodes vote.
func (o *Operator) promotionTxn(now stored.Cluster, nonce string, req PromotionRequest) (dcs.Txn, error) {
	switch {
	case len(now.Errs) > 0:
		return dcs.Txn{}, fmt.Errorf("promotion %w: some records are unreadable: %w", ErrRefused, now.Errs[0])
	case now.Quorum.Value.Version == 0:
		return dcs.Txn{}, fmt.Errorf("promotion %w: the cluster does not exist", ErrRefused)
	case !now.Follows():
		return dcs.Txn{}, nil
	}
	first, newest, err := initialQuorum(now)
	if err != nil {
		return dcs.Txn{}, err
	}
	keys := o.cfg.Keys
	id := nextElectionID(now)
	state := stored.FailoverState{
		Format:     stored.Format,
		ID:         id,
		Nonce:      nonce,
		Phase:      stored.PhaseTaken,
		Electorate: first.D(),
		Winner:     first.Primary,
		Reason:     "standby cluster promoted by " + req.By,
	}
	term := stored.Term{
		ID:       id,
		Primary:  first.Primary.Node,
		Timeline: newest + clusterstate.TimelineGap,
		At:       o.client.Now(),
		Cause:    stored.CausePromoted,

		SourceMayHaveMore: !req.SourceDemoted,
	}
	term.Origin = stored.Origin(now.History.Value, now.Quorum.Value)
	if ahead := clusterstate.MayHoldMore(now, first); len(ahead) > 0 {
		if !req.AllowDataLoss {
			return dcs.Txn{}, mayLoseWAL(ahead)
		}
		term.Loss = promotionLoss(now, ahead)
	}
	// If that node won, the cluster would lose the commits that it has received from its source
	// since the demotion.
	if node := clusterstate.Outdated(now, first); node != "" && !req.AllowDataLoss {
		return dcs.Txn{}, fmt.Errorf("promotion %w: %s still has its data from before the demotion, and would become the primary; wait until it has rejoined, or run pghad reinit %[2]s",
			ErrRefused, node)
	}
	peak := now.Status.Value.Peak
	// The names of the voters do not show that they have all WAL, because the standby leader may
	// have been re-cloned from a node that was behind.
	if term.Loss == nil && clusterstate.LostPeak(now, first) {
		if !req.AllowDataLoss {
			return dcs.Txn{}, fmt.Errorf("promotion %w: %s had WAL up to %s, and no running node has reached that position; wait until a node has caught up, or use --allow-data-loss",
				ErrRefused, peak.Member.Node, peak.Position)
		}
		term.Loss = &record.Loss{Of: peak.Member, Published: peak.Position, Unknown: true}
	}
	if term.Loss != nil {
		term.Covers = slices.MaxFunc([]pg.Position{peak.Position, now.Status.Value.Committed.Position}, pg.Position.Compare)
	}
	txn := dcs.Txn{
		If: []dcs.Guard{
			{Key: keys.Leader(), Absent: true},
			now.Quorum.Guard(keys.Quorum()),
			now.Failover.Guard(keys.FailoverState()),
			now.History.Guard(keys.History()),
			now.Timeline.Guard(keys.Timeline()),
			now.Promoting.Guard(keys.CurrentPromotingHost()),
		},
		Then: []dcs.Op{
			{Key: keys.Quorum(), Value: stored.Encode(now.Quorum.Value.Next(nonce, first))},
			{Key: keys.FailoverState(), Value: stored.Encode(state)},
			{Key: keys.History(), Value: stored.Encode(stored.History{term})},
			{Key: keys.Timeline(), Value: []byte(newest.String())},
			{Key: keys.CurrentPromotingHost()},
		},
	}
	endOpenSwitchover(now, &txn)
	return txn, nil
}

// initialQuorum returns the nodes that elect the first primary, and their newest timeline. It
// selects every running node that has complete data and can be a synchronous standby.
func initialQuorum(now stored.Cluster) (quorum.Config, pg.Timeline, error) {
	able := slices.DeleteFunc(slices.Clone(now.Members), func(h stored.Host) bool {
		info := h.Value
		hasData := info.Incarnation != "" && info.Timeline != 0 && !info.Witness
		runsAsReplica := info.Role == "replica" && slices.Contains(now.Alive, h.Name)
		maySync := !info.NoSync && info.Tags.ReplicateFrom == ""
		return !hasData || !runsAsReplica || !maySync
	})
	first := quorum.Config{Mode: now.Quorum.Value.Mode}
	if len(able) == 0 {
		return first, 0, fmt.Errorf("promotion %w: no running node has complete data", ErrRefused)
	}
	var newest pg.Timeline
	for _, h := range able {
		newest = max(newest, h.Value.Timeline)
	}
	at := slices.IndexFunc(able, func(h stored.Host) bool { return h.Name == now.StandbyLeader.Holder })
	for i, h := range able {
		member := quorum.Member{Node: h.Name, Incarnation: h.Value.Incarnation}
		if i == max(at, 0) {
			first.Primary = member
		} else {
			first.Members = append(first.Members, member)
		}
	}
	slices.SortFunc(first.Members, quorum.Member.Compare)
	if first.Mode != quorum.ModeAsync {
		first.K = min(1, len(first.Members))
	}
	// A node that is down or still being cloned shows that the cluster is meant to have a replica.
	hasOtherServer := slices.ContainsFunc(now.Members, func(h stored.Host) bool {
		return h.Name != first.Primary.Node && !h.Value.Witness
	})
	first.AwaitReplica = first.K == 0 && hasOtherServer
	return first, newest, nil
}

// DemotionRequest requests that a cluster become a standby cluster.
type DemotionRequest struct {
	By string // the requesting user or program
	// AllowDataLoss permits the loss of commits that the other cluster does not have.
	AllowDataLoss bool
}

// DemoteCluster asks the leader to turn the cluster into a standby cluster of the source in the
// nodes' configuration (ha.Settings.Source). If that source is currently a standby cluster of this
// one, the leader first sends it all WAL, and refuses if it cannot. If the source has its own
// primary, data that only this cluster has is discarded. The call has no effect if the cluster is
// already a standby cluster. Use AwaitDemotion to wait for the result.
//
// It returns ErrRefused if there is no leader, if maintenance mode is on, or if a quorum member
// is offline.
func (o *Operator) DemoteCluster(ctx context.Context, req DemotionRequest) error {
	nonce, err := defaults.Nonce(o.cfg.Rand)
	if err != nil {
		return fmt.Errorf("demote the cluster: %w", err)
	}
	request := stored.Demotion{
		Format:        stored.Format,
		ID:            nonce,
		By:            req.By,
		At:            o.cfg.Wall().UTC(),
		AllowDataLoss: req.AllowDataLoss,
	}
	return o.client.Commit(ctx, operation.Write{What: "demote the cluster", Plan: func(now stored.Cluster) (dcs.Txn, error) {
		return o.demoting(now, request)
	}})
}

func (o *Operator) demoting(now stored.Cluster, request stored.Demotion) (dcs.Txn, error) {
	if now.Follows() || now.Demotion.Value.ID == request.ID {
		return dcs.Txn{}, nil
	}
	if why := notDemotable(now); why != "" {
		return dcs.Txn{}, fmt.Errorf("demotion %w: %s", ErrRefused, why)
	}
	keys := o.cfg.Keys
	return dcs.Txn{
		If: []dcs.Guard{
			dcs.Held(keys.Leader(), now.Leader.Created),
			now.Quorum.Guard(keys.Quorum()),
			now.Demotion.Guard(keys.Demotion()),
			now.Maintenance.Mode.Guard(keys.Maintenance()),
		},
		Then: []dcs.Op{{Key: keys.Demotion(), Value: stored.Encode(request)}},
	}, nil
}

// notDemotable explains why the cluster cannot become a standby cluster now, or returns "".
func notDemotable(now stored.Cluster) string {
	if _, err := now.InOffice(); err != nil {
		return "there is no leader: " + err.Error()
	}
	if now.Maintenance.On() {
		return "maintenance mode is on"
	}
	for _, m := range now.Quorum.Value.D() {
		if _, present := now.Member(m.Node); !present {
			return m.Node + " is offline; start it first"
		}
	}
	return ""
}

// AwaitDemotion waits until the cluster is a standby cluster. It returns ErrRefused with the
// leader's reason if the leader refuses, or the cause of ctx if ctx is done.
func (o *Operator) AwaitDemotion(ctx context.Context) error {
	refused := ""
	err := o.watch(ctx, func(now stored.Cluster, err error) bool {
		if err != nil {
			return false
		}
		refused = now.Demotion.Value.Refused
		if now.Follows() {
			refused = ""
			return true
		}
		return refused != ""
	})
	switch {
	case err != nil:
		return fmt.Errorf("wait for the demotion: %w", err)
	case refused != "":
		return fmt.Errorf("demotion %w: %s", ErrRefused, refused)
	}
	return nil
}

package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/injected"
	"github.com/pghad/pghad/pg"
)

// timelineLeap is how many numbers of timelines a standby cluster leaves out when it is promoted. The
// cluster that it followed may go on, and uses the next ones for promotions of its own.
const timelineLeap = 16

// PromoteCluster makes a standby cluster a cluster of its own: from then on it follows no other one. Its
// nodes elect a primary, which is the one that holds the most of those that run, and commits wait for
// others from the first one on. It is nothing where the cluster follows no other one: see AwaitFailover
// for the primary.
//
// ErrRefused: no node has data that could be promoted.
func (o *Operator) PromoteCluster(ctx context.Context, by string) error {
	nonce, err := injected.Nonce(o.cfg.Rand)
	if err != nil {
		return fmt.Errorf("promote the cluster: %w", err)
	}
	err = o.commit(ctx, write{what: "promote the cluster", plan: func(now record.Cluster) (dcs.Txn, error) {
		return o.founding(now, nonce, by)
	}})
	if err == nil {
		o.cfg.Logger.InfoContext(ctx, "cluster follows no other one any more", "by", by)
	}
	return err
}

// founding makes the records of an ordinary cluster, as if the node that streamed from the other cluster
// had led it and were gone: then an election begins, with the votes of all.
func (o *Operator) founding(now record.Cluster, nonce, by string) (dcs.Txn, error) {
	switch {
	case len(now.Errs) > 0:
		return dcs.Txn{}, fmt.Errorf("promotion %w: records cannot be read: %w", ErrRefused, now.Errs[0])
	case now.Quorum.Value.Version == 0:
		return dcs.Txn{}, fmt.Errorf("promotion %w: there is no such cluster yet", ErrRefused)
	case !now.Follows():
		return dcs.Txn{}, nil
	}
	first, newest, err := founders(now)
	if err != nil {
		return dcs.Txn{}, err
	}
	keys, id := o.cfg.Keys, max(now.Failover.Value.ID, now.HighestPledge())+1
	state := record.FailoverState{
		Format: record.Format, ID: id, Nonce: nonce, Phase: record.PhaseTaken, Electorate: first.D(), Winner: first.Primary,
		Reason: "the standby cluster was promoted by " + by,
	}
	term := record.Term{ID: id, Primary: first.Primary.Node, Timeline: newest + timelineLeap, At: o.now(), Cause: record.CausePromoted}
	term.Origin = record.Origin(now.History.Value, now.Quorum.Value)
	txn := dcs.Txn{
		If: []dcs.Guard{
			{Key: keys.Leader(), Absent: true},
			now.Quorum.Guard(keys.Quorum()), now.Failover.Guard(keys.FailoverState()),
			now.History.Guard(keys.History()), now.Timeline.Guard(keys.Timeline()), now.Promoting.Guard(keys.CurrentPromotingHost()),
		},
		Then: []dcs.Op{
			{Key: keys.Quorum(), Value: record.Encode(now.Quorum.Value.Next(nonce, first))},
			{Key: keys.FailoverState(), Value: record.Encode(state)},
			{Key: keys.History(), Value: record.Encode(record.History{term})},
			{Key: keys.Timeline(), Value: []byte(newest.String())},
			{Key: keys.CurrentPromotingHost()},
		},
	}
	endOpenSwitchover(now, &txn)
	return txn, nil
}

// founders are the nodes that elect the first primary, and the newest timeline among them: all that run
// with complete data, and may be waited for by commits.
func founders(now record.Cluster) (quorum.Config, pg.Timeline, error) {
	able := slices.DeleteFunc(slices.Clone(now.Members), func(h record.Host) bool {
		said := h.Value
		return said.Incarnation == "" || said.Role != "replica" || said.Timeline == 0 || !slices.Contains(now.Alive, h.Name) ||
			said.NoSync || said.Tags.ReplicateFrom != ""
	})
	first := quorum.Config{Mode: now.Quorum.Value.Mode}
	if len(able) == 0 {
		return first, 0, fmt.Errorf("promotion %w: no node of the cluster runs with complete data", ErrRefused)
	}
	newest := slices.MaxFunc(able, func(a, b record.Host) int { return cmp.Compare(a.Value.Timeline, b.Value.Timeline) }).Value.Timeline
	at := slices.IndexFunc(able, func(h record.Host) bool { return h.Name == now.StandbyLeader.Holder })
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
	return first, newest, nil
}

// DemoteCluster is DemoteClusterWith without a permission to lose commits.
func (o *Operator) DemoteCluster(ctx context.Context, by string) error {
	return o.DemoteClusterWith(ctx, DemotionRequest{By: by})
}

// DemotionRequest asks that a cluster become a standby cluster.
type DemotionRequest struct {
	By string // the person or program that asks
	// AllowDataLoss permits that commits are lost which the other cluster does not hold.
	AllowDataLoss bool
}

// DemoteClusterWith asks the leader to make its cluster a standby cluster, of the one that the configuration of
// its nodes names (ha.Settings.Source). Where that one is a standby cluster of this one, the leader first sends it
// everything, and refuses if it cannot. Where that one has a primary of its own, what only this cluster holds is
// discarded. It is nothing where the cluster follows another one already: see AwaitDemotion for the outcome.
//
// ErrRefused: there is no leader, maintenance is on, or a node runs a version that knows no standby clusters,
// or is away and may.
func (o *Operator) DemoteClusterWith(ctx context.Context, req DemotionRequest) error {
	nonce, err := injected.Nonce(o.cfg.Rand)
	if err != nil {
		return fmt.Errorf("demote the cluster: %w", err)
	}
	asked := record.Demotion{Format: record.Format, ID: nonce, By: req.By, At: o.cfg.Wall().UTC(), AllowDataLoss: req.AllowDataLoss}
	return o.commit(ctx, write{what: "demote the cluster", plan: func(now record.Cluster) (dcs.Txn, error) {
		return o.demoting(now, asked)
	}})
}

func (o *Operator) demoting(now record.Cluster, asked record.Demotion) (dcs.Txn, error) {
	if now.Follows() || now.Demotion.Value.ID == asked.ID {
		return dcs.Txn{}, nil
	}
	if why := notDemotable(now); why != "" {
		return dcs.Txn{}, fmt.Errorf("demotion %w: %s", ErrRefused, why)
	}
	keys := o.cfg.Keys
	return dcs.Txn{
		If: []dcs.Guard{
			dcs.Held(keys.Leader(), now.Leader.Created), now.Quorum.Guard(keys.Quorum()), now.Demotion.Guard(keys.Demotion()),
			now.Maintenance.Mode.Guard(keys.Maintenance()),
		},
		Then: []dcs.Op{{Key: keys.Demotion(), Value: record.Encode(asked)}},
	}, nil
}

// notDemotable says why the cluster cannot become a standby cluster now, "" if it can. An older version would
// take the records of one for lost, and could write them anew.
func notDemotable(now record.Cluster) string {
	if _, err := now.InOffice(); err != nil {
		return "there is no leader: " + err.Error()
	}
	if now.Maintenance.On() {
		return "maintenance is on"
	}
	for _, h := range now.Members {
		if !h.Value.StandbyClusters {
			return h.Name + " runs a version of pghad that knows no standby clusters: upgrade it first"
		}
	}
	for _, m := range now.Quorum.Value.D() {
		if _, there := now.Member(m.Node); !there {
			return m.Node + " is away, and may run a version that knows no standby clusters: start it, or remove it (pghad remove)"
		}
	}
	return ""
}

// AwaitDemotion waits until the cluster is a standby cluster. ErrRefused: the leader says why it is not to be
// one. Other errors are the cause of ctx.
func (o *Operator) AwaitDemotion(ctx context.Context) error {
	refused := ""
	err := o.watch(ctx, func(now record.Cluster, err error) bool {
		if err != nil {
			return false
		}
		if refused = now.Demotion.Value.Refused; now.Follows() {
			refused = ""
			return true
		}
		return refused != ""
	})
	switch {
	case err != nil:
		return fmt.Errorf("wait for the standby cluster: %w", err)
	case refused != "":
		return fmt.Errorf("demotion %w: %s", ErrRefused, refused)
	}
	return nil
}

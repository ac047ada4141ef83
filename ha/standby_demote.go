package ha

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/internal/site"
	"github.com/pghad/pghad/ha/internal/standby"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/injected"
	"github.com/pghad/pghad/pg"
)

// errDemoted is the cause of a term's end when the cluster becomes a standby cluster.
var errDemoted = errors.New("the cluster is being demoted to a standby cluster")

// demote is the leader's reconcile step after an operator has requested a demotion to a standby
// cluster. It executes the plan of package standby.
func (s *standbyCluster) demote(ctx context.Context, v observation, l *leader) (time.Duration, error) {
	o, asked := l.activeTerm, v.records.Demotion
	view := standby.Demoting{
		ID: asked.Value.ID, AllowDataLoss: asked.Value.AllowDataLoss, Term: o.Term,
		Leads:       o.Lease.Check() == nil && v.records.Leader.Created == o.Lease.Token() && v.recorded().Primary == s.self(),
		Maintenance: s.memory.State().Maintenance, Switchover: v.records.SwitchoverState.Value.Open(), Configured: len(s.settings.Source) > 0,
		Server: v.server,
	}
	for {
		plan := s.state.Demote(view)
		switch plan.Action {
		case standby.Search:
			other, err := s.sourceCluster(v).Search(ctx)
			view.Other, view.OtherErr = &other, err
		case standby.Ship:
			view.Server, view.ShipErr = s.ship(ctx, s.sourceCluster(v), view.Receiver())
			view.Shipped = view.ShipErr == nil
		case standby.Stop:
			s.cfg.Logger.WarnContext(ctx, "stopping PostgreSQL", "because", errDemoted)
			return 0, s.server.stopWithin(ctx, s.cfg.Timing.ElectionTimeout)
		case standby.Refuse:
			return 0, s.refuseDemotion(ctx, asked, plan.Why, l)
		case standby.Demote:
			if err := s.recordDemotion(ctx, v.records, l); err != nil {
				return shortPause, err
			}
			l.endTerm(ctx, true, errDemoted)
			return 0, nil
		default:
			return l.lead(ctx, v)
		}
		if ctx.Err() != nil {
			return 0, context.Cause(ctx)
		}
	}
}

// ship stops the server once the other cluster has received all WAL, and confirms the receipt with
// that cluster. The to argument is the application name with which the other cluster streams. ship
// returns the server's new status. The server may be stopped even if ship returns an error.
func (s *standbyCluster) ship(ctx context.Context, other *site.Site, to string) (pg.Status, error) {
	s.cfg.Logger.WarnContext(ctx, "stopping PostgreSQL", "because", errDemoted, "receiver", to)
	limit := s.cfg.Timing.ElectionTimeout / 2
	end, err := s.server.yield(ctx, limit, to)
	if err != nil {
		return pg.Status{}, fmt.Errorf("could not send all WAL to the other cluster: %w", err)
	}
	if err := other.Confirm(ctx, limit, end); err != nil {
		return pg.Status{}, err
	}
	return s.cfg.Postgres.Status(ctx)
}

// recordDemotion converts the records to those of a standby cluster.
func (s *standbyCluster) recordDemotion(ctx context.Context, now record.Cluster, l *leader) error {
	nonce, err := injected.Nonce(s.cfg.Rand)
	if err != nil {
		return err
	}
	keys := s.keys
	next := now.Quorum.Value.Follow(nonce, record.Standby{
		Since: s.cfg.Wall().UTC().Format(time.RFC3339), By: now.Demotion.Value.By, Origin: record.Origin(now.History.Value, now.Quorum.Value),
	})
	return l.commitAsLeader(ctx, "standby/demote", dcs.Txn{
		If: []dcs.Guard{
			now.Quorum.Guard(keys.Quorum()), now.Failover.Guard(keys.FailoverState()), now.History.Guard(keys.History()),
			now.Promoting.Guard(keys.CurrentPromotingHost()), now.Demotion.Guard(keys.Demotion()),
		},
		Then: []dcs.Op{
			{Key: keys.Quorum(), Value: record.Encode(next)},
			{Key: keys.History()},
			{Key: keys.CurrentPromotingHost()},
			{Key: keys.Demotion()},
		},
	})
}

// refuseDemotion records the reason for refusing the operator's request.
func (s *standbyCluster) refuseDemotion(ctx context.Context, asked record.Rec[record.Demotion], why string, l *leader) error {
	s.cfg.Logger.WarnContext(ctx, "refusing to demote the cluster to a standby cluster", "reason", why)
	answer := asked.Value
	answer.Refused = why
	return l.commitAsLeader(ctx, "standby/refuse", dcs.Txn{
		If:   []dcs.Guard{asked.Guard(s.keys.Demotion())},
		Then: []dcs.Op{{Key: s.keys.Demotion(), Value: record.Encode(answer)}},
	})
}

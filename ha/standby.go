package ha

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/ha/internal/follow"
	"github.com/pghad/pghad/ha/internal/site"
	"github.com/pghad/pghad/ha/internal/standby"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/pg"
)

// standbyCluster is the part of a node that is active in a standby cluster. The node that holds the
// `standby_leader` lock streams from a server of the source cluster, and the other nodes stream
// from that node. No node is promoted and there are no terms, so the choice of the standby leader
// does not affect safety. Only the loop's goroutine uses it.
//
// After an operator promotes the cluster (admin.Operator.PromoteCluster), it is an ordinary cluster
// and starts with an election.
type standbyCluster struct {
	*env

	follower  *follower
	server    *server
	publisher *publisher

	lease *lock.Lease // the `standby_leader` lock
	site  *site.Site  // the source cluster; see sourceCluster
	state standby.State
}

// follow is the reconcile step of a node in a standby cluster. It executes the plan of package
// standby, and decides again after each request for information.
func (s *standbyCluster) follow(ctx context.Context, v observation) (time.Duration, error) {
	if s.lease != nil && s.lease.Check() != nil {
		s.drop(ctx, &s.lease)
	}
	view := s.view(v)
	for {
		plan := s.state.Step(view)
		switch plan.Action {
		case standby.Take:
			s.hold(ctx, &s.lease, s.keys.StandbyLeader(), s.cfg.Name)
			view.Mine, view.Refused = s.lease != nil, s.lease == nil
			if view.Mine {
				s.cfg.Logger.InfoContext(ctx, "this node is now the standby leader and streams from the source cluster")
			}
		case standby.Position:
			end, err := s.cfg.Postgres.Position(ctx)
			if view.Looked = true; err == nil {
				view.End = &end
			}

		case standby.Resign:
			s.cfg.Logger.InfoContext(ctx, "resigning as the standby leader", "because", plan.Why)
			s.drop(ctx, &s.lease)
			return 0, nil
		case standby.Isolate:
			s.follower.why = plan.Why
			return shortPause, s.follower.isolate(ctx, v)
		case standby.HandOver:
			return shortPause, s.handOver(ctx, v.records)
		case standby.Finish:
			return 0, s.endSwitchover(ctx, v.records, record.SwitchoverDone, "")
		case standby.Fail:
			return 0, s.endSwitchover(ctx, v.records, record.SwitchoverFailed, plan.Why)

		case standby.Lead:
			up, least := s.sourceCluster(v).Choose(ctx, v.server), time.Duration(0)
			if up.IsZero() { // each search can be slow
				plan.Why, least = s.site.Trouble, s.cfg.Timing.Observe
			}
			pause, err := s.streamFrom(ctx, v, follow.Pointed{Upstream: up}, plan.Why, nil)
			pause = max(pause, least)
			return pause, errors.Join(err, s.publish(ctx, v))
		case standby.Follow:
			up, err := s.upstreamOf(v, view.Holder)
			return s.streamFrom(ctx, v, follow.Pointed{Node: view.Holder, Upstream: up}, "", err)
		default: // there is nothing to follow
			return s.streamFrom(ctx, v, follow.Pointed{}, plan.Why, nil)
		}
	}
}

// view builds the decision input for package standby.
func (s *standbyCluster) view(v observation) standby.View {
	leader, asked, state := v.records.StandbyLeader, v.records.Switchover.Value, v.records.SwitchoverState.Value
	view := standby.View{
		Now: s.cfg.Clock.Now(), Timing: s.cfg.Timing, Name: s.cfg.Name, Server: v.server,
		Holder: leader.Holder, Mine: s.lease != nil && leader.Created == s.lease.Token(),
		Switchover: standby.Switchover{
			ID: asked.ID, From: asked.Hostname, To: asked.Target, Open: state.Open(), Committed: state == record.SwitchoverCommitted,
		},
	}
	switch {
	case len(s.settings.Source) == 0:
		view.Barred = "no source server is configured"
	case s.settings.barredFromLeading():
		view.Barred = "the node's tags do not allow it to be the leader"
	}
	for _, h := range v.records.Members {
		if published := h.Value; h.Name != s.cfg.Name {
			view.Peers = append(view.Peers, standby.Peer{
				Name: h.Name, Runs: slices.Contains(v.records.Alive, h.Name), Barred: published.NoFailover,
				Holds: pg.Position{Timeline: published.Timeline, LSN: pg.LSN(published.XlogLSN)},
			})
		}
	}
	return view
}

// streamFrom works toward streaming from the upstream in the to argument. The upstream is another
// node's server or, if it has no node name, a server of the source cluster. If the upstream is
// zero, the why or unknown argument gives the reason.
func (s *standbyCluster) streamFrom(ctx context.Context, v observation, to follow.Pointed, why string, unknown error) (time.Duration, error) {
	f, no := s.follower, followedTerm{system: v.records.Initialize.Value}
	view := f.view(v, no, to)
	view.Why, view.Unknown = why, unknown
	return f.step(ctx, v, no, view, f.replica.StepStandby)
}

// findPrimary queries all servers of the source cluster.
func (s *standbyCluster) findPrimary(ctx context.Context, v observation) *follow.Primary {
	found, err := s.sourceCluster(v).Search(ctx)
	return &follow.Primary{Upstream: found.Upstream, Remote: found.Remote, Err: err}
}

// publish writes the status of the cluster, including the state of its source.
func (s *standbyCluster) publish(ctx context.Context, v observation) error {
	if s.lease == nil || !v.server.IsStandby() {
		return nil
	}
	holds := v.server.Held()
	v.server.Flushed = holds.LSN // the lag of the other nodes is measured against this position
	source := s.site.Report(v.server, strings.TrimPrefix(s.follower.replica.Stream.Trouble, "check the stream: "))
	err := s.publisher.publishAsLeader(ctx, v, record.Status{
		Term: v.records.Failover.Value.ID, Gate: "closed: this is a standby cluster", Source: source,
		Spared: map[string]string{}, Beside: map[string]string{}, Downstream: downstream(s.cfg.Name, v.records, v.server.Senders),
	}, holds.Timeline, s.commit)
	s.publisher.showPatroni(ctx, v.records, s.commit)
	return err
}

// commit executes a transaction that only the standby leader may write.
func (s *standbyCluster) commit(ctx context.Context, effect string, txn dcs.Txn) error {
	if err := s.lease.Check(); err != nil {
		return err
	}
	txn.If = append(txn.If, s.lease.Guard())
	ctx, cancel := s.request(ctx, "writing "+effect)
	defer cancel()
	return s.cfg.Effects.Run("standby/"+effect, func() error {
		sent := s.cfg.Clock.Now()
		rev, err := s.cfg.Store.Commit(ctx, txn)
		if err != nil {
			return fmt.Errorf("%s: %w", effect, err)
		}
		s.publisher.observer.noteWrite(rev, sent)
		return nil
	})
}

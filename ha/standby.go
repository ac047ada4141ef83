package ha

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/ha/internal/follow"
	"github.com/pghad/pghad/ha/internal/publish"
	"github.com/pghad/pghad/ha/internal/reach"
	"github.com/pghad/pghad/ha/internal/slots"
	"github.com/pghad/pghad/ha/internal/standby"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/defaults"
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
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
	source    *sourceCluster
	publisher *publisher

	lease        *lock.Lease // the `standby_leader` lock
	state        standby.State
	confirmation standby.Confirmation
}

// follow is the reconcile step of a node in a standby cluster. It executes the plan of package
// standby, and decides again after each request for information.
func (s *standbyCluster) follow(ctx context.Context, v observation) (outcome, error) {
	if s.lease != nil && s.lease.Check() != nil {
		s.resign(ctx)
	}
	term := noTerm(v.records)
	view := s.view(v.records, v.server)
	// streamFrom works toward streaming from another node's server or, if the upstream has no node
	// name, from a server of the source cluster. If the upstream is zero, why or unknown explains that.
	streamFrom := func(to follow.Target, why string, unknown error) (outcome, error) {
		view := s.follower.view(v, term, to)
		view.Why = why
		view.Unknown = unknown
		return s.follower.step(ctx, v, term, view, s.follower.replica.StepStandby)
	}
	for {
		plan := s.state.Step(view)
		switch plan.Action {
		case standby.Take:
			s.hold(ctx, &s.lease, s.keys.StandbyLeader(), s.cfg.Name)
			view.Mine = s.lease != nil
			view.Refused = s.lease == nil
			if view.Mine {
				s.cfg.Logger.InfoContext(ctx, "this node is now the standby leader and streams from the source cluster")
			}
		case standby.Position:
			end, err := s.cfg.Postgres.Position(ctx)
			view.Looked = true
			if err == nil {
				view.End = &end
			}

		case standby.Resign:
			s.cfg.Logger.InfoContext(ctx, "resigning as the standby leader", "because", plan.Why)
			s.resign(ctx)
			return outcome{}, nil
		case standby.Isolate:
			return soon().withReason(plan.Why), s.follower.isolate(ctx, s.follower.replicaState(v).Isolation())
		case standby.HandOver:
			return soon(), s.handOver(ctx, v.records)
		case standby.Finish:
			return outcome{}, s.endSwitchover(ctx, v.records, record.SwitchoverDone, "")
		case standby.Fail:
			return outcome{}, s.endSwitchover(ctx, v.records, record.SwitchoverFailed, plan.Why)

		case standby.Lead:
			up := s.source.choose(ctx, term.system, v.server)
			least := time.Duration(0)
			if up.IsZero() { // each search can be slow
				plan.Why = s.source.trouble
				least = s.cfg.Timing.Observe
			}
			out, err := streamFrom(follow.Target{Upstream: up}, plan.Why, nil)
			out.pause = max(out.pause, least)
			// The status is published after a failure too, because it reports why streaming fails.
			publishErr := s.publish(ctx, s.publisher.view(v))
			return out, errors.Join(err, publishErr)
		case standby.Follow:
			up, err := s.upstreamOf(v.records, view.Holder)
			return streamFrom(follow.Target{Node: view.Holder, Upstream: up}, "", err)
		default: // there is nothing to follow
			return streamFrom(follow.Target{}, plan.Why, nil)
		}
	}
}

// resign releases the standby leader lock if this node holds it.
func (s *standbyCluster) resign(ctx context.Context) { s.drop(ctx, &s.lease) }

// view builds the decision input for package standby.
func (s *standbyCluster) view(records Records, server pg.Status) standby.View {
	leader := records.StandbyLeader
	asked := records.Switchover.Value
	state := records.SwitchoverState.Value
	view := standby.View{
		Now:    s.cfg.Clock.Now(),
		Timing: s.cfg.Timing,
		Name:   s.cfg.Name,
		Server: server,
		Holder: leader.Holder,
		Mine:   s.lease != nil && leader.Created == s.lease.Token(),
		Switchover: standby.Switchover{
			ID:        asked.ID,
			From:      asked.Hostname,
			To:        asked.Target,
			Open:      state.Open(),
			Committed: state == record.SwitchoverCommitted,
		},
	}
	switch {
	case len(s.settings.Source) == 0:
		view.Barred = "no source server is configured"
	case s.settings.barredFromLeading():
		view.Barred = "the node's tags do not allow it to be the leader"
	}
	for _, h := range records.Members {
		if published := h.Value; h.Name != s.cfg.Name {
			view.Peers = append(view.Peers, standby.Peer{
				Name: h.Name, Runs: slices.Contains(records.Alive, h.Name), Barred: published.NoFailover,
				Holds: pg.Position{Timeline: published.Timeline, LSN: pg.LSN(published.XlogLSN)},
			})
		}
	}
	return view
}

// publish writes the status of the cluster, including the state of its source.
func (s *standbyCluster) publish(ctx context.Context, view publish.View) error {
	if s.lease == nil || !view.Server.IsStandby() {
		return nil
	}
	holds := view.Server.Held()
	view.Server.Flushed = holds.LSN // the lag of the other nodes is measured against this position
	source := s.source.report(view.Server, s.follower.replica.Stream.Trouble)
	committed, peak := s.positions(ctx, view.Server, view.Records.Status.Value, source)
	status := stored.Status{
		Committed:  committed,
		Peak:       peak,
		Term:       view.Records.Failover.Value.ID,
		Gate:       "closed: this is a standby cluster",
		Source:     source,
		Spared:     map[string]string{},
		Beside:     map[string]string{},
		Downstream: downstream(s.cfg.Name, view.Records, view.Server.Senders),
	}
	status.CreatedSlots = slots.Created(s.settings.Slots, view.Records.Status.Value, view.Server)
	err := s.publisher.publishAsLeader(ctx, view, status, holds.Timeline, s.commit)
	s.publisher.updatePatroniRecords(ctx, view.Records, s.commit)
	return err
}

// positions returns the committed position and the peak that the standby leader publishes. It keeps
// the values in the last status until it knows better.
func (s *standbyCluster) positions(ctx context.Context, server pg.Status, last stored.Status, source *record.Source) (stored.Committed, stored.Peak) {
	committed := last.Committed
	peak := last.Peak
	fromPrimary := source.Streams && source.Primary && s.follower.replica.Verified(server)
	if !fromPrimary {
		s.confirmation = standby.Confirmation{}
	} else {
		s.confirmation.Note(server, s.source.asked, s.cfg.Timing.TTL)
		committed = cmp.Or(s.committedAt(ctx, 0, s.confirmation.Position).Record(), committed)
	}
	own := stored.Peak{Member: s.self(), Position: server.Held()}
	if fromPrimary && source.Lag == 0 || own.Position.Compare(peak.Position) >= 0 {
		peak = own
	}
	return committed, peak
}

// commit executes a transaction that only the standby leader may write.
func (s *standbyCluster) commit(ctx context.Context, effect string, txn dcs.Txn) error {
	if err := s.lease.Check(); err != nil {
		return err
	}
	txn.If = append(txn.If, s.lease.Guard())
	ctx, cancel := s.request(ctx, "writing "+effect)
	defer cancel()
	return s.cfg.Effects.run("standby/"+effect, func() error {
		sent := s.cfg.Clock.Now()
		rev, err := s.cfg.Store.Commit(ctx, txn)
		if err != nil {
			return fmt.Errorf("%s: %w", effect, err)
		}
		s.publisher.observer.noteWrite(rev, sent)
		return nil
	})
}

// handOver releases the standby leader lock for the target of a switchover.
func (s *standbyCluster) handOver(ctx context.Context, now Records) error {
	err := s.endSwitchover(ctx, now, record.SwitchoverCommitted, "", leasing.Deletions(s.keys.StandbyLeader())...)
	if !errors.Is(err, dcs.ErrConflict) { // the write may have been applied
		s.resign(ctx)
	}
	return err
}

// endSwitchover records the phase with which this node's part of the switchover ends.
func (s *standbyCluster) endSwitchover(ctx context.Context, now Records, phase record.SwitchoverPhase, reason string, more ...dcs.Op) error {
	keys := s.keys
	asked := now.Switchover.Value
	asked.Reason = reason
	s.cfg.Logger.InfoContext(ctx, "switchover of the standby leader", "state", string(phase), "from", asked.Hostname, "to", asked.Target.Node, "reason", reason)
	return s.commit(ctx, "switchover", dcs.Txn{
		If: []dcs.Guard{now.SwitchoverState.Guard(keys.SwitchoverState()), now.Switchover.Guard(keys.SwitchoverMaster())},
		Then: append([]dcs.Op{
			{Key: keys.SwitchoverState(), Value: []byte(phase)},
			{Key: keys.SwitchoverMaster(), Value: stored.Encode(asked)},
		}, more...),
	})
}

// downstream returns the value of stored.Status.Downstream for a standby leader. A node that is
// ahead of its upstream cannot stream, and a node gets further WAL only from the standby leader, so
// a node stays on the list until another node becomes the leader.
func downstream(leader string, now Records, senders []pg.Walsender) []string {
	var nodes []string
	if last := now.Status.Value; last.Leader == leader {
		nodes = slices.Clone(last.Downstream)
	}
	for _, sender := range senders {
		if member, err := quorum.ParseMember(sender.Name); err == nil && sender.State == stateStreaming {
			nodes = append(nodes, member.Node)
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// bootstrap creates a standby cluster by recording the source's system identifier and the standby
// state. The node then clones the data like any other node of the cluster.
func (s *standbyCluster) bootstrap(ctx context.Context) (outcome, error) {
	if len(s.settings.Source) == 0 {
		return s.later(), errors.New("could not create a standby cluster: no source server is configured")
	}
	source, err := s.source.search(ctx, "")
	if err != nil {
		return s.later(), err
	}
	nonce, err := defaults.Nonce(s.cfg.Rand)
	if err != nil {
		return outcome{}, err
	}
	keys := s.keys
	none := stored.Quorum{Mode: s.cfg.Mode}
	created := stored.Standby{Since: s.cfg.Wall().UTC().Format(time.RFC3339), By: s.cfg.Name}
	txn := dcs.Txn{Then: []dcs.Op{
		{Key: keys.Initialize(), Value: []byte(source.Remote.SystemID)},
		{Key: keys.Quorum(), Value: stored.Encode(none.Follow(nonce, created))},
	}}
	for _, key := range []string{keys.Initialize(), keys.Quorum(), keys.FailoverState(), keys.History(), keys.Leader()} {
		txn.If = append(txn.If, dcs.Guard{Key: key, Absent: true})
	}
	bounded, cancel := s.request(ctx, "creating the cluster records")
	defer cancel()
	err = s.cfg.Effects.run("standby/found", func() error {
		_, err := s.cfg.Store.Commit(bounded, txn)
		return err
	})
	if errors.Is(err, dcs.ErrConflict) {
		return outcome{why: "another node created the cluster"}, nil
	}
	if err != nil {
		return outcome{}, fmt.Errorf("could not create the cluster records: %w", err)
	}
	s.cfg.Logger.InfoContext(ctx, "standby cluster created", "system", source.Remote.SystemID, "follows", source.Upstream.Address())
	return outcome{}, nil
}

// errDemoted is the cause of a term's end when the cluster becomes a standby cluster.
var errDemoted = errors.New("the cluster is being demoted to a standby cluster")

// demotionView builds the decision input for an operator's request to demote the cluster.
func (l *leader) demotionView(records Records, server pg.Status) standby.Demoting {
	asked := records.Demotion.Value
	return standby.Demoting{
		ID:            asked.ID,
		AllowDataLoss: asked.AllowDataLoss,
		Term:          l.activeTerm.Term,
		Leads:         l.leads(records.Leader) && records.Quorum.Value.Primary == l.self(),
		Maintenance:   l.memory.State().Maintenance,
		Switchover:    records.SwitchoverState.Value.Open(),
		Configured:    len(l.settings.Source) > 0,
		Server:        server,
	}
}

// demote executes the plans of package standby that turn the cluster into a standby cluster. It
// returns false if the node should continue with its regular work as the leader.
func (l *leader) demote(ctx context.Context, view standby.Demoting, records Records, drain func(context.Context)) (done bool, out outcome, err error) {
	for {
		plan := l.demotion.Demote(view)
		switch plan.Action {
		case standby.Search:
			other, err := l.source.search(ctx, records.Initialize.Value)
			view.Other = &other
			view.OtherErr = err
		case standby.Ship:
			drain(ctx)
			view.Server, view.End, view.ShipErr = l.ship(ctx, records.Initialize.Value, view.Receiver())
			view.Shipped = view.ShipErr == nil
		case standby.Stop:
			drain(ctx)
			l.cfg.Logger.WarnContext(ctx, "stopping PostgreSQL", "because", errDemoted)
			return true, outcome{}, l.server.stopWithin(ctx, l.cfg.Timing.ElectionTimeout)
		case standby.Refuse:
			return true, outcome{}, l.refuseDemotion(ctx, records.Demotion, plan.Why)
		case standby.Demote:
			if err := l.recordDemotion(ctx, records, l.demotion.Shipped()); err != nil {
				return true, soon(), err
			}
			l.endTerm(ctx, true, errDemoted)
			return true, outcome{}, nil
		default:
			return false, outcome{}, nil
		}
		if ctx.Err() != nil {
			return true, outcome{}, context.Cause(ctx)
		}
	}
}

// ship stops the server once the other cluster has received all WAL, and confirms the receipt with
// that cluster. The to argument is the application name with which the other cluster streams. ship
// returns the server's new status and the end of its WAL. The server may be stopped even if ship
// returns an error.
func (l *leader) ship(ctx context.Context, system, to string) (pg.Status, pg.Position, error) {
	l.cfg.Logger.WarnContext(ctx, "stopping PostgreSQL", "because", errDemoted, "receiver", to)
	limit := l.cfg.Timing.ElectionTimeout / 2
	end, err := l.server.yield(ctx, l.cfg.Timing.ElectionTimeout, to)
	if err != nil {
		return pg.Status{}, end, fmt.Errorf("could not send all WAL to the other cluster: %w", err)
	}
	if err := l.source.confirm(ctx, system, limit, end); err != nil {
		return pg.Status{}, end, err
	}
	status, err := l.cfg.Postgres.Status(ctx)
	return status, end, err
}

// recordDemotion converts the records to those of a standby cluster. The shipped argument is the
// position that the other cluster has confirmed, or zero if the operator has allowed a loss.
func (l *leader) recordDemotion(ctx context.Context, now Records, shipped pg.Position) error {
	nonce, err := defaults.Nonce(l.cfg.Rand)
	if err != nil {
		return err
	}
	keys := l.keys
	next := now.Quorum.Value.Follow(nonce, stored.Standby{
		Since:   l.cfg.Wall().UTC().Format(time.RFC3339),
		By:      now.Demotion.Value.By,
		Origin:  stored.Origin(now.History.Value, now.Quorum.Value),
		End:     cmp.Or(shipped, l.observer.committed(now).Position),
		Shipped: shipped != pg.Position{},
	})
	return l.commitAsLeader(ctx, "standby/demote", dcs.Txn{
		If: []dcs.Guard{
			now.Quorum.Guard(keys.Quorum()), now.Failover.Guard(keys.FailoverState()), now.History.Guard(keys.History()),
			now.Promoting.Guard(keys.CurrentPromotingHost()), now.Demotion.Guard(keys.Demotion()),
		},
		Then: append([]dcs.Op{
			{Key: keys.Quorum(), Value: stored.Encode(next)},
			{Key: keys.CurrentPromotingHost()},
			{Key: keys.Demotion()},
		}, now.RetireHistory()...),
	})
}

// refuseDemotion records the reason for refusing the operator's request.
func (l *leader) refuseDemotion(ctx context.Context, asked record.Rec[stored.Demotion], why string) error {
	l.cfg.Logger.WarnContext(ctx, "refusing to demote the cluster to a standby cluster", "reason", why)
	answer := asked.Value
	answer.Refused = why
	return l.commitAsLeader(ctx, "standby/refuse", dcs.Txn{
		If:   []dcs.Guard{asked.Guard(l.keys.Demotion())},
		Then: []dcs.Op{{Key: l.keys.Demotion(), Value: stored.Encode(answer)}},
	})
}

// sourceCluster queries the servers of the cluster that a standby cluster follows or is about to
// follow. The system argument of its methods is this cluster's system identifier.
type sourceCluster struct {
	*env

	from     standby.Server // the chosen upstream
	trouble  string         // why no server can be followed, or ""
	asked    time.Time      // when from last responded
	searched time.Time      // when all servers were last queried
}

// choose returns the server to stream from. If none responds, it returns zero and sets trouble.
// While the local server is streaming, choose normally queries only the position of its upstream.
// It occasionally queries all servers, because another one may have become the primary.
func (s *sourceCluster) choose(ctx context.Context, system string, own pg.Status) pg.Upstream {
	now := s.cfg.Clock.Now()
	up := s.from.Upstream
	listed := slices.Contains(s.servers(), up)
	streams := listed && own.StreamsFrom(up)
	searchInterval := reach.AccessEvery * s.cfg.Timing.TTL
	if s.from.Remote.Standby {
		// A standby is chosen only while the source has no primary, which rarely lasts long. The
		// stream from that standby survives the next promotion, so nothing else prompts a search.
		searchInterval = s.cfg.Timing.TTL
	}
	switch {
	case streams && now.Sub(s.asked) < s.cfg.Timing.RenewEvery:
		return up
	case streams && now.Sub(s.searched) < searchInterval:
		if remote, err := s.identify(ctx, system, up); err == nil {
			s.from.Remote = remote
			s.asked = now
		}
		return up
	case listed && now.Sub(s.searched) < s.cfg.Timing.Observe && s.trouble == "":
		return up
	case listed && now.Sub(s.searched) < s.cfg.Timing.Observe:
		return pg.Upstream{}
	}
	found, err := s.search(ctx, system)
	s.searched = s.cfg.Clock.Now()
	s.trouble = ""
	if err != nil {
		if streams {
			return up // the stream works even though the queries failed
		}
		s.trouble = err.Error()
		return pg.Upstream{}
	}
	if found.Upstream != up {
		s.cfg.Logger.InfoContext(ctx, "selected a server of the source cluster", "address", found.Upstream.Address(), "primary", !found.Remote.Standby,
			"timeline", found.Remote.Lineage.Timeline)
	}
	s.from = found
	s.asked = s.searched
	return found.Upstream
}

// report describes the source for the cluster's status. The trouble argument is the reason why
// streaming fails, or "".
func (s *sourceCluster) report(own pg.Status, trouble string) *record.Source {
	if s.from.Upstream.IsZero() {
		return &record.Source{Trouble: cmp.Or(s.trouble, trouble)}
	}
	remote := s.from.Remote
	holds := own.Held().LSN
	return &record.Source{
		Address: s.from.Upstream.Address(), Primary: !remote.Standby, Timeline: remote.Lineage.Timeline,
		Streams: own.StreamsFrom(s.from.Upstream) && trouble == "", // a receiver whose slot is missing reconnects repeatedly
		Lag:     uint64(remote.Flushed - min(remote.Flushed, holds)),
		Trouble: cmp.Or(s.trouble, trouble),
	}
}

// servers returns the configured servers as upstreams. The application name is not a valid member
// name, so the source cluster does not mistake this node for one of its own.
func (s *sourceCluster) servers() []pg.Upstream {
	var all []pg.Upstream
	for _, up := range s.settings.Source {
		if up.Host == s.cfg.Host && up.Port == s.cfg.Port {
			continue
		}
		all = append(all, pg.Upstream{Host: up.Host, Port: up.Port, Slot: up.Slot, Name: s.cfg.Cluster + "/" + s.cfg.Name})
	}
	return all
}

// search queries all servers and chooses the best one.
func (s *sourceCluster) search(ctx context.Context, system string) (standby.Server, error) {
	var (
		answered []standby.Server
		failed   []string
	)
	for _, up := range s.servers() {
		remote, err := s.identify(ctx, system, up)
		if err != nil {
			failed = append(failed, err.Error())
			continue
		}
		answered = append(answered, standby.Server{Upstream: up, Remote: remote})
	}
	found, ok := standby.Choose(answered, s.from.Upstream)
	if !ok {
		return found, errors.New("cannot follow any server of the source cluster: " + strings.Join(failed, "; "))
	}
	return found, nil
}

// identify queries a server's identity and verifies its system identifier, unless system is "".
func (s *sourceCluster) identify(ctx context.Context, system string, up pg.Upstream) (pg.Remote, error) {
	bounded, cancel := s.request(ctx, "asking "+up.Address()+" for its identity")
	defer cancel()
	remote, err := s.cfg.Postgres.Identify(bounded, up)
	if err != nil {
		return remote, err
	}
	if system != "" && remote.SystemID != system {
		return remote, fmt.Errorf("the server at %s has system identifier %s, but this cluster has %s", up.Address(), remote.SystemID, system)
	}
	return remote, nil
}

// confirm polls the servers of the source cluster until the loss of one disk there would not lose
// this cluster's WAL unnoticed. Two standbys must have flushed it up to the given end position, or
// one must still have it after its cluster has had time to record that position.
func (s *sourceCluster) confirm(ctx context.Context, system string, limit time.Duration, end pg.Position) error {
	recordTime := 3 * s.cfg.Timing.Observe
	ctx, cancel := timectx.With(ctx, s.cfg.Clock, limit+recordTime, "confirmation from the other cluster")
	defer cancel()
	const pollEvery = 50 * time.Millisecond
	most := pg.LSN(0)
	since := map[pg.Upstream]time.Time{}
	for {
		for _, up := range s.servers() {
			remote, err := s.identify(ctx, system, up)
			if err != nil || !remote.Standby || remote.Lineage.Timeline != end.Timeline {
				continue
			}
			most = max(most, remote.Flushed)
			if remote.Flushed < end.LSN {
				continue
			}
			since[up] = cmp.Or(since[up], s.cfg.Clock.Now())
			if len(since) > 1 || s.cfg.Clock.Since(since[up]) >= recordTime {
				return nil
			}
		}
		if timectx.Sleep(ctx, s.cfg.Clock, pollEvery) == nil {
			continue
		}
		if most == 0 || most >= end.LSN {
			return fmt.Errorf("no server of the other cluster confirmed that it has all WAL up to %s", end)
		}
		return fmt.Errorf("the other cluster is missing the last %d bytes of WAL: it has %s, but needs %s", end.LSN-most, most, end.LSN)
	}
}

package ha

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pghad/pghad/ha/internal/follow"
	"github.com/pghad/pghad/ha/internal/reach"
	"github.com/pghad/pghad/internal/decide/rejoin"
	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// follower is the part of a node that is active while the node is not the leader. It streams from
// the leader, votes if there is no leader, or waits. Only the loop's goroutine uses it.
//
// Each of follow, elect, serveReads and maintenanceStep is one reconcile step. It builds the input
// for package follow from the observation, executes the resulting plan, and returns the outcome.
type follower struct {
	*env

	server      *server
	publisher   *publisher
	slots       *slotManager
	access      *reach.Access
	duplicate   *duplicateDetector
	detector    *reach.Primary
	source      *sourceCluster
	promiseLeft func() time.Duration      // the remaining time of this node's promise not to vote
	drain       func(ctx context.Context) // prepares the clients for a planned stop of the server
	// reportCopy publishes a rewind or clone until the returned function is called.
	reportCopy func(ctx context.Context, records Records, server pg.Status, data role.Data, why string) (end func())
	// preservedRemedy tells an operator how to discard preserved data.
	preservedRemedy string
	// postponeCopy, if set, receives each command that would replace data, instead of copyData.
	postponeCopy func(copyCommand) error

	replica      follow.State
	preserved    string    // why the data is preserved; see preservedReason
	withoutCopy  bool      // the operator's last release of preserved data does not require a copy
	retained     string    // the label of the data that was last kept
	cloneStarted func()    // notifies the operator that the requested re-clone has started
	unopened     []uint64  // the elections that this node has won since the cluster last accepted connections
	failing      time.Time // wall-clock time of the first of the consecutive copy failures
}

// followedTerm is the term of the leader that this node follows. Its ID is zero if there is no
// leader, and in a standby cluster.
type followedTerm struct {
	stored.Term

	election stored.FailoverState // the newest election
	system   string               // the cluster's system identifier
}

// noTerm returns the followedTerm of a node that has no leader to follow.
func noTerm(records Records) followedTerm {
	return followedTerm{election: records.Failover.Value, system: records.Initialize.Value}
}

// currentTerm returns the current term, or an error if there is none.
func currentTerm(records Records) (term followedTerm, err error) {
	term = noTerm(records)
	term.Term, err = records.InOffice()
	return term, err
}

// replicaState describes the local server for package follow.
func (f *follower) replicaState(v observation) follow.Replica {
	local := f.memory.State()
	r := follow.Replica{
		Server:       v.server,
		Disk:         v.disk,
		Current:      f.server.following,
		PromisedTerm: local.Pledge,
		Inconsistent: belowMinRecoveryPoint(local),
		Present:      v.data == role.DataPresent,
		Creating:     local.Creating,
		Election:     v.records.Failover.Value.ID,
		Cascades:     f.settings.cascades(),
	}
	r.Stateless = local.Incarnation == "" && r.Present && !r.Creating
	if end := v.records.Failover.Value.Handover; end != nil {
		r.End = &follow.End{From: end.From.Node, Own: end.From == f.self(), Position: end.Position}
	}
	return r
}

// follow is the reconcile step of a replica that has a leader. It works toward streaming from the
// leader, as far as the recorded term, the leader's timeline and the node's own history allow.
func (f *follower) follow(ctx context.Context, v observation, urgent bool) (outcome, error) {
	if !urgent && !f.replicaState(v).Eligible() {
		f.publisher.releaseMemberLock(ctx)
	}
	term, err := currentTerm(v.records)
	if err != nil {
		return soon(), err
	}
	// The leader must learn within a TTL whether a failover would help; see lead.FailoverIsFutile.
	if leader, _ := v.records.Member(term.Primary); !leader.SessionFailure.IsZero() {
		f.cfg.Postgres.CheckSessions()
	}
	to, why, unknown := f.chooseUpstream(v.records, term, v.server.Streams())
	view := f.view(v, term, to)
	view.Why = why
	view.Unknown = unknown
	view.CanWait = urgent && f.othersCanAck(v.records)
	return f.step(ctx, v, term, view, f.replica.Step)
}

// view builds the decision input for following the leader of a term through the given upstream.
func (f *follower) view(v observation, term followedTerm, to follow.Target) follow.View {
	local := f.memory.State()
	state := v.records.Failover.Value
	published := v.records.Status.Value
	before, known := v.records.History.Value.Find(f.server.following.Term)
	unfinishedCopy := local.Copying && v.data == role.DataIncomplete
	cleanlyStopped := v.server.Ended() && v.disk.Clean
	// Data with another system identifier is left over from a lost race to create the cluster.
	reusable := cleanlyStopped && v.disk.SystemID == term.system
	mayBeMember := !f.settings.NoSync && !f.settings.cascades()
	view := follow.View{
		Replica: f.replicaState(v),
		Now:     f.cfg.Clock.Now(),
		Timing:  f.cfg.Timing,
		Data:    v.data,
		// The old data is recognized by its clean shutdown, which a copy never has before it has run.
		Untouched:        unfinishedCopy && reusable,
		Aside:            f.oldData(v.server.Ended() && v.disk.Kept, term.ID),
		CloneRequested:   f.cloneRequested(v.records),
		MinRecoveryPoint: local.Floor,
		DivergedTimeline: local.Strayed,
		Crashed:          local.Crashed,
		Ahead:            local.Ahead,
		GivenUp:          safeguard.GivenUp(local, v.records),

		Term:         term.ID,
		Leader:       term.Primary,
		Timeline:     term.Timeline,
		SameTimeline: known && before.Timeline == term.Timeline,
		Promoted:     term.SwitchAt != 0,
		Barred:       local.Bars(term.ID, term.election.Nonce),
		UpstreamNode: to.Node,
		Upstream:     to.Upstream,

		Recorded:     f.isRecordedIn(v.recorded()),
		Counts:       mayBeMember && !f.settings.Relaxed,
		CommitsWait:  f.commitsWait(v.records),
		ElectionOpen: state.Open(),
		Offers:       f.cloneSources(v.records, term),
		Published:    pg.Position{Timeline: term.Timeline},
	}
	if local.Creating {
		view.Data = role.DataIncomplete
	}
	if local.Copying {
		view.MinRecoveryPoint = pg.Position{}
	}
	if published.Term == term.ID {
		view.Published.LSN = published.Flushed
	}
	if question := f.replica.Question; f.hasAsked(term) && published.Term == term.ID {
		view.MayDiscard = published.Spared[f.cfg.Name] == question
		view.Beside = published.Beside[f.cfg.Name] == question
	}
	if !v.server.Ended() && !v.server.Streams() {
		view.Work = f.work().Recovery
	}
	view.Checkable = f.cfg.Postgres.Supports(pg.FeatureCheckStream)
	view.RewindsAlongside = f.cfg.Postgres.Supports(pg.FeatureRewindBeside)
	view.HasArchive = f.cfg.Postgres.Supports(pg.FeatureCatchUp)
	view.Witness = f.isWitness()
	return view
}

// step decides on a plan with the decide function, and executes it.
func (f *follower) step(ctx context.Context, v observation, term followedTerm, view follow.View, decide func(follow.View) follow.Plan) (outcome, error) {
	plan, view, err := f.decide(ctx, term.system, view, decide)
	if err != nil {
		return soon(), err
	}
	var out outcome
	switch plan.Action {
	case follow.Keep:
		return f.keepFollowing(ctx, v, term, plan.Why)
	case follow.RaiseLimits:
		return f.raiseLimits(ctx, v, term)
	case follow.CatchUp:
		err = f.catchUp(ctx, v, term, plan, view.Holds())
	case follow.Rewind, follow.Clone, follow.CloneAlongside, follow.RewindAlongside, follow.AskToDiscard:
		out, err = f.replaceData(ctx, v, term, view, plan)
	default:
		out, err = f.execute(ctx, term, plan)
	}
	return out.withReason(plan.Why), err
}

// decide calls the decide function until its result is not a request for information. It returns that
// plan, and the view with the answers to the requests.
func (f *follower) decide(ctx context.Context, system string, view follow.View, decide func(follow.View) follow.Plan) (follow.Plan, follow.View, error) {
	asking, cancel := f.detector.UntilSuspected(ctx, view.Term) // for requests to the upstream
	defer cancel()
	for {
		plan := decide(view)
		switch plan.Action {
		case follow.CheckData:
			_, err := f.cfg.Postgres.OnDisk(ctx)
			view.Directory = &follow.Directory{Deleted: errors.Is(err, pg.ErrNoData)}
		case follow.Isolate:
			if err := f.isolate(ctx, plan.Isolation); err != nil && !f.dataUnusable(err) {
				return plan, view, err
			}
			view.Isolated = &follow.Isolated{}
			if view.HasPosition() && plan.Isolation != follow.StopServer {
				view.Isolated = f.position(ctx)
			}
		case follow.Identify:
			view.Remote, view.RemoteErr = f.identify(asking, system, plan.To)
		case follow.CheckStream:
			view.Diagnosis = &follow.Diagnosis{Obstacle: f.checkStream(asking, plan.To.Upstream, view.Holds())}
		case follow.CompareWAL:
			view.Compared = f.compare(asking, view, plan.To.Upstream)
		case follow.FindPrimary:
			found, err := f.source.search(ctx, system)
			view.Primary = &follow.Primary{Upstream: found.Upstream, Remote: found.Remote, Err: err}
		default:
			return plan, view, nil
		}
	}
}

// compare compares the local WAL with that of an upstream.
func (f *follower) compare(ctx context.Context, view follow.View, up pg.Upstream) *follow.Comparison {
	differs, err := f.compareWAL(ctx, view, up)
	compared := &follow.Comparison{Differs: differs, Err: err}
	if err == nil && !view.Remote.Standby && view.Holds().LSN > view.Remote.Flushed {
		compared.HasLast, compared.Err = f.hasRecord(ctx, up, view.Holds())
	}
	return compared
}

// replaceData executes a plan that would discard the local data, unless that data must be preserved.
func (f *follower) replaceData(ctx context.Context, v observation, term followedTerm, view follow.View, plan follow.Plan) (outcome, error) {
	c := f.copyCommand(v, term, plan, view.CloneRequested)
	switch may, err := f.mayDiscard(ctx, v.records, view, &c); {
	case !may:
		return f.later().withReason(whyPreserved), err
	case plan.Action == follow.AskToDiscard:
		return soon(), f.askToDiscard(term)
	}
	f.keepWAL(ctx, v.records)
	if f.postponeCopy != nil && c.replacesData() {
		return f.later(), f.postponeCopy(c)
	}
	return outcome{}, f.copyData(ctx, c)
}

// execute performs a plan that consists of a single action.
func (f *follower) execute(ctx context.Context, term followedTerm, plan follow.Plan) (outcome, error) {
	to := plan.To
	switch plan.Action {
	case follow.MarkConsistent:
		return outcome{}, f.markConsistent()
	case follow.Refuse:
		return f.later(), fmt.Errorf("%w: %s", localstate.ErrPledged, plan.Why)
	case follow.NewIncarnation: // the data's incarnation and promised term are unknown
		return outcome{}, f.beginIncarnation(ctx, term, 0, errors.New(plan.Why))
	case follow.Preserve:
		return outcome{why: whyPreserved}, f.preserve(ctx, plan.Why)
	case follow.Hold:
		f.holdData(ctx, cmp.Or(plan.Why, f.preservedReason()))
		return f.later().withReason(whyPreserved), f.memory.Update(func(s *LocalState) { s.Committed.Refuted = true })
	case follow.Detach:
		return outcome{}, f.detach(ctx)
	case follow.ReuseData:
		return outcome{}, f.reuseData(ctx)
	case follow.RestoreOldData:
		return outcome{}, f.restoreOldData(ctx, plan.Why)
	case follow.DeleteOldData:
		return outcome{}, f.server.deleteOldData(ctx)

	case follow.Adopt:
		return outcome{}, f.continueFollowing(ctx, term, to)
	case follow.SetUpstream:
		return outcome{}, f.startFollowing(ctx, term, to)
	case follow.Start:
		return outcome{}, f.startAndFollow(ctx, term, to)
	case follow.StayIsolated:
		return outcome{}, f.isolate(ctx, plan.Isolation)

	case follow.ClearUpstream:
		f.server.clearUpstream()
		return outcome{}, nil
	case follow.StartAgain:
		return outcome{}, f.startAgain(ctx, to.Upstream)
	case follow.Stop:
		f.cfg.Logger.WarnContext(ctx, "stopping the server", "because", plan.Why)
		return outcome{}, f.server.stop(ctx, pg.StopImmediate)
	case follow.Restart:
		return f.restartForStream(ctx, to.Upstream, plan.Needed)
	case follow.Blocked:
		f.cfg.Logger.WarnContext(ctx, "replication cannot start although the primary is reachable", "primary", to.Upstream.Address(), "reason", f.replica.Stream.Trouble)
		return soon(), nil
	case follow.DisableDelay:
		return soon(), f.disableReplayDelay(ctx, to.Upstream, plan.Why)
	case follow.RestoreDelay:
		return soon(), f.restoreReplayDelay(ctx, to.Upstream)

	case follow.Backoff:
		return soon(), loggedError{errors.New(plan.Why)}
	default:
		return soon(), plan.Err
	}
}

// isolate freezes the node's WAL position, so that it is the end of the local WAL.
func (f *follower) isolate(ctx context.Context, how follow.Isolation) error {
	if how == follow.NoData {
		return nil
	}
	f.server.clearUpstream()
	if how == follow.StopServer {
		return f.server.stop(ctx, pg.StopImmediate)
	}
	if how == follow.StartIsolated {
		if err := f.startStandby(ctx, pg.Upstream{}); err != nil {
			return err
		}
	}
	f.replica.Unusable = ""
	ctx, cancel := timectx.With(ctx, f.cfg.Clock, f.cfg.Timing.ElectionTimeout, "fence")
	defer cancel()
	if _, err := f.cfg.Postgres.Position(ctx); err == nil {
		return nil // already isolated, by a vote or at startup
	}
	if err := f.cfg.Effects.run("follow/fence", func() error { return f.cfg.Postgres.Fence(ctx) }); err != nil {
		return fmt.Errorf("could not isolate the standby: %w", err)
	}
	return nil
}

// dataUnusable counts startup failures that are caused by the local data, and reports whether there
// have been enough to consider the data unusable. The data is then replaced as soon as the cluster
// does not need it.
func (f *follower) dataUnusable(err error) bool {
	if _, later := errors.AsType[backoffError](err); later {
		return f.replica.Unusable != ""
	}
	return errors.Is(err, errStart) && f.replica.StartFailed(err, f.cfg.Clock.Now(), f.cfg.Timing)
}

// position returns the WAL position and timeline history of a server after isolate.
func (f *follower) position(ctx context.Context) *follow.Isolated {
	own, err := f.cfg.Postgres.Position(ctx)
	if err != nil {
		return &follow.Isolated{Err: fmt.Errorf("could not read the local WAL position: %w", err)}
	}
	return &follow.Isolated{Own: own, Lineage: f.elector.lineageOf(ctx, own)}
}

// identify queries an upstream's identity and verifies that it has the cluster's system identifier.
func (f *follower) identify(ctx context.Context, system string, to follow.Target) (*pg.Remote, error) {
	bounded, cancel := f.request(ctx, "asking "+to.Upstream.Address()+" for its identity")
	defer cancel()
	remote, err := f.cfg.Postgres.Identify(bounded, to.Upstream)
	if err != nil {
		return nil, err
	}
	if remote.SystemID != system {
		// Do not return ErrForeignData, which would terminate the node. The local data is fine.
		return nil, fmt.Errorf("the server at %s, which should be %s, has system identifier %s instead of %s; check which server is listening on that address",
			to.Upstream.Address(), cmp.Or(to.Node, "the source cluster"), remote.SystemID, system)
	}
	return &remote, nil
}

// checkStream diagnoses why the server cannot stream from up, if the controller supports that.
func (f *follower) checkStream(ctx context.Context, up pg.Upstream, own pg.Position) error {
	if !f.cfg.Postgres.Supports(pg.FeatureCheckStream) {
		return nil
	}
	ctx, cancel := f.request(ctx, "asking "+up.Address()+" for its WAL")
	defer cancel()
	return f.cfg.Postgres.CheckStream(ctx, up, own)
}

// startFollowing saves the term as the node's promised term and then points the server at its
// upstream. The term is saved first so that the node can never return to an older term.
func (f *follower) startFollowing(ctx context.Context, term followedTerm, to follow.Target) error {
	if err := f.savePromisedTerm(term); err != nil {
		return err
	}
	err := f.cfg.Effects.run("follow/point", func() error { return f.cfg.Postgres.Follow(ctx, to.Upstream) })
	if err != nil {
		return fmt.Errorf("could not follow %s: %w", to.Upstream.Address(), err)
	}
	f.setFollowing(to)
	f.reportFollowing(ctx, term, to)
	return f.memory.Update(func(s *LocalState) { s.Detached = false })
}

// startAndFollow saves the term as the node's promised term and starts the stopped server as a
// standby of its upstream.
func (f *follower) startAndFollow(ctx context.Context, term followedTerm, to follow.Target) error {
	if err := f.savePromisedTerm(term); err != nil {
		return err
	}
	f.setFollowing(to)
	if err := f.startStandby(ctx, to.Upstream); err != nil {
		return err
	}
	f.reportFollowing(ctx, term, to)
	return nil
}

// continueFollowing saves the term as the node's promised term and records the upstream, without
// affecting the server.
func (f *follower) continueFollowing(ctx context.Context, term followedTerm, to follow.Target) error {
	if err := f.savePromisedTerm(term); err != nil {
		return err
	}
	f.setFollowing(to)
	f.cfg.Logger.InfoContext(ctx, "still following", "term", term.ID, "primary", sourceOf(term, to), "timeline", term.Timeline)
	return nil
}

func (f *follower) savePromisedTerm(term followedTerm) error {
	if term.ID == 0 {
		return nil
	}
	return f.cfg.Effects.run("follow/pledge", func() error {
		return f.memory.Update(func(s *LocalState) {
			s.SystemID = term.system
			s.Bind(term.ID, term.election.Nonce)
			if !belowMinRecoveryPoint(*s) { // the node's own data has been compared with the primary's
				s.Crashed = pg.Position{}
			}
		})
	})
}

// setFollowing records the upstream of the server. It clears the pending request to discard the
// data, and any rewind failure.
func (f *follower) setFollowing(to follow.Target) {
	f.server.following = to
	f.preserved = ""
	f.replica.UpstreamSet()
}

func (f *follower) reportFollowing(ctx context.Context, term followedTerm, to follow.Target) {
	f.reportRejoin(RejoinInfo{Term: term.ID, Action: string(rejoin.Follow), From: sourceOf(term, to)})
	f.cfg.Logger.InfoContext(ctx, "following", "term", term.ID, "primary", sourceOf(term, to), "timeline", term.Timeline, "as", to.Upstream.Name)
}

// sourceOf returns the name of the term's primary or, in a standby cluster, the address of the
// upstream.
func sourceOf(term followedTerm, to follow.Target) string {
	return cmp.Or(term.Primary, to.Upstream.Address())
}

// keepFollowing decides and performs the routine work of a replica that is streaming or about to
// stream. The why argument is what the replica is waiting for, or "".
func (f *follower) keepFollowing(ctx context.Context, v observation, term followedTerm, why string) (outcome, error) {
	routine := follow.Maintain(follow.Following{
		Replica: f.replicaState(v), Saved: f.memory.State().Published.Timeline, Sync: f.server.standbySync,
		K: v.recorded().K, TakingOver: f.isSwitchoverTarget(v.records),
	})
	if routine.Connected {
		f.resetCopyFailures(ctx)
	}
	if routine.Eligible {
		// These updates are independent: the doubt ends because the standby has caught up, whether or
		// not its position is saved.
		saveErr := f.savePosition(routine.Save)
		doubtErr := f.doubts.Dispel(f.memory, v.server.Held(), term.Term, v.records.Status)
		if err := errors.Join(saveErr, doubtErr); err != nil {
			return outcome{}, err
		}
		f.publisher.takeMemberLock(ctx)
		f.publisher.updateSyncLock(ctx, v.recorded(), v.records.SyncReplica)
	}
	if err := f.noteCommitted(ctx, v, term); err != nil {
		return outcome{}, err
	}
	if routine.PresetSync {
		f.presetSync(ctx)
	}
	f.keepWAL(ctx, v.records)
	f.slots.update(ctx, v.records, v.server, f.server.following.Node)
	f.access.SetTargets(ctx, f.targets(v.records, term))
	// Client access comes last, so that invalid client rules do not keep the node out of the quorum.
	var err error
	switch {
	case !v.server.Streams():
		return outcome{pause: f.cfg.Timing.Observe / 4, why: why}, nil
	case f.isWitness(): // it has no clients
	case routine.OpenAccess:
		err = f.cfg.Effects.run("server/open-gate", func() error { return f.cfg.Postgres.OpenGate(ctx) })
	case routine.CloseAccess:
		err = f.cfg.Effects.run("server/close-gate", func() error { return f.cfg.Postgres.CloseGate(ctx) })
	}
	lacksMemberLock := routine.Eligible && f.publisher.memberLock == nil
	return outcome{pause: f.cfg.Timing.Observe, why: why, idle: why == "" && !lacksMemberLock}, err
}

// savePosition saves a WAL position that the data is known to have reached, unless it is zero.
func (f *follower) savePosition(reached pg.Position) error {
	if reached == (pg.Position{}) {
		return nil
	}
	return f.memory.Update(func(s *LocalState) { s.Published = reached })
}

// presetSync sets synchronous_standby_names to the value that a promotion would need. Errors are
// not fatal, because the promotion checks the setting again.
func (f *follower) presetSync(ctx context.Context) {
	bounded, cancel := f.request(ctx, "setting synchronous_standby_names")
	defer cancel()
	if err := f.cfg.Postgres.SetSync(bounded, f.server.standbySync); err != nil {
		f.cfg.Logger.DebugContext(ctx, "could not preset synchronous_standby_names for a promotion", "error", err)
	}
}

// markConsistent records that the clone has passed its minimum recovery point. The server may then
// stream with its regular name and count toward the quorum.
func (f *follower) markConsistent() error {
	return f.cfg.Effects.run("rejoin/past-floor", func() error {
		return f.memory.Update(func(s *LocalState) {
			s.Floor = pg.Position{}
			s.FloorTerm = 0
			forgetReplacedWAL(s)
			if s.Aside == rejoin.AsideVote {
				s.Aside = rejoin.AsideGivenUp
				s.Published = pg.Position{}
				s.Committed = localstate.Committed{}
				s.Unproven = false
			}
		})
	})
}

// targets returns the running servers that this node may have to follow in the future.
func (f *follower) targets(records Records, term followedTerm) []reach.Target {
	var targets []reach.Target
	for _, h := range records.Members {
		if h.Name == f.cfg.Name || !slices.Contains(records.Alive, h.Name) {
			continue
		}
		primary := h.Name == term.Primary
		healthyReplica := h.Value.State == stateStreaming && !h.Value.NoSessions
		if !primary && !healthyReplica {
			continue
		}
		if up, err := f.upstreamOf(records, h.Name); err == nil {
			targets = append(targets, reach.Target{Node: h.Name, Server: up, Primary: primary})
		}
	}
	return targets
}

// serveReads is the reconcile step of a node that can neither follow nor vote. It keeps the
// standby running.
func (f *follower) serveReads(ctx context.Context, v observation) (outcome, error) {
	plan := follow.ServeReads(follow.Unattached{
		Replica: f.replicaState(v),
		NoStore: v.storeErr != nil,
		OldData: f.memory.State().Aside == rejoin.AsideVote,
	})
	switch plan.Action {
	case follow.NewIncarnation:
		return outcome{}, f.beginIncarnation(ctx, noTerm(v.records), 0, errors.New(plan.Why))
	case follow.StartAgain:
		return outcome{}, f.startStandby(ctx, plan.To.Upstream)
	case follow.StartAlone:
		f.server.clearUpstream()
		return outcome{}, f.startStandby(ctx, pg.Upstream{})
	default:
		return f.later(), nil
	}
}

// startStandby starts the server as a standby of up, or as an isolated standby if up is zero.
func (f *follower) startStandby(ctx context.Context, up pg.Upstream) error {
	if err := f.server.deleteLeftoverData(ctx); err != nil { // this completes a rewind alongside that data
		return err
	}
	err := f.server.startStandby(ctx, up)
	if cutOff := errors.Is(err, errStart) && errors.Is(err, context.DeadlineExceeded); err == nil || cutOff {
		f.replica.Copies.Ran(!cutOff)
	}
	return err
}

// startAgain starts a server that has exited, with its previous upstream.
func (f *follower) startAgain(ctx context.Context, up pg.Upstream) error {
	err := f.startStandby(ctx, up)
	if err == nil || follow.IsDataError(err) {
		f.replica.Stream.Restarts++
	}
	return err
}

// restartForStream restarts a server that cannot stream although its upstream is reachable.
//
// Replicas restart one at a time so that the others keep serving reads. The node holds the
// `remaster` lock only while the server stops and starts, and waits for nothing else in that time.
// If commits are waiting for this node, it restarts even without the lock.
func (f *follower) restartForStream(ctx context.Context, up pg.Upstream, needed bool) (outcome, error) {
	lease, err := f.acquireRestartLock(ctx)
	if lease != nil {
		defer f.release(ctx, lease)
	} else if !needed {
		why := fmt.Sprintf("not streaming from %s; waiting for another node to finish its restart before restarting (%s)", up.Address(), err)
		return soon().withReason(why), nil
	}
	f.replica.Stream.Restarted()
	f.cfg.Logger.WarnContext(ctx, "replication cannot start although the primary is reachable; restarting the server",
		"primary", up.Address(), "time", f.replica.Stream.Restarts)
	return soon(), f.restartIsolated(ctx)
}

// restartIsolated stops the server and starts it as an isolated standby. A clone that has not
// reached its minimum recovery point stays stopped. A failed start is retried and counted by a
// later call of isolate.
func (f *follower) restartIsolated(ctx context.Context) error {
	if err := f.server.stopWithin(ctx, f.cfg.Timing.ElectionTimeout); err != nil || belowMinRecoveryPoint(f.memory.State()) {
		return err
	}
	if err := f.startStandby(ctx, pg.Upstream{}); err != nil {
		if ctx.Err() != nil || !errors.Is(err, errStart) {
			return err
		}
		f.cfg.Logger.WarnContext(ctx, "could not restart the server; will retry", "error", err)
	}
	return nil
}

// disableReplayDelay disables the replay delay of a delayed standby until it streams again.
func (f *follower) disableReplayDelay(ctx context.Context, up pg.Upstream, why string) error {
	f.cfg.Logger.WarnContext(ctx, "commits are waiting for this replica; temporarily disabling its replay delay", "primary", up.Address(), "reason", why)
	up.NoDelay = true
	if err := f.cfg.Effects.run("follow/replay", func() error { return f.cfg.Postgres.Follow(ctx, up) }); err != nil {
		return fmt.Errorf("could not disable the replay delay: %w", err)
	}
	f.replica.Replays()
	return nil
}

// restoreReplayDelay restores the replay delay.
func (f *follower) restoreReplayDelay(ctx context.Context, up pg.Upstream) error {
	if err := f.cfg.Effects.run("follow/delay", func() error { return f.cfg.Postgres.Follow(ctx, up) }); err != nil {
		return fmt.Errorf("could not restore the replay delay: %w", err)
	}
	f.replica.Delay = follow.ReplayDelay{}
	return nil
}

// othersCanAck reports whether enough other members are running to acknowledge commits. If so, a
// former primary delays the start of its server. On a shared host, the start would slow down the
// nodes that clients are waiting for.
func (f *follower) othersCanAck(records Records) bool {
	recorded := records.Quorum.Value.Config
	others := 0
	for _, m := range recorded.Members {
		if m != f.self() && slices.Contains(records.Alive, m.Node) {
			others++
		}
	}
	return others >= recorded.K
}

// needed reports whether this node is a recorded member and commits are waiting for it.
func (f *follower) needed(records Records) bool {
	return f.isRecordedIn(records.Quorum.Value.Config) && f.commitsWait(records)
}

// commitsWait reports whether fewer than k other members are streaming, according to the primary's
// published status.
func (f *follower) commitsWait(records Records) bool {
	recorded := records.Quorum.Value.Config
	published := records.Status.Value
	if recorded.K == 0 {
		return false
	}
	others := 0
	for _, m := range recorded.Members {
		if m != f.self() && published.Term == records.Failover.Value.ID && published.Nodes[m.Node].Stream == stateStreaming {
			others++
		}
	}
	return others < recorded.K
}

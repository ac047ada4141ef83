package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/decide/election"
	"github.com/pghad/pghad/internal/defaults"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// FailoverRequest describes a manual failover.
type FailoverRequest struct {
	Candidate string // the node to promote; "" means the best voter
	By        string // the requesting user or program, recorded with any data loss
	// AllowLoss permits the data loss that the preview shows. By setting it, the operator confirms
	// that every node in Override.Missing is down, because nothing fences those nodes.
	AllowLoss bool
	// Depose permits a failover although the cluster has a leader. OpenElection then makes the leader
	// stop its server and abstain from the election.
	Depose bool
	// WithoutVote permits a Candidate that has no vote with a WAL position, for example because its
	// clone was interrupted. Its data then replaces all other copies; see FailoverPreview.Unrecorded.
	// Set it only after waiting for the votes, because a vote may make that loss unnecessary.
	WithoutVote bool
	// AboveTimeline makes the winner take a timeline ID above this one. Set it to the highest ID in the
	// WAL archive, because the missing nodes may have used IDs that the records do not show.
	AboveTimeline pg.Timeline
	// SkipTimelines makes the winner skip 16 timeline IDs instead, for an archive that cannot be read.
	SkipTimelines bool
}

// reserveTimelines adds the request's lower bound for the winner's timeline to a transaction. The
// bound goes into the timeline record, above which the winner of any release chooses its ID, also in a
// later election.
func (req FailoverRequest) reserveTimelines(txn *dcs.Txn, now stored.Cluster, winner pg.Position) {
	recorded := max(now.History.Value.Newest(), now.Timeline.Value, winner.Timeline)
	bound := req.AboveTimeline
	if req.SkipTimelines {
		bound = max(bound, recorded+clusterstate.TimelineGap)
	}
	if bound <= recorded {
		return
	}
	txn.If = append(txn.If, now.Timeline.Guard(now.Keys.Timeline()))
	txn.Then = append(txn.Then, dcs.Op{Key: now.Keys.Timeline(), Value: []byte(bound.String())})
}

// FailoverPreview is the state of an election as shown to an operator. A decision based on it
// applies only to that election with exactly those votes.
type FailoverPreview struct {
	Open     bool // an election that can serve the request is in progress; otherwise, call OpenElection
	Election uint64
	Recorded quorum.Config
	Why      string // the outcome of the election if no operator intervenes
	// Override is the result of deciding the election now. If that is not possible, Undecided gives
	// the reason and Override is zero.
	Override  election.Override
	Undecided error
	Known     map[quorum.Member]pg.Position // last known positions, for the nodes that have not voted
	// Unrecorded is true if the candidate's data is not in the quorum record, because the node lost
	// its local state or was rolled back, or if FailoverRequest.WithoutVote applies. Choosing such a
	// candidate requires no votes, and its data replaces all other copies.
	Unrecorded bool
	// Deposes is the leader that OpenElection would depose, or "".
	Deposes string

	now       stored.Cluster
	candidate string
}

// Loss returns the data loss that the history will record, or nil if nothing can be lost.
func (p FailoverPreview) Loss() *record.Loss {
	if !p.Override.Lossy {
		return nil
	}
	return &record.Loss{
		Of:        p.Override.Of,
		Published: p.Override.At,
		Bytes:     p.Override.Bytes,
		Unknown:   p.Override.Unknown,
		Missing:   p.Override.Missing,
	}
}

// PreviewFailover returns the state of the election and the result of deciding it manually. It
// returns ErrRefused if a failover is not possible. It writes nothing.
func (o *Operator) PreviewFailover(ctx context.Context, req FailoverRequest) (FailoverPreview, error) {
	now, err := o.client.Read(ctx)
	if err != nil {
		return FailoverPreview{}, fmt.Errorf("failover: %w", err)
	}
	return previewFailover(now, req)
}

func previewFailover(now stored.Cluster, req FailoverRequest) (FailoverPreview, error) {
	state := now.Failover.Value
	recorded := now.Quorum.Value
	p := FailoverPreview{
		Open:      state.Open(),
		Election:  state.ID,
		Recorded:  recorded.Config,
		Known:     map[quorum.Member]pg.Position{},
		now:       now,
		candidate: req.Candidate,
	}
	refuse := func(format string, args ...any) (FailoverPreview, error) {
		return p, fmt.Errorf("failover %w: %s", ErrRefused, fmt.Sprintf(format, args...))
	}
	switch {
	case len(now.Errs) > 0:
		return refuse("some records are unreadable: %v", errors.Join(now.Errs...))
	case now.Follows():
		return refuse("this is a standby cluster; use a switchover to change the standby leader, or pghad promote-cluster to make it writable")
	case recorded.Version == 0 || state.ID == 0:
		return refuse("the quorum or election record is missing; see pghad rebuild-records")
	case clusterstate.IsWitness(now, req.Candidate):
		return refuse("%s is a witness and cannot be promoted", req.Candidate)
	case clusterstate.LostLeader(now):
		return refuse("%s was declared lost, but its leader lock has not expired yet; retry after timing.ttl", now.Leader.Holder)
	case now.Leader.Held() && !req.Depose:
		return refuse("%s is the leader; use a switchover instead, or pghad failover --depose if it cannot commit", now.Leader.Holder)
	case now.Maintenance.On():
		return refuse("maintenance mode is on")
	}
	if stale := clusterstate.Stale(now); stale != "" {
		return refuse("%s", stale)
	}
	if now.Leader.Held() {
		return previewDeposition(p, req)
	}
	view := clusterstate.Election(now)
	view.MaxLag = clusterstate.DefaultMaxLag
	for _, m := range recorded.D() {
		p.Known[m] = lastKnownPosition(now, m)
	}
	if state.Phase == stored.PhaseFencing {
		p.Why = election.Choose(view).Why
		p.Open = !view.Manual && (view.Candidate == "" || view.Candidate == req.Candidate)
	}
	// An elected winner that never takes over can be replaced only by the nodes in the quorum
	// record, and all of those may be gone. An operator may therefore override a winner that is not
	// running.
	winnerRuns := state.Phase == stored.PhaseWon && slices.Contains(view.RunningNodes, state.Winner)
	candidate, ok := unrecorded(now, req.Candidate)
	if !ok && req.WithoutVote && state.Open() {
		candidate, ok = nonVoter(now, req.Candidate, p.Known)
	}
	if ok && !winnerRuns && view.FormerLockHolder == "" {
		p.Unrecorded = true
		for _, other := range clusterstate.Unrecorded(now) {
			p.Known[other.Member] = other.Position
		}
		p.Override = election.Replace(view, candidate.Member, candidate.Position, p.Known)
		return p, nil
	}
	p.Override, p.Undecided = election.Overrule(view, req.Candidate, p.Known)
	return p, nil
}

// lastKnownPosition returns the last known position of a node that has not voted, from its own
// record or from the primary's last report.
func lastKnownPosition(now stored.Cluster, m quorum.Member) pg.Position {
	known := now.PublishedBy(m)
	status := now.Status.Value
	term, ok := now.History.Value.Find(status.Term)
	if !ok {
		return known
	}
	at := pg.Position{Timeline: term.Timeline}
	if status.Leader == m.Node && m == now.Quorum.Value.Primary {
		at.LSN = status.Flushed
	}
	for _, s := range now.Replics.Value.Senders {
		if s.Name == m.String() {
			at.LSN = s.Flush
		}
	}
	if at.LSN != 0 && at.Compare(known) > 0 {
		known = at
	}
	return known
}

// OpenElection starts an election and returns its ID. Use it when the nodes have not started an
// election themselves, because failover is manual, the minimum interval between failovers has not
// elapsed, or no node is able to.
//
// The election makes the nodes fence themselves, but OpenElection does not choose
// a winner. It returns dcs.ErrConflict if the records have changed since the preview.
func (o *Operator) OpenElection(ctx context.Context, shown FailoverPreview, by string) (uint64, error) {
	if shown.Open {
		return 0, fmt.Errorf("failover %w: election %d is already in progress", ErrRefused, shown.Election)
	}
	nonce, err := defaults.Nonce(o.cfg.Rand)
	if err != nil {
		return 0, err
	}
	now := shown.now
	keys := o.cfg.Keys
	by = cmp.Or(by, operation.DefaultRequester)
	state := stored.FailoverState{
		Format:         stored.Format,
		ID:             nextElectionID(now),
		Nonce:          nonce,
		Phase:          stored.PhaseFencing,
		Manager:        by,
		Electorate:     now.Quorum.Value.D(),
		QuorumRevision: uint64(now.Quorum.Revision),
		Deadline:       record.Duration(o.cfg.Timing.ElectionTimeout),
		Reason:         "requested by an operator",
		Opened:         o.client.Now(),
		Cause:          string(election.CodeOperator),
	}
	guards := operation.ElectionGuards(now, keys)
	if clusterstate.ManualFailover(now) { // The coordinator of a replaced election continues with this one.
		state.Requested = true
		state.Candidate = shown.candidate
	} else {
		guards = append(guards, dcs.Guard{Key: keys.EpochManager(), Absent: true})
	}
	txn := dcs.Txn{If: guards, Then: []dcs.Op{{Key: keys.FailoverState(), Value: stored.Encode(state)}}}
	if shown.Deposes != "" {
		txn = depose(now, keys, state)
	}
	err = o.client.Commit(ctx, operation.Write{
		What: "start an election", Previewed: true,
		Plan:    func(stored.Cluster) (dcs.Txn, error) { return txn, nil },
		Applied: func(now stored.Cluster) bool { return now.Failover.Value.Nonce == nonce },
		Lost:    func(_, now stored.Cluster) bool { return now.Failover.Value.ID <= state.ID }, // election IDs only increase
	})
	if err != nil {
		return 0, err
	}
	o.cfg.Logger.InfoContext(ctx, "election started by an operator", "election", state.ID, "by", by)
	return state.ID, nil
}

// nextElectionID returns an ID above the last election and above every node's promised term.
func nextElectionID(now stored.Cluster) uint64 {
	return max(now.Failover.Value.ID, now.HighestPledge()) + 1
}

// DecideElection records the node that the preview shows as the winner of the election. It returns
// ErrRefused if the election cannot be decided, or if commits may be lost and req does not allow
// that. It returns dcs.ErrConflict if the election or any vote has changed since the preview.
func (o *Operator) DecideElection(ctx context.Context, shown FailoverPreview, req FailoverRequest) error {
	switch {
	case shown.Undecided != nil:
		return fmt.Errorf("failover %w: %w", ErrRefused, shown.Undecided)
	case shown.Override.Lossy && !req.AllowLoss:
		return fmt.Errorf("failover %w: promoting %s may lose acknowledged commits, and data loss was not allowed", ErrRefused, shown.Override.Winner.Node)
	}
	if shown.Unrecorded {
		return o.replace(ctx, shown, req)
	}
	now := shown.now
	keys := o.cfg.Keys
	by := cmp.Or(req.By, operation.DefaultRequester)
	state := clusterstate.WithWinner(now, election.Plan{
		Code: election.CodeOperator, Winner: shown.Override.Winner, Why: fmt.Sprintf("%s chose %s", by, shown.Override.Winner.Node),
	})
	state.Report.By = by
	state.Loss = shown.Loss()
	txn := dcs.Txn{
		If:   operation.ElectionGuards(now, keys),
		Then: []dcs.Op{{Key: keys.FailoverState(), Value: stored.Encode(state)}},
	}
	req.reserveTimelines(&txn, now, shown.Override.Position)
	for _, v := range now.Votes {
		if v.ID == state.ID && v.Nonce == state.Nonce {
			txn.If = append(txn.If, dcs.Guard{Key: v.Key, Revision: v.Revision})
		}
	}
	for _, m := range now.Quorum.Value.D() { // require that the missing nodes still have not voted
		key := keys.Vote(state.ID, m.Node)
		if !slices.ContainsFunc(now.Votes, func(v stored.HeldVote) bool { return v.Key == key }) {
			txn.If = append(txn.If, dcs.Guard{Key: key, Absent: true})
		}
	}
	sameElection := func(now stored.Cluster) bool {
		return now.Failover.Value.ID == state.ID && now.Failover.Value.Nonce == state.Nonce
	}
	err := o.client.Commit(ctx, operation.Write{
		What: "decide an election", Previewed: true,
		Plan: func(stored.Cluster) (dcs.Txn, error) { return txn, nil },
		Applied: func(now stored.Cluster) bool {
			stored := now.Failover.Value
			decidedByRequester := stored.Report != nil && stored.Report.By == by
			return sameElection(now) && stored.Winner == state.Winner && decidedByRequester
		},
		Lost: func(_, now stored.Cluster) bool { return sameElection(now) }, // a winner is never replaced
	})
	if err == nil {
		o.cfg.Logger.WarnContext(ctx, "election decided by an operator", "election", state.ID, "winner", state.Winner.String(), "by", by, "lossy", state.Loss != nil)
	}
	return err
}

// FailoverProgress describes the state of a failover.
type FailoverProgress struct {
	Election uint64
	Phase    stored.Phase
	Voted    []string // the nodes that have voted, sorted
	Missing  []string // the recorded nodes that have not voted, sorted
	Winner   string
	Leader   string
	StoreErr string // the error from reading the store, if any
}

// AwaitVotes watches an election and returns the latest records once there is a leader, all
// recorded nodes have voted without producing a winner, another election has started, or limit has
// elapsed. It does not wait for nodes that a repair of the store has declared lost. The progress
// function may be nil.
//
// It returns the cause of ctx if ctx is done.
func (o *Operator) AwaitVotes(ctx context.Context, id uint64, limit time.Duration, progress func(FailoverProgress)) (stored.Cluster, error) {
	bounded, cancel := timectx.With(ctx, o.cfg.Clock, limit, "waiting for votes")
	defer cancel()
	var all time.Time // when the last vote arrived
	return o.followElection(bounded, ctx, progress, func(now stored.Cluster) bool {
		state := now.Failover.Value
		if state.ID != id || now.Leader.Held() {
			return true
		}
		if state.Phase != stored.PhaseFencing || clusterstate.AwaitsVotes(now) {
			all = time.Time{}
			return false
		}
		if all.IsZero() {
			all = o.cfg.Clock.Now()
		}
		return o.cfg.Clock.Since(all) >= 2*o.cfg.Timing.Observe
	})
}

// AwaitFailover watches a decided election until its winner or another node is the leader and has
// been promoted, or until limit has elapsed. It returns the latest records.
//
// If ctx is done, it returns the cause of ctx along with the last records that it read.
func (o *Operator) AwaitFailover(ctx context.Context, limit time.Duration, progress func(FailoverProgress)) (stored.Cluster, error) {
	bounded, cancel := timectx.With(ctx, o.cfg.Clock, limit, "waiting for the new primary")
	defer cancel()
	return o.followElection(bounded, ctx, progress, func(now stored.Cluster) bool {
		_, err := clusterstate.Promoted(now)
		return err == nil
	})
}

// followElection watches the records until the done callback returns true. The context named
// bounded carries the time limit. Its expiry is not an error as long as ctx is still active.
func (o *Operator) followElection(bounded, ctx context.Context, progress func(FailoverProgress), done func(stored.Cluster) bool) (stored.Cluster, error) {
	var last stored.Cluster
	var reported *FailoverProgress
	err := o.watch(bounded, func(now stored.Cluster, err error) bool {
		p := progressOf(last)
		if err != nil {
			p.StoreErr = err.Error()
		} else {
			last = now
			p = progressOf(now)
		}
		if progress != nil && (reported == nil || !equalProgress(*reported, p)) {
			progress(p)
		}
		reported = &p
		return err == nil && done(now)
	})
	if err != nil && (ctx.Err() != nil || bounded.Err() == nil) {
		return last, fmt.Errorf("failover: %w", err)
	}
	return last, nil
}

func equalProgress(a, b FailoverProgress) bool {
	return a.Election == b.Election &&
		a.Phase == b.Phase &&
		slices.Equal(a.Voted, b.Voted) &&
		a.Winner == b.Winner &&
		a.Leader == b.Leader &&
		a.StoreErr == b.StoreErr
}

func progressOf(now stored.Cluster) FailoverProgress {
	state := now.Failover.Value
	p := FailoverProgress{Election: state.ID, Phase: state.Phase, Winner: state.Winner.Node, Leader: now.Leader.Holder}
	votes := now.ValidVotes()
	for _, m := range now.Quorum.Value.D() {
		if slices.ContainsFunc(votes, func(v stored.Vote) bool { return v.Member == m }) {
			p.Voted = append(p.Voted, m.Node)
		} else {
			p.Missing = append(p.Missing, m.Node)
		}
	}
	slices.Sort(p.Voted)
	slices.Sort(p.Missing)
	return p
}

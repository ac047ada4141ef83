package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/election"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/injected"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// FailoverRequest is a failover that an operator asks for.
type FailoverRequest struct {
	Candidate string // the node that is to become the primary; "": the best voter
	By        string // the person or program that asks, recorded with what it has cost
	// AllowLoss permits what the preview names. With it the operator states that
	// every node of Override.Missing is off: nothing fences them.
	AllowLoss bool
}

// FailoverPreview is an election as an operator was shown it. What is decided on its
// strength is that very election, with those very votes, or nothing.
type FailoverPreview struct {
	Open     bool // an election is open; if not, OpenElection
	Election uint64
	Recorded quorum.Config
	Why      string // what the nodes make of it by themselves
	// Override is what it comes to if it is decided now. Undecided says why it cannot
	// be: then Override is zero.
	Override  election.Override
	Undecided error
	Known     map[quorum.Member]pg.Position // what is known of the nodes that have not voted
	// Unrecorded: the candidate's data is not recorded, because its node has lost what it remembered, or
	// was set back. To decide for it needs no votes, and records it in place of all other copies.
	Unrecorded bool

	now record.Cluster
}

// Loss is what the history will say of it, nil if nothing can be lost.
func (p FailoverPreview) Loss() *record.Loss {
	if !p.Override.Lossy {
		return nil
	}
	return &record.Loss{
		Of: p.Override.Of, Published: p.Override.At, Bytes: p.Override.Bytes, Unknown: p.Override.Unknown, Missing: p.Override.Missing,
	}
}

// PreviewFailover says how the election stands and what it would come to if an
// operator decided it, or that there can be no failover and why (ErrRefused). It
// writes nothing.
func (o *Operator) PreviewFailover(ctx context.Context, req FailoverRequest) (FailoverPreview, error) {
	now, err := o.read(ctx)
	if err != nil {
		return FailoverPreview{}, fmt.Errorf("failover: %w", err)
	}
	return previewFailover(now, req)
}

func previewFailover(now record.Cluster, req FailoverRequest) (FailoverPreview, error) {
	state, recorded := now.Failover.Value, now.Quorum.Value
	p := FailoverPreview{
		Open: state.Open(), Election: state.ID, Recorded: recorded.Config, Known: map[quorum.Member]pg.Position{}, now: now,
	}
	refuse := func(format string, args ...any) (FailoverPreview, error) {
		return p, fmt.Errorf("failover %w: %s", ErrRefused, fmt.Sprintf(format, args...))
	}
	switch {
	case len(now.Errs) > 0:
		return refuse("records cannot be read: %v", errors.Join(now.Errs...))
	case now.Follows():
		return refuse("this is a standby cluster: a switchover has another node stream from the other cluster, and pghad promote-cluster makes it a cluster of its own")
	case recorded.Version == 0 || state.ID == 0:
		return refuse("there is no recorded quorum, or no record of elections: see pghad rebuild-records")
	case now.Leader.Held():
		return refuse("%s holds `leader`: ask for a switchover", now.Leader.Holder)
	case now.Maintenance.On():
		return refuse("maintenance is %s: no node changes roles", now.Maintenance.Mode.Value)
	}
	if stale := clusterstate.Stale(now); stale != "" {
		return refuse("%s", stale)
	}
	view := clusterstate.Election(now)
	view.MaxLag = clusterstate.DefaultMaxLag
	for _, m := range recorded.D() {
		p.Known[m] = knownOf(now, m)
	}
	if state.Phase == record.PhaseFencing {
		p.Why = election.Choose(view).Why
	}
	// Only recorded nodes replace a winner that never takes over, and none of them may be left.
	winnerRuns := state.Phase == record.PhaseWon && slices.Contains(view.There, state.Winner)
	if candidate, ok := unrecorded(now, req.Candidate); ok && !winnerRuns && view.LettingGo == "" {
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

// knownOf is what is known of what a node holds that has not voted: what it has
// published last, or what the primary said of it last.
func knownOf(now record.Cluster, m quorum.Member) pg.Position {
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

// OpenElection opens an election although the nodes wait: for the end of an interval
// between failovers, or because none of them can. It fences them; nothing is decided
// by it. It returns its id. dcs.ErrConflict says that the election is not the one
// that was shown any more.
func (o *Operator) OpenElection(ctx context.Context, shown FailoverPreview, by string) (uint64, error) {
	if shown.Open {
		return 0, fmt.Errorf("failover %w: election %d is open already", ErrRefused, shown.Election)
	}
	nonce, err := injected.Nonce(o.cfg.Rand)
	if err != nil {
		return 0, err
	}
	now, keys, by := shown.now, o.cfg.Keys, cmp.Or(by, anOperator)
	state := record.FailoverState{
		Format: record.Format, ID: max(now.Failover.Value.ID, now.HighestPledge()) + 1, Nonce: nonce, Phase: record.PhaseFencing, Manager: by,
		Electorate: now.Quorum.Value.D(), QuorumRevision: uint64(now.Quorum.Revision),
		Deadline: record.Duration(o.cfg.Timing.ElectionTimeout), Reason: "an operator has asked for it", Opened: o.now(),
		Cause: string(election.CodeOperator),
	}
	txn := dcs.Txn{
		If:   append(electionGuards(now, keys), dcs.Guard{Key: keys.EpochManager(), Absent: true}),
		Then: []dcs.Op{{Key: keys.FailoverState(), Value: record.Encode(state)}},
	}
	err = o.commit(ctx, write{
		what: "open an election", shown: true,
		plan:   func(record.Cluster) (dcs.Txn, error) { return txn, nil },
		landed: func(now record.Cluster) bool { return now.Failover.Value.Nonce == nonce },
		lost:   func(_, now record.Cluster) bool { return now.Failover.Value.ID <= state.ID }, // each election has a greater number
	})
	if err != nil {
		return 0, err
	}
	o.cfg.Logger.InfoContext(ctx, "election opened by an operator", "election", state.ID, "by", by)
	return state.ID, nil
}

// electionGuards are the guards under which an election may be changed: it is the
// one that was read, and so are the quorum, maintenance and the absence of a leader.
func electionGuards(now record.Cluster, keys record.Keys) []dcs.Guard {
	return []dcs.Guard{
		{Key: keys.Leader(), Absent: true},
		now.Quorum.Guard(keys.Quorum()),
		now.Failover.Guard(keys.FailoverState()),
		now.Maintenance.Mode.Guard(keys.Maintenance()),
	}
}

// DecideElection names the winner that was shown. ErrRefused: that might lose
// commits, and the request does not permit it, or it cannot be decided at all.
// dcs.ErrConflict says that the election, or a vote in it, is not the one that was
// shown any more.
func (o *Operator) DecideElection(ctx context.Context, shown FailoverPreview, req FailoverRequest) error {
	switch {
	case shown.Undecided != nil:
		return fmt.Errorf("failover %w: %w", ErrRefused, shown.Undecided)
	case shown.Override.Lossy && !req.AllowLoss:
		return fmt.Errorf("failover %w: commits that were acknowledged may be lost with %s, and that is not permitted", ErrRefused, shown.Override.Winner)
	}
	if shown.Unrecorded {
		return o.replace(ctx, shown, cmp.Or(req.By, anOperator))
	}
	now, keys := shown.now, o.cfg.Keys
	by := cmp.Or(req.By, anOperator)
	state := clusterstate.Named(now, election.Plan{
		Code: election.CodeOperator, Winner: shown.Override.Winner, Why: fmt.Sprintf("%s has named %s", by, shown.Override.Winner),
	})
	state.Report.By, state.Loss = by, shown.Loss()
	txn := dcs.Txn{
		If:   electionGuards(now, keys),
		Then: []dcs.Op{{Key: keys.FailoverState(), Value: record.Encode(state)}},
	}
	for _, v := range now.Votes {
		if v.ID == state.ID && v.Nonce == state.Nonce {
			txn.If = append(txn.If, dcs.Guard{Key: v.Key, Revision: v.Revision})
		}
	}
	for _, m := range now.Quorum.Value.D() { // a missing node has not voted since
		key := keys.Vote(state.ID, m.Node)
		if !slices.ContainsFunc(now.Votes, func(v record.HeldVote) bool { return v.Key == key }) {
			txn.If = append(txn.If, dcs.Guard{Key: key, Absent: true})
		}
	}
	same := func(now record.Cluster) bool {
		return now.Failover.Value.ID == state.ID && now.Failover.Value.Nonce == state.Nonce
	}
	err := o.commit(ctx, write{
		what: "decide an election", shown: true,
		plan: func(record.Cluster) (dcs.Txn, error) { return txn, nil },
		landed: func(now record.Cluster) bool {
			is := now.Failover.Value
			return same(now) && is.Winner == state.Winner && is.Report != nil && is.Report.By == by
		},
		lost: func(_, now record.Cluster) bool { return same(now) }, // no winner is replaced by another
	})
	if err == nil {
		o.cfg.Logger.WarnContext(ctx, "election decided by an operator", "election", state.ID, "winner", state.Winner.String(), "by", by, "lossy", state.Loss != nil)
	}
	return err
}

// FailoverProgress is how far a failover has come.
type FailoverProgress struct {
	Election uint64
	Phase    record.Phase
	Voted    []string // the nodes that have, sorted
	Missing  []string // those of D that have not, sorted
	Winner   string
	Leader   string
	StoreErr string // why the records cannot be read now
}

// AwaitVotes follows an open election until there is a leader, every recorded node has
// voted and no winner is named all the same, or limit has passed, and returns how it then
// stands. progress may be nil.
//
// Errors: the cause of ctx; ErrOvertaken if it is another election by now.
func (o *Operator) AwaitVotes(ctx context.Context, id uint64, limit time.Duration, progress func(FailoverProgress)) (record.Cluster, error) {
	bounded, cancel := timectx.With(ctx, o.cfg.Clock, limit, "waiting for votes")
	defer cancel()
	var all time.Time // since when all have voted
	return o.followElection(bounded, ctx, progress, func(now record.Cluster) bool {
		state := now.Failover.Value
		if state.ID != id || now.Leader.Held() {
			return true
		}
		if state.Phase != record.PhaseFencing || len(now.ValidVotes()) < len(now.Quorum.Value.D()) {
			all = time.Time{}
			return false
		}
		if all.IsZero() {
			all = o.cfg.Clock.Now()
		}
		return o.cfg.Clock.Since(all) >= 2*o.cfg.Timing.Observe
	})
}

// AwaitFailover follows a decided election until its winner is the leader and accepts
// clients, or another one is elected. It returns the records as they are then.
//
// Errors: the cause of ctx, with what was seen last.
func (o *Operator) AwaitFailover(ctx context.Context, limit time.Duration, progress func(FailoverProgress)) (record.Cluster, error) {
	bounded, cancel := timectx.With(ctx, o.cfg.Clock, limit, "waiting for the new primary")
	defer cancel()
	return o.followElection(bounded, ctx, progress, func(now record.Cluster) bool {
		_, err := now.InOffice()
		return err == nil
	})
}

// followElection follows the records until done. The end of bounded alone is no
// error.
func (o *Operator) followElection(bounded, ctx context.Context, progress func(FailoverProgress), done func(record.Cluster) bool) (record.Cluster, error) {
	var last record.Cluster
	var told *FailoverProgress
	err := o.watch(bounded, func(now record.Cluster, err error) bool {
		p := progressOf(last)
		if err != nil {
			p.StoreErr = err.Error()
		} else {
			last, p = now, progressOf(now)
		}
		if progress != nil && (told == nil || !equalProgress(*told, p)) {
			progress(p)
		}
		told = &p
		return err == nil && done(now)
	})
	if err != nil && (ctx.Err() != nil || bounded.Err() == nil) {
		return last, fmt.Errorf("failover: %w", err)
	}
	return last, nil
}

func equalProgress(a, b FailoverProgress) bool {
	return a.Election == b.Election && a.Phase == b.Phase && slices.Equal(a.Voted, b.Voted) && a.Winner == b.Winner &&
		a.Leader == b.Leader && a.StoreErr == b.StoreErr
}

func progressOf(now record.Cluster) FailoverProgress {
	state := now.Failover.Value
	p := FailoverProgress{Election: state.ID, Phase: state.Phase, Winner: state.Winner.Node, Leader: now.Leader.Holder}
	votes := now.ValidVotes()
	for _, m := range now.Quorum.Value.D() {
		if slices.ContainsFunc(votes, func(v record.Vote) bool { return v.Member == m }) {
			p.Voted = append(p.Voted, m.Node)
		} else {
			p.Missing = append(p.Missing, m.Node)
		}
	}
	slices.Sort(p.Voted)
	slices.Sort(p.Missing)
	return p
}

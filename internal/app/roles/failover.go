package roles

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/decide/election"
	"github.com/pghad/pghad/internal/manualfailover"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// FailoverOptions holds the arguments of Failover.
type FailoverOptions struct {
	Candidate string
	AllowLoss bool
	Depose    bool
	Timeout   time.Duration // 0 derives the timeout from the timing settings
}

// FailoverResult is the output of failover -o json. The JSON format is stable.
type FailoverResult struct {
	task.Change
	Outcome  outcome  `json:"outcome"` // done, refused, unknown, failed
	Election uint64   `json:"election"`
	Leader   string   `json:"leader"`
	Term     uint64   `json:"term"`
	Timeline uint64   `json:"timeline"`
	Lossy    bool     `json:"lossy"`
	Of       string   `json:"loss_of"`
	Bytes    uint64   `json:"loss_bytes"`
	Unknown  bool     `json:"loss_unknown"`
	Missing  []string `json:"missing"`
	Reason   string   `json:"reason"`
	// Archive is set for a forced failover: none, not-ahead, ahead or unchecked.
	Archive string `json:"archive,omitempty"`
}

// Text describes a successful failover.
func (r *FailoverResult) Text() string {
	if !r.Changed {
		return unchangedText(r.Leader + " is already the primary")
	}
	return newPrimaryText(r.Leader, r.Timeline) + "\n"
}

// failoverRun holds the state of one failover command.
type failoverRun struct {
	*task.Session
	options FailoverOptions
	limit   time.Duration
	clock   task.Stopwatch
	shown   admin.FailoverPreview // zero unless the operator was asked to name the winner
	awaited uint64                // the election whose votes the command waited for
	deposed string                // the leader that this command has deposed, or ""
	archive *archiveCheck         // nil unless a forced failover has found an archive
	refused *FailoverResult       // nil unless confirmWinner has refused without a prompt
}

// Failover elects a primary in a cluster without one. Package manualfailover has the steps.
func Failover(ctx context.Context, s *task.Session, o *admin.Operator, options FailoverOptions) (*FailoverResult, error) {
	// Report an unavailable store at once, instead of waiting for an election.
	now, err := s.Records(ctx)
	if err != nil {
		return nil, err
	}
	if term, err := now.InOffice(); err == nil && term.Primary == options.Candidate && !options.Depose {
		return &FailoverResult{Outcome: outcomeDone, Leader: term.Primary, Term: term.ID, Timeline: uint64(term.Timeline), Missing: []string{}}, nil
	}
	f := &failoverRun{
		Session: s,
		options: options,
		limit:   cmp.Or(options.Timeout, 2*s.Timing.TTL+s.Timing.ElectionTimeout),
		clock:   task.StartStopwatch(s),
	}
	result, err := manualfailover.Run(ctx, manualfailover.Config{
		Operator: o,
		Request: admin.FailoverRequest{
			Candidate: options.Candidate,
			By:        s.By,
			AllowLoss: options.AllowLoss,
			Depose:    options.Depose,
		},
		Timeout:          f.limit,
		AllowWithoutVote: true, // confirmWinner shows that the candidate has no vote.
		ConfirmElection:  f.confirmElection,
		CheckArchive:     f.searchArchive,
		ConfirmWinner:    f.confirmWinner,
		Waiting:          f.waiting,
		Progress:         f.progress,
	})
	return f.report(ctx, result, err)
}

// confirmElection shows the effects of an election, and prompts for confirmation.
func (f *failoverRun) confirmElection(ctx context.Context, preview admin.FailoverPreview) error {
	f.deposed = preview.Deposes
	if f.deposed != "" {
		f.Sayf("cluster %s: the primary %s is stopped at once, and its open transactions are aborted", f.Cluster, f.deposed)
	} else {
		f.Sayf("cluster %s has no leader, and no failover is in progress", f.Cluster)
	}
	f.Sayf("  an election fences %s: they stop streaming from the old primary", clusterstate.Names(preview.Recorded.D()))
	return f.Confirm(ctx, "Start an election?")
}

func (f *failoverRun) waiting(id uint64) {
	f.awaited = id
	f.clock.Stepf("election %d is in progress; waiting up to %s for votes", id, f.limit)
}

func (f *failoverRun) explain(ctx context.Context, err error) error {
	if errors.Is(err, dcs.ErrConflict) {
		return task.Refused(errors.New("the election changed after it was shown; no node was promoted; run the command again"))
	}
	if ctx.Err() != nil {
		return task.Unknown(fmt.Errorf("%w; see pghad why", task.StopReason(ctx)))
	}
	return f.Explain(ctx, err)
}

func (f *failoverRun) progress(p admin.FailoverProgress) {
	text := fmt.Sprintf("election %d: voted: %s; missing: %s", p.Election, task.List(p.Voted), task.List(p.Missing))
	switch {
	case p.StoreErr != "":
		text = "could not read the store: " + p.StoreErr
	case p.Leader != "":
		text = p.Leader + " is now the leader"
	case p.Winner != "" && p.Phase == stored.PhaseWon:
		text = p.Winner + " won the election and is about to be promoted"
	}
	f.clock.Stepf("%s", text)
}

// confirmWinner shows the votes and the potential data loss, and prompts for confirmation.
func (f *failoverRun) confirmWinner(ctx context.Context, preview admin.FailoverPreview) error {
	f.shown = preview
	f.announce()
	switch {
	case f.shown.Undecided != nil:
		return f.refuse(fmt.Errorf("no node can be promoted: %w", f.shown.Undecided))
	case f.shown.Override.Lossy && !f.options.AllowLoss:
		return f.refuse(errors.New(
			"no node was promoted, and the election continues; to promote this candidate and accept the data loss shown above, use --allow-data-loss"))
	}
	question := fmt.Sprintf("Promote %s?", f.shown.Override.Winner.Node)
	if f.shown.Override.Lossy {
		question = fmt.Sprintf("Accept the data loss and promote %s?", f.shown.Override.Winner.Node)
	}
	return f.Confirm(ctx, question)
}

func (f *failoverRun) refuse(reason error) (err error) {
	f.refused, err = f.end(stored.Cluster{}, outcomeRefused, reason)
	return err
}

// announce shows each vote and the data that the candidate lacks.
func (f *failoverRun) announce() {
	o := f.shown.Override
	f.Sayf("cluster %s, election %d (%s)", f.Cluster, f.shown.Election, quorumText(f.shown.Recorded))
	f.Sayf("  status     %s", reasonOrDefault(f.shown.Why))
	for _, b := range o.Ballots {
		f.Sayf("  %-9s  %s", b.Member.Node, f.ballotText(b))
	}
	if f.shown.Undecided != nil {
		return
	}
	if f.shown.Unrecorded {
		f.announceUnrecorded()
	} else {
		f.Sayf("  candidate  %s at %s, with %d of %d required votes", o.Winner.Node, positionText(o.Position), o.Votes, o.Needed)
	}
	if !o.Lossy {
		f.Sayf("  data loss  none: no node whose vote is required has more WAL")
		return
	}
	f.Sayf("  data loss  %s", f.lossText())
	if f.archive != nil {
		f.Sayf("  archive    %s", f.archive.describe(o.Winner.Node))
	}
	if len(o.Missing) > 0 {
		f.Sayf("  down       you confirm that these nodes are down and will stay down: %s", membersText(o.Missing))
	}
	if f.archive != nil {
		f.Sayf("  backups    take a new base backup afterward; one that is newer than the WAL of %s cannot be recovered to the new primary", o.Winner.Node)
	}
	if f.shown.Unrecorded {
		f.Sayf("  afterward  the other nodes are rewound or re-cloned from %s; until then, it has the only copy of new commits", o.Winner.Node)
		return
	}
	f.Sayf("  afterward  commits still wait for %d of the other nodes; start them, or let the primary commit alone with pghad edit-config --set strict=false", f.shown.Recorded.K)
}

// announceUnrecorded shows the running nodes whose data is not in the quorum record, including the
// candidate.
func (f *failoverRun) announceUnrecorded() {
	o := f.shown.Override
	for _, m := range slices.SortedFunc(maps.Keys(f.shown.Known), quorum.Member.Compare) {
		if m != o.Winner && !f.shown.Recorded.InD(m) {
			f.Sayf("  %-9s  is running with data that is not in the quorum record, at %s", m.Node, positionText(f.shown.Known[m]))
		}
	}
	f.Sayf("  candidate  %s at %s; it has no valid vote, and its data will replace the recorded data", o.Winner.Node, positionText(o.Position))
}

func positionText(p pg.Position) string {
	if p.LSN == 0 {
		return "an unknown position"
	}
	return fmt.Sprintf("%s on timeline %s", p.LSN, p.Timeline)
}

func quorumText(c quorum.Config) string {
	return fmt.Sprintf("last primary %s; commits waited for %s", c.Primary.Node, clusterstate.WaitsFor(c))
}

func membersText(members []quorum.Member) string {
	var names []string
	for _, m := range members {
		names = append(names, m.Node)
	}
	return task.List(names)
}

func (f *failoverRun) ballotText(b election.Ballot) string {
	switch {
	case b.Verdict == election.VerdictMissing && f.shown.Known[b.Member] == (pg.Position{}):
		return "no vote; WAL position unknown"
	case b.Verdict == election.VerdictMissing:
		return fmt.Sprintf("no vote; last known position %s", positionText(f.shown.Known[b.Member]))
	case b.Verdict == election.VerdictNoPosition:
		return "voted without a WAL position; not eligible for promotion"
	case b.Position == (pg.Position{}):
		return fmt.Sprintf("voted without a WAL position: %s", b.Verdict)
	}
	return fmt.Sprintf("voted at %s: %s", positionText(b.Position), b.Verdict)
}

func (f *failoverRun) lossText() string {
	o := f.shown.Override
	if o.Unknown {
		return fmt.Sprintf("unknown amount: any commits that %s acknowledged and %s did not receive", o.Of.Node, o.Winner.Node)
	}
	text := fmt.Sprintf("%s of WAL up to %s, the last known position of %s", clusterstate.SizeText(o.Bytes), positionText(o.At), o.Of.Node)
	if slices.Contains(o.Missing, o.Of) {
		text += ", plus anything it wrote later"
	}
	return text
}

// report turns the end of the failover into its result and exit code.
func (f *failoverRun) report(ctx context.Context, result manualfailover.Result, err error) (*FailoverResult, error) {
	if declined, ok := errors.AsType[*manualfailover.DeclinedError](err); ok {
		return f.refused, declined.Err
	}
	now := result.Records
	unfinished, isUnfinished := errors.AsType[*manualfailover.UnfinishedError](err)
	switch {
	case isUnfinished && unfinished.TimedOut:
		return f.end(now, outcomeUnknown, fmt.Errorf("there is still no primary after %s: %w; see pghad why", f.limit, err))
	case isUnfinished:
		return f.end(now, outcomeUnknown, fmt.Errorf("could not determine whether the candidate became the leader: %w; see pghad why", err))
	case err != nil:
		return nil, f.explain(ctx, err)
	}
	if f.deposed != "" && now.Leader.Holder == f.deposed {
		return f.end(now, outcomeFailed, fmt.Errorf("%s is the leader again, because no other node was elected; see pghad why", f.deposed))
	}
	return f.end(now, outcomeDone, nil)
}

func (f *failoverRun) end(now stored.Cluster, outcome outcome, err error) (*FailoverResult, error) {
	result := &FailoverResult{
		Changed:  true, // Even a refusal leaves an election running.
		Outcome:  outcome,
		Election: cmp.Or(f.shown.Election, now.Failover.Value.ID, f.awaited),
		Leader:   now.Leader.Holder,
		Missing:  []string{},
	}
	if loss := now.Failover.Value.Loss; loss != nil {
		result.Lossy = true
		result.Of = loss.Of.Node
		result.Bytes = loss.Bytes
		result.Unknown = loss.Unknown
		for _, m := range loss.Missing {
			result.Missing = append(result.Missing, m.Node)
		}
	}
	if f.shown.Override.Lossy {
		result.Archive = f.archive.outcome()
	}
	if term, leaderErr := now.InOffice(); leaderErr == nil {
		result.Term = term.ID
		result.Timeline = uint64(term.Timeline)
	}
	if err != nil {
		result.Reason = err.Error()
	}
	return result, outcome.exit(err)
}

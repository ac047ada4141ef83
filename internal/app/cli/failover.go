package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/decide/election"
	"github.com/pghad/pghad/internal/manualfailover"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// failoverFlags holds the flags of failover.
type failoverFlags struct {
	clientFlags
	candidate string
	allowLoss bool
	depose    bool
	yes       bool
	timeout   time.Duration // 0 derives the timeout from the timing settings
}

func (a *app) failover() *cobra.Command {
	var flags failoverFlags
	cmd := &cobra.Command{
		Use:   "failover",
		Short: "Fail over when the cluster cannot or may not elect a primary automatically",
		Long: `failover promotes a node in a cluster that has no leader. If the cluster has a
leader, use switchover instead. If that fails because the leader cannot commit,
--depose makes the leader stop its server and abstain from the election.

The command starts an election if none is in progress, waits for the votes and shows
them. If there are enough votes, the nodes elect a primary automatically and no data
is lost. If votes are missing, or if the node given by --to is behind another node,
the command shows what would be lost: whose commits, how many bytes of WAL (if known),
and which nodes are missing. It promotes the node only if you specify
--allow-data-loss and confirm.

Before such a forced failover, the command searches the WAL archive with this host's
backup.restore_command. It reports if the archive has WAL that the node lacks, and the
node takes a timeline that the archive does not have. If the search fails, the command
prints a warning and continues, and the node skips 16 timeline IDs.

--to accepts any running node with a complete data directory, even one that cannot
vote, for example after all hosts were reverted to a snapshot or the node lost its
state_dir.

Before you accept data loss, make sure that the old primary and every node listed as
missing are shut down, and that they stay down until they can reach the store.
Nothing else prevents them from acknowledging commits. The loss is recorded in
pghad history.

Your confirmation applies only to the election and the votes that were shown. An election
stops the standbys from streaming from the old primary, and it continues even if the
command then refuses to promote a node.

Exit codes: 0 the cluster has a primary, 1 refused, 2 usage or configuration error,
3 failed or unreachable, 4 outcome unknown.`,
		Example: "  pghad failover\n  pghad failover --depose\n  pghad failover --to db3 --allow-data-loss",
		Args:    cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			return a.runFailover(cmd.Context(), flags)
		}),
	}
	flags.add(cmd)
	f := cmd.Flags()
	f.StringVar(&flags.candidate, "to", "", "`NODE` to promote; defaults to the best candidate among the voters")
	f.StringVar(&flags.candidate, "candidate", "", "alias for --to `NODE`")
	f.BoolVar(&flags.allowLoss, "allow-data-loss", false, "accept the data loss that is shown")
	f.BoolVar(&flags.depose, "depose", false, "stop the current primary if there is one, and elect another node")
	f.BoolVarP(&flags.yes, "yes", "y", false, "do not ask for confirmation")
	addDuration(f, &flags.timeout, "timeout", 0, "maximum `DURATION` to wait for votes, and again for the new primary; defaults to twice the TTL plus the election timeout")
	return cmd
}

// failoverOutcome is the output of failover -o json. The JSON format is stable.
type failoverOutcome struct {
	Outcome  string   `json:"outcome"` // done, refused, unknown, failed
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

// failoverRun holds the state of one failover command.
type failoverRun struct {
	app     *app
	client  *client
	flags   failoverFlags
	limit   time.Duration
	begun   time.Time
	shown   admin.FailoverPreview // zero unless the operator was asked to name the winner
	awaited uint64                // the election whose votes the command waited for
	deposed string                // the leader that this command has deposed, or ""
	archive *archiveCheck         // nil unless a forced failover has found an archive
}

func (a *app) runFailover(ctx context.Context, flags failoverFlags) error {
	if flags.timeout < 0 {
		return &usageError{fmt.Errorf("invalid --timeout %s: must be positive", flags.timeout)}
	}
	c, o, err := a.openOperator(ctx, flags.clientFlags)
	if err != nil {
		return err
	}
	defer c.close()
	if err := a.checkCanConfirm(flags.yes); err != nil {
		return err
	}
	// Report an unavailable store at once, instead of waiting for an election.
	if _, err := c.records(ctx); err != nil {
		return err
	}
	t := c.cfg.Timing
	f := &failoverRun{app: a, client: c, flags: flags, begun: time.Now(), limit: flags.timeout}
	if f.limit == 0 {
		f.limit = 2*t.TTL + t.ElectionTimeout
	}
	result, err := manualfailover.Run(ctx, manualfailover.Config{
		Operator: o,
		Request: admin.FailoverRequest{
			Candidate: flags.candidate,
			By:        a.by(),
			AllowLoss: flags.allowLoss,
			Depose:    flags.depose,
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
		f.app.sayf("cluster %s: the primary %s is stopped at once, and its open transactions are aborted", f.client.cfg.Cluster, f.deposed)
	} else {
		f.app.sayf("cluster %s has no leader, and no failover is in progress", f.client.cfg.Cluster)
	}
	f.app.sayf("  an election fences %s: they stop streaming from the old primary", clusterstate.Names(preview.Recorded.D()))
	return f.confirm(ctx, "Start an election?")
}

func (f *failoverRun) waiting(id uint64) {
	f.awaited = id
	f.app.sayf("%6.1fs  election %d is in progress; waiting up to %s for votes", f.since(), id, f.limit)
}

func (f *failoverRun) words(ctx context.Context, err error) error {
	if errors.Is(err, dcs.ErrConflict) {
		return &outcomeError{code: ExitRefused, err: errors.New("the election changed after it was shown; no node was promoted; run the command again")}
	}
	if ctx.Err() != nil {
		return &outcomeError{code: ExitUnknown, err: fmt.Errorf("%w; see pghad why", stopReason(ctx))}
	}
	return f.client.words(ctx, err)
}

func (f *failoverRun) since() float64 { return time.Since(f.begun).Seconds() }

func (f *failoverRun) progress(p admin.FailoverProgress) {
	text := fmt.Sprintf("election %d: voted: %s; missing: %s", p.Election, listText(p.Voted), listText(p.Missing))
	switch {
	case p.StoreErr != "":
		text = "could not read the store: " + p.StoreErr
	case p.Leader != "":
		text = p.Leader + " is now the leader"
	case p.Winner != "" && p.Phase == stored.PhaseWon:
		text = p.Winner + " won the election and is about to be promoted"
	}
	f.app.sayf("%6.1fs  %s", f.since(), text)
}

func listText(names []string) string {
	if len(names) == 0 {
		return "none"
	}
	return strings.Join(names, ", ")
}

// confirmWinner shows the votes and the potential data loss, and prompts for confirmation.
func (f *failoverRun) confirmWinner(ctx context.Context, preview admin.FailoverPreview) error {
	f.shown = preview
	f.announce()
	switch {
	case f.shown.Undecided != nil:
		return f.end(stored.Cluster{}, "refused", ExitRefused, fmt.Errorf("no node can be promoted: %w", f.shown.Undecided))
	case f.shown.Override.Lossy && !f.flags.allowLoss:
		return f.end(stored.Cluster{}, "refused", ExitRefused, errors.New(
			"no node was promoted, and the election continues; to promote this candidate and accept the data loss shown above, use --allow-data-loss"))
	}
	question := fmt.Sprintf("Promote %s?", f.shown.Override.Winner.Node)
	if f.shown.Override.Lossy {
		question = fmt.Sprintf("Accept the data loss and promote %s?", f.shown.Override.Winner.Node)
	}
	return f.confirm(ctx, question)
}

func (f *failoverRun) confirm(ctx context.Context, question string) error {
	if f.flags.yes {
		return nil
	}
	return f.app.confirm(ctx, question)
}

// announce shows each vote and the data that the candidate lacks.
func (f *failoverRun) announce() {
	o := f.shown.Override
	f.app.sayf("cluster %s, election %d (%s)", f.client.cfg.Cluster, f.shown.Election, quorumText(f.shown.Recorded))
	f.app.sayf("  status     %s", reasonOrDefault(f.shown.Why))
	for _, b := range o.Ballots {
		f.app.sayf("  %-9s  %s", b.Member.Node, f.ballotText(b))
	}
	if f.shown.Undecided != nil {
		return
	}
	if f.shown.Unrecorded {
		f.announceUnrecorded()
	} else {
		f.app.sayf("  candidate  %s at %s, with %d of %d required votes", o.Winner.Node, positionText(o.Position), o.Votes, o.Needed)
	}
	if !o.Lossy {
		f.app.sayf("  data loss  none: no node whose vote is required has more WAL")
		return
	}
	f.app.sayf("  data loss  %s", f.lossText())
	if f.archive != nil {
		f.app.sayf("  archive    %s", f.archive.describe(o.Winner.Node))
	}
	if len(o.Missing) > 0 {
		f.app.sayf("  down       you confirm that these nodes are down and will stay down: %s", membersText(o.Missing))
	}
	if f.archive != nil {
		f.app.sayf("  backups    take a new base backup afterward; one that is newer than the WAL of %s cannot be recovered to the new primary", o.Winner.Node)
	}
	if f.shown.Unrecorded {
		f.app.sayf("  afterward  the other nodes are rewound or re-cloned from %s; until then, it has the only copy of new commits", o.Winner.Node)
		return
	}
	f.app.sayf("  afterward  commits still wait for %d of the other nodes; start them, or let the primary commit alone with pghad edit-config --set strict=false", f.shown.Recorded.K)
}

// announceUnrecorded shows the running nodes whose data is not in the quorum record, including the
// candidate.
func (f *failoverRun) announceUnrecorded() {
	o := f.shown.Override
	for _, m := range slices.SortedFunc(maps.Keys(f.shown.Known), quorum.Member.Compare) {
		if m != o.Winner && !f.shown.Recorded.InD(m) {
			f.app.sayf("  %-9s  is running with data that is not in the quorum record, at %s", m.Node, positionText(f.shown.Known[m]))
		}
	}
	f.app.sayf("  candidate  %s at %s; it has no valid vote, and its data will replace the recorded data", o.Winner.Node, positionText(o.Position))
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
	return listText(names)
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

// report turns the end of the failover into the command's output and exit code.
func (f *failoverRun) report(ctx context.Context, result manualfailover.Result, err error) error {
	if declined, ok := errors.AsType[*manualfailover.DeclinedError](err); ok {
		return declined.Err
	}
	now := result.Records
	unfinished, isUnfinished := errors.AsType[*manualfailover.UnfinishedError](err)
	switch {
	case isUnfinished && unfinished.TimedOut:
		return f.end(now, outcomeUnknown, ExitUnknown, fmt.Errorf("there is still no primary after %s: %w; see pghad why", f.limit, err))
	case isUnfinished:
		return f.end(now, outcomeUnknown, ExitUnknown, fmt.Errorf("could not determine whether the candidate became the leader: %w; see pghad why", err))
	case err != nil:
		return f.words(ctx, err)
	}
	if f.deposed != "" && now.Leader.Holder == f.deposed {
		return f.end(now, "failed", ExitFailed, fmt.Errorf("%s is the leader again, because no other node was elected; see pghad why", f.deposed))
	}
	return f.end(now, outcomeDone, ExitDone, nil)
}

func (f *failoverRun) end(now stored.Cluster, outcome string, code int, err error) error {
	result := failoverOutcome{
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
		err = &outcomeError{code: code, err: err}
	}
	if f.client.json {
		return errors.Join(err, f.app.printJSON(result))
	}
	if err == nil {
		return f.app.print(fmt.Sprintf("done: %s is the primary (timeline %d)\n", result.Leader, result.Timeline))
	}
	return err
}

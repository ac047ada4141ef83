// Package manualfailover runs a manual failover for pghad failover and POST /failover. It opens an
// election, waits for the votes, names the winner if the nodes have not elected one, and waits for
// the new primary. Its callers supply the dialog with the operator.
package manualfailover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// Config describes a manual failover. Operator, Timeout and ConfirmWinner are required.
type Config struct {
	Operator *admin.Operator
	// Request holds the operator's choices. Run sets WithoutVote and the fields for timelines.
	Request admin.FailoverRequest
	// Timeout limits the wait for the votes, and again the wait for the new primary.
	Timeout time.Duration
	// AllowWithoutVote permits a candidate that has had its time to vote and has not done so. It also
	// skips the election for a candidate that cannot vote because its data is not in the quorum
	// record. Either candidate's data replaces all other copies, which requires Request.AllowLoss.
	AllowWithoutVote bool
	// OpenRetries is the number of further attempts to open an election after the records have
	// changed, as they do when the nodes open one at the same time. It must be zero with
	// Request.Depose, because a retry could depose the next leader.
	OpenRetries int

	// ConfirmElection is called before Run opens an election. An error ends the failover.
	ConfirmElection func(context.Context, admin.FailoverPreview) error
	// CheckArchive compares the WAL archive with the position of a winner that may lose commits. It
	// returns nil if the cluster has no archive. Without this callback, the archive is unreadable.
	CheckArchive func(context.Context, pg.Position) *Archive
	// ConfirmWinner is called before Run names the winner, also if the preview has none or shows a
	// loss that is not allowed. An error ends the failover. The decision applies only to the election
	// and the votes in the preview.
	ConfirmWinner func(context.Context, admin.FailoverPreview) error
	// Waiting is called when the wait for the votes starts.
	Waiting func(election uint64)
	// Progress is called when the state of the election changes.
	Progress func(admin.FailoverProgress)
}

// Archive describes the timelines that a new primary must avoid, because lost nodes may have used
// them.
type Archive struct {
	Highest    pg.Timeline // the highest timeline ID that was found
	Unreadable bool        // the archive may have higher ones
}

// Result describes the end of a failover.
type Result struct {
	Records stored.Cluster // the last records that were read in the wait for the new primary
	Term    stored.Term    // the new primary's term
}

// DeclinedError holds the error of Config.ConfirmElection or Config.ConfirmWinner.
type DeclinedError struct{ Err error }

func (e *DeclinedError) Error() string { return e.Err.Error() }

func (e *DeclinedError) Unwrap() error { return e.Err }

// UnfinishedError means that the election has a winner, but the wait for its promotion ended first.
type UnfinishedError struct {
	Err      error
	TimedOut bool // Config.Timeout has elapsed; otherwise, the wait was interrupted
}

func (e *UnfinishedError) Error() string { return e.Err.Error() }

func (e *UnfinishedError) Unwrap() error { return e.Err }

// Run performs a manual failover. The new primary is not the requested candidate if the nodes have
// elected another. An error is a *DeclinedError, an *UnfinishedError, dcs.ErrConflict or an error
// of the Operator. The Result is also valid with an *UnfinishedError, except for its Term.
func Run(ctx context.Context, cfg Config) (Result, error) {
	f := &failover{cfg: cfg}
	if err := f.elect(ctx); err != nil {
		return Result{}, err
	}
	now, err := cfg.Operator.AwaitFailover(ctx, cfg.Timeout, cfg.Progress)
	result := Result{Records: now}
	if err != nil {
		return result, &UnfinishedError{Err: err}
	}
	result.Term, err = clusterstate.Promoted(now)
	if err != nil {
		return result, &UnfinishedError{Err: err, TimedOut: true}
	}
	return result, nil
}

// failover holds the state of one call of Run.
type failover struct {
	cfg     Config
	request admin.FailoverRequest
	preview admin.FailoverPreview

	archive         *Archive    // nil until an archive has been found
	checkedPosition pg.Position // the position that the archive was compared with
}

// elect returns when the election has a winner, chosen by the nodes or by the operator.
func (f *failover) elect(ctx context.Context) error {
	for {
		elected, err := f.collectVotes(ctx)
		if err != nil || elected {
			return err
		}
		checked := f.checkArchive(ctx)
		// The nodes may replace the election while a slow archive is checked, which voids the preview.
		// The next round reuses the result of the check, so that this does not happen each time.
		if checked && f.electionWasReplaced(ctx) {
			continue
		}
		return f.decide(ctx)
	}
}

// collectVotes gives the nodes time to vote, and reports whether they have elected a leader. If
// they have not, it leaves the preview that the operator decides on.
func (f *failover) collectVotes(ctx context.Context) (elected bool, err error) {
	f.request = f.cfg.Request
	f.request.WithoutVote = false // A vote may yet make that loss unnecessary.
	if err := f.refresh(ctx); err != nil {
		return false, err
	}
	if f.cfg.AllowWithoutVote && f.preview.Unrecorded { // The candidate cannot win by votes.
		return false, nil
	}
	id, err := f.openElection(ctx)
	if err != nil {
		return false, err
	}
	now, id, err := f.awaitVotes(ctx, id)
	if err != nil {
		return false, err
	}
	if now.Leader.Held() {
		return true, nil
	}
	f.request.WithoutVote = f.cfg.AllowWithoutVote
	if err := f.refresh(ctx); err != nil {
		return false, err
	}
	// The candidate has had its time to vote only in the election that was awaited.
	lacksVote := f.request.WithoutVote && f.preview.Unrecorded
	if lacksVote && f.preview.Election != id {
		return false, fmt.Errorf("election %d was replaced before the candidate could vote; retry the request: %w", id, dcs.ErrConflict)
	}
	return false, nil
}

// refresh rereads the state of the election.
func (f *failover) refresh(ctx context.Context) (err error) {
	f.preview, err = f.cfg.Operator.PreviewFailover(ctx, f.request)
	return err
}

// openElection returns the ID of the election in progress, and opens one if necessary.
func (f *failover) openElection(ctx context.Context) (uint64, error) {
	for retries := 0; !f.preview.Open; retries++ {
		if f.cfg.ConfirmElection != nil {
			if err := f.cfg.ConfirmElection(ctx, f.preview); err != nil {
				return 0, &DeclinedError{err}
			}
		}
		id, err := f.cfg.Operator.OpenElection(ctx, f.preview, f.request.By)
		if !errors.Is(err, dcs.ErrConflict) || retries == f.cfg.OpenRetries {
			return id, err
		}
		if err := f.refresh(ctx); err != nil {
			return 0, err
		}
	}
	return f.preview.Election, nil
}

// awaitVotes waits for the votes in an election, or in the one that replaces it. It returns the
// latest records and the ID of the election that it awaited last.
func (f *failover) awaitVotes(ctx context.Context, id uint64) (stored.Cluster, uint64, error) {
	if f.cfg.Waiting != nil {
		f.cfg.Waiting(id)
	}
	now, err := f.cfg.Operator.AwaitVotes(ctx, id, f.cfg.Timeout, f.cfg.Progress)
	if err != nil {
		return now, id, err
	}
	state := now.Failover.Value
	replaced := state.ID != id && state.Open()
	if !replaced || !f.mayAwaitReplacement(ctx) {
		return now, id, nil
	}
	// The nodes replace an election whose catch-up does not finish. The running nodes vote again at
	// once, and the decision must come before that election is replaced too.
	electionTimeout := cmp.Or(time.Duration(state.Deadline), timing.DefaultElectionTimeout)
	limit := min(f.cfg.Timeout, electionTimeout/2)
	now, err = f.cfg.Operator.AwaitVotes(ctx, state.ID, limit, f.cfg.Progress)
	return now, state.ID, err
}

// mayAwaitReplacement reports whether to wait for the votes in an election that has replaced the
// first. Without the wait, a request that cannot be decided yet is refused, for example because its
// candidate has not voted again. Clients of the REST API may rely on that refusal, so only
// AllowWithoutVote lets the wait turn it into a loss of data.
func (f *failover) mayAwaitReplacement(ctx context.Context) bool {
	if f.cfg.AllowWithoutVote || !f.request.AllowLoss {
		return true
	}
	preview, err := f.cfg.Operator.PreviewFailover(ctx, f.request)
	return err == nil && preview.Undecided == nil && !preview.Unrecorded
}

// checkArchive compares the archive with a winner that may lose commits, unless the result for its
// position is known. It reports whether it has searched an archive.
func (f *failover) checkArchive(ctx context.Context) bool {
	winner := f.preview.Override
	if !winner.Lossy {
		return false
	}
	if f.cfg.CheckArchive == nil {
		f.archive = &Archive{Unreadable: true}
		return false
	}
	if f.archive != nil && f.checkedPosition == winner.Position {
		return false
	}
	f.archive = f.cfg.CheckArchive(ctx, winner.Position)
	f.checkedPosition = winner.Position
	return f.archive != nil
}

// electionWasReplaced reports whether the nodes have started another election since the preview.
func (f *failover) electionWasReplaced(ctx context.Context) bool {
	now, err := f.cfg.Operator.PreviewFailover(ctx, f.request)
	return err == nil && now.Open && now.Election != f.preview.Election
}

// decide names the winner of the preview after confirmation. The Operator refuses a loss that the
// request does not allow.
func (f *failover) decide(ctx context.Context) error {
	if f.preview.Override.Lossy && f.archive != nil {
		f.request.AboveTimeline = f.archive.Highest
		f.request.SkipTimelines = f.archive.Unreadable
	}
	if err := f.cfg.ConfirmWinner(ctx, f.preview); err != nil {
		return &DeclinedError{err}
	}
	return f.cfg.Operator.DecideElection(ctx, f.preview, f.request)
}

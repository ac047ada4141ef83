package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/httpcommand"
	"github.com/pghad/pghad/internal/manualfailover"
)

// failover serves POST /failover. It performs a switchover if there is a leader, and otherwise
// decides an election in favor of the candidate.
func (h *Handler) failover(ctx context.Context, o httpcommand.Request) (httpcommand.Result, error) {
	body, err := readSwitchover(o)
	switch {
	case err != nil:
		return httpcommand.Result{}, err
	case body.Candidate == "":
		return httpcommand.Result{}, httpcommand.Refuse(http.StatusBadRequest, "candidate is required: Failover could be performed only to a specific candidate")
	case body.At != "":
		return httpcommand.Result{}, httpcommand.Refuse(http.StatusBadRequest, "Failover can't be scheduled: use /switchover")
	}
	readCtx, cancel := h.request(ctx, configTimeout, "reading the records")
	defer cancel()
	now, err := h.cfg.Operator.PreviewSwitchover(readCtx, admin.SwitchoverRequest{To: body.Candidate})
	if err != nil && !errors.Is(err, admin.ErrRefused) {
		return httpcommand.Result{}, err
	}
	if now.From != "" || body.Leader != "" {
		return h.handOver(ctx, o, body)
	}
	return h.elect(ctx, o, body)
}

// elect makes the candidate the winner of an election in a cluster without a leader.
func (h *Handler) elect(ctx context.Context, o httpcommand.Request, body switchoverBody) (httpcommand.Result, error) {
	// There is no CheckArchive, because a Handler cannot read the WAL archive.
	result, err := manualfailover.Run(ctx, manualfailover.Config{
		Operator:         h.cfg.Operator,
		Request:          admin.FailoverRequest{Candidate: body.Candidate, By: o.By, AllowLoss: body.AllowDataLoss},
		Timeout:          h.cfg.Operator.SwitchoverBound(),
		OpenRetries:      configTries - 1,
		AllowWithoutVote: body.WithoutVote,
		ConfirmWinner: func(_ context.Context, preview admin.FailoverPreview) error {
			return checkLoss(preview, body.AllowDataLoss)
		},
	})
	_, unfinished := errors.AsType[*manualfailover.UnfinishedError](err)
	// The election continues without this request, and may still promote a node.
	interrupted := ctx.Err() != nil && errors.Is(err, context.Cause(ctx))
	if unfinished || interrupted {
		return httpcommand.Result{}, &httpcommand.Error{
			Status:  http.StatusServiceUnavailable,
			Outcome: httpcommand.Unknown,
			Err:     err,
			Text:    "Failover status unknown: " + err.Error() + "; see /cluster",
		}
	}
	if err != nil {
		return httpcommand.Result{}, err
	}
	term := result.Term
	return httpcommand.OK(newPrimary{
		Message:  successMessage("failed", body.Candidate, term.Primary),
		Leader:   term.Primary,
		Term:     term.ID,
		Timeline: term.Timeline,
	}), nil
}

// checkLoss refuses a winner that may lose commits, unless the request allows that.
func checkLoss(preview admin.FailoverPreview, allowed bool) error {
	losesCommits := preview.Undecided == nil && preview.Override.Lossy
	if !losesCommits || allowed {
		return nil
	}
	return httpcommand.Refuse(http.StatusPreconditionFailed,
		"%s lacks commits that %s may have acknowledged (%s); set allow_data_loss: true to accept the loss and to confirm that every node that has not voted is down",
		preview.Override.Winner.Node, preview.Override.Of.Node, lossText(preview.Loss()))
}

func lossText(loss *record.Loss) string {
	if loss.Unknown {
		return "amount unknown"
	}
	return fmt.Sprintf("%d bytes of WAL up to %s", loss.Bytes, loss.Published)
}

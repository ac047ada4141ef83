package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/httpcommand"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// switchoverBody is the request body of /switchover and /failover.
type switchoverBody struct {
	Leader    string `json:"leader"`
	Candidate string `json:"candidate"`
	Member    string `json:"member"` // Patroni's former name for candidate
	At        string `json:"scheduled_at"`

	AllowDataLoss bool `json:"allow_data_loss"`
	WithoutVote   bool `json:"without_vote"`
	AbandonSlots  bool `json:"abandon_slots"`
}

// newPrimary is the response to a successful switchover or failover.
type newPrimary struct {
	Message  string      `json:"message"`
	Leader   string      `json:"leader,omitempty"`
	Term     uint64      `json:"term,omitempty"`
	Timeline pg.Timeline `json:"timeline,omitempty"`
}

// switchover serves POST /switchover.
func (h *Handler) switchover(ctx context.Context, o httpcommand.Request) (httpcommand.Result, error) {
	body, err := readSwitchover(o)
	switch {
	case err != nil:
		return httpcommand.Result{}, err
	case body.Leader == "":
		return httpcommand.Result{}, httpcommand.Refuse(http.StatusBadRequest, "leader is required; specify the current leader")
	case body.AllowDataLoss:
		return httpcommand.Result{}, httpcommand.Refuse(http.StatusBadRequest, "allow_data_loss does not apply to a switchover, which never loses data; see /failover")
	case body.WithoutVote:
		return httpcommand.Result{}, httpcommand.Refuse(http.StatusBadRequest, "without_vote does not apply to a switchover, which has no votes; see /failover")
	}
	return h.handOver(ctx, o, body)
}

func readSwitchover(o httpcommand.Request) (switchoverBody, error) {
	var body switchoverBody
	if err := o.Decode(&body); err != nil {
		return body, err
	}
	body.Candidate = cmp.Or(body.Candidate, body.Member)
	if body.Leader != "" && body.Leader == body.Candidate {
		return body, httpcommand.Refuse(http.StatusBadRequest, "invalid candidate: %s is also given as the leader", body.Leader)
	}
	return body, nil
}

// handOver requests a switchover and, unless it is scheduled for later, waits for it to finish.
func (h *Handler) handOver(ctx context.Context, o httpcommand.Request, body switchoverBody) (httpcommand.Result, error) {
	operator := h.cfg.Operator
	ask := admin.SwitchoverRequest{From: body.Leader, To: body.Candidate, By: o.By, AbandonSlots: body.AbandonSlots}
	if body.At != "" {
		var err error
		if ask.At, err = parseScheduleTime("scheduled_at", body.At, h.cfg.Wall()); err != nil {
			return httpcommand.Result{}, err
		}
	}
	limit := operator.SwitchoverBound()
	requestCtx, cancel := h.request(ctx, limit, "requesting the switchover")
	defer cancel()
	id, err := operator.ScheduleSwitchover(requestCtx, ask)
	if err != nil {
		return httpcommand.Result{}, err
	}
	if !ask.At.IsZero() {
		return httpcommand.Accepted(message{"Switchover scheduled"}), nil
	}
	var steps atomic.Uint64
	waitCtx, cancel := timectx.WhileAdvancing(ctx, h.cfg.Clock, limit, "the switchover", steps.Load)
	defer cancel()
	result, err := operator.AwaitSwitchover(waitCtx, id, func(p admin.SwitchoverProgress) {
		if p.Step.How != "" && p.StoreErr == "" {
			steps.Add(1)
		}
	})
	if err != nil {
		return httpcommand.Result{}, h.abandonSwitchover(ctx, id, o.By, err)
	}
	if !result.Done() {
		return httpcommand.Result{}, &httpcommand.Error{
			Status:  http.StatusServiceUnavailable,
			Outcome: httpcommand.Failed,
			Text:    fmt.Sprintf("Switchover failed: %s; current leader: %s", cmp.Or(result.Reason, "no reason recorded"), cmp.Or(result.Leader, "none")),
		}
	}
	return httpcommand.OK(newPrimary{
		Message:  successMessage("switched", body.Candidate, result.Target),
		Leader:   result.Target,
		Term:     result.Term,
		Timeline: result.Timeline,
	}), nil
}

// successMessage returns Patroni's message for a successful switchover or failover.
func successMessage(how, wanted, leader string) string {
	if wanted != "" && wanted != leader {
		return fmt.Sprintf("Successfully %s over to %q instead of %q", how, leader, wanted)
	}
	return fmt.Sprintf("Successfully %s over to %q", how, leader)
}

// abandonSwitchover tries to cancel a switchover when the wait for its result has failed.
// Cancellation is possible only if the primary has not started the switchover.
func (h *Handler) abandonSwitchover(ctx context.Context, id, by string, cause error) error {
	cancelCtx, cancel := h.request(ctx, h.cfg.Operator.SwitchoverBound(), "canceling the switchover")
	defer cancel()
	if h.cfg.Operator.CancelSwitchover(cancelCtx, id, by) == nil {
		return &httpcommand.Error{
			Status:  http.StatusServiceUnavailable,
			Outcome: httpcommand.Refused,
			Err:     cause,
			Text:    "Switchover canceled before the primary started it: " + cause.Error(),
		}
	}
	return &httpcommand.Error{
		Status:  http.StatusServiceUnavailable,
		Outcome: httpcommand.Unknown,
		Err:     cause,
		Text:    "Switchover status unknown: " + cause.Error() + "; see /cluster",
	}
}

// cancelSwitchover serves DELETE /switchover.
func (h *Handler) cancelSwitchover(ctx context.Context, o httpcommand.Request) (httpcommand.Result, error) {
	ctx, cancel := h.request(ctx, h.cfg.Operator.SwitchoverBound(), "canceling the switchover")
	defer cancel()
	err := h.cfg.Operator.CancelSwitchover(ctx, "", o.By)
	if errors.Is(err, admin.ErrNoSwitchover) {
		return httpcommand.Result{}, httpcommand.Refuse(http.StatusNotFound, "no switchover is scheduled")
	}
	if err != nil {
		return httpcommand.Result{}, err
	}
	return httpcommand.OK(message{"scheduled switchover deleted"}), nil
}

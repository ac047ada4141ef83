package roles

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/nodeadmin"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/decide/switchover"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// SwitchoverOptions holds the arguments of Switchover.
type SwitchoverOptions struct {
	To           string
	From         string // the expected primary, or ""
	AbandonSlots bool
	Timeout      time.Duration // 0 means for as long as the switchover makes progress

	At        time.Time // zero means immediately
	Tolerance time.Duration
}

// Switchover shows the plan, prompts, requests the switchover, and waits for it unless it is
// scheduled.
func Switchover(ctx context.Context, s *task.Session, o *admin.Operator, options SwitchoverOptions) (*SwitchoverResult, error) {
	before, err := s.Records(ctx)
	if err != nil {
		return nil, s.Explain(ctx, err)
	}
	if result := alreadySwitched(before, options); result != nil {
		return result, nil
	}
	req := admin.SwitchoverRequest{To: options.To, At: options.At, Tolerance: options.Tolerance, AbandonSlots: options.AbandonSlots}
	preview, err := previewSwitchover(ctx, o, req, s.Timing.ElectionTimeout)
	if err != nil {
		return nil, s.Explain(ctx, err)
	}
	if options.From != "" && preview.From != options.From {
		return nil, task.Refused(fmt.Errorf("%s is the %s, not %s; nothing was changed", preview.From, leaderText(preview.Standby), options.From))
	}
	w := &switchoverWait{Session: s, operator: o, limit: options.Timeout}
	handOver := s.Timing.ElectionTimeout/2 + s.Timing.ElectionTimeout
	if w.limit == 0 {
		req.Prepare = defaultCatchUpTimeout
		w.limit = s.Timing.TTL + defaultCatchUpTimeout + handOver
	} else {
		req.Prepare = max(w.limit-handOver, w.limit/2)
		req.Timeout = w.limit
	}
	announce(s, preview, req, w.limit)
	stop := &nodeadmin.PlannedStop{}
	if req.At.IsZero() && !preview.Standby {
		stop = nodeadmin.AnnounceStop(ctx, s, preview.From)
	}
	if err := s.Confirm(ctx, "Switch over?"); err != nil {
		return nil, err
	}
	req.From = preview.From
	req.By = s.By
	w.aborted = stop.Watch(ctx)
	defer w.aborted()
	result, err := w.run(ctx, req)
	if err == nil && result.Outcome == outcomeDone && !result.standby {
		s.AwaitPublished(ctx, before, func(node stored.Host) string {
			if (node.Value.Role == "primary") != (node.Name == result.Leader) {
				return "has not published its new role yet"
			}
			return ""
		})
	}
	return result, err
}

// alreadySwitched returns the result of an immediate switchover to the current leader, and otherwise nil.
func alreadySwitched(now stored.Cluster, options SwitchoverOptions) *SwitchoverResult {
	term, _ := now.InOffice() // It is zero without a primary.
	leader := term.Primary
	if now.Follows() {
		leader = now.StandbyLeader.Holder
	}
	isLeaving := now.SwitchoverState.Value.Open()
	if leader == "" || leader != options.To || !options.At.IsZero() || isLeaving {
		return nil
	}
	return &SwitchoverResult{
		Outcome: outcomeDone, From: leader, Target: leader, Leader: leader, Term: term.ID, Timeline: uint64(term.Timeline), standby: now.Follows(),
	}
}

// defaultCatchUpTimeout is how long the primary waits for the target to catch up if there is no
// --timeout.
const defaultCatchUpTimeout = time.Minute

// previewSwitchover returns a preview of the switchover. While the target is not streaming, it
// retries for at most the given time limit, because replicas take a moment to reconnect after a
// previous switchover.
func previewSwitchover(ctx context.Context, o *admin.Operator, req admin.SwitchoverRequest, limit time.Duration) (admin.SwitchoverPreview, error) {
	for begun := time.Now(); ; {
		preview, err := o.PreviewSwitchover(ctx, req)
		if !errors.Is(err, operation.ErrNoStream) || time.Since(begun) >= limit || timectx.Pause(ctx, limit/50) != nil {
			return preview, err
		}
	}
}

// CancelSwitchover cancels a switchover that has not started yet.
func CancelSwitchover(ctx context.Context, s *task.Session, o *admin.Operator) (*SwitchoverResult, error) {
	err := o.CancelSwitchover(ctx, "", s.By)
	if err != nil && !errors.Is(err, admin.ErrNoSwitchover) {
		return nil, s.Explain(ctx, err)
	}
	return &SwitchoverResult{Changed: err == nil, Outcome: outcomeCancelled}, nil
}

// announce shows the plan and its impact on clients.
func announce(s *task.Session, p admin.SwitchoverPreview, req admin.SwitchoverRequest, limit time.Duration) {
	t := s.Timing
	to := req.To
	timeout := limit.String()
	if req.Timeout == 0 && !p.Standby {
		timeout += " without progress"
	}
	var target switchover.Candidate
	for _, candidate := range p.Candidates {
		if candidate.Member.Node == p.Target {
			target = candidate
		}
	}
	if p.Standby {
		s.Sayf("standby cluster %s: %s will replace %s as the standby leader, and the other nodes will stream from %s", s.Cluster, p.Target, p.From, p.Target)
		s.Sayf("  to        %s: %s", p.Target, lagText(target))
		s.Sayf("  impact    replication pauses briefly; sessions are not affected, and no server is promoted")
		s.Sayf("  timeout   %s", timeout)
		return
	}
	if req.At.IsZero() {
		s.Sayf("cluster %s: switchover from %s to %s", s.Cluster, p.From, p.Target)
	} else {
		s.Sayf("cluster %s: switchover at %s to %s; current state:", s.Cluster, timeText(req.At), cmp.Or(to, "the best candidate"))
	}
	s.Sayf("  from      %s: primary on timeline %s", p.From, p.Timeline)
	if to == "" {
		s.Sayf("  to        %s (currently the best candidate): %s", p.Target, lagText(target))
	} else {
		s.Sayf("  to        %s: %s", p.Target, lagText(target))
	}
	for _, other := range p.Candidates {
		switch {
		case other.Member.IsWitness():
			s.Sayf("  witness   %s: %s", other.Member.Node, lagText(other))
		case other.Member != target.Member:
			s.Sayf("  replica   %s: %s", other.Member.Node, lagText(other))
		}
	}
	for _, cut := range p.Copies {
		s.Sayf("  warning   the clone of %s from %s (%d%% of %s done) will be interrupted and start over", cut.Node, p.From, cut.Progress.Percent(), clusterstate.SizeText(cut.Progress.Total))
	}
	if len(p.LocalSlots) > 0 {
		s.Sayf("  warning   these logical slots exist only on %s, so their consumers must copy the data again: %s", p.From, strings.Join(p.LocalSlots, ", "))
	}
	switch {
	case target.MissingSlots == "":
	case req.AbandonSlots:
		s.Sayf("  warning   these logical slots will be lost unless %s synchronizes them in time: %s", p.Target, target.MissingSlots)
	default:
		s.Sayf("  waits     for %s to synchronize these logical slots: %s", p.Target, target.MissingSlots)
	}
	s.Sayf("  impact    writes continue while %s catches up (at most %s); then all sessions on %s are terminated, and", p.Target, cmp.Or(req.Prepare, t.ElectionTimeout), p.From)
	s.Sayf("            writes are unavailable until %s is promoted (usually a second or two)", p.Target)
	s.Sayf("  not kept  unlogged tables will be empty on %s, and settings made with ALTER SYSTEM on %s do not apply there", p.Target, p.From)
	s.Sayf("  on error  %s remains the primary; if %s fails after the handover, an election follows", p.From, p.Target)
	if req.At.IsZero() {
		s.Sayf("  timeout   %s", timeout)
		return
	}
	s.Sayf("  starts    in %s by the primary's clock, or at most %s later", time.Until(req.At).Round(time.Second),
		cmp.Or(req.Tolerance, switchover.DefaultTolerance))
}

// leaderText returns the name of the leader's role for messages: "standby leader" in a standby
// cluster, and "primary" otherwise.
func leaderText(standby bool) string {
	if standby {
		return "standby leader"
	}
	return "primary"
}

// timeText formats a time in the local time zone and, if that differs, in UTC.
func timeText(at time.Time) string {
	here := at.Local().Format(time.RFC3339)
	there := at.UTC().Format(time.RFC3339)
	if here == there {
		return there
	}
	return here + " (" + there + ")"
}

// lagText describes a candidate's lag as last published by the primary.
func lagText(c switchover.Candidate) string {
	switch {
	case c.BelowFloor:
		return "not yet consistent"
	case !c.Streams:
		return "not streaming"
	case c.Lag == 0 && c.ReplayLag == 0:
		return "fully caught up"
	}
	return fmt.Sprintf("flush lag %s, replay lag %s", clusterstate.SizeText(c.Lag), clusterstate.SizeText(c.ReplayLag))
}

// SwitchoverResult is the output of switchover -o json. The JSON format is stable: fields may be
// added but are never renamed or removed.
type SwitchoverResult struct {
	task.Change
	ID       string   `json:"id"`
	Outcome  outcome  `json:"outcome"`
	Phase    string   `json:"phase"` // last observed
	From     string   `json:"from"`
	Target   string   `json:"target"`
	Leader   string   `json:"leader"` // last observed
	Term     uint64   `json:"term"`
	Timeline uint64   `json:"timeline"`
	Reason   string   `json:"reason"`
	Seconds  float64  `json:"seconds"`
	Due      string   `json:"due,omitempty"`     // RFC 3339; set for a scheduled switchover
	Aborted  []string `json:"aborted,omitempty"` // the long transactions just before the stop

	standby bool
}

// Text describes a switchover that was done, scheduled or canceled as requested.
func (r *SwitchoverResult) Text() string {
	switch {
	case !r.Changed && r.Outcome == outcomeCancelled:
		return unchangedText("no switchover is pending")
	case !r.Changed:
		return unchangedText(r.Leader + " is already the " + leaderText(r.standby))
	case r.Outcome == outcomeCancelled:
		return "canceled: the switchover had not started\n"
	case r.Outcome == outcomeScheduled:
		return fmt.Sprintf("scheduled: switchover to %s at %s (to cancel: pghad switchover --cancel)\n", cmp.Or(r.Target, "the best candidate"), r.Due)
	case r.standby:
		return fmt.Sprintf("done: %s is the standby leader; took %.1fs\n", r.Leader, r.Seconds)
	}
	return fmt.Sprintf("%s; took %.1fs\n", newPrimaryText(r.Leader, r.Timeline), r.Seconds)
}

// switchoverWait requests a switchover and waits for it to finish.
type switchoverWait struct {
	*task.Session
	operator *admin.Operator
	limit    time.Duration
	clock    task.Stopwatch
	id       string
	due      string // the scheduled time; "" means immediately
	aborted  func() []string

	steps    atomic.Uint64 // counts the reports of a long operation
	lastLine string        // the last line, without the progress of such an operation
	reported time.Time     // when that line was printed
}

func (w *switchoverWait) run(ctx context.Context, req admin.SwitchoverRequest) (*SwitchoverResult, error) {
	w.clock = task.StartStopwatch(w)
	if !req.At.IsZero() {
		w.due = req.At.UTC().Format(time.RFC3339)
	}
	waiting, cancel := task.WithTimeout(ctx, w.limit)
	defer cancel()
	if req.Timeout == 0 {
		waiting, cancel = timectx.WhileAdvancing(ctx, clock.New(), w.limit, "the switchover", w.steps.Load)
		defer cancel()
	}
	var err error
	w.id, err = w.operator.ScheduleSwitchover(waiting, req)
	if errors.Is(err, dcs.ErrAmbiguous) {
		return w.end(admin.SwitchoverResult{From: req.From}, outcomeUnknown,
			fmt.Errorf("could not determine whether the switchover request was stored (%w); if it was, pghad why -o json shows it with ID %s", err, w.id))
	}
	if err != nil && waiting.Err() != nil {
		return w.end(admin.SwitchoverResult{From: req.From}, outcomeCancelled,
			fmt.Errorf("%w: the switchover was not requested; nothing was changed", task.StopReason(waiting)))
	}
	if err != nil {
		return nil, w.Explain(ctx, err)
	}
	if w.due != "" {
		return w.end(admin.SwitchoverResult{Phase: record.SwitchoverScheduled, Target: req.To}, outcomeScheduled, nil)
	}
	result, err := w.operator.AwaitSwitchover(waiting, w.id, w.progress)
	switch {
	case err == nil:
		return w.ended(result)
	case waiting.Err() != nil:
		return w.abandon(ctx, task.StopReason(waiting), result)
	}
	return w.end(result, outcomeUnknown, fmt.Errorf("the outcome of the switchover is unknown: %w; see pghad why", err))
}

// progress prints the current phase.
func (w *switchoverWait) progress(p admin.SwitchoverProgress) {
	var text string
	switch p.Phase {
	case record.SwitchoverScheduled:
		text = fmt.Sprintf("requested; waiting for %s to start the switchover", p.From)
	case record.SwitchoverPreparing:
		text = fmt.Sprintf("%s is waiting for %s to catch up; writes continue", p.From, p.Target)
	case record.SwitchoverStopping:
		text = fmt.Sprintf("stopping PostgreSQL on %s; writes are unavailable", p.From)
	case record.SwitchoverCommitted:
		text = fmt.Sprintf("%s has handed over; waiting for %s to take over", p.From, p.Target)
		if p.Leader == p.Target && !p.Standby {
			text = p.Target + " is the leader and is being promoted"
		}
	case record.SwitchoverNone, record.SwitchoverDone, record.SwitchoverFailed:
		return // reported with the final result
	}
	switch {
	case p.StoreErr != "":
		text = "could not read the store: " + p.StoreErr
	case p.Reason != "":
		text += ": " + p.Reason
	}
	const stepInterval = 5 * time.Second
	long := p.Step.How != "" && p.StoreErr == ""
	if long {
		w.steps.Add(1)
	}
	if text == w.lastLine && (!long || time.Since(w.reported) < stepInterval) {
		return
	}
	w.lastLine = text
	w.reported = time.Now()
	if long {
		text += " (" + clusterstate.ProgressText(p.Step) + ")"
	}
	w.clock.Stepf("%s", strings.Join(strings.Fields(text), " "))
}

// ended reports a switchover whose outcome is known.
func (w *switchoverWait) ended(r admin.SwitchoverResult) (*SwitchoverResult, error) {
	switch {
	case r.Done():
		if r.Reason != "" {
			w.Sayf("warning: %s", r.Reason)
		}
		return w.end(r, outcomeDone, nil)
	case r.RolledBack():
		err := fmt.Errorf("the switchover did not happen, and %s is still the %s: %s", r.Leader, leaderText(r.Standby), reasonOrDefault(r.Reason))
		return w.end(r, outcomeRolledBack, err)
	case r.Standby && r.Leader != "":
		return w.end(r, outcomeFailed, fmt.Errorf("the switchover failed, and %s is the standby leader: %s", r.Leader, reasonOrDefault(r.Reason)))
	case r.Term > 0:
		return w.end(r, outcomeFailed, fmt.Errorf("the switchover failed, and %s is the primary: %s", r.Leader, reasonOrDefault(r.Reason)))
	}
	return w.end(r, outcomeFailed, fmt.Errorf("the switchover failed, and there is no leader: %s; see pghad why", reasonOrDefault(r.Reason)))
}

// abandon tries to cancel the switchover after a timeout or an interrupt, and reports the resulting
// state. It runs to completion even after an interrupt; a second interrupt terminates the program.
func (w *switchoverWait) abandon(ctx context.Context, cause error, seen admin.SwitchoverResult) (*SwitchoverResult, error) {
	w.clock.Stepf("%v; trying to cancel the switchover", cause)
	t := w.Timing
	ending, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*t.TTL+5*t.Request)
	defer cancel()
	err := w.operator.CancelSwitchover(ending, w.id, w.By)
	if err == nil {
		return w.end(seen, outcomeCancelled, fmt.Errorf("%w: canceled the switchover before it started; nothing was changed", cause))
	}
	if errors.Is(err, admin.ErrRefused) { // already in progress or finished
		looking, cancel := context.WithTimeout(ending, t.Request)
		defer cancel()
		last, lookErr := w.operator.AwaitSwitchover(looking, w.id, nil)
		if lookErr == nil {
			return w.ended(last)
		}
		if last.Phase != record.SwitchoverNone {
			seen = last
		}
		return w.end(seen, outcomeUnknown,
			fmt.Errorf("%w: the switchover continues in the background (phase: %s); see pghad why", cause, seen.Phase))
	}
	return w.end(seen, outcomeUnknown, fmt.Errorf("%w: could not cancel the switchover, which may still proceed: %w; see pghad why", cause, err))
}

// end returns the result, and an error that carries the exit code.
func (w *switchoverWait) end(r admin.SwitchoverResult, outcome outcome, err error) (*SwitchoverResult, error) {
	return &SwitchoverResult{
		Changed:  outcome != outcomeCancelled && outcome != outcomeRolledBack,
		ID:       w.id,
		Outcome:  outcome,
		Phase:    string(r.Phase),
		From:     r.From,
		Target:   r.Target,
		Leader:   r.Leader,
		Term:     r.Term,
		Timeline: uint64(r.Timeline),
		Reason:   r.Reason,
		Seconds:  w.clock.Elapsed().Seconds(),
		Due:      w.due,
		Aborted:  w.aborted(),
		standby:  r.Standby,
	}, outcome.exit(err)
}

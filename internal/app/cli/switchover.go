package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/spf13/cobra"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/decide/switchover"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/timectx"
)

// switchoverFlags holds the flags of switchover.
type switchoverFlags struct {
	clientFlags
	to      string
	from    string
	yes     bool
	cancel  bool
	abandon bool
	timeout time.Duration // 0 means for as long as the switchover makes progress

	at        string // "" means immediately
	tolerance time.Duration
}

func (a *app) switchover() *cobra.Command {
	var flags switchoverFlags
	cmd := &cobra.Command{
		Use:   "switchover",
		Short: "Move the primary role to another node without losing data",
		Long: `switchover makes the primary hand over to another quorum member without losing any
commits. It shows the plan, asks for confirmation, and then reports its progress.

The primary keeps accepting writes until it has written a checkpoint and the target has
nearly caught up. It then shuts down, which terminates its sessions, and the target is
promoted. After a failure before the handover, the primary keeps its role. Unlogged tables
are empty on the new primary, and settings from ALTER SYSTEM do not carry over.

Without --timeout, the command waits for as long as these steps make progress. The target
has one minute to catch up, and a shutdown without progress is abandoned after the
election timeout. With --timeout, the preparation must finish 15 seconds before the
timeout (with the default timing), and a shutdown without progress is tolerated until
10 seconds before it.

A switchover that would lose a logical replication slot is refused unless --abandon-slots
is given. Only slots with the failover option (PostgreSQL 17 and later) survive, and the
primary waits up to 14 seconds for the target to synchronize them.

If --timeout expires or you press Ctrl-C, the switchover is canceled if the primary has
not started it yet. Otherwise it continues; see pghad why.

In a standby cluster, switchover changes the standby leader, the node that streams from
the source cluster. No server is stopped or promoted.

With --at, the command schedules the switchover and returns. pghad list and pghad why
show it, and --cancel cancels it until it starts. Whichever node is the primary at that
time starts it, even after a failover. It fails, leaving the cluster unchanged, if the
target is no longer eligible or if it cannot start within --tolerance, for example
because there is no leader. The primary's clock determines the start time, so a wrong
clock makes it start early or late.

Exit codes: 0 the target is the primary, or the switchover was scheduled; 1 refused,
canceled or rolled back (the primary is unchanged); 2 usage or configuration error;
3 failed or unreachable; 4 outcome unknown.`,
		Example: "  pghad switchover --to db2\n  pghad switchover --dcs-endpoints http://10.0.0.1:2379 --cluster orders --yes -o json\n  pghad switchover --to db2 --at 03:00",
		Args:    cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			return a.runSwitchover(cmd.Context(), flags)
		}),
	}
	flags.add(cmd)
	f := cmd.Flags()
	f.StringVar(&flags.to, "to", "", "`NODE` to promote; defaults to the best candidate")
	f.StringVar(&flags.from, "from", "", "only switch over if `NODE` is the current primary")
	f.BoolVarP(&flags.yes, "yes", "y", false, "do not ask for confirmation")
	f.BoolVar(&flags.cancel, "cancel", false, "cancel a switchover that has not started yet")
	f.BoolVar(&flags.abandon, "abandon-slots", false, "switch over even if that loses logical slots, whose consumers must then copy the data again")
	addDuration(f, &flags.timeout, "timeout", 0, "maximum `DURATION` to wait, such as 1m; by default, the command waits while there is progress")
	f.StringVar(&flags.at, "at", "", "schedule the switchover for `TIME`, such as 2026-05-01T03:00:00Z (RFC 3339) or 03:00 (next occurrence in local time)")
	addDuration(f, &flags.tolerance, "tolerance", 0, "with --at, the maximum `DURATION` by which the start may be late; defaults to 5m")
	return cmd
}

// check rejects invalid combinations of flags.
func (f switchoverFlags) check() error {
	switch {
	case f.tolerance < 0:
		return fmt.Errorf("invalid --tolerance %s: must be positive", f.tolerance)
	case f.tolerance != 0 && f.at == "":
		return errors.New("--tolerance requires --at")
	case f.at != "" && f.cancel:
		return errors.New("--cancel cannot be combined with --at")
	case f.at != "" && f.timeout != 0:
		return errors.New("--timeout cannot be combined with --at, because the command does not wait for a scheduled switchover")
	}
	return nil
}

// parseScheduleTime parses an RFC 3339 time or a time of day. A time of day means its next
// occurrence after now, in now's time zone.
func parseScheduleTime(text string, now time.Time) (time.Time, error) {
	if at, err := time.Parse(time.RFC3339, text); err == nil {
		return at, nil
	}
	clock, err := time.Parse("15:04", text)
	if err != nil {
		return time.Time{}, fmt.Errorf("invalid --at %q: use a time like 2026-05-01T03:00:00Z or 03:00", text)
	}
	year, month, day := now.Date()
	on := func(day int) time.Time {
		return time.Date(year, month, day, clock.Hour(), clock.Minute(), 0, 0, now.Location())
	}
	if at := on(day); at.After(now) {
		return at, nil
	}
	return on(day + 1), nil
}

func (a *app) runSwitchover(ctx context.Context, flags switchoverFlags) error {
	req := admin.SwitchoverRequest{To: flags.to, Tolerance: flags.tolerance, AbandonSlots: flags.abandon}
	if err := flags.check(); err != nil {
		return &usageError{err}
	}
	if flags.at != "" {
		var err error
		if req.At, err = parseScheduleTime(flags.at, time.Now()); err != nil {
			return &usageError{err}
		}
	}
	switch {
	case flags.timeout < 0:
		return &usageError{fmt.Errorf("invalid --timeout %s: must be positive", flags.timeout)}
	case flags.cancel && flags.to != "":
		return &usageError{errors.New("--cancel cannot be combined with --to")}
	}
	c, o, err := a.openOperator(ctx, flags.clientFlags)
	if err != nil {
		return err
	}
	defer c.close()
	if flags.cancel {
		return a.cancelSwitchover(ctx, c, o)
	}
	if err := a.checkCanConfirm(flags.yes); err != nil {
		return err
	}
	preview, err := a.previewSwitchover(ctx, o, req, c.cfg.Timing.ElectionTimeout)
	if err != nil {
		return c.words(ctx, err)
	}
	if flags.from != "" && preview.From != flags.from {
		return &outcomeError{code: ExitRefused, err: fmt.Errorf("%s is the %s, not %s; nothing was changed", preview.From, leaderText(preview.Standby), flags.from)}
	}
	w := &switchoverWait{app: a, client: c, operator: o, limit: flags.timeout}
	handOver := c.cfg.Timing.ElectionTimeout/2 + c.cfg.Timing.ElectionTimeout
	if w.limit == 0 {
		req.Prepare = defaultCatchUpTimeout
		w.limit = c.cfg.Timing.TTL + defaultCatchUpTimeout + handOver
	} else {
		req.Prepare = max(w.limit-handOver, w.limit/2)
		req.Timeout = w.limit
	}
	a.announce(c, preview, req, w.limit)
	stop := &plannedStop{}
	if req.At.IsZero() && !preview.Standby {
		stop = a.announceStop(ctx, c, preview.From)
	}
	if !flags.yes {
		if err := a.confirm(ctx, "Switch over?"); err != nil {
			return err
		}
	}
	req.From = preview.From
	req.By = a.by()
	w.aborted = stop.watch(ctx)
	defer w.aborted()
	return w.run(ctx, req)
}

// defaultCatchUpTimeout is how long the primary waits for the target to catch up if there is no
// --timeout.
const defaultCatchUpTimeout = time.Minute

// previewSwitchover returns a preview of the switchover. While the target is not streaming, it
// retries for at most the given time limit, because replicas take a moment to reconnect after a
// previous switchover.
func (a *app) previewSwitchover(ctx context.Context, o *admin.Operator, req admin.SwitchoverRequest, limit time.Duration) (admin.SwitchoverPreview, error) {
	for begun := time.Now(); ; {
		preview, err := o.PreviewSwitchover(ctx, req)
		if !errors.Is(err, operation.ErrNoStream) || time.Since(begun) >= limit || timectx.Pause(ctx, limit/50) != nil {
			return preview, err
		}
	}
}

func (a *app) cancelSwitchover(ctx context.Context, c *client, o *admin.Operator) error {
	if err := o.CancelSwitchover(ctx, "", a.by()); err != nil {
		return c.words(ctx, err)
	}
	if c.json {
		return a.printJSON(switchoverOutcome{Outcome: outcomeCancelled})
	}
	return a.print("canceled: the switchover had not started\n")
}

// announce shows the plan and its impact on clients.
func (a *app) announce(c *client, p admin.SwitchoverPreview, req admin.SwitchoverRequest, limit time.Duration) {
	t := c.cfg.Timing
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
		a.sayf("standby cluster %s: %s will replace %s as the standby leader, and the other nodes will stream from %s", c.cfg.Cluster, p.Target, p.From, p.Target)
		a.sayf("  to        %s: %s", p.Target, lagText(target))
		a.sayf("  impact    replication pauses briefly; sessions are not affected, and no server is promoted")
		a.sayf("  timeout   %s", timeout)
		return
	}
	if req.At.IsZero() {
		a.sayf("cluster %s: switchover from %s to %s", c.cfg.Cluster, p.From, p.Target)
	} else {
		a.sayf("cluster %s: switchover at %s to %s; current state:", c.cfg.Cluster, timeText(req.At), cmp.Or(to, "the best candidate"))
	}
	a.sayf("  from      %s: primary on timeline %s", p.From, p.Timeline)
	if to == "" {
		a.sayf("  to        %s (currently the best candidate): %s", p.Target, lagText(target))
	} else {
		a.sayf("  to        %s: %s", p.Target, lagText(target))
	}
	for _, other := range p.Candidates {
		switch {
		case other.Member.IsWitness():
			a.sayf("  witness   %s: %s", other.Member.Node, lagText(other))
		case other.Member != target.Member:
			a.sayf("  replica   %s: %s", other.Member.Node, lagText(other))
		}
	}
	for _, cut := range p.Copies {
		a.sayf("  warning   the clone of %s from %s (%d%% of %s done) will be interrupted and start over", cut.Node, p.From, cut.Progress.Percent(), clusterstate.SizeText(cut.Progress.Total))
	}
	if len(p.LocalSlots) > 0 {
		a.sayf("  warning   these logical slots exist only on %s, so their consumers must copy the data again: %s", p.From, strings.Join(p.LocalSlots, ", "))
	}
	switch {
	case target.MissingSlots == "":
	case req.AbandonSlots:
		a.sayf("  warning   these logical slots will be lost unless %s synchronizes them in time: %s", p.Target, target.MissingSlots)
	default:
		a.sayf("  waits     for %s to synchronize these logical slots: %s", p.Target, target.MissingSlots)
	}
	a.sayf("  impact    writes continue while %s catches up (at most %s); then all sessions on %s are terminated, and", p.Target, cmp.Or(req.Prepare, t.ElectionTimeout), p.From)
	a.sayf("            writes are unavailable until %s is promoted (usually a second or two)", p.Target)
	a.sayf("  not kept  unlogged tables will be empty on %s, and settings made with ALTER SYSTEM on %s do not apply there", p.Target, p.From)
	a.sayf("  on error  %s remains the primary; if %s fails after the handover, an election follows", p.From, p.Target)
	if req.At.IsZero() {
		a.sayf("  timeout   %s", timeout)
		return
	}
	a.sayf("  starts    in %s by the primary's clock, or at most %s later", time.Until(req.At).Round(time.Second),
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

// Outcomes of a switchover in the JSON output.
const (
	outcomeDone       = "done"
	outcomeScheduled  = "scheduled"   // will start at the scheduled time
	outcomeRolledBack = "rolled back" // the primary is unchanged
	outcomeCancelled  = "cancelled"
	outcomeFailed     = "failed"
	outcomeUnknown    = "unknown"
)

// switchoverOutcome is the output of switchover -o json. The JSON format is stable: fields may be
// added but are never renamed or removed.
type switchoverOutcome struct {
	ID       string   `json:"id"`
	Outcome  string   `json:"outcome"`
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
}

// switchoverWait requests a switchover and waits for it to finish.
type switchoverWait struct {
	app      *app
	client   *client
	operator *admin.Operator
	limit    time.Duration
	begun    time.Time
	id       string
	due      string // the scheduled time; "" means immediately
	aborted  func() []string

	steps    atomic.Uint64 // counts the reports of a long operation
	lastLine string        // the last line, without the progress of such an operation
	reported time.Time     // when that line was printed
}

func (w *switchoverWait) run(ctx context.Context, req admin.SwitchoverRequest) error {
	w.begun = time.Now()
	if !req.At.IsZero() {
		w.due = req.At.UTC().Format(time.RFC3339)
	}
	waiting, cancel := context.WithTimeoutCause(ctx, w.limit, fmt.Errorf("timed out after %s", w.limit))
	defer cancel()
	if req.Timeout == 0 {
		waiting, cancel = timectx.WhileAdvancing(ctx, clock.New(), w.limit, "the switchover", w.steps.Load)
		defer cancel()
	}
	var err error
	w.id, err = w.operator.ScheduleSwitchover(waiting, req)
	if errors.Is(err, dcs.ErrAmbiguous) {
		return w.end(admin.SwitchoverResult{From: req.From}, outcomeUnknown, ExitUnknown,
			fmt.Errorf("could not determine whether the switchover request was stored (%w); if it was, pghad why -o json shows it with ID %s", err, w.id))
	}
	if err != nil && waiting.Err() != nil {
		return w.end(admin.SwitchoverResult{From: req.From}, outcomeCancelled, ExitRefused,
			fmt.Errorf("%w: the switchover was not requested; nothing was changed", stopReason(waiting)))
	}
	if err != nil {
		return w.client.words(ctx, err)
	}
	if w.due != "" {
		return w.end(admin.SwitchoverResult{Phase: record.SwitchoverScheduled, Target: req.To}, outcomeScheduled, ExitDone, nil)
	}
	result, err := w.operator.AwaitSwitchover(waiting, w.id, w.progress)
	switch {
	case err == nil:
		return w.ended(result)
	case waiting.Err() != nil:
		return w.abandon(ctx, stopReason(waiting), result)
	}
	return w.end(result, outcomeUnknown, ExitUnknown, fmt.Errorf("the outcome of the switchover is unknown: %w; see pghad why", err))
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
	w.app.sayf("%6.1fs  %s", time.Since(w.begun).Seconds(), strings.Join(strings.Fields(text), " "))
}

// ended reports a switchover whose outcome is known.
func (w *switchoverWait) ended(r admin.SwitchoverResult) error {
	switch {
	case r.Done():
		if r.Reason != "" {
			w.app.sayf("warning: %s", r.Reason)
		}
		return w.end(r, outcomeDone, ExitDone, nil)
	case r.RolledBack():
		err := fmt.Errorf("the switchover did not happen, and %s is still the %s: %s", r.Leader, leaderText(r.Standby), reasonOrDefault(r.Reason))
		return w.end(r, outcomeRolledBack, ExitRefused, err)
	case r.Standby && r.Leader != "":
		return w.end(r, outcomeFailed, ExitFailed, fmt.Errorf("the switchover failed, and %s is the standby leader: %s", r.Leader, reasonOrDefault(r.Reason)))
	case r.Term > 0:
		return w.end(r, outcomeFailed, ExitFailed, fmt.Errorf("the switchover failed, and %s is the primary: %s", r.Leader, reasonOrDefault(r.Reason)))
	}
	return w.end(r, outcomeFailed, ExitFailed, fmt.Errorf("the switchover failed, and there is no leader: %s; see pghad why", reasonOrDefault(r.Reason)))
}

func reasonOrDefault(reason string) string {
	if reason == "" {
		return "no reason recorded"
	}
	return reason
}

// abandon tries to cancel the switchover after a timeout or an interrupt, and reports the resulting
// state. It runs to completion even after an interrupt; a second interrupt terminates the program.
func (w *switchoverWait) abandon(ctx context.Context, cause error, seen admin.SwitchoverResult) error {
	w.app.sayf("%6.1fs  %v; trying to cancel the switchover", time.Since(w.begun).Seconds(), cause)
	t := w.client.cfg.Timing
	ending, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*t.TTL+5*t.Request)
	defer cancel()
	err := w.operator.CancelSwitchover(ending, w.id, w.app.by())
	if err == nil {
		return w.end(seen, outcomeCancelled, ExitRefused, fmt.Errorf("%w: canceled the switchover before it started; nothing was changed", cause))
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
		return w.end(seen, outcomeUnknown, ExitUnknown,
			fmt.Errorf("%w: the switchover continues in the background (phase: %s); see pghad why", cause, seen.Phase))
	}
	return w.end(seen, outcomeUnknown, ExitUnknown, fmt.Errorf("%w: could not cancel the switchover, which may still proceed: %w; see pghad why", cause, err))
}

// end prints the result and returns an error that carries the exit code.
func (w *switchoverWait) end(r admin.SwitchoverResult, outcome string, code int, err error) error {
	took := time.Since(w.begun)
	aborted := w.aborted()
	if err != nil {
		err = &outcomeError{code: code, err: err}
	}
	if w.client.json {
		printed := w.app.printJSON(switchoverOutcome{
			ID: w.id, Outcome: outcome, Phase: string(r.Phase), From: r.From, Target: r.Target, Leader: r.Leader,
			Term: r.Term, Timeline: uint64(r.Timeline), Reason: r.Reason, Seconds: took.Seconds(), Due: w.due, Aborted: aborted,
		})
		return errors.Join(err, printed)
	}
	if outcome == outcomeScheduled {
		return w.app.print(fmt.Sprintf("scheduled: switchover to %s at %s (to cancel: pghad switchover --cancel)\n", cmp.Or(r.Target, "the best candidate"), w.due))
	}
	if outcome == outcomeDone && r.Standby {
		return w.app.print(fmt.Sprintf("done: %s is the standby leader; took %.1fs\n", r.Leader, took.Seconds()))
	}
	if outcome == outcomeDone {
		return w.app.print(fmt.Sprintf("done: %s is the primary (timeline %s); took %.1fs\n", r.Leader, r.Timeline, took.Seconds()))
	}
	return err
}

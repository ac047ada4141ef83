package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/decide/switchover"
	"github.com/pghad/pghad/internal/defaults"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// SwitchoverRequest describes a switchover.
type SwitchoverRequest struct {
	From string // the expected primary; "" means the current one
	To   string // the target; "" lets the primary choose the best candidate
	By   string // the requesting user or program

	// At is the scheduled start time; zero means immediately. For a scheduled switchover, the From
	// field is checked only when the request is made. Whichever node is the primary at the
	// scheduled time hands over, provided that the target is still eligible. That node's wall clock
	// determines the start, so a wrong clock makes the switchover start early or late.
	At time.Time
	// Tolerance is the maximum delay between the scheduled time and the start of the switchover,
	// for example if there was no leader at that time. A switchover that would start later fails.
	// Zero means five minutes.
	Tolerance time.Duration

	// Prepare is the timeout for the target to catch up while the primary still accepts writes.
	// Zero means the election timeout. A lagging replica needs more time. Unless Timeout is set, it
	// starts again whenever the primary's checkpoint makes progress.
	Prepare time.Duration
	// Timeout is how long the requester is prepared to wait for the whole switchover. The primary
	// tolerates a shutdown that shows no progress for what is left of that time, and for at least the
	// election timeout. A shutdown that makes progress is never interrupted.
	Timeout time.Duration

	// AbandonSlots allows the loss of logical slots: those that exist only on the primary, and failover
	// slots that the target has not synchronized after a brief wait. Their consumers must then copy the
	// data again.
	AbandonSlots bool
}

// SwitchoverPreview describes a switchover as it would happen now. The positions are the ones that
// the primary last published.
type SwitchoverPreview struct {
	From       string
	Term       uint64
	Timeline   pg.Timeline
	Target     string                 // the node that would take over
	Candidates []switchover.Candidate // all quorum members except the primary, sorted by name
	Copies     []operation.CutCopy    // the clones and rewinds that would be interrupted, sorted by node
	// LocalSlots lists the primary's logical replication slots that no other node can have.
	LocalSlots []string
	// Standby is true in a standby cluster. From is then the standby leader, there is no term, and
	// no server is promoted.
	Standby bool
}

// candidate returns the candidate with the given node name.
func (p SwitchoverPreview) candidate(node string) (switchover.Candidate, bool) {
	i := slices.IndexFunc(p.Candidates, func(c switchover.Candidate) bool { return c.Member.Node == node })
	if i < 0 {
		return switchover.Candidate{}, false
	}
	return p.Candidates[i], true
}

// SwitchoverBound returns the maximum duration of a switchover on a small server: a TTL for the
// primary to start it, ElectionTimeout to prepare, half of that to stop, and another ElectionTimeout
// for the target to take over. A checkpoint, a shutdown or a promotion that makes progress may take
// longer; see SwitchoverProgress.Step.
func (o *Operator) SwitchoverBound() time.Duration {
	t := o.cfg.Timing
	return t.TTL + t.ElectionTimeout + t.ElectionTimeout/2 + t.ElectionTimeout
}

// PreviewSwitchover describes the switchover that req would cause, or returns ErrRefused if it is
// not possible. A scheduled switchover is refused if it would not be possible now, or if its time
// is in the past by this Operator's wall clock. PreviewSwitchover writes nothing.
func (o *Operator) PreviewSwitchover(ctx context.Context, req SwitchoverRequest) (SwitchoverPreview, error) {
	if err := o.checkTime(req); err != nil {
		return SwitchoverPreview{}, err
	}
	now, err := o.client.Read(ctx)
	if err != nil {
		return SwitchoverPreview{}, fmt.Errorf("switchover: %w", err)
	}
	return previewSwitchover(now, req)
}

// checkTime validates the request's schedule.
func (o *Operator) checkTime(req SwitchoverRequest) error {
	switch now := o.cfg.Wall(); {
	case req.At.IsZero() && req.Tolerance != 0:
		return fmt.Errorf("switchover %w: a tolerance requires a scheduled time", ErrRefused)
	case req.Tolerance < 0:
		return fmt.Errorf("switchover %w: invalid tolerance %s: must not be negative", ErrRefused, req.Tolerance)
	case !req.At.IsZero() && !req.At.After(now):
		return fmt.Errorf("switchover %w: %s is in the past (the current time is %s)", ErrRefused,
			req.At.UTC().Format(time.RFC3339), now.UTC().Format(time.RFC3339))
	}
	return nil
}

func previewSwitchover(c stored.Cluster, req SwitchoverRequest) (SwitchoverPreview, error) {
	p := SwitchoverPreview{From: c.Leader.Holder}
	refuse := func(format string, args ...any) (SwitchoverPreview, error) {
		return p, fmt.Errorf("switchover %w: %s", ErrRefused, fmt.Sprintf(format, args...))
	}
	if len(c.Errs) > 0 {
		return refuse("some records are unreadable: %v", errors.Join(c.Errs...))
	}
	if c.Follows() {
		return previewStandby(c, req)
	}
	term, err := c.InOffice()
	switch state := c.SwitchoverState.Value; {
	case err != nil:
		return refuse("%v", err)
	case req.From != "" && req.From != c.Leader.Holder:
		return refuse("the primary is %s, not %s", c.Leader.Holder, req.From)
	case c.SwitchoverErr != nil:
		return refuse("the records of the previous switchover are unreadable: %v", c.SwitchoverErr)
	case state.Open():
		return refuse("another switchover %s is in phase %s", describeSwitchover(c.Switchover.Value), state)
	case c.Maintenance.On():
		return refuse("maintenance mode is on")
	}
	p.Term = term.ID
	p.Timeline = term.Timeline
	recorded := c.Quorum.Value.Config
	p.Candidates = candidatesOf(c)
	if why := switchover.Impossible(recorded.Primary, p.Candidates, req.To); why != "" {
		return refuse("%s", why)
	}
	present := slices.DeleteFunc(slices.Clone(p.Candidates), func(m switchover.Candidate) bool {
		return !hasAgent(c, m.Member)
	})
	target, ok := switchover.Choose(present, req.To)
	if !ok {
		_, err := refuse("%s", noTarget(c, p.Candidates, req.To))
		if slices.ContainsFunc(present, func(m switchover.Candidate) bool { return req.To == "" || req.To == m.Member.Node }) {
			err = noStreamError{err}
		}
		return p, err
	}
	p.Target = target.Node
	p.Copies = copiesFrom(c, p.From)
	p.LocalSlots = c.Status.Value.Logical.LocalSlots()
	if why := (switchover.Request{AbandonSlots: req.AbandonSlots}).SlotProblem(p.LocalSlots); why != "" {
		return refuse("%s", why)
	}
	return p, nil
}

// noStreamError makes an error match operation.ErrNoStream without changing its message.
type noStreamError struct{ error }

func (e noStreamError) Unwrap() []error { return []error{e.error, operation.ErrNoStream} }

// copiesFrom returns the clones and rewinds that use the given node as their source.
func copiesFrom(c stored.Cluster, node string) []operation.CutCopy {
	source, present := c.Member(node)
	host, port, err := source.Address()
	if !present || err != nil {
		return nil
	}
	var copies []operation.CutCopy
	for _, h := range c.Members {
		if at := h.Value.Progress; at != nil && at.From == net.JoinHostPort(host, strconv.Itoa(port)) {
			copies = append(copies, operation.CutCopy{Node: h.Name, Progress: *at})
		}
	}
	return copies
}

// describeSwitchover describes a switchover by its nodes and scheduled time.
func describeSwitchover(s stored.Switchover) string {
	from := s.Hostname
	if from == "" && !s.Due.IsZero() {
		from = "the leader at that time"
	}
	text := fmt.Sprintf("from %s to %s", from, targetOf(s))
	if !s.Due.IsZero() {
		text += " at " + s.Due.UTC().Format(time.RFC3339)
	}
	return text
}

// targetOf describes the target of a switchover.
func targetOf(s stored.Switchover) string {
	switch {
	case s.Target != (quorum.Member{}):
		return s.Target.Node
	case s.Destination != "":
		return s.Destination
	}
	return "the best candidate"
}

// hasAgent reports whether an agent is publishing this incarnation of a node. Without an agent, the
// server would not be promoted.
func hasAgent(c stored.Cluster, m quorum.Member) bool {
	info, ok := c.Member(m.Node)
	return ok && info.Incarnation == m.Incarnation
}

// candidatesOf returns the quorum members with the replication state that the current primary last
// published. It ignores reports from a former primary.
func candidatesOf(c stored.Cluster) []switchover.Candidate {
	var primary pg.Status
	if status := c.Status.Value; status.Leader == c.Leader.Holder && status.Term == c.Failover.Value.ID {
		primary.Flushed = status.Flushed
		primary.Senders = c.Replics.Value.Senders
		primary.Logical = status.Logical
	}
	return clusterstate.Candidates(c, primary)
}

// noTarget explains why no member can take over now.
func noTarget(c stored.Cluster, candidates []switchover.Candidate, to string) string {
	var why []string
	for _, m := range candidates {
		switch node := m.Member.Node; {
		case to != "" && node != to, m.NoFailover, m.BelowFloor:
		case !hasAgent(c, m.Member):
			why = append(why, fmt.Sprintf("the agent of %s is offline, or its data was replaced", node))
		default:
			why = append(why, fmt.Sprintf("%s is not streaming from %s", node, c.Leader.Holder))
		}
	}
	return strings.Join(why, "; ")
}

// ScheduleSwitchover asks the primary to hand over, immediately or at req.At. It returns an ID for
// AwaitSwitchover and CancelSwitchover. It also returns the ID with dcs.ErrAmbiguous, because the
// request may have been stored or may still be.
func (o *Operator) ScheduleSwitchover(ctx context.Context, req SwitchoverRequest) (id string, err error) {
	if err := o.checkTime(req); err != nil {
		return "", err
	}
	if id, err = defaults.Nonce(o.cfg.Rand); err != nil {
		return "", err
	}
	err = o.client.Commit(ctx, operation.Write{
		What:    "request a switchover",
		Plan:    func(now stored.Cluster) (dcs.Txn, error) { return o.scheduling(now, req, id) },
		Applied: func(now stored.Cluster) bool { return now.Switchover.Value.ID == id },
		Lost:    func(before, now stored.Cluster) bool { return now.Switchover.Revision == before.Switchover.Revision },
	})
	if err == nil {
		when := "now"
		if !req.At.IsZero() {
			when = req.At.UTC().Format(time.RFC3339)
		}
		o.cfg.Logger.InfoContext(ctx, "switchover requested", "id", id, "to", req.To, "at", when, "by", req.By)
		return id, nil
	}
	if errors.Is(err, dcs.ErrAmbiguous) {
		return id, err
	}
	return "", err
}

// scheduling returns the transaction that requests a switchover, guarded by all the records that
// the request depends on.
func (o *Operator) scheduling(now stored.Cluster, req SwitchoverRequest, id string) (dcs.Txn, error) {
	preview, err := previewSwitchover(now, req)
	if err != nil {
		return dcs.Txn{}, err
	}
	keys := o.cfg.Keys
	request := stored.Switchover{
		Format: stored.Format, Hostname: preview.From, Timeline: preview.Timeline, Destination: req.To,
		ID: id, By: req.By, At: o.client.Now(), Prepare: record.Duration(req.Prepare), Timeout: record.Duration(req.Timeout),
		AbandonSlots: req.AbandonSlots,
	}
	if target, _ := preview.candidate(preview.Target); preview.Standby {
		request.Target = target.Member
	}
	lock, leader := leaderLock(now)
	if !req.At.IsZero() { // another node may be the leader by then
		request.Hostname = ""
		request.Timeline = 0
		request.Due = req.At.UTC().Truncate(time.Second)
		request.Tolerance = record.Duration(cmp.Or(req.Tolerance, switchover.DefaultTolerance))
	}
	return dcs.Txn{
		If: []dcs.Guard{
			now.SwitchoverState.Guard(keys.SwitchoverState()),
			now.Switchover.Guard(keys.SwitchoverMaster()),
			dcs.Held(lock, leader.Created),
			now.Maintenance.Mode.Guard(keys.Maintenance()),
		},
		Then: []dcs.Op{
			{Key: keys.SwitchoverState(), Value: []byte(record.SwitchoverScheduled)},
			{Key: keys.SwitchoverMaster(), Value: stored.Encode(request)},
		},
	}, nil
}

// CancelSwitchover cancels a switchover that the primary has not started yet. An empty id means the
// current switchover. It returns ErrRefused if there is none, or if it is already in progress, in
// which case only the primary can end it.
func (o *Operator) CancelSwitchover(ctx context.Context, id, by string) error {
	nonce, err := defaults.Nonce(o.cfg.Rand)
	if err != nil {
		return err
	}
	reason := stored.SwitchoverCanceled
	if by != "" {
		reason += ", by " + by
	}
	reason += " (" + nonce[:8] + ")" // identifies this cancellation
	err = o.client.Commit(ctx, operation.Write{
		What: "cancel a switchover",
		Plan: func(now stored.Cluster) (dcs.Txn, error) {
			id = cmp.Or(id, now.Switchover.Value.ID)
			return o.cancelling(now, id, reason)
		},
		Applied: func(now stored.Cluster) bool {
			return now.SwitchoverState.Value == record.SwitchoverFailed && now.Switchover.Value.Reason == reason
		},
		// A canceled switchover is never started.
		Lost: func(_, now stored.Cluster) bool { return now.Switchover.Value.ID == id },
	})
	if err == nil {
		o.cfg.Logger.InfoContext(ctx, "switchover canceled", "id", id, "by", by)
	}
	return err
}

func (o *Operator) cancelling(now stored.Cluster, id, reason string) (dcs.Txn, error) {
	state := now.SwitchoverState.Value
	request := now.Switchover.Value
	keys := o.cfg.Keys
	switch {
	case !state.Open() || (id != "" && request.ID != id):
		return dcs.Txn{}, fmt.Errorf("cancellation %w: %w", ErrRefused, ErrNoSwitchover)
	case state != record.SwitchoverScheduled:
		return dcs.Txn{}, fmt.Errorf("cancellation %w: the switchover %s is already in phase %s; only the primary can end it",
			ErrRefused, describeSwitchover(request), state)
	}
	request.Format = stored.Format
	request.Reason = reason
	return dcs.Txn{
		If: []dcs.Guard{now.SwitchoverState.Guard(keys.SwitchoverState()), now.Switchover.Guard(keys.SwitchoverMaster())},
		Then: []dcs.Op{
			{Key: keys.SwitchoverState(), Value: []byte(record.SwitchoverFailed)},
			{Key: keys.SwitchoverMaster(), Value: stored.Encode(request)},
		},
	}, nil
}

// SwitchoverProgress describes the state of a switchover.
type SwitchoverProgress struct {
	Phase    record.SwitchoverPhase
	From     string // "" for a scheduled switchover that has not started
	Target   string // "" until the primary has chosen the target
	Leader   string // the current holder of the leader lock, or ""
	Reason   string // what the switchover is waiting for
	StoreErr string // the store's error, if any; the other fields are then from the last read
	Standby  bool   // the cluster is a standby cluster
	// Step is the long operation that the leader's server is performing, or zero. The leader abandons
	// one that makes no progress, so it is reasonable to keep waiting while Step changes.
	Step record.Progress
}

// SwitchoverResult is the outcome of a switchover, or its last observed state.
type SwitchoverResult struct {
	Phase    record.SwitchoverPhase // done or failed once the switchover has ended
	From     string
	Target   string
	Reason   string      // why it failed
	Leader   string      // the leader at that point, or ""
	Term     uint64      // the leader's term; 0 if there is no confirmed leader
	Timeline pg.Timeline // the timeline of that term
	Standby  bool        // in a standby cluster, Leader is the standby leader and has no term
}

// Done reports whether the target has taken over.
func (r SwitchoverResult) Done() bool { return r.Phase == record.SwitchoverDone }

// RolledBack reports whether the switchover failed and the primary is unchanged.
func (r SwitchoverResult) RolledBack() bool {
	hasStandbyLeader := r.Standby && r.Leader != ""
	hasLeader := r.Term > 0 || hasStandbyLeader
	return r.Phase == record.SwitchoverFailed && hasLeader && r.Leader == r.From
}

// AwaitSwitchover waits until a switchover is done or has failed. It calls progress, which may be
// nil, after every change. It keeps waiting during a store outage.
//
// If ctx is done, it returns the cause of ctx and the last observed state. It returns ErrOvertaken
// if the records now describe another switchover, in which case the outcome of this one is unknown.
func (o *Operator) AwaitSwitchover(ctx context.Context, id string, progress func(SwitchoverProgress)) (SwitchoverResult, error) {
	var (
		reported  *SwitchoverProgress
		result    SwitchoverResult
		overtaken bool
	)
	notify := func(p SwitchoverProgress) {
		if progress != nil && (reported == nil || *reported != p) {
			progress(p)
		}
		reported = &p
	}
	err := o.watch(ctx, func(now stored.Cluster, err error) bool {
		if err != nil {
			var last SwitchoverProgress
			if reported != nil {
				last = *reported
			}
			last.StoreErr = err.Error()
			notify(last)
			return false
		}
		overtaken = now.Switchover.Value.ID != id
		if overtaken {
			return o.unchanged(ctx, now)
		}
		result = switchoverResult(now)
		p := SwitchoverProgress{
			Phase:   result.Phase,
			From:    result.From,
			Target:  result.Target,
			Leader:  result.Leader,
			Reason:  result.Reason,
			Standby: result.Standby,
		}
		if leader, _ := now.Member(result.Leader); leader.Progress != nil {
			p.Step = *leader.Progress
		}
		notify(p)
		return !result.Phase.Open() && o.unchanged(ctx, now)
	})
	switch {
	case err != nil:
		return result, fmt.Errorf("switchover %s: %w", id, err)
	case overtaken:
		return result, fmt.Errorf("switchover %s: %w: the records now describe another switchover", id, ErrOvertaken)
	}
	return result, nil
}

func switchoverResult(now stored.Cluster) SwitchoverResult {
	request := now.Switchover.Value
	_, leader := leaderLock(now)
	result := SwitchoverResult{
		Phase: now.SwitchoverState.Value, From: request.Hostname, Target: request.Target.Node, Reason: request.Reason,
		Leader: leader.Holder, Standby: now.Follows(),
	}
	if term, err := now.InOffice(); err == nil {
		result.Term = term.ID
		result.Timeline = term.Timeline
	}
	return result
}

// unchanged reports whether the switchover records and the leader lock in the now argument form a
// consistent snapshot, that is, whether they all had those values at the same point in time. A
// single List call does not guarantee that.
func (o *Operator) unchanged(ctx context.Context, now stored.Cluster) bool {
	keys := o.cfg.Keys
	lock, holder := leaderLock(now)
	leader := dcs.Guard{Key: lock, Absent: true}
	if holder.Held() {
		leader = dcs.Held(lock, holder.Created)
	}
	return o.client.SendOnce(ctx, "verify the switchover records", dcs.Txn{If: []dcs.Guard{
		leader,
		now.SwitchoverState.Guard(keys.SwitchoverState()),
		now.Switchover.Guard(keys.SwitchoverMaster()),
		now.Failover.Guard(keys.FailoverState()),
	}}) == nil
}

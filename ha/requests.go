package ha

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/internal/drain"
	"github.com/pghad/pghad/ha/internal/requests"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// RestartRequest requests a restart of a node's PostgreSQL server. The server is restarted only if
// it meets all of the specified conditions.
type RestartRequest struct {
	Role      string // "primary" or "replica"; "" matches any role
	OlderThan int    // the server version must be lower, e.g. 150018; 0 matches any
	Pending   bool   // a setting must be pending a restart

	// At schedules the restart by the node's wall clock. If it is zero, the restart is immediate. A
	// scheduled restart survives a restart of the agent, but is dropped if it is overdue by more
	// than five minutes.
	At time.Time
}

// ReinitializeRequest requests a re-clone of a replica.
type ReinitializeRequest struct {
	FromLeader bool // clone from the leader even if a node has the clonefrom tag
	// WithoutCopy allows the re-clone of a preserved node although there is no room to keep its old
	// data directory afterward.
	WithoutCopy bool
}

// Errors for scheduled restarts. They are returned together with admin.ErrRefused.
var (
	ErrRestartScheduled   = errors.New("a restart is already scheduled")
	ErrNoRestartScheduled = errors.New("no restart is scheduled")
)

// ErrUnfinished indicates that a restart or re-clone was started, but its completion was not
// observed.
var ErrUnfinished = errors.New("operation started but its completion was not confirmed")

// Restart restarts this node's PostgreSQL server between two reconcile steps. It returns when the
// server is running again and, on a primary, accepts connections. A primary keeps the leader lock
// while its start makes progress. Otherwise another node is elected, and Restart returns an error.
// Only one server in a cluster restarts this way at a time; the others wait. The server is drained
// first; see NodeConfig.DrainTimeout.
//
// Restart returns admin.ErrRefused, without having done anything, if the conditions are not met or
// the node cannot restart now. Once the restart has begun, it returns [ErrUnfinished] if ctx is
// done, the node exits, or the server has made no progress for four election timeouts.
//
// If req.At is set, Restart returns once the restart is scheduled, or returns [ErrRestartScheduled]
// if one is already scheduled.
func (n *Node) Restart(ctx context.Context, req RestartRequest) error {
	if !req.At.IsZero() {
		return n.schedules.submit(ctx, &operatorRequest{schedule: &req}, n.notify)
	}
	if n.Status().Server.Role == pg.RolePrimary { // a checkpoint shortens the shutdown
		n.checkpoints.Add(1)
		err := n.cfg.Postgres.Checkpoint(ctx)
		n.checkpoints.Add(-1)
		if err != nil && ctx.Err() == nil {
			n.cfg.Logger.WarnContext(ctx, "checkpoint before restart failed; the shutdown may take longer", "error", err)
		}
	}
	conditions := requests.Request{Role: req.Role, OlderThan: req.OlderThan, Pending: req.Pending}
	return n.requests.submit(ctx, &operatorRequest{Request: conditions}, n.notify)
}

// CancelRestart cancels the scheduled restart. It returns [ErrNoRestartScheduled] if there is none.
func (n *Node) CancelRestart(ctx context.Context) error {
	return n.schedules.submit(ctx, &operatorRequest{schedule: &RestartRequest{}}, n.notify)
}

// Reinitialize re-clones this node from the primary or from a node with the clonefrom tag. It
// returns when the clone starts; use [Node.Status] to follow its progress.
//
// It returns admin.ErrRefused if this node is the leader, if there is no leader, or if deleting the
// data would leave fewer copies of the acknowledged commits than the replication mode guarantees.
// The node then continues to replicate as before.
//
// It also overrides the preservation of data that may hold commits that the primary lacks, and
// keeps a copy of that data. If there is no room for that, the error wraps both admin.ErrRefused
// and pg.ErrDiskFull.
func (n *Node) Reinitialize(ctx context.Context, req ReinitializeRequest) error {
	return n.requests.submit(ctx, &operatorRequest{Copy: true, reclone: req}, n.notify)
}

// closeRequests ends the pending requests of operators, and refuses later ones.
func (n *Node) closeRequests() {
	n.requests.close()
	n.schedules.close()
}

// nextRequest queues the restarts that are due, and returns the pending request, or nil.
func (n *Node) nextRequest(ctx context.Context, v observation, plan role.Plan) *operatorRequest {
	if planned := n.schedules.now(); planned != nil {
		n.schedules.end(planned, n.schedule(*planned.schedule))
	}
	n.restartWhenDue(ctx)
	n.restartAfterUpdate(ctx, v, plan)
	return n.requests.now()
}

// executeRequest performs the next step of the pending operator request, as decided by package
// requests. It reports whether the server was affected, in which case the node must observe again.
// Otherwise it returns what the request is waiting for, if anything.
func (n *Node) executeRequest(ctx context.Context, req *operatorRequest, view requests.View) (touched bool, waitsFor string, err error) {
	for {
		next := req.Step(view)
		switch next.Action {
		case requests.TakeLock:
			if req.lease == nil || req.lease.Check() != nil {
				n.drop(ctx, &req.lease)
				req.lease, view.Busy = n.acquireRestartLock(ctx)
			}
			view.Asked = true
			if view.Busy != nil {
				req.drain = drain.Drain{} // withdraw the notice while waiting for the lock
				continue
			}
			if !n.requests.begin(req) { // the request was canceled
				n.drop(ctx, &req.lease)
				return false, "", nil
			}
			view.Draining = !req.drain.Step(ctx, n.drainConfig())
			continue
		case requests.Stop:
			n.afterUpdate.NoteStop(view.Server)
			return true, "", n.stopForRestart(ctx, view.Server.Role)
		case requests.Copy:
			if n.requests.begin(req) {
				return n.startReclone(ctx, req), "", nil
			}
		case requests.Refuse:
			n.endRequest(ctx, req, fmt.Errorf("%w: %s", admin.ErrRefused, next.Why))
		case requests.Unfinished:
			n.endRequest(ctx, req, fmt.Errorf("%w: %s", ErrUnfinished, next.Why))
		case requests.Failed:
			n.endRequest(ctx, req, errors.New(next.Why))
		case requests.Done:
			n.endRequest(ctx, req, nil)
		default:
			return false, next.Why, nil
		}
		return false, "", nil
	}
}

// startReclone passes a re-clone request to the follower. It reports whether the node must observe
// again.
func (n *Node) startReclone(ctx context.Context, req *operatorRequest) bool {
	preserved := n.follower.preservedReason() != ""
	if preserved {
		if err := n.follower.releasePreserved(ctx, req.reclone.WithoutCopy); err != nil {
			n.endRequest(ctx, req, err)
			return false
		}
	}
	n.follower.requestClone(req.reclone.FromLeader, func() { n.requests.end(req, nil) })
	return preserved
}

// requestView builds the decision input for an operator request.
func (n *Node) requestView(v observation, plan role.Plan) requests.View {
	view := requests.View{
		Now:        n.cfg.Clock.Now(),
		Timing:     n.cfg.Timing,
		Plan:       plan,
		Why:        n.status.Why,
		StoreErr:   v.storeErr,
		Server:     v.server,
		Leader:     v.records.Leader.Holder,
		Incomplete: belowMinRecoveryPoint(n.memory.State()),
		Needed:     n.follower.needed(v.records) && !v.server.Ended() && n.follower.preservedReason() == "",
	}
	if v.server.Process == pg.ProcessStarting {
		view.Work = n.work().Recovery
	}
	if v.records.Maintenance.On() {
		view.Maintenance = string(v.records.Maintenance.Mode.Value)
	}
	if state := v.records.SwitchoverState.Value; state.Open() && v.records.Switchover.Value.Due.IsZero() {
		view.Switchover = string(state)
	}
	return view
}

// endRequest completes an operator request and reports its outcome.
func (n *Node) endRequest(ctx context.Context, req *operatorRequest, outcome error) {
	n.drop(ctx, &req.lease)
	n.follower.cancelClone()
	switch {
	case req.Copy:
	case outcome == nil:
		n.cfg.Logger.InfoContext(ctx, "PostgreSQL restarted")
	case errors.Is(outcome, admin.ErrRefused):
		n.cfg.Logger.InfoContext(ctx, "restart of PostgreSQL refused", "reason", outcome)
	default:
		n.cfg.Logger.WarnContext(ctx, "restart of PostgreSQL did not end as planned", "error", outcome)
	}
	n.requests.end(req, outcome)
}

// stopForRestart stops the server. The loop then starts it like any server that has exited.
func (n *Node) stopForRestart(ctx context.Context, is pg.Role) error {
	n.cfg.Logger.InfoContext(ctx, "restarting PostgreSQL", "role", string(is))
	n.leader.outages.Stops("planned restart of the primary")
	before := n.server.following
	ctx = context.WithoutCancel(ctx) // If the agent exits in the meantime, it needs the same shutdown.
	stop := n.server.stopWithin
	if is == pg.RolePrimary {
		stop = n.stopPrimary
	}
	if err := stop(ctx, n.cfg.Timing.ElectionTimeout); err != nil {
		return err
	}
	n.server.following = before // restart with the same upstream
	return nil
}

// schedule saves a scheduled restart, or cancels it if req.At is zero.
func (n *Node) schedule(req RestartRequest) error {
	scheduled := n.memory.State().Restart
	switch {
	case req.At.IsZero() && scheduled.At.IsZero():
		return fmt.Errorf("%w: %w", admin.ErrRefused, ErrNoRestartScheduled)
	case !req.At.IsZero() && !scheduled.At.IsZero():
		return fmt.Errorf("%w: %w for %s", admin.ErrRefused, ErrRestartScheduled, scheduled.At.Format(time.RFC3339))
	}
	next := record.ScheduledRestart{Role: req.Role, OlderThan: req.OlderThan, Pending: req.Pending}
	if !req.At.IsZero() {
		next.At = req.At.UTC()
	}
	return n.memory.Update(func(s *LocalState) { s.Restart = next })
}

// restartWhenDue queues the scheduled restart when it is due.
func (n *Node) restartWhenDue(ctx context.Context) {
	scheduled := n.memory.State().Restart
	if scheduled.At.IsZero() || n.requests.now() != nil {
		return
	}
	due := requests.Due(scheduled.At, n.cfg.Wall())
	if due == requests.Wait {
		return
	}
	if err := n.memory.Update(func(s *LocalState) { s.Restart = record.ScheduledRestart{} }); err != nil {
		n.cfg.Logger.WarnContext(ctx, "scheduled restart delayed: could not save the node's state", "error", err)
		return
	}
	if due == requests.Drop {
		n.cfg.Logger.WarnContext(ctx, "dropped scheduled restart because its time has passed", "at", scheduled.At)
		return
	}
	conditions := requests.Request{Role: scheduled.Role, OlderThan: scheduled.OlderThan, Pending: scheduled.Pending}
	if err := n.requests.put(&operatorRequest{Request: conditions}); err == nil {
		n.cfg.Logger.InfoContext(ctx, "scheduled restart is due", "at", scheduled.At)
	}
}

// restartAfterUpdate queues a restart if that repairs a server whose binaries were replaced.
func (n *Node) restartAfterUpdate(ctx context.Context, v observation, plan role.Plan) {
	if n.settings.ManualRestart || !n.fitness.evidence.RestartHelps(v.server) || n.requests.now() != nil {
		return
	}
	leads := n.leader.active() || v.records.StandbyLeader.Holder == n.cfg.Name
	othersPending := slices.ContainsFunc(v.records.Members, func(h stored.Host) bool {
		return h.Name != n.cfg.Name && slices.Contains(h.Value.Pending, stored.PendingBinaries)
	})
	request, isDue := n.afterUpdate.Next(n.requestView(v, plan), leads && othersPending)
	if isDue && n.requests.put(&operatorRequest{Request: request}) == nil {
		n.cfg.Logger.WarnContext(ctx, "restarting PostgreSQL after an update of its binaries", "reason", n.fitnessRecord().LoadProblem)
	}
}

// requestQueue passes operator requests for the local server to the loop. It holds at most one
// request.
type requestQueue struct {
	mu      sync.Mutex // protects the fields below; never held while blocking
	current *operatorRequest
	ended   bool // the node has exited
}

// operatorRequest is an operator request for this node. Once it is submitted, all fields except
// done and begun belong to the loop's goroutine.
type operatorRequest struct {
	requests.Request

	schedule *RestartRequest // nil if immediate; a zero At cancels the scheduled restart
	reclone  ReinitializeRequest

	done  chan error // receives the outcome
	begun bool       // execution has started; protected by requestQueue.mu
	lease *Lease     // the `remaster` lock, held while the server restarts
	drain drain.Drain
}

// put queues a request. It fails if another one is pending.
func (q *requestQueue) put(req *operatorRequest) error {
	req.done = make(chan error, 1)
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.ended:
		return fmt.Errorf("%w: the node has exited", admin.ErrRefused)
	case q.current != nil:
		return fmt.Errorf("%w: another restart or re-clone is in progress", admin.ErrRefused)
	}
	q.current = req
	return nil
}

// submit queues a request and waits for its outcome.
func (q *requestQueue) submit(ctx context.Context, req *operatorRequest, notify func()) error {
	if err := q.put(req); err != nil {
		return err
	}
	notify()
	select {
	case err := <-req.done:
		return err
	case <-ctx.Done():
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	select {
	case err := <-req.done:
		return err
	default:
	}
	if req.begun {
		return fmt.Errorf("%w: %w", ErrUnfinished, context.Cause(ctx)) // the loop still completes the request
	}
	q.current = nil
	return fmt.Errorf("%w: %w", admin.ErrRefused, context.Cause(ctx))
}

// now returns the pending request, or nil.
func (q *requestQueue) now() *operatorRequest {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.current
}

// restarting reports whether a restart has been announced and has not finished. Only the loop's
// goroutine may call it.
func (q *requestQueue) restarting() bool {
	req := q.now()
	return req != nil && !req.drain.Began().IsZero()
}

// begin marks a request as started. It returns false if the request was canceled.
func (q *requestQueue) begin(req *operatorRequest) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	req.begun = req.begun || q.current == req
	return req.begun
}

// end delivers the outcome of a request.
func (q *requestQueue) end(req *operatorRequest, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.current == req {
		q.current = nil
		req.done <- err
	}
}

// close rejects future requests and fails the pending one.
func (q *requestQueue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.ended = true
	if req := q.current; req != nil {
		q.current = nil
		err := fmt.Errorf("%w: the node has exited", admin.ErrRefused)
		if req.begun {
			err = fmt.Errorf("%w: the node has exited", ErrUnfinished)
		}
		req.done <- err
	}
}

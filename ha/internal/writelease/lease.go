package writelease

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/internal/peer"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// Unlimited is the duration of a write lease that does not expire.
const Unlimited = 365 * 24 * time.Hour

// Lease is the write lease of one term: the server's permission to accept writes. It is based on
// the lease of the leader lock, on the promises of k recorded members, or on maintenance mode,
// whichever lasts longest. The lock's lease does not count while it is waived; see Waive. A Lease
// is safe for concurrent use.
type Lease struct {
	clocks     leasing.Clocks
	timing     leasing.Timing
	log        *slog.Logger
	wake       chan struct{} // signals Enforce that the write lease may have changed
	moved      chan struct{} // signals that the expiry may have moved; see Moved
	reclaimDue chan struct{} // signals that the waiver must be revoked soon; see ReclaimDue
	brief      time.Duration // the length of a heartbeat promise; zero without heartbeats

	mu      sync.Mutex // never held while blocking
	lease   *lock.Lease
	request peer.PromiseRequest // the template for promise requests, without Member
	// claims lists the quorum records that may be in effect. There is more than one while a write
	// has an unknown outcome.
	claims   []quorum.Config
	promises map[quorum.Member]promised // from heartbeats
	long     longPromises
	// unanswered is, for each member that has answered in this term, when the first heartbeat after its
	// last answer was sent. It is zero if none has been.
	unanswered  map[quorum.Member]time.Time
	links       map[quorum.Member]link
	peers       []peer.Peer
	healthy     bool // the server was healthy at the last observation
	maintenance bool
	waiver      waiver
	suspended   bool // Enforce has suspended the server
	suspendedAt leasing.Instant
	unlimited   bool  // the guard has received an unlimited deadline
	ended       error // why the write lease ended; never reset
	abandoned   bool  // Abandon has ended it
	left        bool  // the term is over and no longer controls the server
	// kept is the write lease that remained when the term ended with the server still running. The
	// guard enforces this deadline, and may receive it only after the term has ended.
	kept promised
}

// promised is the validity of one member's promise, measured from before the request was sent.
type promised struct {
	sent   leasing.Instant
	window time.Duration
}

var (
	_ pg.Warrant = (*Lease)(nil)
	_ pg.Warrant = (*lock.Lease)(nil)
)

// New returns the write lease of a term that starts with the given lease of the leader lock. The
// request argument is the template for promise requests. The brief argument is the length of a
// heartbeat promise, or zero if there are no heartbeats.
func New(locker *lock.Locker, lease *lock.Lease, recorded quorum.Config, request peer.PromiseRequest, brief time.Duration) *Lease {
	l := leasing.LockerOf(locker)
	w := &Lease{
		clocks:     l.Clocks(),
		timing:     l.Timing(),
		log:        l.Logger(),
		wake:       make(chan struct{}, 1),
		moved:      make(chan struct{}, 1),
		reclaimDue: make(chan struct{}, 1),
		promises:   map[quorum.Member]promised{},
		long:       longPromises{by: map[quorum.Member]promised{}},
		unanswered: map[quorum.Member]time.Time{},
		links:      map[quorum.Member]link{},
		brief:      brief,
	}
	w.Renewed(lease, recorded, request)
	return w
}

// Renewed bases the write lease on a new lock lease, in the same term or in a new term of the same
// primary. A new term invalidates all earlier promises.
func (w *Lease) Renewed(lease *lock.Lease, recorded quorum.Config, request peer.PromiseRequest) {
	w.mu.Lock()
	if request.Term != w.request.Term {
		clear(w.promises)
		clear(w.long.by)
	}
	w.lease = lease
	w.request = request
	w.claims = []quorum.Config{recorded}
	w.waiver.end() // acquiring the lock rewrote the quorum record
	w.mu.Unlock()
	leasing.LeaseOf(lease).OnRenewal(w.Notify)
	context.AfterFunc(lease.Context(), w.Notify)
	w.Notify()
}

// Notify makes Enforce and the receiver of Moved check the write lease again.
func (w *Lease) Notify() {
	signal(w.wake)
	signal(w.moved)
}

func signal(news chan<- struct{}) {
	select {
	case news <- struct{}{}:
	default:
	}
}

// Check implements pg.Warrant.
func (w *Lease) Check() error {
	left, err := w.Lasts()
	if left > 0 {
		return nil
	}
	return fmt.Errorf("%w: %w", pg.ErrNoWarrant, err)
}

// Until implements pg.Warrant.
func (w *Lease) Until() time.Time {
	left, _ := w.Lasts()
	return w.clocks.Clock.Now().Add(left)
}

// Lasts returns the time until the term ends and its server is stopped, unless something renews the
// write lease. The error gives the reason for that limit. Once Lasts has returned zero, the write
// lease cannot be renewed. The server may be suspended before the time is up.
func (w *Lease) Lasts() (time.Duration, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ended != nil {
		return 0, w.ended
	}
	left := w.valid()
	err := w.lease.Check()
	switch {
	case left > 0:
	case w.suspended:
		left = w.timing.TTL - w.clocks.Since(w.suspendedAt)
		err = errPromisesExpired
	case w.waiver.on: // Enforce is about to suspend the server
		left = leasing.LeaseOf(w.lease).Remaining()
		err = errPromisesExpired
	}
	if left <= 0 {
		w.end(cmp.Or(err, lock.ErrExpired))
		return 0, w.ended
	}
	return left, err
}

// valid returns for how long the server may serve clients. The caller holds mu.
func (w *Lease) valid() time.Duration {
	if w.maintenance && !w.suspended { // maintenance mode does not prove that a suspended primary was not replaced
		return Unlimited
	}
	left, _ := w.byPromises()
	// After a waiver, the members may elect another primary before the lock's lease expires. If
	// that lease still counted, this server would serve stale reads in the meantime.
	if !w.waiver.on {
		left = max(left, leasing.LeaseOf(w.lease).Remaining())
	}
	return left
}

// end makes the expiry of the write lease final. The caller holds mu.
func (w *Lease) end(cause error) {
	if w.ended == nil {
		w.ended = cause
	}
}

// byPromises returns the time for which no other node can win an election. No node can win while k
// members of every possible quorum record are bound by their promises not to vote. In async mode
// one vote can decide an election, so all members must be bound. If no election can succeed without
// this node, byPromises returns Unlimited and true. The caller holds mu.
func (w *Lease) byPromises() (left time.Duration, alone bool) {
	least := Unlimited
	alone = true
	for _, claim := range w.claims {
		needed := claim.K
		if claim.Mode == quorum.ModeAsync {
			needed = len(claim.Members)
		}
		if needed == 0 {
			continue // an election needs every vote, including this node's
		}
		alone = false
		var lefts []time.Duration
		for _, m := range claim.Members {
			lefts = append(lefts, max(w.remaining(w.promises[m]), w.remaining(w.long.by[m])))
		}
		if len(lefts) < needed {
			return 0, false
		}
		slices.SortFunc(lefts, func(a, b time.Duration) int { return cmp.Compare(b, a) })
		least = min(least, lefts[needed-1])
	}
	return least, alone
}

// remaining returns the time for which a promise is still valid. It is zero for the zero value.
func (w *Lease) remaining(p promised) time.Duration {
	if p.window == 0 {
		return 0
	}
	return max(p.window-w.clocks.Since(p.sent), 0)
}

// Lock returns the current lease of the leader lock.
func (w *Lease) Lock() *lock.Lease {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.lease
}

// LeaseLeft returns the remaining time of the lock's lease.
func (w *Lease) LeaseLeft() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return leasing.LeaseOf(w.lease).Remaining()
}

// ValidWithoutLock reports whether the write lease is valid without the lease of the leader lock.
func (w *Lease) ValidWithoutLock() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	promised, _ := w.byPromises()
	return w.ended == nil && (w.maintenance || promised > 0)
}

// Leave ends the write lease permanently and makes Enforce return. The caller has either stopped
// the server or deliberately leaves it running.
func (w *Lease) Leave(cause error) {
	w.mu.Lock()
	w.left = true
	w.end(cause)
	w.mu.Unlock()
	w.Notify()
}

// Abandon ends the write lease before it expires, so that Enforce disables the server.
func (w *Lease) Abandon(cause error) {
	w.mu.Lock()
	w.abandoned = w.abandoned || w.ended == nil
	w.end(cause)
	w.mu.Unlock()
	w.Notify()
}

// Keep preserves the current deadline for the guard. Call it before Leave if the server is left
// running.
func (w *Lease) Keep() {
	left := w.Deadline()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.kept = promised{sent: w.clocks.Now(), window: left}
}

// Term returns the current term.
func (w *Lease) Term() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.request.Term
}

// HasLeft reports whether Leave has been called.
func (w *Lease) HasLeft() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.left
}

// Propose adds a quorum record that is about to be written.
func (w *Lease) Propose(next quorum.Config) {
	w.mu.Lock()
	defer w.mu.Unlock()
	// Until the outcome of the write is known, the promises must satisfy both records. Otherwise
	// members that have given no promise could decide an election under the new one.
	w.claims = append(w.claims, next)
}

// Settle sets the quorum record once it is certain that no other write can still be applied.
func (w *Lease) Settle(recorded quorum.Config) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.claims = []quorum.Config{recorded}
}

// Settled returns the current quorum configuration. It returns false while a write to it has an
// unknown outcome.
func (w *Lease) Settled() (quorum.Config, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.claims[0], len(w.claims) == 1
}

// Seen updates the write lease from the latest observation. If the peers argument is nil, the
// previous list is kept.
func (w *Lease) Seen(healthy, maintenance bool, peers []peer.Peer) {
	w.mu.Lock()
	changed := w.maintenance != maintenance
	w.healthy = healthy
	w.maintenance = maintenance
	if peers != nil {
		w.peers = peers
	}
	w.mu.Unlock()
	if changed {
		w.Notify() // after maintenance mode, the lease and promises may have expired long ago
	}
}

// Ask requests promises from all members of the quorum records that may be in effect. It returns
// when all have responded or ctx is done.
func (w *Lease) Ask(ctx context.Context, peers peer.Peers) {
	var wait sync.WaitGroup
	for _, q := range w.requests(false) {
		wait.Go(func() {
			if w.ask(ctx, peers, q, w.timing.Window(q.ask.For)) {
				w.Notify()
			}
		})
	}
	wait.Wait()
}

// AskBriefly sends one heartbeat, which is a request for a short promise, to each member. It does
// not block: it uses the run function to start a goroutine for each request, which is limited by
// the given timeout. The resulting promises extend the guard's deadline only when the renewal of
// the lock is overdue. They are needed then because the members may not be ready to give longer
// promises until the lock's lease expires.
func (w *Lease) AskBriefly(ctx context.Context, peers peer.Peers, timeout time.Duration, run func(func())) {
	for _, q := range w.requests(true) {
		q.ask.For = w.brief
		w.noteHeartbeat(q.ask.Member)
		run(func() {
			ctx, cancel := timectx.With(ctx, w.clocks.Clock, timeout, "asking "+q.peer.Name+" for a heartbeat promise")
			defer cancel()
			moved := w.ask(ctx, peers, q, w.timing.Window(w.brief)+w.timing.Margin) // no margin is needed, because the server stops during the election
			if moved && (w.LeaseLeft() < w.timing.Doubt() || w.Suspended()) {
				w.Notify()
			}
		})
	}
}

// ask requests a promise from one member and reports whether the member's promise was extended. The
// window argument is the validity of the promise.
func (w *Lease) ask(ctx context.Context, peers peer.Peers, q peerRequest, window time.Duration) bool {
	m := q.ask.Member
	began := w.clocks.Clock.Now()
	// The promise is measured from before the request. Measured from the response, it would expire
	// on the member first, and another node could be elected while this one still accepts writes.
	sent := w.clocks.Now()
	promise, err := peers.AskPromise(ctx, q.peer, q.ask)
	// A failed request does not count. The member may be cut off from this node and free to vote.
	if err != nil {
		w.log.DebugContext(ctx, "promise request failed", "member", m.String(), "error", err)
		return false
	}
	w.noteAnswer(m, began, promise.Resent)
	if !promise.Given || promise.Member != m {
		w.log.DebugContext(ctx, "promise refused", "member", m.String(), "why", promise.Why)
		return false
	}
	return w.count(q, promised{sent: sent, window: window})
}

func (w *Lease) count(q peerRequest, p promised) (longer bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	m := q.ask.Member
	isLong := q.ask.For > w.brief
	promises := w.promises
	if isLong {
		promises = w.long.by
	}
	switch {
	case q.ask.Term != w.request.Term:
		return false // A new term invalidates all earlier promises.
	case isLong && q.releases != w.long.releases:
		return false // The member may have been released from this promise while it was in transit.
	case w.remaining(promises[m]) >= w.remaining(p):
		return false
	}
	longer = w.remaining(p) > max(w.remaining(w.promises[m]), w.remaining(w.long.by[m]))
	promises[m] = p
	return longer
}

type peerRequest struct {
	peer     peer.Peer
	ask      peer.PromiseRequest
	releases int // see longPromises
}

// requests returns the promise requests to send. A primary that is not serving clients sends none,
// so that it cannot delay an election. The exception is heartbeats while the lock's lease is
// waived, because they merely replace that lease, and a suspended server needs them to resume.
func (w *Lease) requests(heartbeats bool) []peerRequest {
	w.mu.Lock()
	defer w.mu.Unlock()
	replacesLockLease := heartbeats && w.dependsOnHeartbeats()
	mayAsk := w.healthy || replacesLockLease
	if w.ended != nil || !mayAsk {
		return nil
	}
	return w.toMembers()
}

// dependsOnHeartbeats reports whether the server is suspended, or heartbeats stand in for a waived
// lease that is still valid. The caller holds mu.
func (w *Lease) dependsOnHeartbeats() bool {
	if w.suspended {
		return true
	}
	return w.waiver.on && leasing.LeaseOf(w.lease).Remaining() > 0
}

// toMembers returns a sorted list of requests, one for each member of the quorum records that may
// be in effect. The caller holds mu.
func (w *Lease) toMembers() []peerRequest {
	var all []quorum.Member
	for _, claim := range w.claims {
		all = append(all, claim.Members...)
	}
	slices.SortFunc(all, quorum.Member.Compare)
	var requests []peerRequest
	for _, m := range slices.Compact(all) {
		if i := slices.IndexFunc(w.peers, func(p peer.Peer) bool { return p.Name == m.Node }); i >= 0 {
			ask := w.request
			ask.Member = m
			requests = append(requests, peerRequest{peer: w.peers[i], ask: ask, releases: w.long.releases})
		}
	}
	return requests
}

// Deadline returns how long the guard may let the server accept writes. Normally this is the
// remaining write lease.
//
// If no election can succeed without this node, the write lease is unlimited. The deadline is
// nevertheless the expiry of the lock's lease, because members that are added later rely on it.
// Once the renewal of that lease is overdue, no members can be added (see QuorumChangeContext), and
// the deadline is extended repeatedly.
func (w *Lease) Deadline() time.Duration {
	left, _ := w.Lasts()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.waiver.on && left > 0 {
		left = max(left, leasing.LeaseOf(w.lease).Remaining())
	}
	switch {
	case w.kept.window == Unlimited:
		return Unlimited
	case w.kept.window > 0:
		return max(w.kept.window-w.clocks.Since(w.kept.sent), 0)
	}
	if _, alone := w.byPromises(); left <= 0 || w.maintenance || !alone {
		return left
	}
	lease := leasing.LeaseOf(w.lease).Remaining()
	t := w.timing
	if lease > t.Doubt()-t.Request/4 {
		return lease
	}
	return t.Window(t.TTL)
}

// InMaintenance reports whether the write lease is based on maintenance mode.
func (w *Lease) InMaintenance() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.maintenance
}

// IsAlone reports whether no election can succeed without this node.
func (w *Lease) IsAlone() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	_, alone := w.byPromises()
	return alone
}

// QuorumChangeContext returns the context for a quorum change. If no election can succeed without
// this node, the context is canceled when the renewal of the lock's lease becomes overdue.
func (w *Lease) QuorumChangeContext(ctx context.Context) (context.Context, context.CancelFunc) {
	if !w.IsAlone() {
		return context.WithCancel(ctx)
	}
	left := max(w.LeaseLeft()-w.timing.Doubt(), 0)
	return timectx.With(ctx, w.clocks.Clock, left, "quorum change before the lease is overdue")
}

// Moved returns a channel that is signaled when the expiry of the write lease may have changed.
func (w *Lease) Moved() <-chan struct{} { return w.moved }

// SetGuardUnlimited records whether the guard has received an unlimited deadline.
func (w *Lease) SetGuardUnlimited(unlimited bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.unlimited = unlimited
}

// GuardUnlimited returns the value last passed to SetGuardUnlimited.
func (w *Lease) GuardUnlimited() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.unlimited
}

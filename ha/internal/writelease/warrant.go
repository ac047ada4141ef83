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
	"github.com/pghad/pghad/ha/leadership"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// Unlimited is the duration of a write lease that does not expire.
const Unlimited = 365 * 24 * time.Hour

// Warrant is the write lease of one term, the server's permission to accept
// writes: a lease of `leader`, the promises of k recorded members, or
// maintenance; whichever lasts longest. The lease does not count while it is
// waived, see Waive. It is safe for use by several goroutines at once.
type Warrant struct {
	clocks  leasing.Clocks
	timing  leasing.Timing
	log     *slog.Logger
	wake    chan struct{} // something has changed that may have shortened it
	moved   chan struct{} // something has changed that may have moved its end
	falters chan struct{} // it will have to be reclaimed soon, if its lease is waived: see Falters
	brief   time.Duration // of the promises that members are asked for all the time, zero if they are not

	mu      sync.Mutex // never held over anything that waits
	lease   *lock.Lease
	request leadership.PromiseRequest // what members are asked, but for Member
	// claims are the records that may be in force: one, or two while the outcome
	// of a write is unknown. Promises must satisfy each of them.
	claims      []quorum.Config
	promises    map[quorum.Member]promised
	peers       []leadership.Peer
	fit         bool // the server was seen to serve at the last look
	maintenance bool
	waiver      waiver
	suspended   bool // Enforce has suspended the server
	suspendedAt leasing.Instant
	free        bool  // the guard of the server has been told that it has no deadline
	ended       error // final
	left        bool  // the term has been left: the server does not belong to this term any more
	// kept is what the warrant was worth when the term was left without the server's
	// being stopped: its guard goes by that, and may be told only now.
	kept promised
}

// promised is what one member's promise is worth: a window counted from before
// it was asked for.
type promised struct {
	sent   leasing.Instant
	window time.Duration
}

var (
	_ pg.Warrant = (*Warrant)(nil)
	_ pg.Warrant = (*lock.Lease)(nil)
)

// New is the write lease of a term that begins with a lease of `leader`. request is what members are
// asked, but for the member.
// brief is how long the promises are that members are asked for all the time, zero if they are not.
func New(locker *lock.Locker, lease *lock.Lease, recorded quorum.Config, request leadership.PromiseRequest, brief time.Duration) *Warrant {
	l := leasing.LockerOf(locker)
	w := &Warrant{
		clocks: l.Clocks(), timing: l.Timing(), log: l.Logger(),
		wake: make(chan struct{}, 1), moved: make(chan struct{}, 1), falters: make(chan struct{}, 1), promises: map[quorum.Member]promised{}, brief: brief,
	}
	w.Renewed(lease, recorded, request)
	return w
}

// Renewed bases the write lease on a new lease, of the same term or of another one
// of the same primary: then the promises that were given to the term before are
// void.
func (w *Warrant) Renewed(lease *lock.Lease, recorded quorum.Config, request leadership.PromiseRequest) {
	w.mu.Lock()
	if request.Term != w.request.Term {
		clear(w.promises)
	}
	w.lease, w.request, w.claims = lease, request, []quorum.Config{recorded}
	w.waiver.end() // `quorum` was written anew
	w.mu.Unlock()
	leasing.LeaseOf(lease).OnRenewal(w.Poke)
	context.AfterFunc(lease.Context(), w.Poke)
	w.Poke()
}

// Poke has Enforce, and what receives from Moved, look again.
func (w *Warrant) Poke() {
	awake(w.wake)
	awake(w.moved)
}

func awake(news chan<- struct{}) {
	select {
	case news <- struct{}{}:
	default:
	}
}

// Check implements pg.Warrant.
func (w *Warrant) Check() error {
	left, err := w.Lasts()
	if left > 0 {
		return nil
	}
	return fmt.Errorf("%w: %w", pg.ErrNoWarrant, err)
}

// Until implements pg.Warrant.
func (w *Warrant) Until() time.Time {
	left, _ := w.Lasts()
	return w.clocks.Clock.Now().Add(left)
}

// Lasts returns the time until the term ends and its server is stopped, unless something renews the
// write lease, and the reason for that limit. Zero is final. The server may be suspended meanwhile.
func (w *Warrant) Lasts() (time.Duration, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ended != nil {
		return 0, w.ended
	}
	left, err := w.valid(), w.lease.Check()
	switch {
	case left > 0:
	case w.suspended:
		left, err = w.timing.TTL-w.clocks.Since(w.suspendedAt), errSilence
	case w.waiver.on: // Enforce is about to suspend the server
		left, err = leasing.LeaseOf(w.lease).Remaining(), errSilence
	}
	if left <= 0 {
		w.end(cmp.Or(err, lock.ErrExpired))
		return 0, w.ended
	}
	return left, err
}

// valid returns for how long the server may serve clients. The caller holds mu.
func (w *Warrant) valid() time.Duration {
	if w.maintenance && !w.suspended { // maintenance does not prove that a suspended primary was not replaced
		return Unlimited
	}
	left, _ := w.byPromises()
	if !w.waiver.on {
		left = max(left, leasing.LeaseOf(w.lease).Remaining())
	}
	return left
}

// end makes the expiry of the write lease final. The caller holds mu.
func (w *Warrant) end(cause error) {
	if w.ended == nil {
		w.ended = cause
	}
}

// byPromises is how long no other node can win an election: as long as k members
// of each record that may be in force do not fence; in mode async, where one vote
// may decide, all members. It is alone where no election can do without this node:
// then that is Unlimited. The caller holds mu.
func (w *Warrant) byPromises() (left time.Duration, alone bool) {
	least := Unlimited
	alone = true
	for _, claim := range w.claims {
		needed := claim.K
		if claim.Mode == quorum.ModeAsync {
			needed = len(claim.Members)
		}
		if needed == 0 {
			continue // every vote is needed, that of this node too
		}
		alone = false
		var lefts []time.Duration
		for _, m := range claim.Members {
			if p, ok := w.promises[m]; ok {
				lefts = append(lefts, p.window-w.clocks.Since(p.sent))
			}
		}
		if len(lefts) < needed {
			return 0, false
		}
		slices.SortFunc(lefts, func(a, b time.Duration) int { return cmp.Compare(b, a) })
		least = min(least, lefts[needed-1])
	}
	return max(least, 0), alone
}

// LeaseLeft is how long the lease lasts if it is not renewed.
func (w *Warrant) LeaseLeft() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return leasing.LeaseOf(w.lease).Remaining()
}

// StandsAlone reports whether the write lease is valid without the lease of `leader`.
func (w *Warrant) StandsAlone() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	promised, _ := w.byPromises()
	return w.ended == nil && (w.maintenance || promised > 0)
}

// Leave ends the warrant for good, and enforce with it: the caller has stopped the
// server, or leaves it to the operator.
func (w *Warrant) Leave(cause error) {
	w.mu.Lock()
	w.left = true
	w.end(cause)
	w.mu.Unlock()
	w.Poke()
}

// Keep comes before leave where the server is left running.
func (w *Warrant) Keep() {
	left := w.Deadline()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.kept = promised{sent: w.clocks.Now(), window: left}
}

// Term is the present term of the write lease.
func (w *Warrant) Term() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.request.Term
}

// HasLeft reports whether the term has been left.
func (w *Warrant) HasLeft() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.left
}

// Propose adds a record that is about to be written.
func (w *Warrant) Propose(next quorum.Config) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.claims = append(w.claims, next)
}

// Settle says that one record is in force and no other one can come.
func (w *Warrant) Settle(recorded quorum.Config) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.claims = []quorum.Config{recorded}
}

// Settled is the record in force, if there is only one that may be.
func (w *Warrant) Settled() (quorum.Config, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.claims[0], len(w.claims) == 1
}

// Seen notes what the last look has shown.
func (w *Warrant) Seen(fit, maintenance bool, peers []leadership.Peer) {
	w.mu.Lock()
	changed := w.maintenance != maintenance
	w.fit, w.maintenance = fit, maintenance
	if peers != nil {
		w.peers = peers
	}
	w.mu.Unlock()
	if changed {
		w.Poke() // what it rests on now may have ended long ago
	}
}

// Ask asks all members of the records that may be in force for promises, and
// counts those that come. It returns when all have answered or their time is up.
func (w *Warrant) Ask(ctx context.Context, peers leadership.Peers) {
	var wait sync.WaitGroup
	for _, q := range w.questions(false) {
		wait.Go(func() {
			if w.ask(ctx, peers, q, w.timing.Window(q.ask.For)) {
				w.Poke()
			}
		})
	}
	wait.Wait()
}

// AskBriefly is Ask for promises that are asked for all the time, and that end soon. It waits for no answer: run has a goroutine
// wait for each, for as long as patience. The server's guard is told of such promises only when the renewal of the lease is overdue:
// members may take until the lease has ended to get ready for longer ones.
func (w *Warrant) AskBriefly(ctx context.Context, peers leadership.Peers, patience time.Duration, run func(func())) {
	for _, q := range w.questions(true) {
		q.ask.For = w.brief
		run(func() {
			ctx, cancel := timectx.With(ctx, w.clocks.Clock, patience, "asking "+q.peer.Name+" for a brief promise")
			defer cancel()
			moved := w.ask(ctx, peers, q, w.timing.Window(w.brief)+w.timing.Margin) // the server is stopped within the time of an election
			if moved && (w.LeaseLeft() < w.timing.Doubt() || w.Suspended()) {
				w.Poke()
			}
		})
	}
}

// ask asks one member, and reports whether it is bound for longer now: its promise counts for window, from before it was asked.
func (w *Warrant) ask(ctx context.Context, peers leadership.Peers, q promiseQuestion, window time.Duration) bool {
	m, sent := q.ask.Member, w.clocks.Now()
	promise, err := peers.AskPromise(ctx, q.peer, q.ask)
	if err != nil {
		w.log.DebugContext(ctx, "no answer to a request for a follower lease", "member", m.String(), "error", err)
		return false
	}
	if !promise.Given || promise.Member != m {
		w.log.DebugContext(ctx, "follower lease refused", "member", m.String(), "why", promise.Why)
		return false
	}
	return w.count(q.ask.Term, m, promised{sent: sent, window: window})
}

func (w *Warrant) count(term uint64, m quorum.Member, p promised) (longer bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	left := p.window - w.clocks.Since(p.sent)
	if before, ok := w.promises[m]; term != w.request.Term || ok && before.window-w.clocks.Since(before.sent) >= left {
		return false
	}
	w.promises[m] = p
	return true
}

type promiseQuestion struct {
	peer leadership.Peer
	ask  leadership.PromiseRequest
}

// questions returns the promise requests to send. A primary that does not serve sends none, so that
// it cannot delay an election. The exception is heartbeats while the lease is waived: they only stand
// in for that lease, and they are how a suspended server can resume.
func (w *Warrant) questions(heartbeats bool) []promiseQuestion {
	w.mu.Lock()
	defer w.mu.Unlock()
	forLease := heartbeats && (w.suspended || w.waiver.on && leasing.LeaseOf(w.lease).Remaining() > 0)
	if w.ended != nil || !w.fit && !forLease {
		return nil
	}
	return w.toMembers()
}

// toMembers is the request to each member of the records that may be in force, sorted. The caller holds mu.
func (w *Warrant) toMembers() []promiseQuestion {
	var all []quorum.Member
	for _, claim := range w.claims {
		all = append(all, claim.Members...)
	}
	slices.SortFunc(all, quorum.Member.Compare)
	var questions []promiseQuestion
	for _, m := range slices.Compact(all) {
		if i := slices.IndexFunc(w.peers, func(p leadership.Peer) bool { return p.Name == m.Node }); i >= 0 {
			ask := w.request
			ask.Member = m
			questions = append(questions, promiseQuestion{peer: w.peers[i], ask: ask})
		}
	}
	return questions
}

// Deadline is how long the guard of the server may let it run writable. That is as
// long as the warrant lasts if nothing renews it; but where no election can do
// without this node, which has no limit in time, it is as long as the lease lasts:
// once there are others, they count from that. As soon as the lease is in doubt no
// others can be added, see soundLease, and the guard is told again and again.
func (w *Warrant) Deadline() time.Duration {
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
	lease, t := leasing.LeaseOf(w.lease).Remaining(), w.timing
	if lease > t.Doubt()-t.Request/4 {
		return lease
	}
	return t.Window(t.TTL)
}

// InMaintenance reports whether the write lease rests on maintenance.
func (w *Warrant) InMaintenance() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.maintenance
}

// IsAlone reports whether no election can do without this node.
func (w *Warrant) IsAlone() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	_, alone := w.byPromises()
	return alone
}

// SoundLease is for changes of the quorum: where no election can do without this
// node, it ends when the lease is in doubt.
func (w *Warrant) SoundLease(ctx context.Context) (context.Context, context.CancelFunc) {
	if !w.IsAlone() {
		return context.WithCancel(ctx)
	}
	left := max(w.LeaseLeft()-w.timing.Doubt(), 0)
	return timectx.With(ctx, w.clocks.Clock, left, "change of the quorum under a sound lease")
}

// Moved receives when something may have moved the end of the write lease.
func (w *Warrant) Moved() <-chan struct{} { return w.moved }

// GuardTold notes whether the guard of the server has been told that it has no deadline.
func (w *Warrant) GuardTold(free bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.free = free
}

// GuardIsFree reports what GuardTold has noted last.
func (w *Warrant) GuardIsFree() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.free
}

package reach

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// Pinger is the part of a pg.Controller that Primary needs.
type Pinger interface {
	Ping(ctx context.Context, up pg.Upstream) error
}

// Primary is a replica's failure detector for the primary. It does not use the store.
//
// When the primary's heartbeats are late, or replication appears to have stalled, the detector
// probes the primary's server. If the server does not respond, the detector also probes the other
// replicas. If they are unreachable too, it draws no conclusion, because the fault may be in this
// node's own link or in the whole network.
type Primary struct {
	Pinger   Pinger               // nil disables the detector
	Bound    func() time.Duration // remaining time of this node's promise not to vote
	OnChange func()               // called when the result of Suspicion has changed
	// Promised is a channel that wakes the detector after each heartbeat. The process is awake then
	// anyway, so this is cheaper than a separate timer. The channel may be nil.
	Promised chan struct{}
	Timing   timing.Timing
	Clock    clock.Clock
	// AwaitTurn, if not nil, is called after a wakeup. It lets a simulation order the detector's
	// next conclusion after the work of the goroutine that woke it.
	AwaitTurn func(what string)

	mu          sync.Mutex // guards the fields below
	watched     Watched
	suspicion   Suspicion
	ended       uint64                  // the last term whose primary has announced its end
	interrupt   context.CancelCauseFunc // see UntilSuspected; may be nil
	interruptIn uint64                  // the term for interrupt
}

// Watched describes the primary that a replica monitors.
type Watched struct {
	Term   uint64 // zero if there is no primary to monitor
	Server pg.Upstream
	// Heartbeats means that the primary sends heartbeats to this node.
	Heartbeats bool
	// Doubted means that the primary reports stalled commits or that this node is not streaming. It
	// is a reason to probe the primary, and not yet a suspicion.
	Doubted bool
	// Peers lists the other replicas. Voters is the number of them that this node needs in order to
	// replace the primary.
	Peers  []Target
	Voters int
}

// Suspicion is what a replica has concluded about the primary.
type Suspicion struct {
	// Missing is the current term if this node suspects the primary: its heartbeats have stopped,
	// and its server does not respond. Otherwise it is zero.
	Missing uint64
	// Unreachable is the current term if the primary's server has not responded for a whole
	// detection window, and zero otherwise. Reaches lists the replicas that responded throughout
	// that window.
	Unreachable uint64
	Reaches     []string
}

// SetTarget sets the primary to monitor.
func (p *Primary) SetTarget(watched Watched) {
	p.mu.Lock()
	before := p.watched
	if before.Term != watched.Term {
		p.suspicion = Suspicion{}
	}
	p.watched = watched
	p.mu.Unlock()
	if watched.Doubted && !before.Doubted {
		p.wake()
	}
}

// Suspicion returns the current conclusion.
func (p *Primary) Suspicion() Suspicion {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.current()
}

// current is Suspicion for callers that hold mu.
func (p *Primary) current() Suspicion {
	s := p.suspicion
	if p.ended == p.watched.Term {
		s.Missing = p.ended
	}
	return s
}

// Ended records the announcement of a term's primary that its server no longer serves clients. That
// needs no probe.
func (p *Primary) Ended(term uint64) {
	p.mu.Lock()
	p.ended = term
	p.mu.Unlock()
	p.changed()
}

var errSuspected = errors.New("the primary is suspected to have failed")

// UntilSuspected returns a context that is also canceled while this node suspects the primary of a term. A request
// to that primary would otherwise keep the node from publishing its suspicion, and from voting. Only the
// context of the latest call is canceled in this way.
func (p *Primary) UntilSuspected(ctx context.Context, term uint64) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.interrupt = cancel
	p.interruptIn = term
	p.interruptIfSuspected()
	return ctx, func() { cancel(nil) }
}

// interruptIfSuspected implements UntilSuspected. The caller holds mu.
func (p *Primary) interruptIfSuspected() {
	// A node without a running standby keeps its suspicion of an earlier term's primary.
	if missing := p.current().Missing; missing != 0 && missing == p.interruptIn {
		p.interrupt(errSuspected)
	}
}

// changed reports a new conclusion.
func (p *Primary) changed() {
	p.mu.Lock()
	p.interruptIfSuspected()
	p.mu.Unlock()
	p.OnChange()
}

// Heard records a heartbeat. It withdraws the suspicion (Suspicion.Missing) immediately, without
// waiting for a running probe.
func (p *Primary) Heard() {
	p.mu.Lock()
	suspected := p.suspicion.Missing != 0
	p.suspicion.Missing = 0
	p.mu.Unlock()
	if suspected {
		p.OnChange()
	}
	p.wake()
}

func (p *Primary) wake() {
	select {
	case p.Promised <- struct{}{}:
	default:
	}
}

// conclude publishes a conclusion, unless the term has changed since the probe began.
func (p *Primary) conclude(term uint64, s Suspicion) {
	p.mu.Lock()
	before := p.suspicion
	if p.watched.Term != term {
		s = Suspicion{}
	}
	p.suspicion = s
	p.mu.Unlock()
	if s.Missing != before.Missing || s.Unreachable != before.Unreachable || !slices.Equal(s.Reaches, before.Reaches) {
		p.changed()
	}
}

// wait returns after a pause, or earlier if the detector is woken.
func (p *Primary) wait(ctx context.Context, pause time.Duration) error {
	timer := p.Clock.Timer(pause)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-p.Promised:
		if p.AwaitTurn != nil {
			p.AwaitTurn("failure detector")
		}
	case <-ctx.Done():
	}
	return context.Cause(ctx)
}

// Watch runs the detector until ctx is done.
func (p *Primary) Watch(ctx context.Context) {
	if p.Pinger == nil {
		return
	}
	t := p.Timing
	if t.Silence <= 0 {
		t.Silence = t.Observe // without heartbeats, only the length of the window is needed
	}
	every := t.AskEvery()
	window := t.Promise()
	var failed outage
	var answered time.Time // when the primary's server last responded
	for pause := every; p.wait(ctx, pause) == nil; {
		p.mu.Lock()
		w := p.watched
		p.mu.Unlock()
		if failed.term != w.Term {
			failed = outage{term: w.Term}
		}
		heartbeats := w.Heartbeats && p.Timing.Silence > 0
		bound := p.Bound()
		late := heartbeats && bound <= window/2
		if !p.shouldProbe(w, late, answered) {
			failed = outage{}
			p.conclude(w.Term, Suspicion{})
			pause = t.Observe
			if heartbeats {
				pause = max(bound-window/2, every)
			}
			continue
		}
		timeout := window
		if late && bound > 0 {
			timeout = max(bound, every) // the result is needed when the promise expires
		}
		started := p.Clock.Now()
		// Late heartbeats alone are no reason for suspicion. Every slow restart of the primary's
		// agent would otherwise cause a failover, although its server is healthy.
		if reached, ok := probe(ctx, p.Clock, p.Pinger.Ping, w, timeout, every/2); ok {
			failed = outage{}
			answered = p.Clock.Now()
		} else {
			failed.add(started, p.Clock.Now(), reached, w.Voters)
		}
		bound = p.Bound()
		p.conclude(w.Term, failed.suspicion(p.Clock.Now(), t, heartbeats && bound <= 0))
		pause = every
		if bound > 0 {
			pause = min(bound, every)
		}
	}
}

// shouldProbe reports whether there is a reason to probe the primary's server now.
func (p *Primary) shouldProbe(w Watched, heartbeatsAreLate bool, lastAnswer time.Time) bool {
	switch {
	case w.Term == 0:
		return false // There is no primary to monitor.
	case heartbeatsAreLate:
		return true
	default:
		return w.Doubted && p.Clock.Since(lastAnswer) >= p.Timing.Observe
	}
}

// probe reports whether the primary's server passes a check. If the check fails or takes longer than
// headStart, the peers are checked too, and probe returns the peers that passed.
func probe(ctx context.Context, clk clock.Clock, check func(context.Context, pg.Upstream) error, w Watched, timeout, headStart time.Duration) (reached []string, ok bool) {
	ctx, cancel := timectx.With(ctx, clk, timeout, "probe of the primary's server")
	defer cancel()
	waiting, failed := context.WithCancel(ctx)
	defer failed()
	responded := make([]bool, len(w.Peers))
	var wait sync.WaitGroup
	for i, peer := range w.Peers {
		wait.Go(func() {
			_ = timectx.Sleep(waiting, clk, headStart) // ends early when the primary has failed
			responded[i] = ctx.Err() == nil && passed(peer, check(ctx, peer.Server))
		})
	}
	ok = check(ctx, w.Server) == nil
	if ok {
		cancel()
	}
	failed()
	wait.Wait()
	for i, peer := range w.Peers {
		if responded[i] {
			reached = append(reached, peer.Node)
		}
	}
	return reached, ok
}

// cannotConnectNow is the SQLSTATE with which a running server refuses every connection.
const cannotConnectNow = "57P03"

// passed evaluates the result of a peer's check. A standby that accepts no session can only respond
// with a refusal. That counts, because such a standby can vote and may be the only candidate.
func passed(peer Target, err error) bool {
	if err == nil {
		return true
	}
	var response interface{ SQLState() string }
	return peer.NoSessions && errors.As(err, &response) && response.SQLState() == cannotConnectNow
}

// outage is a series of probes to which the primary's server did not respond.
type outage struct {
	term    uint64
	since   time.Time            // start of the first probe
	reached map[string]time.Time // for each peer that responds, the start of its first successful probe
	contact time.Time            // end of the first probe that reached enough peers for an election
	alone   bool                 // an earlier probe reached too few peers
}

func (o *outage) add(started, ended time.Time, reached []string, voters int) {
	if o.since.IsZero() {
		o.since = started
	}
	before := o.reached
	o.reached = map[string]time.Time{}
	for _, node := range reached {
		o.reached[node] = before[node]
		if o.reached[node].IsZero() {
			o.reached[node] = started
		}
	}
	switch {
	case !o.contact.IsZero():
	case len(reached) >= voters:
		o.contact = ended
	default:
		o.alone = true
	}
}

// recoveryGrace applies when a replica that could reach no other node regains contact with its
// peers. It is the additional time, in units of Timing.Silence, that the primary gets to make
// contact too, because TCP connections resume only with their next retransmission.
const recoveryGrace = 3

// suspicion evaluates the outage.
func (o *outage) suspicion(now time.Time, t timing.Timing, heartbeatsStopped bool) Suspicion {
	s := o.unreachable(now, t.Promise())
	// Without enough peers for an election, the fault may be in this node's own link.
	reachedVoters := !o.contact.IsZero()
	// After an outage of the whole network, the primary needs time to make contact too.
	networkIsRecovering := o.alone && now.Sub(o.contact) < recoveryGrace*t.Silence
	if heartbeatsStopped && reachedVoters && !networkIsRecovering {
		s.Missing = o.term
	}
	return s
}

// unreachable reports the primary if it has failed for a whole window, along with the peers that
// have passed for as long.
func (o *outage) unreachable(now time.Time, window time.Duration) Suspicion {
	if o.since.IsZero() || now.Sub(o.since) < window {
		return Suspicion{}
	}
	s := Suspicion{Unreachable: o.term}
	for node, since := range o.reached {
		if now.Sub(since) >= window {
			s.Reaches = append(s.Reaches, node)
		}
	}
	slices.Sort(s.Reaches)
	return s
}

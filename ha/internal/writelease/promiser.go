package writelease

import (
	"fmt"
	"sync"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/peer"
)

// Promiser gives promises on behalf of a member: the member will not isolate its standby, and
// therefore not vote, for an interval. The node's loop decides whether promises are allowed, and
// the requests arrive on other goroutines. It is safe for concurrent use.
//
// Promises are measured only by the monotonic clock. It stops while the host sleeps, which can
// lengthen a promise but never shorten it.
type Promiser struct {
	clock   clock.Clock
	longest time.Duration
	brief   time.Duration // the length of a heartbeat promise, which a restarted agent always waits out
	ask     func()        // wakes the node's loop

	mu      sync.Mutex // never held while blocking
	self    quorum.Member
	term    uint64 // the term that the server follows; 0 if promises are denied
	nonce   string
	why     string        // the reason for denying promises
	durable time.Duration // the longest promise that a restarted agent would wait out
	wanted  bool          // a request is waiting for durable to increase
	asked   time.Time     // the time of the last request for a promise longer than brief
	given   given         // the promises to the most recent term
	before  time.Time     // the expiry of promises to earlier terms or by a previous agent
}

// given is the expiry of the promises to one term.
type given struct {
	primary quorum.Member
	term    uint64
	nonce   string
	until   time.Time
	last    map[time.Duration]time.Time // when a promise of each length was last given
}

// NewPromiser returns a Promiser. The longest argument is the maximum length of a promise. The
// brief argument is the length of a heartbeat promise. Such promises are requested continuously, so
// a restarted agent always waits that long before it votes. The ask function is called when a
// request is waiting for Arm or has released the node from its promises.
func NewPromiser(clk clock.Clock, longest, brief time.Duration, ask func()) *Promiser {
	return &Promiser{clock: clk, longest: longest, brief: brief, ask: ask, why: "this node is still starting"}
}

// Longest returns the maximum length of a promise.
func (p *Promiser) Longest() time.Duration { return p.longest }

// Brief returns the length of a heartbeat promise. A restarted agent always waits at least this
// long before it votes.
func (p *Promiser) Brief() time.Duration { return p.brief }

// Allow allows promises to the primary of a term.
func (p *Promiser) Allow(self quorum.Member, term uint64, nonce string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.self = self
	p.term = term
	p.nonce = nonce
	p.why = ""
}

// Deny refuses further promises. Existing promises remain in effect.
func (p *Promiser) Deny(why string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.term = 0
	p.why = why
}

// Bound returns the time until all promises have expired.
func (p *Promiser) Bound() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.bound()
}

// bound is Bound for callers that hold mu.
func (p *Promiser) bound() time.Duration {
	now := p.clock.Now()
	return max(p.given.until.Sub(now), p.before.Sub(now), 0)
}

// Bind makes the node wait as if it had just given a promise of the specified length. A restarted
// agent calls it because its predecessor may have given such a promise, possibly with a different
// configuration.
func (p *Promiser) Bind(longest time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.before = p.clock.Now().Add(longest)
	p.durable = longest
}

// Arm allows promises of up to the given length. The caller must have saved that length on disk, so
// that a restarted agent waits as long before it votes.
func (p *Promiser) Arm(durable time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.durable = durable
	if durable >= p.longest {
		p.wanted = false
	}
}

// Disarm lowers the limit that Arm set back to Brief, unless a longer promise is in effect or was
// recently requested. It reports whether it lowered the limit.
func (p *Promiser) Disarm() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.wanted || p.bound() > p.brief || p.asked.Add(p.longest).After(p.clock.Now()) {
		return false
	}
	p.durable = p.brief
	return true
}

// Waiting reports whether a request is waiting for Arm, and whether the longest promises are
// already possible. A request that would be refused for another reason does not count as waiting.
func (p *Promiser) Waiting() (waiting, armed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.wanted && p.term != 0, p.durable >= p.longest
}

// Promise answers a request.
func (p *Promiser) Promise(ask peer.PromiseRequest) peer.Promise {
	p.mu.Lock()
	defer p.mu.Unlock()
	no := func(format string, args ...any) peer.Promise {
		return peer.Promise{Member: p.self, Why: fmt.Sprintf(format, args...)}
	}
	promisedThisTerm := ask.Term == p.given.term && ask.Nonce == p.given.nonce
	switch {
	// A primary that resigns releases the member only from the promises to its own term.
	case ask.Ended && ask.Member == p.self && promisedThisTerm:
		p.given.until = time.Time{}
		p.ask()
		return peer.Promise{Given: true, Member: p.self}
	case ask.Release != nil && ask.Member == p.self && promisedThisTerm:
		return p.shorten(ask.For, *ask.Release)
	case ask.Ended, ask.Release != nil:
		return no("this node has given no promise for term %d", ask.Term)
	case p.term == 0:
		return no("%s", p.why)
	case ask.Member != p.self:
		return no("this node is %s, but the request is for %s", p.self, ask.Member)
	case ask.Term != p.term || ask.Nonce != p.nonce:
		return no("this node follows term %d, but the request is for term %d", p.term, ask.Term)
	case ask.For <= 0 || ask.For > p.longest:
		return no("invalid promise length %s; the maximum is %s", ask.For, p.longest)
	}
	now := p.clock.Now()
	if ask.For > p.brief {
		p.asked = now
	}
	if ask.For > p.durable {
		if !p.wanted {
			p.wanted = true
			p.ask()
		}
		return no("not ready yet; try again")
	}
	if !promisedThisTerm {
		// A primary that has started a later term no longer relies on the promises to its earlier one.
		superseded := ask.Primary == p.given.primary && ask.Term > p.given.term
		if !superseded && p.given.until.After(p.before) {
			p.before = p.given.until
		}
		p.given = given{primary: ask.Primary, term: ask.Term, nonce: ask.Nonce, last: map[time.Duration]time.Time{}}
	}
	p.given.last[ask.For] = now
	if until := now.Add(ask.For); until.After(p.given.until) {
		p.given.until = until
	}
	return peer.Promise{Given: true, Member: p.self}
}

// shorten makes the promises expire within the given time, if the ticket is that of the latest promise
// that is longer. The caller holds mu.
func (p *Promiser) shorten(to time.Duration, ticket int64) peer.Promise {
	var latest time.Time
	for length, at := range p.given.last {
		if length > to && at.After(latest) {
			latest = at
		}
	}
	current := latest.UnixNano()
	// The request may have been delayed, and the primary may rely on a promise that it has got since.
	if ticket != current {
		return peer.Promise{Member: p.self, Why: "the ticket is outdated", Ticket: current}
	}
	if limit := p.clock.Now().Add(to); limit.Before(p.given.until) {
		p.given.until = limit
	}
	return peer.Promise{Given: true, Member: p.self}
}

package dcstest

import (
	"fmt"
	"sync"

	"github.com/pghad/pghad/dcs"
)

// Link models one client's connection to the store. It can be cut and healed
// while calls are in progress. The zero value is a working connection. A Link is safe for
// concurrent use.
type Link struct {
	mu      sync.Mutex
	healed  chan struct{}        // closed by Heal; nil while the link works
	mute    bool                 // requests arrive, replies do not
	refused bool                 // calls fail immediately
	dropped chan struct{}        // closed when the first reply has been dropped
	next    *pendingGatewayFault // mishap for the next write, or nil
}

// Cut blocks all traffic. Requests are held and arrive in order when the link is healed, like
// retransmissions on a TCP connection. Their callers wait.
func (l *Link) Cut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.begin()
}

// DropReplies makes the link deliver requests but drop their replies. Watch updates are held back
// until Heal. The channel is closed when the first reply is dropped, which guarantees that its
// request was applied.
func (l *Link) DropReplies() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.begin()
	l.mute, l.dropped = true, make(chan struct{})
	return l.dropped
}

// Refuse makes all calls fail immediately with dcs.ErrUnavailable.
func (l *Link) Refuse() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.begin()
	l.refused = true
}

// begin takes the link out of service. Requests that are already held stay held. The caller must
// hold mu.
func (l *Link) begin() {
	if l.healed == nil {
		l.healed = make(chan struct{})
	}
	l.mute, l.refused, l.dropped = false, false, nil
}

// Heal restores the link.
func (l *Link) Heal() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.healed != nil {
		close(l.healed)
	}
	l.healed, l.mute, l.refused, l.dropped = nil, false, false, nil
}

// inject implements injector.
func (l *Link) inject(c storeCall) callFault {
	l.mu.Lock()
	defer l.mu.Unlock()
	if fault, applies := l.misdirect(c); applies {
		return fault
	}
	watching := c.Kind == kindWatch || c.Kind == kindUpdate
	switch {
	case l.healed == nil:
		return callFault{}
	case l.mute && !watching:
		dropped := l.dropped
		return callFault{Swallow: true, Done: func() { l.signal(dropped) }}
	case l.refused && !watching:
		return callFault{Fail: fmt.Errorf("the link is down: %w", dcs.ErrUnavailable)}
	default:
		return callFault{Hold: l.healed}
	}
}

// signal closes the channel if it is still open.
func (l *Link) signal(dropped chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	select {
	case <-dropped:
	default:
		close(dropped)
	}
}

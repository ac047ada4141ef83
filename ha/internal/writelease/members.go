package writelease

import (
	"context"
	"math/bits"
	"slices"
	"sync"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/internal/peer"
)

// This file implements the primary's other exchanges with its members: the detection of silent ones and
// of packet loss, the comparison of progress, and the release from long promises.

// noteHeartbeat records that a heartbeat is being sent to a member.
func (w *Lease) noteHeartbeat(m quorum.Member) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if since, hasAnswered := w.unanswered[m]; hasAnswered && since.IsZero() {
		w.unanswered[m] = w.clocks.Clock.Now()
	}
}

// noteAnswer records that a member has answered, whether with a promise or with a refusal.
func (w *Lease) noteAnswer(m quorum.Member, sent time.Time, resent bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.unanswered[m] = time.Time{}
	l := w.links[m]
	if sent.Before(l.recovered) {
		return // One interruption delays all the requests that are under way, and must count only once.
	}
	l.resent <<= 1
	if resent {
		l.resent |= 1
		l.recovered = w.clocks.Clock.Now()
	}
	w.links[m] = l
}

// link describes the packet loss between the primary and a member.
type link struct {
	resent    uint16    // a bit for each of the last requests; see peer.Promise.Resent
	recovered time.Time // when a resent request was last answered
}

// LosesPackets reports whether fewer members than a commit needs have a sound link to this node.
func (w *Lease) LosesPackets() bool {
	// Of 16 requests, a link that loses half of its packets resends 8, and one that loses 5% resends 1.
	const tooMany = 4
	w.mu.Lock()
	defer w.mu.Unlock()
	sound := 0
	for _, m := range w.claims[0].Members {
		if bits.OnesCount16(w.links[m].resent) < tooMany {
			sound++
		}
	}
	return sound < w.claims[0].K && len(w.claims[0].Members) >= w.claims[0].K
}

// Silent returns the members that have stopped answering heartbeats. A member that has never answered
// is not among them, because only its API may be unreachable.
func (w *Lease) Silent() []quorum.Member {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(w.claims[0].Members), func(m quorum.Member) bool {
		since := w.unanswered[m]
		return since.IsZero() || w.clocks.Clock.Since(since) < w.brief
	})
}

// broadcast sends a request that is not for a promise to each member, and returns the responses. The
// complete function turns the template into that request.
func (w *Lease) broadcast(ctx context.Context, peers peer.Peers, complete func(*peer.PromiseRequest)) map[quorum.Member]peer.Promise {
	w.mu.Lock()
	requests := w.toMembers()
	w.mu.Unlock()
	var mu sync.Mutex
	var wait sync.WaitGroup
	responses := map[quorum.Member]peer.Promise{}
	for _, q := range requests {
		q.ask.For = 1 // The API requires a length.
		complete(&q.ask)
		wait.Go(func() {
			response, err := peers.AskPromise(ctx, q.peer, q.ask)
			if err != nil {
				w.log.DebugContext(ctx, "request to a member failed", "member", q.ask.Member.String(), "error", err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			responses[q.ask.Member] = response
		})
	}
	wait.Wait()
	return responses
}

// CompareMembers asks the members whether their own servers make progress. The first result is true if
// enough for an election confirm that, and the second if so many hang that no election is possible.
func (w *Lease) CompareMembers(ctx context.Context, peers peer.Peers) (areHealthy, hangToo bool) {
	recorded, _ := w.Settled()
	healthy, hung := 0, 0
	for _, response := range w.broadcast(ctx, peers, func(q *peer.PromiseRequest) { q.Compare = true }) {
		switch {
		case response.Given:
			healthy++
		case response.Hung:
			hung++
		}
	}
	return healthy >= recorded.R(), hung > 0 && len(recorded.Members)-hung < recorded.R()
}

// longPromises holds the promises that outlast a heartbeat's. They carry the primary through a store
// outage, but would delay a failover after it.
type longPromises struct {
	by       map[quorum.Member]promised
	releases int // how often the primary has stopped relying on such promises
}

// HasNeedlessPromises reports whether members are bound by long promises although the leader lock is
// being renewed again.
func (w *Lease) HasNeedlessPromises() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.hasNeedlessPromises()
}

// hasNeedlessPromises is HasNeedlessPromises for callers that hold mu.
func (w *Lease) hasNeedlessPromises() bool {
	var longest time.Duration
	for _, p := range w.long.by {
		longest = max(longest, w.remaining(p))
	}
	lockLeft := leasing.LeaseOf(w.lease).Remaining()
	switch {
	case longest == 0, lockLeft <= w.timing.Doubt():
		return false
	// The guard's deadline may rest on the promises, so the lock must last as long.
	case lockLeft < longest:
		return false
	// While the lock's lease is waived, the heartbeats must suffice by themselves.
	case w.waiver.on:
		return !slices.ContainsFunc(w.claims[0].Members, func(m quorum.Member) bool {
			return w.remaining(w.long.by[m]) > 0 && w.remaining(w.promises[m]) <= w.brief/2
		})
	default:
		return true
	}
}

// ReleaseNeedlessPromises releases the members from their long promises if HasNeedlessPromises is
// true. A member that misses the release keeps its promise until that expires.
func (w *Lease) ReleaseNeedlessPromises(ctx context.Context, peers peer.Peers) {
	// The tickets are fetched first, so each of them belongs to a promise that is then forgotten.
	tickets := w.broadcast(ctx, peers, func(q *peer.PromiseRequest) { q.For, q.Release = w.brief, new(int64) })
	if !w.forgetNeedlessPromises() {
		return
	}
	w.broadcast(ctx, peers, func(q *peer.PromiseRequest) { q.For, q.Release = w.brief, new(tickets[q.Member].Ticket) })
}

func (w *Lease) forgetNeedlessPromises() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.hasNeedlessPromises() {
		return false
	}
	clear(w.long.by)
	w.long.releases++
	signal(w.wake)
	return true
}

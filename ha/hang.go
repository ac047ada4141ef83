package ha

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// This file replaces a primary whose disk or server hangs. Nothing here runs in the node's loop or
// writes to the disk, because the same fault can block both.
//
// A hang proves nothing by itself: the storage of all hosts may have stalled, and a failover would then
// only add to the outage. The primary therefore compares itself with its members.

// errHung is the cause of a term's end when the server has hung.
var errHung = errors.New("the primary is hung")

// hangDetector is the primary's side of the comparison. It belongs to one term.
type hangDetector struct {
	due     atomic.Pointer[time.Time] // when the self-check becomes overdue; nil while the detector is off
	mayAct  atomic.Bool               // see lead.State.MayHandOver
	shared  atomic.Pointer[time.Time] // when the members last hung together with this node
	overdue chan struct{}             // wakes watchForHang
}

func (d *hangDetector) isOverdue(now time.Time) bool {
	due := d.due.Load()
	return due != nil && now.After(*due)
}

// wasShared reports whether the members have hung together with this node in the given time.
func (d *hangDetector) wasShared(now time.Time, within time.Duration) bool {
	at := d.shared.Load()
	return at != nil && now.Sub(*at) < within
}

// armHangDetector sets the time at which the self-check of a serving primary becomes overdue.
func (l *leader) armHangDetector(serves, mayHandOver bool) {
	term := l.activeTerm
	var due *time.Time
	if serves && l.cfg.Timing.Hang > 0 && l.cfg.Postgres.Supports(pg.FeatureProgress) {
		due = new(term.state.Passed().Add(l.cfg.Timing.Observe + l.cfg.Timing.AskEvery()))
	}
	term.hang.due.Store(due)
	term.hang.mayAct.Store(mayHandOver)
}

// watchForHang abandons the write lease if the server hangs. It returns when the term ends.
func (l *leader) watchForHang(term *activeTerm) {
	for term.ctx.Err() == nil { // The select would choose at random if a wakeup is pending too.
		select {
		case <-term.hang.overdue:
		case <-term.ctx.Done():
			return
		}
		l.awaitTurn("hang detector")
		if err := l.confirmHang(term); err != nil && term.hang.mayAct.Load() {
			term.writeLease.Abandon(fmt.Errorf("%w: %w: %w", ErrResigned, errHung, err))
			l.cfg.Logger.ErrorContext(term.ctx, "giving up the leadership, because this node has made no progress while its standbys have",
				"duration", l.cfg.Timing.Hang, "error", err, "hint", "raise timing.hang if such pauses are normal here")
			return
		}
	}
}

// confirmHang returns a description of the hang if the server makes no progress for Timing.Hang, and
// enough members do. It returns nil as soon as that is not the case.
func (l *leader) confirmHang(term *activeTerm) (hang error) {
	// The members start their own checks at the first request, and know the result at the third.
	const headStart = 2
	interval := l.cfg.Timing.AskEvery()
	// Counting checks instead of time keeps a pause of the whole host from counting as a hang.
	checks := max(int((l.cfg.Timing.Hang+interval-1)/interval), headStart+1)
	for check := range checks {
		if !term.hang.isOverdue(l.cfg.Clock.Now()) || term.writeLease.Suspended() {
			return nil
		}
		ctx, cancel := timectx.With(term.ctx, l.cfg.Clock, interval, "check for a hang")
		var membersAreHealthy, membersHangToo bool
		var wait sync.WaitGroup
		wait.Go(func() { membersAreHealthy, membersHangToo = term.writeLease.CompareMembers(ctx, l.cfg.API) })
		hang = l.cfg.Postgres.CheckProgress(ctx)
		wait.Wait()
		<-ctx.Done()
		cancel()
		// After a stall of all hosts, a failover would only end the sessions. Such a stall can block the loop too.
		if hang != nil && membersHangToo {
			term.hang.shared.Store(new(l.cfg.Clock.Now()))
			l.watchdog.note()
		}
		// The members must respond in every further check. After a stall of all hosts, one disk is the last to recover.
		if hang == nil || term.ctx.Err() != nil || !membersAreHealthy && check >= headStart {
			return nil //nolint:nilerr // the hang is not confirmed
		}
	}
	return hang
}

// comparison is a member's side of the comparison. It checks the local server only while a primary asks.
type comparison struct {
	*env

	asked chan struct{} // wakes watch

	mu      sync.Mutex // guards the fields below
	member  quorum.Member
	term    uint64    // the term in which this node could vote for a replacement, or zero
	checked time.Time // when the last check began
	found   progress  // its result
	since   time.Time // when the first of the consecutive checks with that result began
}

// progress is the result of a member's check.
type progress int

const (
	progressUnknown progress = iota
	progressMade
	progressNone
)

// offer sets whether this node could take part in replacing the primary of a term.
func (c *comparison) offer(self quorum.Member, term uint64, able bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.member = self
	c.term = 0
	if able {
		c.term = term
	}
}

// answer returns the result of the last check if that is recent, and starts another. It does not block.
func (c *comparison) answer(ask PromiseRequest) Promise {
	c.mu.Lock()
	defer c.mu.Unlock()
	signal(c.asked)
	found := progressUnknown
	if c.isRecent(c.cfg.Clock.Now()) {
		found = c.found
	}
	// A disk that is merely slow must not excuse a hung primary, because this node could replace it.
	hangs := found == progressNone && c.checked.Sub(c.since) >= c.cfg.Timing.Hang
	couldVote := ask.Term == c.term && ask.Member == c.member
	return Promise{Member: c.member, Given: couldVote && found == progressMade, Hung: hangs}
}

// isRecent reports whether the last check still counts. The caller holds mu.
func (c *comparison) isRecent(now time.Time) bool {
	return now.Sub(c.checked) < 3*c.cfg.Timing.AskEvery()
}

// note records the result of a check.
func (c *comparison) note(began time.Time, found progress) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if found != c.found || !c.isRecent(began) {
		c.since = began
	}
	c.checked = began
	c.found = found
}

// watch runs the requested checks until ctx is done.
func (c *comparison) watch(ctx context.Context) {
	for ctx.Err() == nil { // The select would choose at random if a request is pending too.
		select {
		case <-c.asked:
		case <-ctx.Done():
			return
		}
		c.awaitTurn("comparison with the primary")
		began := c.cfg.Clock.Now()
		c.note(began, c.check(ctx))
	}
}

func (c *comparison) check(ctx context.Context) progress {
	if !c.cfg.Postgres.Supports(pg.FeatureProgress) {
		if c.isWitness() {
			return progressMade // Every election also needs a member with a server, which does the check.
		}
		return progressUnknown
	}
	ctx, cancel := timectx.With(ctx, c.cfg.Clock, c.cfg.Timing.AskEvery(), "check for a hang")
	defer cancel()
	switch {
	case c.cfg.Postgres.CheckProgress(ctx) != nil:
		return progressNone
	case ctx.Err() != nil:
		return progressUnknown // The pending write may belong to a hang that this file system cannot show yet.
	default:
		return progressMade
	}
}

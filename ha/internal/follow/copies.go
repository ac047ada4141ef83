package follow

import (
	"errors"
	"slices"
	"time"

	"github.com/pghad/pghad/ha/internal/retry"
	"github.com/pghad/pghad/internal/decide/rejoin"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// Copies tracks failed rewinds and clones. They need a backoff, because each attempt stops a server
// that could otherwise serve reads.
type Copies struct {
	Failed  int // consecutive failed rewinds and clones
	Reclone Reclone
	Beside  retry.Pause // backoff for clones alongside the old data

	pause      retry.Pause // backoff for rewinds and ordinary clones
	lastFailed source      // the source of the last failed copy
	// fresh is true if the data is a copy whose server has not run yet. If that server fails to
	// start, the server of another copy is likely to fail too.
	fresh bool
}

// source identifies the node that a copy was taken from, and the term at that time.
type source struct {
	term uint64
	node string
}

// Reclone is an operator's request to re-clone the node. If the clone fails, the node continues
// with its old data and retries with backoff.
type Reclone struct {
	Requested  bool   // requested but not started
	Started    bool   // started but not completed
	Failed     string // the error of the last attempt, or ""
	FromLeader bool   // clone from the leader even if a node has the clonefrom tag
}

const (
	// promptCopies is the number of attempts before the backoff starts, for failures that may be
	// transient.
	promptCopies = 3
	// LongestPause is the maximum backoff, as a multiple of Timing.ElectionTimeout.
	LongestPause = 32
)

// Reclones reports whether a requested re-clone should proceed even though the data is usable. If
// the needed argument is true, commits are waiting for this node, and the retry of a failed
// re-clone is postponed. Package requests refuses new requests in that case.
func (c *Copies) Reclones(now time.Time, needed bool) bool {
	if c.Reclone.Requested {
		return true
	}
	retryIsDue := c.Reclone.Failed != "" && c.pause.Reason(now) == ""
	return retryIsDue && !needed
}

// Request records an operator's request to re-clone.
func (c *Copies) Request(fromLeader bool) {
	c.Reclone.Requested = true
	c.Reclone.FromLeader = fromLeader
}

// Refuse cancels a request that has not started.
func (c *Copies) Refuse() {
	c.Reclone.Requested = false
	if !c.Reclone.Started {
		c.Reclone = Reclone{}
	}
}

// StopRetrying cancels the retries of a failed re-clone.
func (c *Copies) StopRetrying() {
	if !c.Reclone.Requested {
		c.Reclone = Reclone{}
	}
}

// Begin records that a clone is starting. It reports whether an operator requested the clone.
func (c *Copies) Begin() (requested bool) {
	requested = c.Reclone.Requested
	if requested {
		c.Reclone = Reclone{Started: true, FromLeader: c.Reclone.FromLeader}
	}
	return requested
}

// Failure describes a failed rewind or clone.
type Failure struct {
	At       time.Time
	How      Action
	Term     uint64
	From     string // the source node
	Replaced bool   // the node had data that it could serve in the meantime
	Err      error
}

// Fail applies a backoff to the next copy. A node with data needs the backoff, because each attempt
// stops a server that could serve reads and updates the node's record, which wakes all nodes. A
// node without data retries immediately at first, unless the failure needs an operator, as a full
// disk does.
func (c *Copies) Fail(f Failure, t timing.Timing) {
	c.Failed++
	c.lastFailed = source{f.Term, f.From}
	if c.Reclone.Started {
		c.Reclone.Failed = f.Err.Error()
	}
	fault, stays := errors.AsType[*pg.FaultError](f.Err)
	stays = stays && f.How == Clone && !errors.Is(fault, pg.ErrUnreachable)
	switch {
	case errors.Is(f.Err, pg.ErrTooManyAttempts) || f.How == Clone && f.Replaced:
		c.hold(f.Err, f.At, t)
	case stays || c.Failed >= promptCopies:
		if stays && c.pause.Why != f.Err.Error() {
			c.pause = retry.Pause{}
		}
		c.pause.Grow(f.Err.Error(), f.At, t.Observe, 3*t.ElectionTimeout)
	}
}

// hold delays the next copy with a long exponential backoff, because it may fail in the same way.
func (c *Copies) hold(why error, now time.Time, t timing.Timing) {
	c.pause.Grow(why.Error(), now, t.ElectionTimeout, LongestPause*t.ElectionTimeout)
}

// copy applies the backoff to a rewind or clone, and chooses the source of a clone. It returns any
// other plan unchanged.
func (s *State) copy(v View, plan Plan) Plan {
	if plan.Action != Rewind && plan.Action != Clone {
		return plan
	}
	if why := s.Copies.pause.Reason(v.Now); why != "" {
		return Plan{Action: Backoff, Why: why}
	}
	if plan.Action == Clone && !s.Copies.Reclone.FromLeader {
		offers := slices.Clone(v.Offers)
		for i := range offers {
			offers[i].Shunned = s.Copies.lastFailed == source{v.Term, offers[i].Name}
		}
		plan.Source = rejoin.CloneFrom(offers, v.Published)
	}
	return plan
}

// Ran records that the server has started on its data. The ready argument is false if the wait for
// the start timed out.
func (c *Copies) Ran(ready bool) {
	if c.fresh && ready {
		c.pause = retry.Pause{}
	}
	c.fresh = false
}

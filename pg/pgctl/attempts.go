package pgctl

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg"
)

// RejoinPolicy limits consecutive failed rewinds and clones, because every attempt puts the same
// load on the source.
//
// After the second failed clone, attempts back off exponentially, up to a quarter of
// RejoinPolicy.Within. The backoff ensures that some attempts remain when a temporary problem ends
// or an administrator frees disk space. Rewinds have no backoff, because they can fall back to a
// clone.
type RejoinPolicy struct {
	// Attempts is the maximum number of failures in the time window that the Within field sets.
	// Default: 10.
	Attempts int
	// Within is the time window in which failures count toward the limit. Default: 1 h.
	Within time.Duration
	// Then is the action to take when the limit is reached. Default: RejoinClone.
	Then RejoinThen
}

// RejoinThen is the action to take when rewinds or clones have failed too often.
type RejoinThen string

const (
	// RejoinClone falls back to a clone after too many failed rewinds. Clones continue, limited to
	// RejoinPolicy.Attempts per time window.
	RejoinClone RejoinThen = "clone"
	// RejoinAlert logs an error when the limit is reached. Retries continue, limited to
	// RejoinPolicy.Attempts per time window.
	RejoinAlert RejoinThen = "alert"
	// RejoinHold makes no further attempts until ReleaseRejoin is called.
	RejoinHold RejoinThen = "hold"
)

func (p *RejoinPolicy) complete() error {
	if p.Attempts <= 0 {
		p.Attempts = 10
	}
	if p.Within <= 0 {
		p.Within = time.Hour
	}
	switch p.Then {
	case "":
		p.Then = RejoinClone
	case RejoinClone, RejoinAlert, RejoinHold:
	default:
		return fmt.Errorf("invalid Config.Rejoin.Then %q: must be %s, %s or %s", p.Then, RejoinClone, RejoinAlert, RejoinHold)
	}
	return nil
}

// attemptLimit enforces the RejoinPolicy.
type attemptLimit struct{ *base }

// attempts records the rewinds and clones that failed or were interrupted by a crash since the last
// successful one.
type attempts struct {
	Rewind []time.Time `json:"rewind,omitempty"`
	Clone  []time.Time `json:"clone,omitempty"`
	// Last is the error of the most recent failure.
	Last string `json:"last,omitempty"`
	// Logged is true once reaching the limit has been logged.
	Logged bool `json:"told,omitempty"`
	// Held is true if attempts are suspended until an administrator releases them.
	Held bool `json:"held,omitempty"`
}

func (c *attemptLimit) attemptsFile() host.StateFile[attempts] {
	return host.NewStateFile[attempts](c.cfg.account, c.statePath("attempts.json"))
}

// of returns the attempts of one kind, copyRewind or copyClone.
func (a *attempts) of(how string) *[]time.Time {
	if how == copyRewind {
		return &a.Rewind
	}
	return &a.Clone
}

// attempt durably records the start of a rewind or clone, or returns an error after too many
// failures. The caller must pass the outcome to the returned function.
func (c *attemptLimit) attempt(how string) (finish func(ctx context.Context, err error) error, err error) {
	before, _, err := c.attemptsFile().Read()
	if errors.Is(err, host.ErrDamaged) {
		c.log.Warn("resetting the count of failed rewinds and clones", "error", err.Error())
		before = attempts{}
		err = nil
	}
	if err != nil {
		return nil, err
	}
	now := c.clock.Now()
	policy := c.cfg.Rejoin
	recent := before.of(how)
	// Discard timestamps in the future, which were recorded while the clock was ahead and would
	// otherwise count for too long.
	*recent = slices.DeleteFunc(*recent, now.Before)
	for len(*recent) > 0 && now.Sub((*recent)[0]) > policy.Within && !before.Held {
		*recent = (*recent)[1:]
	}
	if len(*recent) >= policy.Attempts || before.Held {
		return nil, c.tooMany(how, before)
	}
	if failed := len(*recent); how == copyClone && failed > 1 {
		next := (*recent)[failed-1].Add(policy.Within >> (policy.Attempts + 1 - failed))
		if now.Before(next) {
			return nil, &pg.FaultError{
				Kind: pg.ErrTooManyAttempts, Path: c.cfg.DataDir, Err: before.withLastError(fmt.Errorf("%d consecutive clones failed", failed)),
				Remedy: "fix the cause; the next attempt is at " + next.UTC().Format(time.RFC3339),
			}
		}
	}
	*recent = append(*recent, now)
	if err := c.attemptsFile().Write(before); err != nil {
		return nil, err
	}
	return func(ctx context.Context, err error) error {
		switch {
		case err == nil:
			return c.attemptsFile().Remove()
		case context.Cause(ctx) != nil:
			// A canceled attempt does not count as a failure.
			*recent = (*recent)[:len(*recent)-1]
			return c.attemptsFile().Write(before)
		}
		before.Last = err.Error()
		return c.attemptsFile().Write(before)
	}, nil
}

// withLastError appends the cause of the most recent failure, if known.
func (a *attempts) withLastError(err error) error {
	if a.Last == "" {
		return err
	}
	return fmt.Errorf("%w; last error: %s", err, a.Last)
}

// tooMany applies the policy after the limit has been reached and returns the resulting error.
func (c *attemptLimit) tooMany(how string, before attempts) error {
	policy := c.cfg.Rejoin
	count := len(*before.of(how))
	why := fmt.Errorf("%d attempts failed within %s", count, policy.Within)
	if before.Held {
		why = errors.New("attempts are on hold after earlier failures")
	}
	why = before.withLastError(why)
	remedy := "fix the cause; the next attempt is made once the oldest failure falls outside that period"
	logged := before.Logged
	before.Logged = true
	if !logged {
		if err := c.attemptsFile().Write(before); err != nil {
			return err
		}
	}
	switch {
	case policy.Then == RejoinHold:
		remedy = "fix the cause, then release the hold (call ReleaseRejoin, or remove " + c.attemptsFile().Path + ")"
		if !before.Held {
			before.Held = true
			if err := c.attemptsFile().Write(before); err != nil {
				return err
			}
		}
	case policy.Then == RejoinClone && how == copyRewind:
		c.log.Error("too many failed rewinds; re-cloning instead", "attempts", count, "within", policy.Within)
		return &pg.FaultError{Kind: pg.ErrRewindImpossible, Path: c.cfg.DataDir, Err: why, Remedy: "re-clone the node"}
	}
	if !logged {
		c.log.Error("too many failed rewinds or clones; suspending further attempts", "how", how, "attempts", count, "within", policy.Within, "policy", string(policy.Then))
	}
	return &pg.FaultError{Kind: pg.ErrTooManyAttempts, Path: c.cfg.DataDir, Err: why, Remedy: remedy}
}

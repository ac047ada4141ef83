// Package timing defines the intervals and timeouts of a cluster.
package timing

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/pghad/pghad/internal/leasing"
)

// Timing contains the intervals and timeouts of a node. All nodes of a cluster should use the same
// values.
//
// A lease is valid until
//
//	sent + TTL·(1−MaxDrift)/(1+MaxDrift) − Margin
//
// where sent is the time just before the last renewal was sent. Work that the lease protects must
// be canceled at that time, and must have stopped within Margin.
type Timing struct {
	// TTL is how long the store keeps a session that is not renewed. It is the longest time for
	// which a dead holder's lock blocks other nodes.
	TTL time.Duration
	// RenewEvery is the interval between renewals. Two intervals must fit into a lease, so that one
	// lost renewal does not end it.
	RenewEvery time.Duration
	// Margin is the part of the TTL that is reserved for stopping the work that the lease protects.
	// It must be at least as long as an immediate shutdown takes.
	Margin time.Duration
	// Observe is the interval between checks of the local server.
	Observe time.Duration
	// Request is the timeout of one request to the store.
	Request time.Duration
	// RemovalDelay is how long an unavailable member remains in the quorum before it is removed.
	RemovalDelay time.Duration
	// ElectionTimeout is how long an election waits for votes.
	ElectionTimeout time.Duration
	// Silence is how long a primary may be unreachable before its quorum members suspect it and
	// elect another node, without waiting for its lease to expire. A negative value disables fast
	// failover. Zero selects DefaultSilence, or a quarter of the TTL if that is less.
	Silence time.Duration
	// Hang is how long the disk or the server of a primary may make no progress at all, while those of its
	// members do, before another node takes over. It requires fast failover. With a negative value, only
	// the failure of the self-check for a TTL ends a term.
	Hang time.Duration
	// MaxDrift is the tolerated error in the rate of a clock, as a fraction. With 0.01, every clock
	// may run up to 1% too fast or too slow.
	MaxDrift float64
}

// Default values that Timing.Defaults applies.
const (
	DefaultTTL             = leasing.DefaultTTL        // 10 s
	DefaultRenewEvery      = leasing.DefaultRenewEvery // 3 s
	DefaultMargin          = leasing.DefaultMargin     // 2 s
	DefaultObserve         = time.Second
	DefaultRequest         = leasing.DefaultRequest // 2 s
	DefaultRemovalDelay    = 5 * time.Second
	DefaultElectionTimeout = 10 * time.Second
	DefaultSilence         = time.Second
	DefaultHang            = 2 * time.Second
	DefaultMaxDrift        = leasing.DefaultMaxDrift // 1 %
)

// Defaults returns t with each zero field set to its default. The default of Request is reduced if
// RenewEvery is short.
func (t Timing) Defaults() Timing {
	l := t.lease().Defaults()
	t.TTL = l.TTL
	t.RenewEvery = l.RenewEvery
	t.Margin = l.Margin
	t.Request = l.Request
	t.MaxDrift = l.MaxDrift
	t.Observe = cmp.Or(t.Observe, DefaultObserve)
	t.RemovalDelay = cmp.Or(t.RemovalDelay, DefaultRemovalDelay)
	t.ElectionTimeout = cmp.Or(t.ElectionTimeout, DefaultElectionTimeout)
	t.Silence = cmp.Or(t.Silence, min(DefaultSilence, t.TTL/4))
	t.Hang = cmp.Or(t.Hang, DefaultHang)
	return t
}

// Promise returns the length of the promise that a member gives in response to a heartbeat. It is
// 1.3 times Silence, because the last heartbeat may be a quarter of Silence old when the primary is
// cut off. It returns zero if fast failover is disabled.
func (t Timing) Promise() time.Duration {
	if t.Silence <= 0 {
		return 0
	}
	return t.Silence + 3*t.Silence/10
}

// AskEvery returns the interval between heartbeats.
func (t Timing) AskEvery() time.Duration { return max(t.Silence/4, 0) }

// lease returns the fields of t that apply to locks.
func (t Timing) lease() leasing.Timing {
	return leasing.Timing{TTL: t.TTL, RenewEvery: t.RenewEvery, Margin: t.Margin, Request: t.Request, MaxDrift: t.MaxDrift}
}

// Validate returns all problems with t, or nil. The errors name the fields and show the arithmetic.
// A zero field is invalid; call Defaults first.
func (t Timing) Validate() error {
	err := errors.Join(
		t.lease().ValidateFields(),
		leasing.Positive("observe", t.Observe),
		leasing.Positive("removal delay", t.RemovalDelay),
		leasing.Positive("election timeout", t.ElectionTimeout),
	)
	if err != nil {
		return err
	}
	return errors.Join(t.lease().Validate(), t.validateElection())
}

// validateElection checks that the timeouts give other nodes enough time to act.
func (t Timing) validateElection() error {
	var errs []error
	if t.Observe >= t.TTL {
		errs = append(errs, fmt.Errorf("observe %s ≥ ttl %s: a failed server would be detected later than a failed host; lower observe",
			t.Observe, t.TTL))
	}
	if t.Promise() >= t.TTL {
		errs = append(errs, fmt.Errorf("1.3 × silence %s = %s ≥ ttl %s: the lease of a failed primary would expire before the members suspect it; lower silence, or set it to 0",
			t.Silence, t.Promise(), t.TTL))
	}
	if need := t.Observe + 2*t.Request; need >= t.ElectionTimeout {
		errs = append(errs, fmt.Errorf("observe %s + 2 × request %s = %s ≥ election timeout %s: an election would end before a node has seen it and voted; raise election timeout above %s",
			t.Observe, t.Request, need, t.ElectionTimeout, need))
	}
	return errors.Join(errs...)
}

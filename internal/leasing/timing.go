package leasing

import (
	"errors"
	"fmt"
	"time"
)

// Default values for Timing.
const (
	DefaultTTL        = 10 * time.Second
	DefaultRenewEvery = 3 * time.Second
	DefaultMargin     = 2 * time.Second
	DefaultRequest    = 2 * time.Second
	DefaultMaxDrift   = 0.01
)

// maxMaxDrift is the upper limit for Timing.MaxDrift. It far exceeds the drift of any real clock,
// so a larger value was probably meant as a percentage.
const maxMaxDrift = 0.2

// Timing defines the duration and renewal interval of a lease. The fields correspond to those of
// lock.LockerConfig.
type Timing struct {
	TTL, RenewEvery, Margin, Request time.Duration
	MaxDrift                         float64
}

// Defaults returns t with each zero field set to its default. The default for Request is capped at
// RenewEvery.
func (t Timing) Defaults() Timing {
	if t.Request == 0 && t.RenewEvery > 0 {
		t.Request = min(DefaultRequest, t.RenewEvery)
	}
	for _, f := range t.fields() {
		if *f.value == 0 {
			*f.value = f.preset
		}
	}
	if t.MaxDrift == 0 {
		t.MaxDrift = DefaultMaxDrift
	}
	return t
}

type field struct {
	name   string
	value  *time.Duration
	preset time.Duration
}

func (t *Timing) fields() []field {
	return []field{
		{"ttl", &t.TTL, DefaultTTL},
		{"renew", &t.RenewEvery, DefaultRenewEvery},
		{"margin", &t.Margin, DefaultMargin},
		{"request", &t.Request, DefaultRequest},
	}
}

// Validate returns all problems with t. The errors name the fields and show the violated
// constraint. Zero fields are invalid; call Defaults first.
func (t Timing) Validate() error {
	if err := t.ValidateFields(); err != nil {
		return err
	}
	return errors.Join(t.ValidateLease(t.TTL), t.validateRequest())
}

// ValidateFields checks each field in isolation.
func (t Timing) ValidateFields() error {
	var errs []error
	for _, f := range t.fields() {
		errs = append(errs, Positive(f.name, *f.value))
	}
	if t.MaxDrift < 0 || t.MaxDrift > maxMaxDrift || t.MaxDrift != t.MaxDrift {
		errs = append(errs, fmt.Errorf("max drift %g must be a fraction between 0 and %g (one percent is 0.01)", t.MaxDrift, maxMaxDrift))
	}
	return errors.Join(errs...)
}

// Positive returns an error unless value is greater than zero.
func Positive(name string, value time.Duration) error {
	if value <= 0 {
		return fmt.Errorf("%s must be positive, got %s", name, value)
	}
	return nil
}

// ValidateLease checks that two renewals fit into ttl, which is either the configured TTL or the
// one that a store granted.
func (t Timing) ValidateLease(ttl time.Duration) error {
	need := t.Margin + 2*t.RenewEvery
	if need >= ttl {
		return fmt.Errorf("margin %s + 2 × renew %s = %s ≥ ttl %s: a lease would expire before its second renewal; raise ttl above %s, or lower renew or margin",
			t.Margin, t.RenewEvery, need, ttl, need)
	}
	if safeTTL := t.safeTTL(ttl); need >= safeTTL {
		return fmt.Errorf("margin %s + 2 × renew %s = %s ≥ %s, the usable part of ttl %s with a clock drift of %g %%: raise ttl, or lower renew or margin",
			t.Margin, t.RenewEvery, need, safeTTL, ttl, 100*t.MaxDrift)
	}
	return nil
}

func (t Timing) validateRequest() error {
	if t.Request > t.RenewEvery {
		return fmt.Errorf("request %s > renew %s: a hanging request would delay the next renewal; lower request to at most %s",
			t.Request, t.RenewEvery, t.RenewEvery)
	}
	return nil
}

// safeTTL converts a TTL on the store's clock to a duration on the local clock. The TTL cannot
// expire in the store within that duration if both clocks drift by at most MaxDrift.
func (t Timing) safeTTL(ttl time.Duration) time.Duration {
	return time.Duration(float64(ttl) * (1 - t.MaxDrift) / (1 + t.MaxDrift))
}

// Window returns how long a lease is valid, measured from just before its renewal was sent.
func (t Timing) Window(ttl time.Duration) time.Duration { return t.safeTTL(ttl) - t.Margin }

// Doubt returns the remaining lease time below which a renewal counts as overdue.
func (t Timing) Doubt() time.Duration { return t.Window(t.TTL) - t.RenewEvery - t.Request/2 }

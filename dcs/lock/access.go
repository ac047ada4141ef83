package lock

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/leasing"
)

func init() { //nolint:gochecknoinits // package leasing cannot import this package
	leasing.LeaseOf = func(lease any) leasing.Lease { return leaseAccess{lease.(*Lease)} }       //nolint:forcetypeassert,errcheck // the type is documented in leasing
	leasing.LockerOf = func(locker any) leasing.Locker { return lockerAccess{locker.(*Locker)} } //nolint:forcetypeassert,errcheck // the type is documented in leasing
}

// leaseAccess implements leasing.Lease.
type leaseAccess struct{ *Lease }

func (a leaseAccess) Remaining() time.Duration {
	a.locker.mu.Lock()
	defer a.locker.unlock()
	if a.ended {
		return 0
	}
	return max(a.left(), 0)
}

func (a leaseAccess) OnRenewal(f func()) {
	a.locker.mu.Lock()
	defer a.locker.unlock()
	a.renewed = f
}

func (a leaseAccess) Yield() {
	a.locker.mu.Lock()
	defer a.locker.unlock()
	a.yields = a.ended
}

func (a leaseAccess) Discard() { a.discard() }

// lockerAccess implements leasing.Locker.
type lockerAccess struct{ *Locker }

func (a lockerAccess) Clocks() leasing.Clocks { return a.clocks }
func (a lockerAccess) Timing() leasing.Timing { return a.timing }
func (a lockerAccess) Logger() *slog.Logger   { return a.log }

func (a lockerAccess) Closed() bool { return a.closing.Err() != nil }

func (a lockerAccess) RequireHealth(check func() error) { a.nodeHealth.Store(&check) }

func (a lockerAccess) InForce() dcs.SessionID {
	a.mu.Lock()
	defer a.unlock()
	if a.session == nil {
		return ""
	}
	return a.session.id
}

func (a lockerAccess) ReleaseUnheld(listed []dcs.KV, except string) {
	a.mu.Lock()
	defer a.unlock()
	s := a.session
	if s == nil {
		return
	}
	for _, kv := range listed {
		if kv.Session != s.id || kv.Key == except {
			continue
		}
		// An ended lease also counts as a use, because its work may still be running.
		uses := len(s.leases.find(kv.Key)) + len(s.claims.find(kv.Key)) + len(s.leaks.find(kv.Key))
		if uses > 0 {
			continue
		}
		// Callers bind keys of their own to the session. Only a lock has a companion key.
		if slices.ContainsFunc(listed, func(other dcs.KV) bool {
			lock, companion := strings.CutSuffix(other.Key, twinSuffix)
			return companion && lock == kv.Key && other.Session == s.id
		}) {
			s.addLeak(leak{key: kv.Key, token: kv.Created})
		}
	}
}

func (a lockerAccess) Lasting(ctx context.Context) (left func() time.Duration, err error) {
	err = a.inSession(ctx, func(s *lockerSession) error {
		left = func() time.Duration {
			a.mu.Lock()
			defer a.unlock()
			return s.left()
		}
		return nil
	})
	return left, err
}

package dcstest

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
)

// Traits declares the limits of a backend.
type Traits struct {
	// MinTTL is the shortest TTL that can be requested. Zero means any positive TTL.
	MinTTL time.Duration
	// MaxTTL is the longest TTL that can be requested. Zero means that at least an hour is
	// supported, and the limit is not tested.
	MaxTTL time.Duration
	// Linger is the maximum time that an unrenewed session's keys outlive its TTL, including the
	// delay until a watch reports their deletion.
	Linger time.Duration
	// MaxValue is a value size in bytes that the store always accepts. The store must reject values
	// of ten times that size. The default is 256 KiB.
	MaxValue int
	// MaxTxnKeys is a number of keys that one transaction can always write. The default is 64. If
	// the field is set, the store must reject transactions with ten times as many keys.
	MaxTxnKeys int

	limitsKeys bool // MaxTxnKeys was set
}

// minLockTTL is long enough to renew a lock on a busy host.
const minLockTTL = 6 * time.Second

// longTTL is a session TTL that is long enough not to expire during a test case.
const longTTL = time.Hour

func (tr Traits) withDefaults() Traits {
	if tr.MaxValue == 0 {
		tr.MaxValue = 256 << 10
	}
	tr.limitsKeys = tr.MaxTxnKeys > 0
	if !tr.limitsKeys {
		tr.MaxTxnKeys = 64
	}
	return tr
}

// clamp limits a TTL to the range that the backend supports.
func (tr Traits) clamp(ttl time.Duration) time.Duration {
	ttl = max(ttl, tr.MinTTL)
	if tr.MaxTTL > 0 {
		ttl = min(ttl, tr.MaxTTL)
	}
	return ttl
}

// Cluster is a backend under test. It may implement the optional fault interfaces below.
type Cluster interface {
	// Client opens a connection, which the suite closes, and returns the clock that its user should
	// use. Client names are unique to a case, but a case may use one name several times.
	//
	// The suite detects leaked goroutines by their runtime/pprof labels. A goroutine that Client
	// starts for its own purposes, rather than for the store, must therefore clear its labels.
	Client(tb testing.TB, name string) (dcs.Store, clock.Clock)
	// True returns the reference clock for timing assertions.
	True() clock.Clock
}

// Partitioner can block all traffic between a named client and the servers, while the connections
// stay open.
type Partitioner interface {
	Partition(client string)
	// Heal ends the partition. Requests that were in flight may still arrive.
	Heal(client string)
}

// ReplyDropper can deliver a named client's requests but drop the replies.
type ReplyDropper interface {
	// DropReplies starts dropping replies. The channel is closed when the reply to a later call has
	// been dropped, which guarantees that the call was applied.
	DropReplies(client string) <-chan struct{}
	// Heal stops dropping replies. Dropped replies must not be resent.
	Heal(client string)
}

// Pauser can freeze the whole backend while its connections stay open, like a suspended host.
type Pauser interface {
	Pause() error
	Resume() error
}

// LeaderKiller can crash the store's leader.
type LeaderKiller interface {
	// KillLeader kills the leader. The remaining servers elect a new one; if there are none,
	// KillLeader restarts the server. It need not wait for recovery.
	KillLeader(ctx context.Context) error
	// Restore restarts all killed servers and waits until they are all serving.
	Restore(ctx context.Context) error
}

// FollowerKiller can crash a server other than the store's leader.
type FollowerKiller interface {
	KillFollower(ctx context.Context) error
	// Restore restarts all killed servers and waits until they are all serving.
	Restore(ctx context.Context) error
}

// SessionExpirer can end a session immediately, as an operator would.
type SessionExpirer interface {
	Expire(ctx context.Context, id dcs.SessionID) error
}

// Compacter can make the backend discard its history.
type Compacter interface {
	Compact(ctx context.Context) error
}

// Harness connects the suite to a backend of type C.
type Harness[C Cluster] struct {
	// New returns the backend for a case and registers its cleanup with t.Cleanup. It is called
	// once per case, inside Leaf, and may return the same backend each time. It is required.
	New    func(t *testing.T) C
	Traits Traits
	// Leaf, if set, wraps the body of each test case (the leaves of the subtest tree). It exists
	// because subtests cannot be started inside a synctest bubble; see Bubble.
	Leaf func(t *testing.T, body func(t *testing.T))
	// Lock runs one contender for a lock that is built on the store; see Contender. If Lock is nil,
	// locks are not tested.
	Lock func(ctx context.Context, c Contender) error

	// These fields are used by the suite's own tests.
	only        []string      // the cases to run, as Group/Case; nil means all
	caseTimeout time.Duration // zero means caseTimeout
}

// Contender is one of several clients that compete for the same lock.
type Contender struct {
	Name  string
	Store dcs.Store
	Clock clock.Clock // the contender's own clock
	Key   string      // the lock key
	TTL   time.Duration

	// Work is the protected work. Harness.Lock must loop until its own context is done: acquire the
	// lock, call Work with the fencing token, wait for it to return, and release the lock. It then
	// returns nil, or the error from releasing the lock.
	//
	// Work returns soon after its context is canceled. That must happen early enough that no other
	// contender holds the lock while Work is running. If Work returns on its own, the lock must be
	// released.
	Work func(ctx context.Context, token dcs.Revision) error
}

// Bubble is a Harness.Leaf that runs each case in its own synctest bubble, which also detects
// leaked goroutines. It is for backends that do not use sockets.
func Bubble(t *testing.T, body func(t *testing.T)) {
	t.Helper()
	synctest.Test(t, body)
}

// RealTimeSlack is the scheduling delay tolerated on a busy host. A backend that runs in real time
// should add it to Traits.Linger.
const RealTimeSlack = 10 * time.Second

// capability is an optional Cluster interface that a case needs.
type capability struct {
	name       string
	of         func(cluster any) bool
	disruptive bool // affects other cases that use the backend concurrently
}

var (
	canPartition = newCapability[Partitioner]("Partitioner", false)
	canDrop      = newCapability[ReplyDropper]("ReplyDropper", false)
	canPause     = newCapability[Pauser]("Pauser", true)
	canKill      = newCapability[LeaderKiller]("LeaderKiller", true)
	canKillOther = newCapability[FollowerKiller]("FollowerKiller", true)
	canExpire    = newCapability[SessionExpirer]("SessionExpirer", false)
	canCompact   = newCapability[Compacter]("Compacter", true)
)

func newCapability[T any](name string, disruptive bool) capability {
	return capability{name: name, disruptive: disruptive, of: func(cluster any) bool {
		_, ok := cluster.(T)
		return ok
	}}
}

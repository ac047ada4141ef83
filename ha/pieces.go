package ha

import (
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// Two of the five pieces are defined in the packages of their subjects, which must not import this
// one. A program can then link only the locks or only the controller.

// Locker holds named locks in a store. Each acquisition returns a [Lease] with a fencing token and
// a context that ends before the lock can pass to another holder. Create one with [NewLocker].
//
// For its methods, run "go doc github.com/pghad/pghad/dcs/lock Locker", or see [lock.Locker].
type Locker = lock.Locker

// Types that a [Locker] uses.
type (
	// LockerConfig configures a Locker. Only Store is required. TTL, RenewEvery, Margin, Request and
	// MaxDrift should be those of the node's Timing. See [lock.LockerConfig] for all fields.
	LockerConfig = lock.LockerConfig
	// Lease represents one acquisition of a lock. Its main methods are Context, Check, Token, Guard
	// and Release; see [lock.Lease].
	Lease = lock.Lease
)

// NewLocker validates cfg and returns a Locker. The caller must close it. A program that needs only
// locks can import package lock instead, which has the same function.
func NewLocker(cfg LockerConfig) (*Locker, error) { return lock.NewLocker(cfg) }

// Types for the state that a node must keep across restarts.
type (
	// LocalState is that state. It includes the highest term that the node has promised.
	LocalState = localstate.LocalState
	// Disk stores a LocalState durably. FileDisk returns one.
	Disk = localstate.Disk
	// Memory holds a LocalState, which its State method returns, and writes every change to its Disk.
	// All pieces of a node must share one. OpenMemory returns it.
	Memory = localstate.Memory
)

// FileDisk returns a Disk that stores the state in files in dir. It creates dir if necessary.
func FileDisk(dir string) (Disk, error) { return localstate.FileDisk(dir) }

// OpenMemory loads the node's state from disk.
func OpenMemory(disk Disk) (*Memory, error) { return localstate.OpenMemory(disk) }

// ErrHeld indicates that another lease holds the lock.
var ErrHeld = lock.ErrHeld

// ErrClosed indicates that a piece or an Instance has been closed.
var ErrClosed = lock.ErrClosed

// PostgresController controls the local PostgreSQL server: it starts, stops, isolates, promotes,
// rewinds and clones it. pgctl.New returns a controller for a real server, and a Fixture of package
// ha/hatest has modeled ones. Each method verifies its result before it returns, and can be retried.
//
// An [Instance] makes these calls in a safe order, so do not change its server directly. For the
// methods, run "go doc github.com/pghad/pghad/pg Controller", or see [pg.Controller].
type PostgresController = pg.Controller

// Timing contains the intervals and timeouts of a node. All nodes of a cluster should use the same
// values. A zero field selects the default in parentheses.
// The method Defaults fills those in, and Validate checks
// that the values fit together. MaxDrift is a fraction, and the other fields are durations:
//
//	TTL              the lifetime of a lock that is not renewed (10 s)
//	RenewEvery       the interval between renewals (3 s)
//	Margin           the time before the expiry at which a primary is stopped (2 s)
//	Observe          the longest interval between two observations (1 s)
//	Request          the timeout of a request to the store or the server (2 s)
//	RemovalDelay     how long a member may be down before it leaves the quorum (5 s)
//	ElectionTimeout  how long an election waits for votes (10 s)
//	Silence          how long a primary may be silent before a fast failover; negative disables it (1 s)
//	Hang             how long its disk or server may hang before a failover; negative disables that rule (2 s)
//	MaxDrift         the largest relative difference between the rates of two clocks (0.01)
type Timing = timing.Timing

// DefaultTTL is the default of Timing.TTL, 10 s.
const DefaultTTL = timing.DefaultTTL

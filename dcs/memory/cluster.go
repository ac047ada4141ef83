package memory

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
)

// Default limits, similar to those of the real stores.
const (
	defaultMaxValue = 1 << 20
	defaultMaxTxn   = 128
)

// Config configures a Cluster. The zero value is usable.
type Config struct {
	// Clock determines when sessions expire. The default is the real clock.
	Clock clock.Clock
	// Linger, if set, returns how long an unrenewed session outlives its TTL. It is called for
	// every grant and renewal, and must not call the cluster. Negative values count as zero,
	// because a session must never expire early.
	Linger func(dcs.SessionID) time.Duration
	// Changed, if set, receives the sorted keys that were written or deleted. It is called with the
	// cluster's lock held and must not call the cluster.
	Changed func(keys []string)
	// MoveCreates makes the cluster recreate a key that moves to another session, as stores do in
	// which a key cannot change sessions. Otherwise the key's Created revision is preserved.
	MoveCreates bool
	// MaxValue is the maximum value size in bytes. The default is 1 MiB.
	MaxValue int
	// MaxTxn is the maximum number of guards, and of operations, in a transaction. The default is
	// 128.
	MaxTxn int
}

// Cluster is the in-memory server that clients connect to. It is safe for concurrent use.
type Cluster struct {
	cfg Config

	mu       sync.Mutex
	closed   bool
	revision dcs.Revision
	keys     keys
	sessions []*session // live sessions, in creation order
	granted  uint64     // total number of sessions granted
	watches  []*watch   // open watches, in creation order
}

// New returns an empty cluster.
func New(cfg Config) *Cluster {
	if cfg.Clock == nil {
		cfg.Clock = clock.New()
	}
	if cfg.Linger == nil {
		cfg.Linger = func(dcs.SessionID) time.Duration { return 0 }
	}
	if cfg.MaxValue == 0 {
		cfg.MaxValue = defaultMaxValue
	}
	if cfg.MaxTxn == 0 {
		cfg.MaxTxn = defaultMaxTxn
	}
	return &Cluster{cfg: cfg}
}

// Client opens a connection. Its session IDs start with name and are never reused, even by another
// client with the same name.
func (c *Cluster) Client(name string) dcs.Store {
	return &client{cluster: c, name: name}
}

// Expire ends a session immediately, as an operator or a faulty store would. It reports whether the
// session was alive.
func (c *Cluster) Expire(id dcs.SessionID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.expireDue()
	s := c.session(id)
	if s == nil {
		return false
	}
	c.end(s)
	return true
}

// Close ends all watches and stops all timers. Later calls from any client fail with dcs.ErrClosed.
// Close is idempotent.
func (c *Cluster) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	for _, s := range c.sessions {
		s.timer.Stop()
	}
	c.sessions = nil
	for _, w := range slices.Clone(c.watches) {
		c.unwatch(w)
	}
}

// commit applies a validated transaction. The caller must hold mu.
func (c *Cluster) commit(txn dcs.Txn) (dcs.Revision, error) {
	if err := c.checkLimits(txn); err != nil {
		return 0, err
	}
	for _, g := range txn.If {
		if !holds(g, c.keys) {
			return 0, fmt.Errorf("key %s: %w", g.Key, dcs.ErrConflict)
		}
	}
	for _, op := range txn.Then {
		if op.Session != "" && c.session(op.Session) == nil {
			return 0, fmt.Errorf("key %s cannot be bound to session %s: %w", op.Key, op.Session, dcs.ErrSessionLost)
		}
	}
	if len(txn.Then) == 0 {
		return 0, nil
	}
	c.revision++
	changed := make([]string, 0, len(txn.Then))
	wrote := false
	for _, op := range txn.Then {
		if c.apply(op) {
			changed = append(changed, op.Key)
		}
		wrote = wrote || !op.Delete
	}
	c.notify(changed)
	if !wrote {
		return 0, nil
	}
	return c.revision, nil
}

// checkLimits rejects oversized transactions, as a real store would.
func (c *Cluster) checkLimits(txn dcs.Txn) error {
	if n := max(len(txn.If), len(txn.Then)); n > c.cfg.MaxTxn {
		return fmt.Errorf("transaction has %d guards or operations, exceeding the limit of %d: %w", n, c.cfg.MaxTxn, dcs.ErrInvalid)
	}
	for _, op := range txn.Then {
		if len(op.Value) > c.cfg.MaxValue {
			return fmt.Errorf("value of key %s has %d bytes, exceeding the limit of %d: %w", op.Key, len(op.Value), c.cfg.MaxValue, dcs.ErrInvalid)
		}
	}
	return nil
}

func holds(g dcs.Guard, k keys) bool {
	kv, exists := k.get(g.Key)
	switch {
	case g.Absent:
		return !exists
	case g.Revision != 0 && kv.Revision != g.Revision:
		return false
	case g.Created != 0 && kv.Created != g.Created:
		return false
	}
	return exists
}

// apply applies one operation at the current revision and reports whether it changed anything. The
// caller must hold mu.
func (c *Cluster) apply(op dcs.Op) bool {
	if op.Delete {
		return c.keys.remove(op.Key)
	}
	before, existed := c.keys.get(op.Key)
	kv := dcs.KV{
		Key:      op.Key,
		Value:    slices.Clone(op.Value),
		Revision: c.revision,
		Created:  c.revision,
		Session:  op.Session,
	}
	if existed && (before.Session == op.Session || !c.cfg.MoveCreates) {
		kv.Created = before.Created
	}
	c.keys.put(kv)
	return true
}

// copied returns kv with its own copy of the value.
func copied(kv dcs.KV) dcs.KV {
	kv.Value = slices.Clone(kv.Value)
	return kv
}

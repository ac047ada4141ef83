package daemon

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/pg"
)

// writeWatch is the node's store. It notices when the node's writes keep failing, whatever the kind
// of store and the cause. The node writes its record regularly, so no test write is needed.
type writeWatch struct {
	dcs.Store
	now func() time.Time

	mu          sync.Mutex // protects the fields below; never held while blocking
	err         error      // of the last write; nil after a success
	first, last time.Time  // of the failures since the last success
}

// Commit implements dcs.Store.
func (w *writeWatch) Commit(ctx context.Context, txn dcs.Txn) (dcs.Revision, error) {
	revision, err := w.Store.Commit(ctx, txn)
	// Some stores detect a conflict without attempting the write, and a full one still deletes.
	stores := slices.ContainsFunc(txn.Then, func(op dcs.Op) bool { return !op.Delete })
	if stores && !errors.Is(err, dcs.ErrConflict) {
		w.note(err)
	}
	return revision, err
}

// NewSession implements dcs.Store. A node without a session attempts no other write. A success
// proves nothing, because etcd grants sessions to any user.
func (w *writeWatch) NewSession(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
	session, err := w.Store.NewSession(ctx, ttl)
	if err != nil {
		w.note(err)
	}
	return session, err
}

func (w *writeWatch) note(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.last = w.now()
	if w.err == nil {
		w.first = w.last
	}
	w.err = err
}

// warnings reports writes that have failed for a TTL while the node could read the store.
func (w *writeWatch) warnings(status ha.NodeStatus) []pg.Warning {
	w.mu.Lock()
	defer w.mu.Unlock()
	lasts := w.err != nil && w.last.Sub(w.first) >= status.Timing.TTL
	reads := status.StoreErr == "" && w.now().Sub(status.ReadAt) < status.Timing.TTL
	if !lasts || !reads { // An outage has its own warning.
		return nil
	}
	return []pg.Warning{clusterview.WritesRefused(status.Name, w.err)}
}

package ha

import (
	"sync"

	"github.com/pghad/pghad/pg"
)

// Confirmed returns the highest WAL position of the primary that every automatic election
// preserves, or zero if it is unknown. It is the position up to which a logical replication consumer
// may receive changes; see pg.Consumers. If commits wait for no standby, it is the flush position.
//
// The view must have been read before the call. The result holds only once the primary accepts
// clients, because until then an election may still replace the WAL of an earlier term. Unlike the
// other methods, Confirmed may be called from any goroutine.
func (t *QuorumTracker) Confirmed(view pg.SyncView) pg.LSN {
	r := &t.required
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.known {
		return 0
	}
	// The primary's own flush position is not enough. A failover can lose that WAL, and the
	// consumer would then have changes that never committed and skip the ones that replace them.
	return min(view.FlushedBy(view.Setting), view.FlushedBy(r.recorded), view.FlushedBy(r.inForce))
}

// requirements holds the quorums that a confirmed position must satisfy. During a quorum change,
// either the record or the setting can be the stricter one.
type requirements struct {
	mu       sync.Mutex // protects the fields below
	known    bool
	recorded pg.SyncSetting // the quorum record
	// inForce is the setting as the tracker last saw it. The session that supplies the view may not have
	// loaded a stricter setting yet when the tracker starts to rely on it.
	inForce pg.SyncSetting
}

func (r *requirements) set(recorded, inForce pg.SyncSetting) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.known = true
	r.recorded = recorded
	r.inForce = inForce
}

func (r *requirements) clear() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.known = false
}

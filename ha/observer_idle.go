package ha

import (
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/pg"
)

// idleCache lets an idle node observe the cluster without reading the store.
//
// A watch can lag by an unknown amount, so no decision is based on it. An idle node makes no
// decisions: its last step had nothing to do or wait for, its server is unchanged, and the watch
// shows no changes since the records were last read. Another read would only confirm that. WAL
// positions, which change constantly, are taken from the watch.
//
// Any event that wakes the node forces a read. So does the passage of time, because a silent watch
// may have lost its connection. The watch is trusted for RenewEvery + Observe after the latest of
// three times: the last read, the node's last write that the watch has delivered, and the watch's
// own AsOf time. A node therefore does not need to read if it publishes once per RenewEvery. Nor
// does it need to read if each session renewal confirms that the watch is current, as with etcd and
// the single-object stores.
type idleCache struct {
	// Set by other goroutines.
	watched atomic.Pointer[watched] // the last update from the watch; nil after an error

	// Used only by the loop's goroutine.
	server      pg.Status    // the last observed status, without positions
	read        watched      // the result of the last read
	currentAt   time.Time    // when that result was last known to be current
	confirmedAt time.Time    // the AsOf time of the last watch update that replaced a read
	wrote       dcs.Revision // the revision of the node's last write
	at          time.Time    // when that write was sent
}

// watched is a snapshot of the cluster's keys. The news field is computed on demand.
type watched struct {
	kvs  []dcs.KV
	news record.News
	asOf time.Time // see dcs.Update
}

// noteWrite records the node's last write. A watch that has delivered the write is at least that
// current.
func (o *observer) noteWrite(rev dcs.Revision, sent time.Time) {
	o.idleCache.wrote, o.idleCache.at = rev, sent
}

// cachedRecords returns the cluster's keys from the watch if the node may skip reading them. The
// idle argument is the result of the last reconcile step.
func (o *observer) cachedRecords(idle bool, server pg.Status) ([]dcs.KV, bool) {
	r := &o.idleCache
	seen, before := r.watched.Load(), r.server
	r.server = server.Standing()
	if !idle || seen == nil || o.woken.Load() || !reflect.DeepEqual(r.server, before) {
		return nil, false
	}
	wrote := func(kv dcs.KV) bool { return kv.Revision == r.wrote }
	switch {
	case r.wrote == 0 || !r.at.After(r.currentAt): // the store was read after the last write
	case slices.ContainsFunc(seen.kvs, wrote):
		r.currentAt = r.at
	default:
		return nil, false // the watch has not delivered this node's own write
	}
	if min(o.cfg.Clock.Since(r.currentAt), o.cfg.Clock.Since(seen.asOf)) >= o.cfg.Timing.RenewEvery+o.cfg.Timing.Observe {
		return nil, false
	}
	if r.read.news == nil {
		r.read.news = o.cfg.Reader.News(r.read.kvs)
	}
	if !seen.news.Equal(r.read.news) {
		return nil, false
	}
	r.confirmedAt = seen.asOf
	return seen.kvs, true
}

// recordsAsOf returns when the records of the last observation were last known to be current. An
// idle node may not have read the store for much longer than that.
func (o *observer) recordsAsOf() time.Time {
	if r := &o.idleCache; r.confirmedAt.After(r.currentAt) {
		return r.confirmedAt
	}
	return o.idleCache.currentAt
}

// otherNodes returns the other nodes according to the watch. It returns false if the store is
// unavailable or has not been read yet.
func (o *observer) otherNodes() ([]Peer, bool) {
	seen := o.idleCache.watched.Load()
	if seen == nil {
		return nil, false
	}
	var peers []Peer
	for _, h := range o.cfg.Reader.Parse(seen.kvs).Members {
		if h.Name != o.cfg.Name {
			peers = append(peers, Peer{Name: h.Name, APIURL: h.Value.APIURL})
		}
	}
	return peers, true
}

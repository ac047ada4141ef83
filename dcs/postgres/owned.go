package postgres

import (
	"maps"
	"slices"
	"sync"

	"github.com/pghad/pghad/dcs"
)

// ownedKeys records the acknowledged writes to the keys of this store's sessions. It lets the store
// notice when a failover or restore has lost such a write:
//
//   - If an acquisition was lost, another client could write the same key with the same revision.
//     Guards also compare the recorded session, so a former holder can neither renew nor release
//     the lock of its successor.
//   - If a release was lost, the key reappears under a live session that no longer knows about it.
//     The next renewal detects that and deletes the key.
type ownedKeys struct {
	mu   sync.Mutex
	keys map[string]ownedKey
	// sessions maps each open session to the writes that replaced or deleted one of its keys since
	// the last renewal.
	sessions map[dcs.SessionID][]keyRevision
	latest   dcs.Revision // of the last acknowledged write
}

type ownedKey struct {
	revision dcs.Revision
	session  dcs.SessionID
}

type keyRevision struct {
	key      string
	revision dcs.Revision
}

func (o *ownedKeys) addSession(id dcs.SessionID) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.sessions == nil {
		o.sessions = map[dcs.SessionID][]keyRevision{}
		o.keys = map[string]ownedKey{}
	}
	o.sessions[id] = nil
}

func (o *ownedKeys) removeSession(id dcs.SessionID) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.sessions, id)
	maps.DeleteFunc(o.keys, func(_ string, k ownedKey) bool { return k.session == id })
}

// apply records the operations of an acknowledged commit.
func (o *ownedKeys) apply(ops []dcs.Op, revision dcs.Revision) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.latest = revision
	for _, op := range ops {
		if old, ok := o.keys[op.Key]; ok {
			o.sessions[old.session] = append(o.sessions[old.session], keyRevision{op.Key, revision})
			delete(o.keys, op.Key)
		}
		if _, ours := o.sessions[op.Session]; ours {
			o.keys[op.Key] = ownedKey{revision, op.Session}
		}
	}
}

// unconfirmed returns the keys that were bound to one of this store's sessions by a write that was
// not acknowledged.
func (o *ownedKeys) unconfirmed(kvs []dcs.KV) (found []dcs.KV) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, kv := range kvs {
		if o.isUnconfirmed(kv) {
			found = append(found, kv)
		}
	}
	return found
}

// confirm records that keys returned by the unconfirmed method are now known to be replicated.
func (o *ownedKeys) confirm(kvs []dcs.KV) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, kv := range kvs {
		if o.isUnconfirmed(kv) {
			o.keys[kv.Key] = ownedKey{kv.Revision, kv.Session}
		}
	}
}

func (o *ownedKeys) isUnconfirmed(kv dcs.KV) bool {
	_, ours := o.sessions[kv.Session]
	return ours && kv.Revision > o.keys[kv.Key].revision
}

// sessionOf returns the session under which key was written at revision, or "" if it is unknown.
func (o *ownedKeys) sessionOf(key string, revision dcs.Revision) dcs.SessionID {
	o.mu.Lock()
	defer o.mu.Unlock()
	if k := o.keys[key]; k.revision == revision {
		return k.session
	}
	return ""
}

// replaced returns, as array parameters, the writes that replaced or deleted a key of the session.
func (o *ownedKeys) replaced(id dcs.SessionID) (keys []string, revisions []int64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, write := range o.sessions[id] {
		keys = append(keys, write.key)
		revisions = append(revisions, bigint(write.revision))
	}
	return keys, revisions
}

// forgetReplaced drops the records of the writes that a renewal has verified. The revisions
// argument comes from the replaced method.
func (o *ownedKeys) forgetReplaced(id dcs.SessionID, revisions []int64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if writes, ok := o.sessions[id]; ok && len(revisions) > 0 {
		last := revisions[len(revisions)-1]
		o.sessions[id] = slices.DeleteFunc(writes, func(write keyRevision) bool { return bigint(write.revision) <= last })
	}
}

// superseded reports whether a key, as found in the database, is older than the last acknowledged
// write and is not the recorded version of that key.
func (o *ownedKeys) superseded(found keyRevision) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return found.revision < o.latest && found.revision != o.keys[found.key].revision
}

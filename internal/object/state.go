package object

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
)

// format is the format version that this code writes, and the newest that it can read.
const format = 1

// maxTxn limits the uncompressed size of the keys and values in a transaction, because every client
// keeps the state in memory.
const maxTxn = 1 << 20

// state is the content of the object.
type state struct {
	Format   int                         `json:"format"`
	Writes   uint64                      `json:"writes"`   // total number of writes to the object
	Revision dcs.Revision                `json:"revision"` // revision of the last transaction
	Keys     map[string]entry            `json:"keys"`
	Sessions map[dcs.SessionID]heartbeat `json:"sessions"`
	// Marks holds the random IDs of the most recent writes, oldest first. Older releases do not
	// write it.
	Marks []string `json:"marks,omitempty"`

	size int // encoded size in bytes
}

const (
	// maxMarks is the number of recent write IDs that the state retains, so that a client can check
	// whether its own write was applied.
	maxMarks = 32
	// tokenBits is the number of random bits in a revision. If a faulty backend accepts two writes
	// based on the same version, they get different revisions, so the client whose write was lost
	// does not mistake the other write for its own.
	tokenBits = 24
)

// writeOutcome indicates whether a Replace was applied.
type writeOutcome int

const (
	outcomeUnknown writeOutcome = iota // the write is older than the recorded write IDs
	outcomeApplied
	outcomeNotApplied
)

// findWrite determines whether the write with the given ID (mark) was applied. The writes argument
// is the write count of the state that the write was based on.
func (st *state) findWrite(mark string, writes uint64) writeOutcome {
	switch {
	case slices.Contains(st.Marks, mark):
		return outcomeApplied
	case st.Writes <= writes+uint64(len(st.Marks)):
		return outcomeNotApplied
	}
	return outcomeUnknown
}

// entry is a stored key.
type entry struct {
	Value    []byte        `json:"value,omitempty"`
	Revision dcs.Revision  `json:"revision"`
	Created  dcs.Revision  `json:"created"`
	Session  dcs.SessionID `json:"session,omitempty"`
}

// heartbeat is the stored state of a live session.
type heartbeat struct {
	TTL      time.Duration `json:"ttl"`
	Renewals uint64        `json:"renewals"`
	// RenewedAt is the holder's Unix time of the last renewal, in milliseconds. It is only a hint for
	// Store.Abandoned. It is zero before the first renewal and after a write by an older release.
	RenewedAt int64 `json:"renewed_at,omitempty"`
}

func decode(content []byte) (*state, error) {
	if len(content) == 0 {
		return &state{Format: format, Keys: map[string]entry{}, Sessions: map[dcs.SessionID]heartbeat{}}, nil
	}
	st := &state{size: len(content)}
	if bytes.HasPrefix(content, []byte{0x1f, 0x8b}) {
		unpacked, err := gzip.NewReader(bytes.NewReader(content))
		if err == nil {
			content, err = io.ReadAll(unpacked)
		}
		if err != nil {
			return nil, fmt.Errorf("decompress: %w", err)
		}
	}
	if err := json.Unmarshal(content, st); err != nil {
		return nil, err
	}
	switch {
	case st.Format > format:
		return nil, fmt.Errorf("%w: format %d is not supported (this version reads up to %d); upgrade this node", dcs.ErrNewer, st.Format, format)
	case st.Format < 1 || st.Keys == nil || st.Sessions == nil:
		return nil, errors.New("content is not a store state")
	}
	return st, nil
}

func (st *state) encode(compress bool, mark string) ([]byte, error) {
	st.Writes++
	st.Marks = append(slices.Clone(st.Marks[max(0, len(st.Marks)-maxMarks+1):]), mark)
	content, err := json.Marshal(st)
	if err == nil && compress {
		var packed bytes.Buffer
		w := gzip.NewWriter(&packed)
		_, err = w.Write(content)
		err = errors.Join(err, w.Close())
		content = packed.Bytes()
	}
	if err != nil {
		return nil, fmt.Errorf("encode state: %w", err)
	}
	st.size = len(content)
	return content, nil
}

// clone returns a copy that can be modified. Values are shared, because they are never modified in
// place.
func (st *state) clone() *state {
	copied := *st
	copied.Keys = maps.Clone(st.Keys)
	copied.Sessions = maps.Clone(st.Sessions)
	return &copied
}

func (e entry) kv(key string) dcs.KV {
	return dcs.KV{Key: key, Value: bytes.Clone(e.Value), Revision: e.Revision, Created: e.Created, Session: e.Session}
}

func (st *state) get(key string) (dcs.KV, error) {
	e, exists := st.Keys[key]
	if !exists {
		return dcs.KV{}, dcs.ErrNotFound
	}
	return e.kv(key), nil
}

// list returns the keys with the given prefix in sorted order.
func (st *state) list(prefix string) []dcs.KV {
	var kvs []dcs.KV
	for key, e := range st.Keys {
		if strings.HasPrefix(key, prefix) {
			kvs = append(kvs, e.kv(key))
		}
	}
	slices.SortFunc(kvs, func(a, b dcs.KV) int { return strings.Compare(a.Key, b.Key) })
	return kvs
}

// check returns ErrConflict for the first guard that fails.
func (st *state) check(guards []dcs.Guard) error {
	for _, g := range guards {
		e, exists := st.Keys[g.Key]
		wrongPresence := exists == g.Absent
		wrongRevision := g.Revision != 0 && e.Revision != g.Revision
		wrongCreation := g.Created != 0 && e.Created != g.Created
		if wrongPresence || wrongRevision || wrongCreation {
			return fmt.Errorf("key %s: %w", g.Key, dcs.ErrConflict)
		}
	}
	return nil
}

// commit applies a validated transaction. On error it changes nothing.
func (st *state) commit(txn dcs.Txn, random uint64) (dcs.Revision, error) {
	size := 0
	for _, op := range txn.Then {
		size += len(op.Key) + len(op.Value)
	}
	if size > maxTxn {
		return 0, fmt.Errorf("transaction of %d bytes exceeds the limit of %d: %w", size, maxTxn, dcs.ErrInvalid)
	}
	for _, op := range txn.Then {
		if _, alive := st.Sessions[op.Session]; op.Session != "" && !alive {
			return 0, fmt.Errorf("key %s, session %s: %w", op.Key, op.Session, dcs.ErrSessionLost)
		}
	}
	if err := st.check(txn.If); err != nil || len(txn.Then) == 0 {
		return 0, err
	}
	st.Revision = (st.Revision>>tokenBits+1)<<tokenBits | dcs.Revision(random%(1<<tokenBits))
	var written dcs.Revision
	for _, op := range txn.Then {
		if op.Delete {
			delete(st.Keys, op.Key)
			continue
		}
		written = st.Revision
		e := entry{Value: bytes.Clone(op.Value), Revision: written, Created: written, Session: op.Session}
		if before, exists := st.Keys[op.Key]; exists {
			e.Created = before.Created
		}
		st.Keys[op.Key] = e
	}
	return written, nil
}

// end removes a session, if it exists, and deletes its keys.
func (st *state) end(id dcs.SessionID) {
	delete(st.Sessions, id)
	maps.DeleteFunc(st.Keys, func(_ string, e entry) bool { return e.Session == id })
}

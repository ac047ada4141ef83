package stored

import (
	"bytes"
	"slices"
	"sync"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
)

// Reader parses repeated listings of one cluster and decodes only the values that have changed,
// which are few in an idle cluster. Its results share memory with earlier results, so callers must
// modify neither the results nor the input. It is safe for concurrent use.
type Reader struct {
	keys   record.Keys
	mu     sync.Mutex
	cache  decodeCache
	states []*state // the most recent listings, at most cacheDepth
}

// state caches the results for one listing. A watch often delivers a listing that was already read.
type state struct {
	kvs    []dcs.KV
	parsed *Cluster // nil until first requested
	news   News
}

// state returns the cache entry for a listing. The caller must hold mu.
func (r *Reader) state(kvs []dcs.KV) *state {
	same := func(a, b dcs.KV) bool {
		sameMetadata := a.Revision == b.Revision && a.Created == b.Created && a.Session == b.Session
		return sameMetadata && a.Key == b.Key && bytes.Equal(a.Value, b.Value)
	}
	for _, s := range r.states {
		if slices.EqualFunc(s.kvs, kvs, same) {
			return s
		}
	}
	r.cache.trim(len(kvs))
	s := &state{kvs: kvs}
	r.states = append([]*state{s}, r.states[:min(len(r.states), cacheDepth-1)]...)
	return s
}

// NewReader returns a Reader with an empty cache.
func NewReader(keys record.Keys) *Reader { return &Reader{keys: keys, cache: decodeCache{}} }

// Keys returns the keys of the Reader's cluster.
func (r *Reader) Keys() record.Keys { return r.keys }

// Parse is like the function Parse, but uses the Reader's cache.
func (r *Reader) Parse(kvs []dcs.KV) Cluster {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.state(kvs)
	if s.parsed == nil {
		parsed := parse(r.keys, kvs, r.cache)
		s.parsed = &parsed
	}
	return *s.parsed
}

// decodeCache holds the last few decoded values of each key, because watches can deliver values
// that were read earlier. It compares values instead of revisions, because a store that was
// restored from a backup may reuse revisions.
type decodeCache map[string][]*cachedValue

// cacheDepth is the number of values per key, and the number of listings, that a Reader caches.
const cacheDepth = 4

type cachedValue struct {
	data     []byte
	value    any
	err      error
	standing string // encoded value.Standing(), computed on demand
}

// trim clears the cache when it has so many more entries than there are keys that most entries must
// belong to deleted keys.
func (d decodeCache) trim(keys int) {
	if len(d) > 2*keys+8 {
		clear(d)
	}
}

// decodeCached returns the result of decode for a key's value, from the cache if possible. Each key
// must always be decoded to the same type. A nil cache stores nothing.
func decodeCached[T any](d decodeCache, kv dcs.KV, decode func(key string, data []byte) (T, error)) *cachedValue {
	cache := d[kv.Key]
	for _, m := range cache {
		if bytes.Equal(m.data, kv.Value) {
			return m
		}
	}
	value, err := decode(kv.Key, kv.Value)
	m := &cachedValue{value: value, err: err}
	if d != nil {
		m.data = bytes.Clone(kv.Value)
		d[kv.Key] = append([]*cachedValue{m}, cache[:min(len(cache), cacheDepth-1)]...)
	}
	return m
}

// decodeValue is like decodeCached for callers that need only the value.
func decodeValue[T any](d decodeCache, kv dcs.KV) (T, error) {
	m := decodeCached(d, kv, Decode[T])
	value, _ := m.value.(T)
	return value, m.err
}

package stored

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/pg"
)

// Standing returns the record without the fields that change constantly: positions, progress and
// the sample time.
func (m Member) Standing() Member {
	m.XlogLSN = 0
	m.Received = 0
	m.Replayed = 0
	m.OldestWAL = 0
	m.Sampled = time.Time{}
	m.Progress = nil
	return m
}

// Standing returns the record without the fields that change constantly: positions and lags.
func (s Status) Standing() Status {
	s.Flushed = 0
	s.Slots = nil
	s.Committed.Position = pg.Position{}
	s.Peak.Position = pg.Position{}
	if s.Source != nil {
		source := *s.Source
		source.Lag = 0
		s.Source = &source
	}
	s.Nodes = maps.Clone(s.Nodes)
	for host, opinion := range s.Nodes {
		opinion.Lag = 0
		opinion.LagTime = 0
		opinion.HeldWAL = 0
		s.Nodes[host] = opinion
	}
	return s
}

// Standing returns the record without the fields that change constantly: positions and the sample
// time.
func (r ReplicsInfo) Standing() ReplicsInfo {
	r.Sampled = time.Time{}
	r.Seen = nil
	r.Senders = slices.Clone(r.Senders)
	for i := range r.Senders {
		r.Senders[i].Flush = 0
		r.Senders[i].Replay = 0
	}
	return r
}

// News is a fingerprint of a cluster's keys that ignores constantly changing fields, such as WAL
// positions.
type News []keyFingerprint

// keyFingerprint changes whenever its key is written, unless only positions have changed.
type keyFingerprint struct {
	key      string
	created  dcs.Revision
	session  dcs.SessionID
	written  dcs.Revision // zero if the standing field is set
	standing string
}

// Equal reports whether the two fingerprints are the same, which means that nothing significant has
// changed.
func (n News) Equal(other News) bool { return slices.Equal(n, other) }

// News returns the fingerprint of kvs. It depends on their order.
func (r *Reader) News(kvs []dcs.KV) News {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.state(kvs)
	if s.news != nil {
		return s.news
	}
	members := r.keys.Member("")
	status := r.keys.Status()
	replics := r.keys.ReplicsInfo()
	news := make(News, len(kvs))
	for i, kv := range kvs {
		standing := ""
		switch {
		case kv.Key == status:
			standing = standingOf[Status](r.cache, kv)
		case kv.Key == replics:
			standing = standingOf[ReplicsInfo](r.cache, kv)
		case strings.HasPrefix(kv.Key, members):
			standing = standingOf[Member](r.cache, kv)
		}
		news[i] = keyFingerprint{key: kv.Key, created: kv.Created, session: kv.Session, standing: standing}
		if standing == "" {
			news[i].written = kv.Revision
		}
	}
	s.news = news
	return news
}

// standingOf returns the encoded record without its constantly changing fields, or "" if the record
// is unreadable.
func standingOf[T interface{ Standing() T }](cache decodeCache, kv dcs.KV) string {
	m := decodeCached(cache, kv, Decode[T])
	if value, ok := m.value.(T); ok && m.err == nil && m.standing == "" {
		m.standing = string(Encode(value.Standing()))
	}
	return m.standing
}

package publish

import (
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// sightings records, by name, when this node last saw activity from each other node. A node that is
// down is shown with that time.
type sightings map[string]sighting

type sighting struct {
	revision dcs.Revision // the revision of the node's record
	at       time.Time
	reason   string // the node's reason for waiting
}

// note records activity from an observation: an updated member record, or a stream to or from the
// node. The mere existence of a record does not count, because it outlives its agent by a TTL.
func (s *sightings) note(records stored.Cluster, server pg.Status, self string, now time.Time) {
	if *s == nil {
		*s = sightings{}
	}
	streams := map[string]bool{}
	for _, sender := range server.Senders {
		if m, err := quorum.ParseMember(sender.Name); err == nil {
			streams[m.Node] = true
		}
	}
	if own, _ := records.Member(self); server.Streams() && own.Follows != "" {
		streams[own.Follows] = true
	}
	for _, h := range records.Members {
		if h.Name != self && (h.Revision != (*s)[h.Name].revision || streams[h.Name]) {
			(*s)[h.Name] = sighting{revision: h.Revision, at: now, reason: h.Value.Why}
		}
	}
}

// last returns a node's last activity, as seen by this node or as published by an earlier leader.
func (s sightings) last(node string, published stored.NodeStatus) (at time.Time, reason string) {
	if own, ok := s[node]; ok && own.at.After(published.Seen) {
		return own.at.UTC().Truncate(time.Second), own.reason
	}
	return published.Seen, published.Said
}

package pgmodel

import "slices"

// TrackDiscarded returns a function that lists the WAL records that have left a node's disk since
// the previous call, whether a rewind, a clone, a walreceiver or a fault removed them. A record that
// is still in the data directory, or in the one that CloneBeside retained, has not left the disk.
// The removal of old WAL files does not count, because their changes remain in the data.
//
// The function is cheap if nothing was discarded. It is not safe for concurrent use.
func (c *Cluster) TrackDiscarded(node string) func() []RecordID {
	s := c.server(node)
	var seen [2][]*Record // WAL is never changed in place, so these slices keep their contents
	return func() []RecordID {
		if s == nil {
			return nil
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		before := seen
		seen = [2][]*Record{s.disk.wal.records, nil}
		if s.disk.kept != nil {
			seen[1] = s.disk.kept.wal.records
		}
		if extendsInPlace(seen[0], before[0]) && extendsInPlace(seen[1], before[1]) {
			return nil
		}
		var discarded []RecordID
		for _, r := range slices.Concat(before[0], before[1]) {
			if !s.disk.wal.contains(r) && (s.disk.kept == nil || !s.disk.kept.wal.contains(r)) {
				discarded = append(discarded, r.ID)
			}
		}
		slices.Sort(discarded)
		return slices.Compact(discarded)
	}
}

// extendsInPlace reports whether now is the result of appending to before without reallocation.
func extendsInPlace(now, before []*Record) bool {
	return len(before) == 0 || len(now) >= len(before) && &now[0] == &before[0]
}

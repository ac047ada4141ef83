package memory

import "slices"

// Snapshot is a point-in-time copy of a Cluster. Like a backup of a real store, it includes the
// sessions.
type Snapshot struct {
	keys     keys
	sessions []session
}

// Snapshot returns a copy of the cluster's contents.
func (c *Cluster) Snapshot() Snapshot {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.expireDue()
	copied := Snapshot{keys: slices.Clone(c.keys)}
	for _, s := range c.sessions {
		copied.sessions = append(copied.sessions, session{id: s.id, ttl: s.ttl})
	}
	return copied
}

// Restore replaces the cluster's contents with a snapshot. Keys get their old revisions back. The
// snapshot's sessions are revived with a full TTL, even if they have ended, and newer sessions are
// lost. New revisions continue above the highest one ever used, which real stores may not
// guarantee.
func (c *Cluster) Restore(copied Snapshot) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.sessions {
		s.timer.Stop()
	}
	c.sessions = nil
	for _, s := range copied.sessions {
		alive := &session{id: s.id, ttl: s.ttl}
		c.sessions = append(c.sessions, alive)
		c.extend(alive)
	}
	var changed []string
	for _, kv := range slices.Concat(c.keys, copied.keys) {
		changed = append(changed, kv.Key)
	}
	slices.Sort(changed)
	c.keys = slices.Clone(copied.keys)
	c.notify(slices.Compact(changed))
}

package pgmodel

import "slices"

// View caches the enabled events of each server, for callers that need them after every step. Most
// events affect only one or two servers. A View is not safe for concurrent use.
type View struct {
	c       *Cluster
	seen    []uint64 // each server's version at the last Update; 0 before the first
	enabled [][]Event
	changed []int
}

// View returns a new, empty View of the cluster.
func (c *Cluster) View() *View {
	return &View{c: c, seen: make([]uint64, len(c.servers)), enabled: make([][]Event, len(c.servers))}
}

// Update recomputes the events of the servers that may have changed since the last call, and
// returns their indexes in Cluster.Nodes. The slice is valid until the next call. The cluster
// cannot detect changes in Config.Reachable, so pass true to recompute all servers if reachability
// may have changed.
func (v *View) Update(all bool) []int {
	c := v.c
	v.changed = v.changed[:0]
	c.mu.Lock()
	defer c.mu.Unlock()
	for n, s := range c.servers {
		version := 1 + c.version + s.version
		if version == v.seen[n] && !all {
			continue
		}
		v.seen[n] = version
		a := eventCollector{node: s.Name, found: v.enabled[n][:0]}
		s.events(&a)
		v.enabled[n] = a.found
		v.changed = append(v.changed, n)
	}
	return v.changed
}

// Enabled returns the events of the n-th node as of the last Update, in the same order as
// Cluster.Enabled. The slice is valid until the next Update.
func (v *View) Enabled(n int) []Event { return v.enabled[n] }

// invalidateViews marks the servers whose enabled events may have changed after event e fired on s.
// A routine replication event affects only s and the peer on that connection. Any other event
// invalidates all servers.
func (c *Cluster) invalidateViews(s *server, e Event, generation uint64) {
	if len(c.off) > 0 || s.generation != generation || s.proc == nil {
		c.version++
		return
	}
	other := ""
	switch e.Action {
	case actionFlush, actionReplay, actionAcknowledge:
	case actionShip, actionReply, actionReceive:
		other = s.proc.peer(e.Process)
	default:
		c.version++
		return
	}
	s.version++
	if o := c.server(other); o != nil && o != s {
		o.version++
	}
}

// peer returns the node at the other end of a process's connection, or "" if there is none.
func (p *process) peer(name string) string {
	if r := p.receiver; r != nil && r.label == name && r.conn != nil {
		return r.conn.to
	}
	if i := slices.IndexFunc(p.senders, func(w *sender) bool { return w.label == name }); i >= 0 {
		return p.senders[i].conn.from
	}
	return ""
}

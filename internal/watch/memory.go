package watch

import (
	"context"
	"reflect"
	"slices"
)

// maxKnownAgents limits Memory.Agents. Beyond it, the agents that left first are forgotten.
const maxKnownAgents = 32

// Memory is what a Watcher needs in order to continue after a restart. It is stored as JSON.
type Memory struct {
	Cluster string `json:"cluster"`
	// Agents lists the URLs that agents have reported, starting with the most recent ones. It includes
	// stopped agents, because those may be the only ones that come back after a shutdown.
	Agents []string `json:"agents"`
	// Primary is the last reported primary. Its state is Open if it was last seen open, and has not
	// been seen to stop or to be replaced since.
	Primary Server  `json:"primary"`
	Site    pairing `json:"site,omitzero"`
}

// restore continues from an earlier Watcher's memory.
func (w *Watcher) restore(m Memory) {
	w.memory = m
	w.site = m.Site
	w.known = m.Agents
	w.reported = m.Primary
	w.reported.State = Closed
	w.steady = m.Primary.State == Open
}

// learn adds the agents that are currently reported to the known ones.
func (w *Watcher) learn(listed []string) {
	known := slices.Compact(slices.Sorted(slices.Values(listed)))
	for _, u := range w.known {
		if !slices.Contains(listed, u) && len(known) < maxKnownAgents {
			known = append(known, u)
		}
	}
	w.known = known
}

// memorize updates the memory, and has it saved if it has changed.
func (w *Watcher) memorize() {
	next := Memory{Cluster: w.cluster, Agents: w.known, Primary: w.reported, Site: w.site}
	if next.Cluster == "" {
		next.Cluster = w.memory.Cluster
	}
	next.Primary.State = Closed
	if w.steady {
		next.Primary.State = Open
	}
	if reflect.DeepEqual(next, w.memory) {
		return
	}
	w.memory = next
	select {
	case <-w.unsaved: // It is outdated.
	default:
	}
	w.unsaved <- next
}

// save passes the changes of the memory to Config.Save until ctx ends. It runs in its own goroutine,
// so that a slow disk does not delay a failover.
func (w *Watcher) save(ctx context.Context) {
	for ctx.Err() == nil || len(w.unsaved) > 0 {
		select {
		case m := <-w.unsaved:
			w.cfg.Save(m)
		case <-ctx.Done():
		}
	}
}

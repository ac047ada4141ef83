// Package departure decides how a primary prepares for the planned exit of other nodes.
//
// A node can take the primary's write lease with it: its agent may run one of the store's servers,
// and it may be the last member that promises not to vote. When the lease expires, the primary is
// stopped with an immediate shutdown. An exiting node therefore announces its departure, and waits
// for the primary's permission. If the lease would not outlast the departure, the primary first
// shuts down cleanly, while that node still keeps the lease valid and acknowledges the last commits.
//
// Safety does not depend on this package. A node that gets no response leaves anyway, and the write
// lease is enforced as after any failure.
package departure

import (
	"sync"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
)

// View is the state of the cluster as the primary observes it.
type View struct {
	// Sessions has the store session of each running node. It is nil if the store is unavailable.
	Sessions map[string]dcs.SessionID
	// StoreHosts returns the nodes whose agents run the store's servers, or none if the store is external.
	StoreHosts func() []string
	// LockValid is true if the lease of the leader lock has not expired.
	LockValid bool
	// Unlimited is true if the write lease depends on neither the store nor the members.
	Unlimited bool
	Quorum    quorum.Config
	// Streaming lists the members that are connected to the primary.
	Streaming []quorum.Member
}

// List holds the departures that have been announced to the primary of one term. The zero value is
// empty. Announce is safe for concurrent use; only the node's loop calls the other methods.
type List struct {
	mu      sync.Mutex // protects leaving; never held while blocking
	leaving map[string]*departure

	sessions map[string]dcs.SessionID // as of the last read of the store
	deserted bool
}

// departure is the announced exit of one agent.
type departure struct {
	permitted bool
	delivered bool          // the node has received the permission
	session   dcs.SessionID // the node's session when it was given the permission
}

// Announce records that a node wants to exit, and reports whether it must wait.
func (l *List) Announce(node string) (wait bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	d := l.leaving[node]
	if d == nil || d.delivered { // A permission is valid for one exit.
		if l.leaving == nil {
			l.leaving = map[string]*departure{}
		}
		l.leaving[node] = &departure{}
		return true
	}
	d.delivered = d.permitted
	return !d.permitted
}

// Observe processes an observation. The hold argument keeps all nodes waiting, and the serving
// argument is true while the primary has a server that a lease expiry would stop. Observe permits
// the departures unless that server must be shut down first; see Deserted.
func (l *List) Observe(v View, serving, hold bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if v.Sessions != nil {
		l.sessions = v.Sessions
		l.forgetExited()
	}
	// An outage that no node has announced is a fault, during which the primary serves for as long
	// as it can.
	if !l.deserted && !l.anyWaiting() {
		return
	}
	l.deserted = !l.leaseLasts(v, "")
	if hold || l.deserted && serving {
		return
	}
	for node, d := range l.leaving {
		if !d.permitted {
			d.permitted = true
			d.session = l.sessions[node]
		}
	}
}

// Deserted reports whether departures have left the write lease without a source, or are about to.
// The server must then be shut down, and must not be started until enough nodes are back.
func (l *List) Deserted() bool { return l.deserted }

// Waiting reports whether a node is waiting for its permission.
func (l *List) Waiting() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.anyWaiting()
}

// StrandsSuccessor reports whether a member stays that could take over from the given primary, but
// could not keep its write lease after the exit of that primary.
func (l *List) StrandsSuccessor(v View, primary string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	candidates := l.staying(v.Streaming)
	if len(candidates) == 0 {
		return false
	}
	v.Streaming = candidates[1:] // The successor needs the promises of the others.
	return !l.leaseLasts(v, primary)
}

// HasSuccessor reports whether the cluster can be expected to accept writes again after the exit of
// the given primary.
func (l *List) HasSuccessor(v View, primary string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.anyWaiting() { // The whole cluster is probably being stopped.
		return false
	}
	// The election needs the store, and the winner needs k standbys.
	return l.storeLasts(v.StoreHosts(), primary) && len(l.staying(v.Streaming)) > v.Quorum.K
}

func (l *List) anyWaiting() bool {
	for _, d := range l.leaving {
		if !d.permitted {
			return true
		}
	}
	return false
}

// forgetExited removes the departures that the store already shows, so that a node counts again
// when its next agent is running.
func (l *List) forgetExited() {
	for node, d := range l.leaving {
		if d.delivered && l.sessions[node] != d.session {
			delete(l.leaving, node)
		}
	}
}

// leaseLasts reports whether a write lease can be renewed without the departing nodes and without
// the node in the also argument.
func (l *List) leaseLasts(v View, also string) bool {
	if v.Unlimited {
		return true
	}
	if v.LockValid && l.storeLasts(v.StoreHosts(), also) {
		return true
	}
	promisesNeeded := v.Quorum.K
	if v.Quorum.Mode == quorum.ModeAsync { // One vote can decide an election.
		promisesNeeded = len(v.Quorum.Members)
	}
	return len(l.staying(v.Streaming)) >= promisesNeeded
}

// storeLasts reports whether the store keeps a majority of its servers.
func (l *List) storeLasts(hosts []string, also string) bool {
	remaining := 0
	for _, node := range hosts {
		if node != also && l.stays(node) {
			remaining++
		}
	}
	return len(hosts) == 0 || remaining > len(hosts)/2
}

// stays reports whether a node's agent is running and has not announced a departure.
func (l *List) stays(node string) bool {
	_, running := l.sessions[node]
	return running && l.leaving[node] == nil
}

// staying returns the members whose agents stay. A walsender alone is no evidence, because it may
// outlive its standby.
func (l *List) staying(members []quorum.Member) []quorum.Member {
	var staying []quorum.Member
	for _, m := range members {
		if l.stays(m.Node) {
			staying = append(staying, m)
		}
	}
	return staying
}

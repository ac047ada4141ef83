package ha

import (
	"context"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/peer"
)

// API connects a [Node] or an [Instance] to the other nodes and to clients, without the store.
// Open of package [github.com/pghad/pghad/ha/api] returns one that uses HTTP, and the simulator has
// one in hatest.Env. Only a transport of your own needs the methods.
//
// With an API on every node, the replicas replace a failed primary within seconds, and a primary
// keeps accepting writes while the store is unavailable. Without one, a failover waits for the leader
// lock to expire, and the primary stops if the store is unavailable for as long.
type API interface {
	// Attach is called once, by NewNode or NewInstance. From then on, the API passes the requests of
	// other nodes to [Node.Promise]. The node calls the returned handlers after the program's own.
	Attach(node *Node) (Events, error)
	// URL returns the address at which other nodes reach this API. The node publishes it.
	URL() string
	// AskPromise sends a request to another node. An error, including a timeout, counts as neither a
	// promise nor a refusal. AskPromise must return when ctx is done.
	AskPromise(ctx context.Context, to Peer, ask PromiseRequest) (Promise, error)
	// DrainingClients lets a drain end as soon as the clients have finished; see
	// NodeConfig.DrainTimeout. It reports whether a client has yet to confirm the notice, which is
	// awaited for up to a second, and whether there are clients that follow the notice without
	// confirming it, which get at least 400 ms. It must not block.
	DrainingClients() (busy, unconfirmed bool)
}

// The messages of an [API]. They can be encoded as JSON.
type (
	// Peer has the Name and the APIURL of a node.
	Peer = peer.Peer
	// PromiseRequest asks a quorum member not to vote for an interval.
	PromiseRequest = peer.PromiseRequest
	// Promise is the member's response.
	Promise = peer.Promise
)

// Operator returns an Operator for the node's cluster, which uses the node's store and clock.
func (n *Node) Operator() (*admin.Operator, error) { return n.operator() }

// attachAPI is the last step of creating a node, because the API may call the node at once.
func (n *Node) attachAPI() error {
	if n.cfg.API == nil {
		return nil
	}
	n.leader.coordinator.drainingClients = n.cfg.API.DrainingClients
	events, err := n.cfg.API.Attach(n)
	if err != nil {
		return err
	}
	n.subscribe(events)
	return nil
}

// subscribe adds handlers to the node and its pieces.
func (n *Node) subscribe(events Events) {
	n.cfg.Events.add(events)
	n.elector.cfg.Events.add(events)
	n.leader.coordinator.cfg.Events.add(events)
}

// apiURL returns the URL of the node's API, or "" if it has none.
func (e *env) apiURL() string {
	if e.cfg.API == nil {
		return ""
	}
	return e.cfg.API.URL()
}

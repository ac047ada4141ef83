package ha

import (
	"context"
	"fmt"
)

// Promise handles a primary's request that this node not vote for an interval; see PromiseRequest.
// It does not block and may be called from any goroutine, even before or after Run. It returns an
// error if the request is for another cluster.
func (n *Node) Promise(_ context.Context, ask PromiseRequest) (Promise, error) {
	if ask.Cluster != n.keys.Prefix() {
		return Promise{}, fmt.Errorf("promise: this node belongs to cluster %s, but the request is for %.100q", n.keys.Prefix(), ask.Cluster)
	}
	promise := n.follower.promiser.Promise(ask)
	if promise.Given {
		n.follower.primary.Heard()
	}
	return promise, nil
}

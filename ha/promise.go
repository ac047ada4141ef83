package ha

import (
	"context"
	"fmt"
)

// Promise answers a primary that asks this node not to vote for a while: see PromiseRequest. It does
// not block, and may be called from any goroutine, also when Run has not begun or has ended. It
// returns an error if the request is for another cluster.
func (n *Node) Promise(_ context.Context, ask PromiseRequest) (Promise, error) {
	if ask.Cluster != n.keys.Prefix() {
		return Promise{}, fmt.Errorf("promise: this node belongs to %s, and the request is for %.100q", n.keys.Prefix(), ask.Cluster)
	}
	promise := n.follower.promiser.Promise(ask)
	if promise.Given {
		n.follower.primary.Heard()
	}
	return promise, nil
}

// Package peer defines the requests that nodes send to each other, without the store.
package peer

import (
	"context"
	"time"

	"github.com/pghad/pghad/ha/quorum"
)

// Peers sends requests directly to other nodes, without the store. Package ha/api implements it
// over HTTP.
type Peers interface {
	// AskPromise requests a promise from one node. An error, including a timeout, counts as neither
	// a promise nor a refusal. It must return when ctx is done.
	AskPromise(ctx context.Context, peer Peer, ask PromiseRequest) (Promise, error)
}

// Prober is an optional interface of Peers that tests a connection before it is needed. An
// ha.Node regularly probes the other nodes, and reports failures in its log and in members/<host>.
// See ha.NodeStatus.Warnings.
type Prober interface {
	// ProbePeer returns nil if the named node of the given cluster (see PromiseRequest) responds
	// and accepts this node's credentials. It does not request a promise.
	ProbePeer(ctx context.Context, peer Peer, cluster string) error
}

// Peer is the name and address of another node.
type Peer struct {
	Name   string
	APIURL string // as published by the node
}

// PromiseRequest is a primary's request that a quorum member not vote for an interval, so that no
// other node can be elected. It is sent as a heartbeat, and whenever the leader lock cannot be
// renewed. The primary's write lease can rest on such a promise not to vote, which is unrelated to
// a node's promised term.
type PromiseRequest struct {
	Cluster string        `json:"cluster"` // the cluster's key prefix; see record.Keys
	Term    uint64        `json:"term"`
	Nonce   string        `json:"nonce"` // the nonce of the term's election
	Primary quorum.Member `json:"primary"`
	Member  quorum.Member `json:"member"` // the incarnation that must answer
	For     time.Duration `json:"for"`    // in nanoseconds, measured from when the member promises
	// Ended turns the request into a notification that no server of the term is running, which
	// releases the member from its promises for that term. Older releases refuse it and wait for
	// their promises to expire.
	Ended bool `json:"ended,omitempty"`
	// Leaving is the name of a node that is about to exit. That node sends the request, and both Primary
	// and Member identify the primary. See Promise.Wait. Older releases reject such a request.
	Leaving string `json:"leaving,omitempty"`
	// Compare turns the request into a question from a primary that may be hung. Promise.Given then
	// means that the member's own server makes progress, and that the member could vote. Older releases
	// reject such a request.
	Compare bool `json:"compare,omitempty"`
	// Release, if not nil, asks the member to shorten its promises to For. The member does so only if the
	// value is the Ticket of its latest longer promise. Older releases reject such a request.
	Release *int64 `json:"release,omitempty"`
}

// IsForPromise reports whether the request asks for a promise, and is not one of the other messages.
func (r PromiseRequest) IsForPromise() bool {
	isNotice := r.Ended || r.Leaving != "" || r.Release != nil
	return !isNotice && !r.Compare
}

// Promise is a member's response to a PromiseRequest.
type Promise struct {
	Given  bool          `json:"given"`
	Member quorum.Member `json:"member"`
	Why    string        `json:"why,omitempty"` // the reason for a refusal
	// Wait answers PromiseRequest.Leaving. The node must repeat that request until Wait is false,
	// because the primary may have to shut down first.
	Wait bool `json:"wait,omitempty"`
	// Ticket accompanies the refusal of a PromiseRequest.Release.
	Ticket int64 `json:"ticket,omitempty"`
	// Hung accompanies the refusal of a PromiseRequest.Compare if the member's own disk or server hangs.
	Hung bool `json:"hung,omitempty"`
	// Resent is set by the requester's transport if the network lost the request at first.
	Resent bool `json:"-"`
}

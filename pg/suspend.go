package pg

import "context"

// Suspender is an optional interface of a Controller that pauses the server without ending its
// sessions. Fast failover requires it: a primary that loses contact with its standbys cannot tell
// whether it is being replaced or the whole network is down, so ha.Node suspends the server until it
// knows. Without a Suspender, a failed primary is replaced only when its lease expires.
//
// Both methods may be called while another method runs, and do nothing if no server is running. An
// immediate Stop also terminates a suspended server.
type Suspender interface {
	// Suspend returns nil once no process of the server can respond to a client or a standby.
	Suspend(ctx context.Context) error
	// Resume lets a suspended server continue, unless ctx is already done.
	Resume(ctx context.Context) error
}

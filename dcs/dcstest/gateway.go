package dcstest

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/timectx"
)

// Mishap is a way in which a gateway or proxy mishandles a write.
type Mishap string

const (
	// RefusedAfterwards means that the servers apply the write, and the gateway then returns its
	// own error.
	RefusedAfterwards Mishap = "refused afterwards"
	// RefusedBefore means that the gateway returns an error, and the servers apply the write up to
	// a second later.
	RefusedBefore Mishap = "refused before"
	// SentTwice means that the gateway sends the write twice and returns the second response.
	SentTwice Mishap = "sent twice"
)

// Gateway is implemented by a Cluster that can inject a Mishap for a named client.
type Gateway interface {
	// Misdirect injects the gateway fault into the client's next write. The channel is closed when
	// the servers have applied that write.
	Misdirect(client string, mishap Mishap) (done <-chan struct{})
}

var canMisdirect = newCapability[Gateway]("Gateway", false)

var gatewayCases = []suiteCase{
	{
		name:    "GatewayErrorAfterWriteIsUnknown",
		meaning: "a gateway loses its connection to the store after a write, and the node believes that the write failed.",
		needs:   []capability{canMisdirect},
		run:     func(t *testing.T, e *env) { misdirectedWriteOutcomes(t, e, RefusedAfterwards) },
	},
	{
		name:    "GatewayErrorBeforeWriteIsUnknown",
		meaning: "a gateway times out on a write that it has forwarded, and the write is applied after the node has acted on the error.",
		needs:   []capability{canMisdirect},
		run:     func(t *testing.T, e *env) { misdirectedWriteOutcomes(t, e, RefusedBefore) },
	},
	{
		name:    "DuplicateWriteIsNotConflict",
		meaning: "a proxy sends a write twice, and the node mistakes its own write for another node's.",
		needs:   []capability{canMisdirect},
		run:     func(t *testing.T, e *env) { misdirectedWriteOutcomes(t, e, SentTwice) },
	},
}

// misdirectedWriteOutcomes verifies that a write that a gateway mishandled is never reported as
// definitely failed. It tests a creation and a compare-and-swap, both of which would conflict with
// a duplicate.
func misdirectedWriteOutcomes(t *testing.T, e *env, mishap Mishap) {
	a, b := e.client(t, "a"), e.client(t, "b")
	before := e.put(t, a, "swapped", "before")
	for _, write := range []struct {
		name string
		old  dcs.Revision
	}{{"created", 0}, {"swapped", before}} {
		done := as[Gateway](e).Misdirect(e.who("a"), mishap)
		_, err := dcs.CompareAndSwap(e.ctx, a, e.key(write.name), write.old, []byte("after"), "")
		select {
		case <-done:
		case <-e.ctx.Done():
			require.NoError(t, context.Cause(e.ctx), "the write was never applied")
		}
		require.NoError(t, timectx.Sleep(e.ctx, e.clk, grace/4)) // wait until its response would have arrived
		require.Equal(t, "after", string(e.get(t, b, write.name).Value))
		require.False(t, dcs.SurelyNotDone(err), "%s was written, but the writer got: %v", write.name, err)
	}
}

// pendingGatewayFault is a gateway fault that a Link will inject into its next write.
type pendingGatewayFault struct {
	mishap Mishap
	done   chan struct{}
}

// errGateway is the error that a correct store returns for a write that a gateway rejected.
var errGateway = fmt.Errorf("%w: the gateway lost its connection to the store", dcs.ErrAmbiguous)

// Misdirect injects the gateway fault into the next Commit on this link that writes a key. See
// Gateway.
func (l *Link) Misdirect(mishap Mishap) (done <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.next = &pendingGatewayFault{mishap, make(chan struct{})}
	return l.next.done
}

// misdirect returns the fault that simulates the pending gateway fault, if it applies to the call
// c. The caller must hold mu.
func (l *Link) misdirect(c storeCall) (callFault, bool) {
	if l.next == nil || c.Kind != kindCommit || len(c.Txn.Then) == 0 {
		return callFault{}, false
	}
	next := l.next
	l.next = nil
	fault := callFault{Done: sync.OnceFunc(func() { close(next.done) })}
	switch next.mishap {
	case RefusedAfterwards:
		fault.Answer = errGateway
	case RefusedBefore:
		fault.Answer, fault.Early, fault.Delay = errGateway, true, brief
	case SentTwice:
		fault.Twice = true
	}
	return fault, true
}

package daemon

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
)

const (
	// heartbeatWindow is the period over which late heartbeats are counted.
	heartbeatWindow = 30 * time.Second
	// minLateHeartbeats is high enough to ignore a single interruption, such as an agent restart.
	minLateHeartbeats = 4
)

// heartbeatWatch notices on a replica that the primary's heartbeats keep arriving late. A primary
// that loses many packets is not replaced, because its WAL still trickles in, so an operator has to
// know. The replicas report this, because such a primary can hardly write to the store.
type heartbeatWatch struct {
	api.Promiser
	ttl time.Duration
	now func() time.Time

	mu      sync.Mutex // protects the fields below; never held while blocking
	primary string
	term    uint64
	last    time.Time   // when the last heartbeat arrived
	late    []time.Time // when the last minLateHeartbeats late ones did
}

// observe passes the REST API's promise requests through the watch.
func (w *heartbeatWatch) observe(cfg *api.HandlerConfig) error {
	w.Promiser = cfg.Promiser
	cfg.Promiser = w
	return nil
}

// Promise implements api.Promiser.
func (w *heartbeatWatch) Promise(ctx context.Context, ask ha.PromiseRequest) (ha.Promise, error) {
	promise, err := w.Promiser.Promise(ctx, ask)
	// The longer promises of a store outage are not requested at a fixed rate.
	if isHeartbeat := ask.IsForPromise() && ask.For < w.ttl/2; isHeartbeat && promise.Given {
		w.note(ask)
	}
	return promise, err
}

func (w *heartbeatWatch) note(ask ha.PromiseRequest) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := w.now()
	switch {
	case ask.Term != w.term:
		w.term = ask.Term
		w.primary = ask.Primary.Node
		w.late = nil
	case now.Sub(w.last) > ask.For/2: // A promise lasts for five heartbeats, so one retransmission does not count.
		w.late = append(w.late, now)
		w.late = slices.Delete(w.late, 0, max(len(w.late)-minLateHeartbeats, 0))
	}
	w.last = now
}

// warnings is the fetch function of a warningSource.
func (w *heartbeatWatch) warnings(context.Context) ([]pg.Warning, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.late) < minLateHeartbeats || w.now().Sub(w.late[0]) > heartbeatWindow {
		return nil, nil
	}
	return []pg.Warning{warn.LateHeartbeats.Newf("heartbeats from primary %s keep arriving late, so the network is losing packets or a host is overloaded; "+
		"if all replicas report this and commits are slow, replace the primary with pghad switchover, or else with pghad failover --depose", w.primary)}, nil
}

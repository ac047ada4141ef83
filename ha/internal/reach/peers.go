package reach

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/internal/peer"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/internal/timing"
)

// probeEvery is how often a node probes its connection to each other node.
const probeEvery = 30 * time.Second

// Peers probes the connections to the other agents. The primary needs these connections to survive
// a store outage, so problems such as a wrong password must be found before an outage.
type Peers struct {
	Prober peer.Prober // nil disables probing
	Prefix string      // the prefix of the cluster's keys
	// Others returns the other nodes in the store. It returns false if the store is unavailable or
	// has not been read yet.
	Others func() ([]peer.Peer, bool)

	Timing timing.Timing
	Clock  clock.Clock
	Logger *slog.Logger

	failed   map[string]*peerFailure  // by node name; used only by Watch
	warnings atomic.Pointer[[]string] // the current warnings
}

// peerFailure describes a connection whose recent probes have failed.
type peerFailure struct {
	since time.Time
	text  string // the warning; "" until the failure is reported
}

// Warnings returns a sorted list with one warning for each unreachable node.
func (p *Peers) Warnings() []string {
	if warnings := p.warnings.Load(); warnings != nil {
		return *warnings
	}
	return nil
}

// Watch probes the connections until ctx ends.
func (p *Peers) Watch(ctx context.Context) {
	if p.Prober == nil {
		return
	}
	p.failed = map[string]*peerFailure{}
	for pause := p.Timing.Observe; timectx.Sleep(ctx, p.Clock, pause) == nil; {
		pause = p.probeAll(ctx)
	}
}

// probeAll probes every node in the store and returns the pause before the next round. It does
// nothing while the store is unavailable, because the connections are then in use for promises.
func (p *Peers) probeAll(ctx context.Context) (pause time.Duration) {
	peers, seen := p.Others()
	if !seen {
		return p.Timing.Observe
	}
	pause = probeEvery
	errs := p.probe(ctx, peers)
	if ctx.Err() != nil {
		return 0
	}
	for name := range p.failed {
		if !slices.ContainsFunc(peers, func(other peer.Peer) bool { return other.Name == name }) {
			p.restored(ctx, name, "the node has left the cluster")
		}
	}
	var texts []string
	for i, other := range peers {
		if errs[i] == nil {
			p.restored(ctx, other.Name, "it responds")
			continue
		}
		text := p.fails(ctx, other.Name, errs[i])
		if text == "" {
			pause = min(pause, p.gracePeriod())
			continue
		}
		texts = append(texts, text)
	}
	slices.Sort(texts)
	p.warnings.Store(&texts)
	return pause
}

// probe probes all peers concurrently and returns their errors in the same order.
func (p *Peers) probe(ctx context.Context, peers []peer.Peer) []error {
	errs := make([]error, len(peers))
	asked, cancel := timectx.With(ctx, p.Clock, p.Timing.Request, "probing the connections to other nodes")
	defer cancel()
	var wait sync.WaitGroup
	for i, other := range peers {
		wait.Go(func() { errs[i] = p.Prober.ProbePeer(asked, other, p.Prefix) })
	}
	wait.Wait()
	return errs
}

// gracePeriod returns how long a connection may fail before it is reported. By then the record of a
// stopped node has expired.
func (p *Peers) gracePeriod() time.Duration { return 2 * p.Timing.TTL }

// fails records a failure. It returns the warning, or "" during the grace period.
func (p *Peers) fails(ctx context.Context, name string, err error) string {
	failure := p.failed[name]
	if failure == nil {
		p.failed[name] = &peerFailure{since: p.Clock.Now()}
		return ""
	}
	if failure.text == "" {
		if p.Clock.Since(failure.since) < p.gracePeriod() {
			return ""
		}
		p.Logger.WarnContext(ctx, "peer connection is broken; without it the primary stops when the store is unavailable", "peer", name, "error", err)
	}
	failure.text = fmt.Sprintf("the peer connection to %s is broken: %v; without it the primary stops when the store is unavailable", name, err)
	return failure.text
}

// restored records that a connection is no longer failing.
func (p *Peers) restored(ctx context.Context, name, why string) {
	if failure := p.failed[name]; failure != nil && failure.text != "" {
		p.Logger.InfoContext(ctx, "peer connection restored", "peer", name, "because", why,
			"after", p.Clock.Since(failure.since).Round(time.Second).String())
	}
	delete(p.failed, name)
}

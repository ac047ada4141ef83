package reach

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/peer"
	"github.com/pghad/pghad/internal/timing"
)

// fakeProber is a Prober whose connections can be made to fail.
type fakeProber struct {
	mu     sync.Mutex
	broken map[string]bool
	probes int
}

func (p *fakeProber) ProbePeer(_ context.Context, to peer.Peer, cluster string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.probes++
	if cluster != "/service/orders/" || p.broken[to.Name] {
		return errors.New("password is wrong")
	}
	return nil
}

func (p *fakeProber) set(name string, broken bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.broken[name] = broken
}

func (p *fakeProber) count() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.probes
}

// TestBrokenPeerConnectionIsReported verifies that one message is logged when a connection breaks
// and one when it recovers, and that the node reports a warning in between. A node that is down
// does not count as a broken connection.
func TestBrokenPeerConnectionIsReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		peers := &fakeProber{broken: map[string]bool{"b": true, "d": true}}
		var shown atomic.Pointer[[]peer.Peer]
		p := &Peers{
			Prober: peers, Prefix: "/service/orders/", Timing: timing.Timing{}.Defaults(), Clock: clock.New(), Logger: slog.New(slog.NewTextHandler(&log, nil)),
			Others: func() ([]peer.Peer, bool) {
				if now := shown.Load(); now != nil {
					return *now, true
				}
				return nil, false
			},
		}
		shows := func(names ...string) {
			var now []peer.Peer
			for _, name := range names {
				now = append(now, peer.Peer{Name: name, APIURL: "http://" + name})
			}
			shown.Store(&now)
		}
		ctx, end := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { p.Watch(ctx); close(done) }()

		time.Sleep(time.Hour)
		require.Zero(t, peers.count(), "no probes before the store has been read")
		shows("b", "c", "d")
		time.Sleep(p.Timing.TTL)
		shows("b", "c") // d was down, and its record has expired
		require.Empty(t, p.Warnings(), "no warning during the grace period")
		time.Sleep(time.Minute)
		require.Equal(t, []string{"the peer connection to b is broken: password is wrong; without it the primary stops when the store is unavailable"}, p.Warnings())
		time.Sleep(time.Hour)
		require.Less(t, peers.count(), 2*60*4, "too many probes")
		peers.set("b", false)
		time.Sleep(time.Minute)
		require.Empty(t, p.Warnings())
		end()
		<-done
		lines := strings.Split(strings.TrimSpace(log.String()), "\n")
		require.Len(t, lines, 2, log.String())
		require.Contains(t, lines[0], "level=WARN")
		require.Contains(t, lines[0], `peer=b error="password is wrong"`)
		require.Contains(t, lines[1], "peer connection restored")
	})
}

// hungProber is a Prober whose probes never return, not even after their timeout.
type hungProber struct {
	release <-chan struct{}
	probes  atomic.Int64
}

func (p *hungProber) ProbePeer(context.Context, peer.Peer, string) error {
	p.probes.Add(1)
	<-p.release
	return nil
}

func TestHungProbesDoNotAccumulate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		prober := &hungProber{release: ctx.Done()}
		others := []peer.Peer{{Name: "b"}, {Name: "c"}}
		p := &Peers{
			Prober: prober,
			Others: func() ([]peer.Peer, bool) { return others, true },
			Timing: timing.Timing{}.Defaults(),
			Clock:  clock.New(),
			Logger: slog.New(slog.DiscardHandler),
		}
		p.Watch(ctx)
		require.EqualValues(t, len(others), prober.probes.Load())
	})
}

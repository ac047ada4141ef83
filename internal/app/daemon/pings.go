package daemon

import (
	"context"
	"sync"
	"time"

	"github.com/pghad/pghad/internal/app/clusterview"
)

// pingCacheTTL is how long a ping result is reused, so that many API clients do not cause many
// pings.
const pingCacheTTL = time.Second

// pingCache caches ping results and allows one ping per server at a time.
type pingCache struct {
	mu    sync.Mutex // protects known; never held while blocking
	known map[string]*pingResult
}

type pingResult struct {
	done chan struct{} // closed once err and at are set
	err  error
	at   time.Time
}

// ping pings a server or returns a recent result. It ignores the context, because other callers may
// be waiting for the same ping.
func (p *pingCache) ping(_ context.Context, address string) error {
	p.mu.Lock()
	one := p.known[address]
	if one == nil || one.expired() {
		one = &pingResult{done: make(chan struct{})}
		if p.known == nil {
			p.known = map[string]*pingResult{}
		}
		p.known[address] = one
		p.mu.Unlock()
		one.err = clusterview.Ping(context.Background(), address)
		one.at = time.Now()
		close(one.done)
		return one.err
	}
	p.mu.Unlock()
	<-one.done
	return one.err
}

func (p *pingResult) expired() bool {
	select {
	case <-p.done:
		return time.Since(p.at) > pingCacheTTL
	default:
		return false
	}
}

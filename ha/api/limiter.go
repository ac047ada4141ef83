package api

import (
	"math"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/benbjohnson/clock"
)

// maxSources is the number of addresses that a limiter tracks individually. Any further addresses
// share one bucket.
const maxSources = 1024

// limiter is a leaky-bucket rate limiter with a limit per address and a total limit.
type limiter struct {
	clock clock.Clock
	each  rate
	all   rate

	mu      sync.Mutex // guards the fields below; never held while blocking
	sources map[netip.Addr]*bucket
	shared  bucket // for addresses beyond maxSources
	whole   bucket
}

// rate is a sustained rate and a burst size.
type rate struct{ perSecond, burst float64 }

// bucket tracks the usage of one rate.
type bucket struct {
	used float64 // increases with each request and drains over time
	at   time.Time
}

func newLimiter(clk clock.Clock, each, all rate) *limiter {
	return &limiter{clock: clk, each: each, all: all, sources: make(map[netip.Addr]*bucket)}
}

// allow reports whether a request from source is within the limits, and counts it if so.
func (l *limiter) allow(source netip.Addr) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.clock.Now()
	own := l.source(source, now)
	own.drain(now, l.each)
	l.whole.drain(now, l.all)
	if own.used+1 > l.each.burst || l.whole.used+1 > l.all.burst {
		return false
	}
	own.used++
	l.whole.used++
	return true
}

// refund reverses one successful call of allow.
func (l *limiter) refund(source netip.Addr) {
	l.mu.Lock()
	defer l.mu.Unlock()
	own := l.source(source, l.clock.Now())
	own.used = max(0, own.used-1)
	l.whole.used = max(0, l.whole.used-1)
}

// source returns the bucket for an address.
func (l *limiter) source(source netip.Addr, now time.Time) *bucket {
	if b, known := l.sources[source]; known {
		return b
	}
	if len(l.sources) >= maxSources {
		for address, b := range l.sources {
			b.drain(now, l.each)
			if b.used == 0 { // an empty bucket equals a new one
				delete(l.sources, address)
			}
		}
	}
	if len(l.sources) >= maxSources {
		return &l.shared
	}
	b := new(bucket)
	l.sources[source] = b
	return b
}

// drain reduces the usage according to the elapsed time.
func (b *bucket) drain(now time.Time, r rate) {
	if passed := now.Sub(b.at); passed > 0 {
		b.used = math.Max(0, b.used-passed.Seconds()*r.perSecond)
		b.at = now
	}
}

// sourceOf returns the address that limits apply to. For IPv6 that is the /64 network, because a
// single host often controls all of its addresses.
func sourceOf(remote string) netip.Addr {
	host, _, err := net.SplitHostPort(remote)
	if err != nil {
		return netip.Addr{}
	}
	address, err := netip.ParseAddr(host)
	if err != nil {
		return netip.Addr{}
	}
	address = address.Unmap().WithZone("")
	if address.Is6() && !address.IsLoopback() {
		if network, err := address.Prefix(64); err == nil {
			return network.Addr()
		}
	}
	return address
}

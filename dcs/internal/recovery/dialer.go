package recovery

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/internal/timectx"
)

const (
	// headStart is how long one address is tried alone, so that a dead one cannot use up the whole timeout.
	headStart = 250 * time.Millisecond
	// maxAbandoned bounds the memory for names whose addresses keep changing.
	maxAbandoned = 64
)

var lookup = net.DefaultResolver.LookupHost // replaced by tests

// LookupHost resolves a host name with the resolver that a Dialer uses.
func LookupHost(ctx context.Context, host string) ([]string, error) { return lookup(ctx, host) }

// Dialer opens TCP connections to names with any number of addresses. The zero value is ready, and safe for
// concurrent use.
type Dialer struct {
	mu        sync.Mutex
	used      map[string]string // the latest address of each target
	abandoned []string          // the most recent is last
	open      []*net.TCPConn
}

// Dial resolves the name in target, and returns the first connection that succeeds.
func (d *Dialer) Dial(ctx context.Context, target string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(target)
	if err != nil {
		return nil, err
	}
	addresses, err := lookup(ctx, host)
	if err != nil {
		return nil, err
	}
	d.mu.Lock()
	slices.SortStableFunc(addresses, func(a, b string) int {
		return slices.Index(d.abandoned, a) - slices.Index(d.abandoned, b)
	})
	d.mu.Unlock()

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var attempts sync.WaitGroup
	conns := make([]net.Conn, len(addresses))
	errs := make([]error, len(addresses))
	for i, address := range addresses {
		alone, failed := context.WithCancel(ctx)
		attempts.Go(func() {
			defer failed()
			if conns[i], errs[i] = new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(address, port)); errs[i] == nil {
				stop()
			}
		})
		_ = timectx.Sleep(alone, clock.New(), headStart) // It ends early with the attempt.
	}
	attempts.Wait()
	var first net.Conn
	for i, conn := range conns {
		if tcp, connected := conn.(*net.TCPConn); connected && first == nil {
			first = tcp // It is not wrapped, because gRPC sets socket options only on this type.
			d.note(target, addresses[i], tcp)
		} else if connected {
			_ = tcp.Close()
		}
	}
	if first == nil {
		return nil, errors.Join(errs...)
	}
	return first, nil
}

func (d *Dialer) note(target, address string, conn *net.TCPConn) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.used == nil {
		d.used = map[string]string{}
	}
	isClosed := func(c *net.TCPConn) bool { return c.SetNoDelay(true) != nil } // That is the default.
	d.used[target] = address
	d.open = slices.DeleteFunc(d.open, isClosed)
	d.open = append(d.open, conn)
}

// Abandon makes the addresses in use the last choice for new connections. It returns the old connections.
func (d *Dialer) Abandon() (open []*net.TCPConn) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, address := range d.used {
		d.abandoned = append(slices.DeleteFunc(d.abandoned, func(a string) bool { return a == address }), address)
	}
	d.abandoned = d.abandoned[max(0, len(d.abandoned)-maxAbandoned):]
	d.used = nil
	open = d.open
	d.open = nil
	return open
}

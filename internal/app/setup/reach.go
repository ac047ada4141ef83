package setup

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/timectx"
)

// This file tests the connections between hosts on which no agent runs yet. A firewall can refuse a
// connection just as a closed port does, so only a listener proves that a port can be reached. The first
// host therefore listens while it checks another, and each of the two connects to the other.

// reachTimeout is how long a connection may take to arrive.
const reachTimeout = 5 * time.Second

// agentEndpoints returns the addresses of the node's REST API and embedded etcd, as HOST:PORT.
func (n Needs) agentEndpoints() []string {
	endpoints := []string{net.JoinHostPort(n.Address, "8008")}
	if n.Store {
		endpoints = append(endpoints, net.JoinHostPort(n.Address, clientPort), net.JoinHostPort(n.Address, peerPort))
	}
	return endpoints
}

// Endpoints returns all addresses on which the node will listen for the other nodes.
func (n Needs) Endpoints() []string {
	return append(n.agentEndpoints(), net.JoinHostPort(n.Address, strconv.Itoa(n.Port)))
}

func dial(ctx context.Context, endpoint string) error {
	conn, err := (&net.Dialer{Timeout: reachTimeout}).DialContext(ctx, "tcp", endpoint)
	if err != nil {
		return err
	}
	return conn.Close()
}

// listenOn listens on those endpoints that are free.
func listenOn(ctx context.Context, endpoints []string) map[string]*net.TCPListener {
	listeners := map[string]*net.TCPListener{}
	for _, endpoint := range endpoints {
		listener, _ := (&net.ListenConfig{}).Listen(ctx, "tcp", endpoint) // Another check reports a port in use.
		if tcp, ok := listener.(*net.TCPListener); ok {
			listeners[endpoint] = tcp
		}
	}
	return listeners
}

// WhileCalling calls check, which runs CheckNeeds on another host. Meanwhile, it listens on this
// host's endpoints, and keeps connecting to those of the other.
func WhileCalling(ctx context.Context, own, other Needs, check func() error) error {
	ctx, cancel := context.WithCancel(ctx)
	var tasks sync.WaitGroup
	defer tasks.Wait()
	defer cancel()
	for _, listener := range listenOn(ctx, own.Endpoints()) {
		defer listener.Close() //nolint:errcheck // The kernel completes the connections, which carry no data.
	}
	for _, endpoint := range other.Endpoints() {
		tasks.Go(func() {
			for timectx.Pause(ctx, 200*time.Millisecond) == nil {
				attempt, cancel := context.WithTimeout(ctx, time.Second)
				_ = dial(attempt, endpoint) // The other host reports what does not arrive.
				cancel()
			}
		})
	}
	return check()
}

// checkConnections verifies that this host reaches the other nodes, and that the caller reaches it.
func checkConnections(ctx context.Context, n Needs, found *problems) {
	const advice = "open that port in the firewalls"
	if n.Caller != "" {
		listeners := listenOn(ctx, n.Endpoints())
		deadline := time.Now().Add(reachTimeout)
		for _, endpoint := range slices.Sorted(maps.Keys(listeners)) {
			if !acceptsOne(listeners[endpoint], deadline) {
				found.addf("%s could not connect to %s; %s", n.Caller, endpoint, advice)
			}
		}
	}

	endpoints := slices.Sorted(maps.Keys(n.Peers))
	results := make([]error, len(endpoints))
	var tasks sync.WaitGroup
	for i, endpoint := range endpoints {
		tasks.Go(func() { results[i] = dial(ctx, endpoint) })
	}
	tasks.Wait()
	for i, err := range results {
		isClosed := errors.Is(err, syscall.ECONNREFUSED) && !n.Peers[endpoints[i]]
		if err != nil && !isClosed {
			found.addf("%s could not connect to %s: %w; %s", n.Address, endpoints[i], err, advice)
		}
	}
}

// acceptsOne closes a listener, and reports whether it has received a connection by the deadline.
func acceptsOne(listener *net.TCPListener, deadline time.Time) bool {
	defer listener.Close() //nolint:errcheck // nothing was written
	// After the deadline, Accept would not even return a connection that is waiting.
	wait := max(time.Until(deadline), 100*time.Millisecond)
	if err := listener.SetDeadline(time.Now().Add(wait)); err != nil {
		return false
	}
	conn, err := listener.Accept()
	if err != nil {
		return false
	}
	_ = conn.Close()
	return true
}

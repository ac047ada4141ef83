package testbed

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// lag is an added packet delay.
type lag struct {
	by, jitter time.Duration
	ports      []int // see Cut.Ports
}

// delayRule is an active delay created by Slow. It lists the affected routes, grouped by the host
// whose link applies the delay.
type delayRule struct {
	lag

	routes map[*Host][]route
}

// route is one direction between two places.
type route struct{ from, to place }

// Slow delays the packets that the given cuts would drop, by a fixed time plus a random jitter.
// With Cut.OneWay, only one direction is delayed. Packets of a connection stay in order. The
// returned heal function works as for Cut. Packets that are in flight when it is called are lost,
// and their sender retransmits them.
//
// While the delay is active, this process forwards all traffic of the hosts that apply it, which
// are normally the hosts in Cut.From. This requires /dev/net/tun.
func (n *Net) Slow(ctx context.Context, by, jitter time.Duration, cuts ...Cut) (heal func() error, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		return nil, fmt.Errorf("slow links: %w", errNetClosed)
	}
	var added []*delayRule
	for _, c := range cuts {
		if c.Reset {
			return nil, errors.New("slow links: Cut.Reset is not supported")
		}
		from, to, err := n.ends(c.From, c.To)
		if err != nil {
			return nil, fmt.Errorf("slow links: %w", err)
		}
		added = append(added, &delayRule{by: by, jitter: jitter, ports: c.Ports, routes: routes(from, to, c.OneWay)})
	}
	n.slow = append(n.slow, added...)
	if err := n.rewire(ctx); err != nil {
		err = errors.Join(err, n.removeDelays(added))
		n.slow = without(n.slow, added) // the caller gets no heal function
		return nil, fmt.Errorf("slow links: %w", err)
	}
	return func() error {
		n.mu.Lock()
		defer n.mu.Unlock()
		if err := n.removeDelays(added); err != nil {
			return fmt.Errorf("heal slow links: %w", err)
		}
		return nil
	}, nil
}

// routes returns the distinct routes between two groups, keyed by the host whose link applies the
// delay. It chooses the endpoint in the first group, which is usually the smaller group. If that
// endpoint is this process, it chooses the other endpoint.
func routes(from, to []place, oneWay bool) map[*Host][]route {
	found, seen := map[*Host][]route{}, map[route]bool{}
	add := func(at *Host, w route) {
		if !seen[w] {
			found[at], seen[w] = append(found[at], w), true
		}
	}
	for _, one := range from {
		for _, other := range to {
			if one == other {
				continue
			}
			at := one.host
			if at == nil {
				at = other.host
			}
			add(at, route{one, other})
			if !oneWay {
				add(at, route{other, one})
			}
		}
	}
	return found
}

// removeDelays deactivates delay rules. The caller must hold mu.
func (n *Net) removeDelays(ended []*delayRule) error {
	before := len(n.slow)
	n.slow = without(n.slow, ended)
	if len(n.slow) == before {
		return nil // already removed, or the network is closed
	}
	ctx, cancel := context.WithTimeout(context.Background(), netTimeout)
	defer cancel()
	err := n.rewire(ctx)
	if err != nil {
		n.slow = append(n.slow, ended...) // some may still be active; allow a retry
	}
	return err
}

// rewire inserts a wire into the link of each host that has delays, and removes wires that are no
// longer needed. The caller must hold mu.
func (n *Net) rewire(ctx context.Context) error {
	var errs []error
	for _, h := range n.hosts {
		lags := map[[2][4]byte][]lag{}
		for _, s := range n.slow {
			for _, w := range s.routes[h] {
				key := [2][4]byte{w.from.addr.As4(), w.to.addr.As4()}
				lags[key] = append(lags[key], s.lag)
			}
		}
		switch {
		case len(lags) > 0 && h.wire == nil:
			errs = append(errs, h.insertWire(ctx, lags))
		case len(lags) > 0:
			h.wire.lags.Store(&lags)
		case h.wire != nil:
			errs = append(errs, h.removeWire(ctx))
		}
	}
	return errors.Join(errs...)
}

// insertWire moves the host's link to a private bridge and connects that bridge to the network's
// bridge through a wire.
func (h *Host) insertWire(ctx context.Context, lags map[[2][4]byte][]lag) error {
	near, far, aside := h.link+"n", h.link+"f", h.link+"b"
	w, err := openWire(near, far)
	if err != nil {
		return fmt.Errorf("host %s: %w", h.Name, err)
	}
	w.lags.Store(&lags)
	h.wire = w
	w.carry()
	err = ip(ctx, nil,
		"link add "+aside+" type bridge",
		"link set "+aside+" up",
		"link set "+near+" master "+aside+" up",
		"link set "+far+" master "+h.net.bridge()+" up",
		"link set "+h.link+" master "+aside)
	if err != nil {
		return errors.Join(fmt.Errorf("host %s: %w", h.Name, err), h.removeWire(ctx))
	}
	return nil
}

// removeWire reconnects the host's link to the network's bridge. It deletes the devices by name,
// because closing them is not enough while a forked child that has not yet called exec holds their
// descriptors.
func (h *Host) removeWire(ctx context.Context) error {
	err := ip(ctx, nil,
		"link set "+h.link+" master "+h.net.bridge(),
		"link delete "+h.link+"n",
		"link delete "+h.link+"f",
		"link delete "+h.link+"b")
	err = errors.Join(err, h.wire.close())
	h.wire = nil
	if err != nil {
		return fmt.Errorf("host %s: %w", h.Name, err)
	}
	return nil
}

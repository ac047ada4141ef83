package localnode

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/stores"
)

// Address holds PostgreSQL's listen addresses, and the host and port that other nodes and clients
// connect to.
type Address struct {
	Listen []string
	Host   string
	Port   int
}

// networkPendingError is a temporary error: an address, a route or a DNS server is not available
// yet, typically because the host is still booting.
type networkPendingError struct{ error }

// Unwrap returns the underlying error.
func (n networkPendingError) Unwrap() error { return n.error }

// NetworkPending marks an error as temporary, because the network may not be available yet.
func NetworkPending(err error) error { return networkPendingError{err} }

// IsNetworkPending reports whether an error was marked by NetworkPending.
func IsNetworkPending(err error) bool {
	_, is := errors.AsType[networkPendingError](err)
	return is
}

// AddressOf returns the configured address. The default is the local address that this host uses to
// reach the store.
func AddressOf(ctx context.Context, cfg *config.Config) (Address, error) {
	at := Address{Listen: cfg.Postgres.Listen}
	at.Host, at.Port = cfg.Postgres.Reached()
	if at.Host == "" {
		outside, inside, err := routesToStore(ctx, cfg)
		if err != nil {
			return at, err
		}
		at.Host = outside
		if at.Host == "" {
			at.Host = inside
		} else if len(at.Listen) == 0 && inside != "" {
			at.Listen = []string{outside, inside}
		}
	}
	if len(at.Listen) == 0 {
		at.Listen = []string{at.Host}
	}
	return at, nil
}

// routesToStore returns the local addresses that this host uses to reach the store: an external
// address and a loopback address. Either may be empty.
func routesToStore(ctx context.Context, cfg *config.Config) (outside, inside string, err error) {
	var reasons, unknown []string
	for _, server := range stores.Addresses(cfg) {
		// Connecting a UDP socket only looks up the route. It sends no packets.
		conn, err := (&net.Dialer{Timeout: cfg.Timing.Request}).DialContext(ctx, udpNetwork(cfg.Postgres.Listen), server)
		if err != nil {
			reasons = append(reasons, err.Error())
			if name, is := errors.AsType[*net.DNSError](err); is {
				unknown = append(unknown, name.Name)
			}
			continue
		}
		host, _, err := net.SplitHostPort(conn.LocalAddr().String())
		_ = conn.Close()
		switch {
		case err != nil:
		case !IsLoopback(ctx, host):
			return host, inside, nil
		case inside == "":
			inside = host
		}
	}
	if len(reasons) == 0 && inside != "" {
		return "", inside, nil
	}
	if len(unknown) > 0 && len(unknown) == len(reasons) {
		return "", "", NetworkPending(cfg.Problem("dcs.endpoints", fmt.Sprintf(
			"could not resolve host name %s (%s); use an IP address, or fix name resolution", strings.Join(unknown, ", "), reasons[0])))
	}
	return "", "", NetworkPending(cfg.Problem("postgres.connect_address", fmt.Sprintf(
		"is not set, and could not be derived because there is no route to the store (%s); set it to the address of this node", strings.Join(reasons, ", "))))
}

// udpNetwork returns the UDP network that matches the address family of PostgreSQL's listen
// addresses: 0.0.0.0 covers only IPv4, and :: only IPv6.
func udpNetwork(listen []string) string {
	switch {
	case slices.Contains(listen, "*"):
	case slices.Contains(listen, "0.0.0.0") && !slices.Contains(listen, "::"):
		return "udp4"
	case slices.Contains(listen, "::") && !slices.Contains(listen, "0.0.0.0"):
		return "udp6"
	}
	return "udp"
}

// IsLoopback reports whether a host name or address resolves to loopback addresses only.
func IsLoopback(ctx context.Context, host string) bool {
	addresses, err := net.DefaultResolver.LookupIPAddr(ctx, host)
	if err != nil {
		return false
	}
	for _, a := range addresses {
		if !a.IP.IsLoopback() {
			return false
		}
	}
	return len(addresses) > 0
}

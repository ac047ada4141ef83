package preflight

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/stored"
)

// tryToListen verifies that PostgreSQL could listen on its addresses. An address that is not
// assigned to this host is an error if it is the advertised address or if no other address remains.
// Otherwise it causes only a warning.
func tryToListen(ctx context.Context, cfg *config.Config, at localnode.Address) (warnings []config.Problem, err error) {
	key := "postgres.listen"
	if len(cfg.Postgres.Listen) == 0 && cfg.Postgres.ConnectAddress != "" {
		key = "postgres.connect_address"
	}
	var missing error
	for _, host := range at.Listen {
		problem := listenOnce(ctx, cfg, key, host)
		if !localnode.IsNetworkPending(problem) {
			if problem != nil {
				return nil, problem
			}
			continue
		}
		if missing == nil || host == at.Host {
			missing = problem
		}
		warnings = append(warnings, cfg.Remark(key, host+" is not currently an address of this host, so PostgreSQL will not listen on it, "+
			"even if it is added later; use * for a virtual IP address"))
		if host == at.Host {
			return nil, missing
		}
	}
	if len(warnings) == len(at.Listen) {
		return nil, missing
	}
	return warnings, nil
}

// listenOnce binds PostgreSQL's port on one address and releases it again.
func listenOnce(ctx context.Context, cfg *config.Config, key, host string) error {
	network := "tcp"
	port := strconv.Itoa(cfg.Postgres.Port)
	address := net.JoinHostPort(host, port)
	switch host {
	case "*":
		address = ":" + port
	case "0.0.0.0":
		network = "tcp4"
	case "::":
		network = "tcp6"
	}
	listener, err := (&net.ListenConfig{}).Listen(ctx, network, address)
	if err == nil {
		_ = listener.Close()
		return nil
	}
	if _, unknown := errors.AsType[*net.DNSError](err); unknown {
		return localnode.NetworkPending(cfg.Problem(key, fmt.Sprintf("%v; use an address of this host, or fix name resolution", err)))
	}
	switch {
	case errors.Is(err, unix.EADDRINUSE):
		return cfg.Problem("postgres.port", address+" is already in use; stop the program that uses it, or choose another port")
	case errors.Is(err, unix.EADDRNOTAVAIL) && key == "postgres.connect_address":
		return localnode.NetworkPending(cfg.Problem(key, host+" is not an address of this host; use a local address, or set postgres.listen to the addresses that PostgreSQL should listen on"))
	case errors.Is(err, unix.EADDRNOTAVAIL):
		return localnode.NetworkPending(cfg.Problem(key, host+" is not an address of this host; use a local address"))
	}
	return cfg.Problem(key, fmt.Sprintf("could not listen: %v; use an address of this host and a free port", err))
}

// loopbackWarnings warns if the node advertises a loopback address, which replicas on other hosts
// cannot reach. There is no warning if postgres.listen is set explicitly and the store is also
// local.
func loopbackWarnings(ctx context.Context, cfg *config.Config, at localnode.Address) []config.Problem {
	if !localnode.IsLoopback(ctx, at.Host) {
		return nil
	}
	for _, server := range stores.Addresses(cfg) {
		if host, _, err := net.SplitHostPort(server); err == nil && localnode.IsLoopback(ctx, host) && len(cfg.Postgres.Listen) > 0 {
			return nil // the whole cluster is on one host
		}
	}
	return []config.Problem{cfg.Remark("postgres.connect_address", "this node advertises the loopback address "+at.Host+", which other hosts cannot reach; "+
		"set an external address if the cluster has, or will have, nodes on other hosts")}
}

// CheckLoopback detects loopback addresses in a cluster that spans several hosts.
//
// It is an error if this node advertises a loopback address: if the node became the primary, the
// replicas could not connect to it and all writes would block. A node that is already the primary
// gets only a warning and keeps running. So that the operator notices such a primary, a node
// without data, which would have to clone that primary, gets an error. A loopback address of any
// other node causes a warning.
func CheckLoopback(ctx context.Context, cfg *config.Config, at localnode.Address, now stored.Cluster) (warnings []config.Problem, err error) {
	const key = "postgres.connect_address"
	inside := localnode.IsLoopback(ctx, at.Host)
	primary := now.Quorum.Value.Primary.Node == cfg.Node
	for _, h := range now.Members {
		host, _, err := h.Value.Address()
		if err != nil || h.Name == cfg.Node || !isRemote(ctx, h, host) {
			continue
		}
		switch {
		case inside:
			problem := fmt.Sprintf("this node advertises the loopback address %s, but node %s is on another host (%s) "+
				"and could not replicate from it; set an address that the other nodes can reach", at.Host, h.Name, nodeHostName(h, host))
			if !primary {
				return nil, cfg.Problem(key, problem)
			}
			return []config.Problem{cfg.Remark(key, problem)}, nil
		case localnode.IsLoopback(ctx, host) && h.Name == now.Quorum.Value.Primary.Node && !localnode.HoldsData(cfg):
			return nil, cfg.Problem(key, fmt.Sprintf("the primary %s advertises the loopback address %s, so it cannot be cloned from this host; "+
				"on %s, set postgres.connect_address to an address that the other nodes can reach, and restart pghad", h.Name, host, h.Name))
		case localnode.IsLoopback(ctx, host):
			warnings = append(warnings, cfg.Remark(key, fmt.Sprintf("node %s advertises the loopback address %s, so this node cannot replicate from it; "+
				"set an external address in the configuration of %s", h.Name, host, h.Name)))
		}
	}
	return warnings, nil
}

// isRemote reports whether the node with record h runs on another host. The host argument is the
// name or address that the node advertises. isRemote returns false if that name cannot be resolved.
func isRemote(ctx context.Context, h stored.Host, host string) bool {
	if localnode.IsLoopback(ctx, host) {
		machine := nodeHostName(h, "")
		mine := statedir.HostName()
		return machine != "" && machine != mine
	}
	found, err := net.DefaultResolver.LookupIPAddr(ctx, host)
	if err != nil {
		return false
	}
	own, err := net.InterfaceAddrs()
	if err != nil {
		return false
	}
	return !slices.ContainsFunc(own, func(a net.Addr) bool {
		network, ok := a.(*net.IPNet)
		return ok && slices.ContainsFunc(found, func(f net.IPAddr) bool { return f.IP.Equal(network.IP) })
	})
}

// nodeHostName returns the host name in the node's record, or the host argument if the record has
// none.
func nodeHostName(h stored.Host, host string) string {
	if machine, _, ok := strings.Cut(h.Value.Place, ":"); ok {
		return machine
	}
	return host
}

package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/timectx"
)

// address holds PostgreSQL's listen addresses, and the host and port that other nodes and clients
// connect to.
type address struct {
	listen []string
	host   string
	port   int
}

// networkPendingError is a temporary error: an address, a route or a DNS server is not available
// yet, typically because the host is still booting.
type networkPendingError struct{ error }

// Unwrap returns the underlying error.
func (n networkPendingError) Unwrap() error { return n.error }

func isNetworkPending(err error) bool {
	_, is := errors.AsType[networkPendingError](err)
	return is
}

// networkRetryInterval is the delay between attempts while the network is not available.
const networkRetryInterval = 500 * time.Millisecond

// awaitNetwork calls the attempt function repeatedly for as long as it returns a
// networkPendingError, and logs the error whenever it changes. It returns the context's error if
// ctx is canceled.
func awaitNetwork(ctx context.Context, logger *slog.Logger, attempt func() error) error {
	logged := ""
	since := time.Now()
	for {
		err := attempt()
		if !isNetworkPending(err) {
			if logged != "" && err == nil {
				logger.InfoContext(ctx, "network available, starting the node", "after", time.Since(since).Round(time.Second).String())
			}
			return err
		}
		if text := err.Error(); text != logged {
			logged = text
			logger.WarnContext(ctx, "waiting for the network to become available", "missing", text)
		}
		if err := timectx.Pause(ctx, networkRetryInterval); err != nil {
			return err
		}
	}
}

// addressOf returns the configured address. The default is the local address that this host uses to
// reach the store.
func addressOf(ctx context.Context, cfg *config.Config) (address, error) {
	at := address{listen: cfg.Postgres.Listen}
	at.host, at.port = cfg.Postgres.Reached()
	if at.host == "" {
		outside, inside, err := routesToStore(ctx, cfg)
		if err != nil {
			return at, err
		}
		at.host = outside
		if at.host == "" {
			at.host = inside
		} else if len(at.listen) == 0 && inside != "" {
			at.listen = []string{outside, inside}
		}
	}
	if len(at.listen) == 0 {
		at.listen = []string{at.host}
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
		case !loopback(ctx, host):
			return host, inside, nil
		case inside == "":
			inside = host
		}
	}
	if len(reasons) == 0 && inside != "" {
		return "", inside, nil
	}
	if len(unknown) > 0 && len(unknown) == len(reasons) {
		return "", "", networkPendingError{cfg.Problem("dcs.endpoints", fmt.Sprintf(
			"could not resolve host name %s (%s); use an IP address, or fix name resolution", strings.Join(unknown, ", "), reasons[0]))}
	}
	return "", "", networkPendingError{cfg.Problem("postgres.connect_address", fmt.Sprintf(
		"is not set, and could not be derived because there is no route to the store (%s); set it to the address of this node", strings.Join(reasons, ", ")))}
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

// tryToListen verifies that PostgreSQL could listen on its addresses. An address that is not
// assigned to this host is an error if it is the advertised address or if no other address remains.
// Otherwise it causes only a warning.
func tryToListen(ctx context.Context, cfg *config.Config, at address) (warnings []config.Problem, err error) {
	key := "postgres.listen"
	if len(cfg.Postgres.Listen) == 0 && cfg.Postgres.ConnectAddress != "" {
		key = "postgres.connect_address"
	}
	var missing error
	for _, host := range at.listen {
		problem := listenOnce(ctx, cfg, key, host)
		if !isNetworkPending(problem) {
			if problem != nil {
				return nil, problem
			}
			continue
		}
		if missing == nil || host == at.host {
			missing = problem
		}
		warnings = append(warnings, cfg.Remark(key, host+" is not currently an address of this host, so PostgreSQL will not listen on it, "+
			"even if it is added later; use * for a virtual IP address"))
		if host == at.host {
			return nil, missing
		}
	}
	if len(warnings) == len(at.listen) {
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
		return networkPendingError{cfg.Problem(key, fmt.Sprintf("%v; use an address of this host, or fix name resolution", err))}
	}
	switch {
	case errors.Is(err, unix.EADDRINUSE):
		return cfg.Problem("postgres.port", address+" is already in use; stop the program that uses it, or choose another port")
	case errors.Is(err, unix.EADDRNOTAVAIL) && key == "postgres.connect_address":
		return networkPendingError{cfg.Problem(key, host+" is not an address of this host; use a local address, or set postgres.listen to the addresses that PostgreSQL should listen on")}
	case errors.Is(err, unix.EADDRNOTAVAIL):
		return networkPendingError{cfg.Problem(key, host+" is not an address of this host; use a local address")}
	}
	return cfg.Problem(key, fmt.Sprintf("could not listen: %v; use an address of this host and a free port", err))
}

// loopbackWarnings warns if the node advertises a loopback address, which replicas on other hosts
// cannot reach. There is no warning if postgres.listen is set explicitly and the store is also
// local.
func loopbackWarnings(ctx context.Context, cfg *config.Config, at address) []config.Problem {
	if !loopback(ctx, at.host) {
		return nil
	}
	for _, server := range stores.Addresses(cfg) {
		if host, _, err := net.SplitHostPort(server); err == nil && loopback(ctx, host) && len(cfg.Postgres.Listen) > 0 {
			return nil // the whole cluster is on one host
		}
	}
	return []config.Problem{cfg.Remark("postgres.connect_address", "this node advertises the loopback address "+at.host+", which other hosts cannot reach; "+
		"set an external address if the cluster has, or will have, nodes on other hosts")}
}

func loopback(ctx context.Context, host string) bool {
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

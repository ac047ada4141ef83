package config

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
)

// everywhere is the wildcard in postgres.listen that stands for all local addresses.
const everywhere = "*"

// Reached returns the address that other nodes and clients use to connect to this node's server.
// The host is empty if the configuration does not determine it. The caller then uses the local
// address of its connection to the store.
func (p Postgres) Reached() (host string, port int) {
	if p.ConnectAddress != "" {
		host, port, _ = splitConnect(p.ConnectAddress) // already validated
		if port == 0 {
			port = p.Port
		}
		return host, port
	}
	for _, address := range p.Listen {
		if !isWildcard(address) && !isLoopback(address) {
			return address, p.Port
		}
	}
	if len(p.Listen) == 0 || slices.ContainsFunc(p.Listen, isWildcard) {
		return "", p.Port
	}
	return p.Listen[0], p.Port
}

// listensAt reports whether the server may listen on the given local address.
func (p Postgres) listensAt(host string) bool {
	return len(p.Listen) == 0 || slices.Contains(p.Listen, host) || slices.ContainsFunc(p.Listen, isWildcard)
}

// isWildcard reports whether an element of postgres.listen stands for all addresses.
func isWildcard(address string) bool {
	ip := net.ParseIP(address)
	return address == everywhere || (ip != nil && ip.IsUnspecified())
}

// isLoopback reports whether address is localhost or a loopback IP address. It does not use DNS.
func isLoopback(address string) bool {
	ip := net.ParseIP(address)
	return strings.EqualFold(address, "localhost") || (ip != nil && ip.IsLoopback())
}

func (l *loader) checkAddresses() {
	pg := l.config.Postgres
	for _, address := range pg.Listen {
		if !isWildcard(address) && advertisedHostProblem(address) != "" {
			l.at("postgres.listen", advertisedHostProblem(address))
		}
	}
	if pg.ConnectAddress == "" {
		return
	}
	host, _, sentence := splitConnect(pg.ConnectAddress)
	if sentence == "" {
		sentence = advertisedHostProblem(host)
	}
	if sentence != "" {
		l.at("postgres.connect_address", sentence)
	}
}

// splitConnect parses host or host:port, and returns port 0 if there is no port. The third result
// describes the problem, or is "" if the address is valid.
func splitConnect(text string) (host string, port int, sentence string) {
	if net.ParseIP(text) != nil || !strings.Contains(text, ":") {
		return text, 0, ""
	}
	host, digits, err := net.SplitHostPort(text)
	if err == nil {
		port, err = strconv.Atoi(digits)
	}
	if err != nil || host == "" || !validPort(port) {
		return "", 0, fmt.Sprintf("%q is not a valid host or host:port; use the form 10.0.0.11 or 10.0.0.11:5432", text)
	}
	return host, port, ""
}

// advertisedHostProblem validates a host that is advertised to other nodes. It returns a
// description of the problem, or "" if the host is valid.
func advertisedHostProblem(address string) string {
	switch {
	case isWildcard(address):
		return fmt.Sprintf("%q is a wildcard address, which other nodes cannot connect to; use a specific address", address)
	case address == "" || (net.ParseIP(address) == nil && strings.ContainsAny(address, ":/, \t'\"\\")):
		return fmt.Sprintf("%q is not a valid host; use a single host name or IP address without a port", address)
	}
	return ""
}

func validPort(port int) bool { return port >= 1 && port <= 65535 }

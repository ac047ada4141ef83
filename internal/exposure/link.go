// Package exposure holds the rule for everything that controls a cluster: it needs a login and TLS,
// unless it is on loopback or the user trusts the network. Whoever can write the store or use the
// API can add an access rule, and so become PostgreSQL's superuser.
package exposure

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"strings"
)

// Link describes the connections to a service.
type Link struct {
	Service   string   // such as "etcd"
	Addresses []string // URLs, host:port pairs, hosts, or paths of sockets
	TLS       bool     // applies to the addresses that are not http or https URLs
	Login     bool     // clients present a password, a token or a certificate
}

// Check returns an error that names the first unprotected address and what it lacks.
func (l Link) Check() error {
	for _, address := range l.Addresses {
		host := address
		encrypted := l.TLS
		if u, err := url.Parse(address); err == nil && strings.Contains(address, "://") {
			if strings.HasPrefix(u.Scheme, "unix") {
				continue
			}
			host = u.Host
			encrypted = u.Scheme == "https"
		}
		var lacks []string
		if !l.Login {
			lacks = append(lacks, "no login")
		}
		if !encrypted {
			lacks = append(lacks, "no TLS")
		}
		if len(lacks) > 0 && !IsLocal(host) {
			return fmt.Errorf("%s at %s has %s, so anyone on its network could take control of the cluster",
				l.Service, host, strings.Join(lacks, " and "))
		}
	}
	return nil
}

// IsLocal reports whether a host, with or without a port, is a loopback address or a Unix socket.
// It resolves no names, because DNS may give another answer later.
func IsLocal(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	ip, _ := netip.ParseAddr(strings.Trim(host, "[]")) // A name gives the zero address.
	return ip.IsLoopback() || strings.EqualFold(host, "localhost") || strings.HasPrefix(host, "/") || strings.HasPrefix(host, "@")
}

// HasCertificate reports whether a client's configuration, which may be nil, has a certificate.
func HasCertificate(client *tls.Config) bool {
	return client != nil && (len(client.Certificates) > 0 || client.GetClientCertificate != nil)
}

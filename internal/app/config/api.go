package config

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
)

// APIPort is the default port of the REST API.
const APIPort = 8008

// Addresses returns the API's listen and advertised addresses, both as host:port. The host argument
// is the node's PostgreSQL connect address. In both results, port 0 stands for any free port.
func (a API) Addresses(host string) (listen, advertise string) {
	listen = cmp.Or(a.Listen, net.JoinHostPort(host, strconv.Itoa(APIPort)))
	if a.Advertise != "" {
		return listen, a.Advertise
	}
	at, port, err := net.SplitHostPort(listen)
	if err != nil {
		return listen, listen // already validated
	}
	if ip := net.ParseIP(at); at == "" || ip.IsUnspecified() {
		at = host
	}
	return listen, net.JoinHostPort(at, port)
}

// Allowed returns the networks in api.allow. The configuration must have been validated.
func (a API) Allowed() []netip.Prefix { return parseNetworks(a.Allow) }

// AllowedChanges is like Allowed, for api.allow_changes.
func (a API) AllowedChanges() []netip.Prefix { return parseNetworks(a.AllowChanges) }

func parseNetworks(list []string) []netip.Prefix {
	var networks []netip.Prefix
	for _, text := range list {
		if network, err := parseNetwork(text); err == nil {
			networks = append(networks, network)
		}
	}
	return networks
}

// parseNetwork parses an IP address or a CIDR prefix.
func parseNetwork(text string) (netip.Prefix, error) {
	if address, err := netip.ParseAddr(text); err == nil && address.Zone() == "" {
		address = address.Unmap()
		return netip.PrefixFrom(address, address.BitLen()), nil
	}
	network, err := netip.ParsePrefix(text)
	if err != nil || network.Addr().Is4In6() {
		return netip.Prefix{}, fmt.Errorf("%q is not a valid IP address or network; use the form 10.0.0.11 or 10.0.0.0/24", text)
	}
	return network, nil
}

func (l *loader) checkNetworks(key string, list []string) {
	for _, text := range list {
		if _, err := parseNetwork(text); err != nil {
			l.at(key, err.Error())
		}
	}
}

func (l *loader) checkAPI() {
	a := l.config.API
	l.checkNetworks("api.allow", a.Allow)
	l.checkNetworks("api.allow_changes", a.AllowChanges)
	l.checkAPIAddresses()
	switch {
	case !a.Password.IsZero() && a.Username == "":
		l.at("api.password", "requires a user name; set api.username")
	case a.Password.IsZero() && a.Username != "":
		l.at("api.username", "requires a password; set api.password_file")
	case strings.Contains(a.Username, ":"):
		l.at("api.username", fmt.Sprintf("%q contains a colon, which HTTP basic authentication does not allow; choose another name", a.Username))
	}
	switch {
	case (a.TLS.CertFile == "") != (a.TLS.KeyFile == ""):
		l.at("api.tls", "cert_file and key_file must be set together")
	case a.TLS.CAFile != "" && a.TLS.CertFile == "":
		l.at("api.tls.ca_file", "requires a certificate; set api.tls.cert_file and api.tls.key_file")
	case a.TLS.ClientCertificates && a.TLS.CAFile == "":
		l.at("api.tls.client_certificates", "requires a CA to verify the certificates; set api.tls.ca_file")
	}
}

// checkAPIAddresses validates the API addresses as far as possible without DNS lookups. Any other
// problem is detected when the API starts to listen.
func (l *loader) checkAPIAddresses() {
	a := l.config.API
	pg := l.config.Postgres
	if a.Advertise != "" {
		host, port, sentence := address(a.Advertise)
		switch {
		case sentence != "":
			l.at("api.advertise", sentence)
		case port == 0:
			l.at("api.advertise", fmt.Sprintf("%q needs a port other than 0, as in 10.0.0.11:8008", a.Advertise))
		case advertisedHostProblem(host) != "":
			l.at("api.advertise", advertisedHostProblem(host))
		}
	}
	reached, _ := pg.Reached()
	if a.IsZero() || (a.Listen == "" && reached == "") {
		return
	}
	listen, _ := a.Addresses(reached)
	host, port, sentence := address(listen)
	ip := net.ParseIP(host)
	allAddresses := ip != nil && ip.IsUnspecified()
	switch {
	case sentence != "":
		l.at("api.listen", sentence)
	case ip != nil && !ip.IsLoopback() && !a.Protected():
		l.at("api.listen", OpenAPISentence(listen))
	case port == pg.Port && (pg.listensAt(host) || allAddresses):
		l.at("api.listen", fmt.Sprintf("port %d is already used by postgres.port; choose another port", port))
	}
}

// OpenAPISentence returns the error message for an unprotected API, that is, one that listens on a
// non-loopback address without authentication. It has nothing to do with the OpenAPI specification.
func OpenAPISentence(listen string) string {
	return fmt.Sprintf("%s is reachable from other hosts, but the API has no authentication; "+
		"set api.username and api.password_file, enable api.tls.client_certificates, or listen on a loopback address", listen)
}

// address parses host:port. The third result describes the problem, or is "" if the address is
// valid.
func address(text string) (host string, port int, sentence string) {
	host, digits, err := net.SplitHostPort(text)
	if err != nil || host == "" || host == "*" {
		return "", 0, fmt.Sprintf("%q is not a valid host:port; use the form 10.0.0.11:8008, or 0.0.0.0:8008 for all addresses", text)
	}
	port, err = strconv.Atoi(digits)
	if err != nil || port < 0 || port > 65535 {
		return "", 0, fmt.Sprintf("%q needs a port between 1 and 65535, as in 10.0.0.11:8008", text)
	}
	if net.ParseIP(host) == nil && strings.ContainsAny(host, ":/, \t'\"\\") {
		return "", 0, fmt.Sprintf("%q is not a valid host name or IP address; use the form 10.0.0.11:8008", host)
	}
	return host, port, ""
}

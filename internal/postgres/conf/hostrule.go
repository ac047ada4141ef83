package conf

import (
	"net"
	"net/netip"
	"slices"
	"strings"
)

// HostRule is a rule of pg_hba.conf for TCP connections.
type HostRule struct {
	Type             string // such as host or hostssl
	Databases, Users Field
	Address          Rule // one field, or an address and its mask
	Method           Rule // the method, followed by its options
}

// Host parses a rule for TCP connections. It returns false for any other rule, and for an invalid one.
func (r Rule) Host() (HostRule, bool) {
	const addressField = 3
	if len(r) <= addressField || !strings.HasPrefix(r[0].Value(), "host") {
		return HostRule{}, false
	}
	method, err := skipAddress(r[addressField:])
	if err != nil || len(method) == 0 {
		return HostRule{}, false
	}
	return HostRule{
		Type:      r[0].Value(),
		Databases: r[1],
		Users:     r[2],
		Address:   r[addressField : len(r)-len(method)],
		Method:    method,
	}, true
}

// Rule returns the fields of the rule.
func (r HostRule) Rule() Rule {
	return slices.Concat(SplitRule(r.Type), Rule{r.Databases, r.Users}, r.Address, r.Method)
}

// String returns the rule without its options, which may contain a password.
func (r HostRule) String() string {
	r.Method = r.Method[:1]
	return r.Rule().String()
}

// Rejects reports whether the rule admits nobody.
func (r HostRule) Rejects() bool { return r.Method[0].Value() == "reject" }

// VerifiesCertificate reports whether the rule's method or one of its options verifies a client
// certificate. PostgreSQL also accepts options in a comma-separated list.
func (r HostRule) VerifiesCertificate() bool {
	return slices.ContainsFunc(slices.Concat(r.Method...), func(token Token) bool {
		return token.Value == "cert" ||
			token.Value == "clientcert=1" ||
			strings.HasPrefix(token.Value, "clientcert=verify")
	})
}

// Network returns the addresses that the rule matches. It returns false for a keyword, a host name
// and a mask whose bits are not contiguous.
func (r HostRule) Network() (netip.Prefix, bool) {
	if len(r.Address) == 1 {
		network, err := netip.ParsePrefix(r.Address[0].Value())
		return network.Masked(), err == nil
	}
	address, errAddress := netip.ParseAddr(r.Address[0].Value())
	mask, errMask := netip.ParseAddr(r.Address[1].Value())
	ones, bits := net.IPMask(mask.AsSlice()).Size()
	return netip.PrefixFrom(address, ones).Masked(), errAddress == nil && errMask == nil && bits > 0
}

// IsLocal reports whether the rule matches only connections from the server's own host.
func (r HostRule) IsLocal() bool {
	if network, isNetwork := r.Network(); isNetwork {
		// An IPv4 network with fewer bits extends beyond 127.0.0.0/8.
		return network.Addr().IsLoopback() && network.Bits() >= 8
	}
	return r.Address[0].HasKeyword("samehost") || strings.EqualFold(r.Address[0].Value(), "localhost")
}

package convert

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/app/handover"
	"github.com/pghad/pghad/internal/postgres/conf"
)

// This file keeps the access rules from admitting connections that could not reach the server before.
// A conversion adds a listen address and turns on TLS, and either would bring dormant rules into effect.

var loopback = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("::1/128")}

// reach describes where a server's connections could come from, if it did not listen on the node's address.
type reach struct {
	// loopbackNames holds the host name that PostgreSQL finds for a client in each loopback network.
	// It is nil if the server did not listen there.
	loopbackNames map[netip.Prefix]string
	external      []string       // the listen addresses that are not loopback addresses
	networks      []netip.Prefix // the networks of their interfaces
}

// findReach returns the reach of a server with the given listen addresses.
func findReach(ctx context.Context, listen []string) (*reach, error) {
	interfaces, err := net.InterfaceAddrs()
	if err != nil {
		return nil, fmt.Errorf("could not list the network interfaces: %w", err)
	}
	r := &reach{}
	for _, name := range listen {
		addresses := addressesOf(ctx, name)
		if len(addresses) == 0 { // The name may have had any address when the server started.
			r.external = append(r.external, name)
		}
		for _, address := range addresses {
			if address.IsLoopback() || address.IsUnspecified() {
				r.loopbackNames = namesOfLoopback(ctx)
			}
			if !address.IsLoopback() {
				r.external = append(r.external, address.String())
				r.networks = append(r.networks, networksOf(address, interfaces)...)
			}
		}
	}
	return r, nil
}

// listensOn reports whether the server already listened on every address of a host, under another name.
func (r *reach) listensOn(ctx context.Context, host string) bool {
	addresses := addressesOf(ctx, host)
	isNew := func(address netip.Addr) bool { return !slices.Contains(r.external, address.String()) }
	return len(addresses) > 0 && !slices.ContainsFunc(addresses, isNew)
}

// addressesOf resolves an address or a host name. The result is empty if that fails.
func addressesOf(ctx context.Context, host string) []netip.Addr {
	addresses, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host) // The callers assume the worst.
	for i, address := range addresses {
		addresses[i] = address.Unmap()
	}
	return addresses
}

func namesOfLoopback(ctx context.Context) map[netip.Prefix]string {
	names := map[netip.Prefix]string{}
	for i, client := range []string{"127.0.0.1", "::1"} {
		if found, err := net.DefaultResolver.LookupAddr(ctx, client); err == nil && len(found) > 0 {
			names[loopback[i]] = strings.ToLower(strings.TrimSuffix(found[0], "."))
		}
	}
	return names
}

// networksOf returns the networks that are attached to a listen address.
func networksOf(listen netip.Addr, interfaces []net.Addr) (networks []netip.Prefix) {
	if listen.IsUnspecified() {
		return []netip.Prefix{netip.PrefixFrom(listen, 0)}
	}
	for _, address := range interfaces {
		if network, err := netip.ParsePrefix(address.String()); err == nil && network.Addr() == listen {
			networks = append(networks, network.Masked())
		}
	}
	return networks
}

// covers reports whether every client that a rule matches could already reach the server.
func (r *reach) covers(rule conf.HostRule) bool {
	if rule.IsLocal() {
		return r.loopbackNames != nil || len(r.external) > 0
	}
	matched, isNetwork := rule.Network()
	return isNetwork && slices.ContainsFunc(r.networks, func(network netip.Prefix) bool {
		return network.Bits() <= matched.Bits() && network.Contains(matched.Addr())
	})
}

// loopbackPart returns the loopback networks from which a rule has admitted clients.
func (r *reach) loopbackPart(rule conf.HostRule) (part []netip.Prefix) {
	if r.loopbackNames == nil {
		return nil
	}
	matched, isNetwork := rule.Network()
	isEverywhere := rule.Address[0].HasKeyword("all") || rule.Address[0].HasKeyword("samenet")
	name := strings.ToLower(rule.Address[0].Value())
	for _, network := range loopback {
		known := r.loopbackNames[network]
		isNamed := name == known || strings.HasPrefix(name, ".") && strings.HasSuffix(known, name)
		if isEverywhere || isNamed || isNetwork && matched.Overlaps(network) {
			part = append(part, network)
		}
	}
	return part
}

// withoutDormant returns rules that admit after the conversion what the given ones have admitted before.
func (p *Plan) withoutDormant(rules []conf.Rule) (kept []conf.Rule) {
	for _, rule := range rules {
		host, isHost := rule.Host()
		if !isHost {
			kept = append(kept, rule)
			continue
		}
		if p.Settings["ssl"] == "off" && host.Type == "hostssl" {
			p.noticed.Addf("The rule %q is removed, because it has had no effect without TLS.", host)
			continue
		}
		if p.Settings["ssl"] == "off" && host.Type == "hostnossl" {
			p.other.Addf("The rule %q gets the type host, so that clients cannot evade it with TLS.", host)
			host.Type = "host"
		}
		kept = append(kept, p.withinReach(host)...)
	}
	return kept
}

// withinReach limits a rule to the clients that could reach the server before.
func (p *Plan) withinReach(rule conf.HostRule) (limited []conf.Rule) {
	if p.reach == nil || rule.Rejects() || p.reach.covers(rule) {
		return []conf.Rule{rule.Rule()}
	}
	// A rule cannot tell which address a client has connected to, and routers may forward other
	// networks to the old address. Only the operator knows which clients have used this rule.
	if len(p.reach.external) > 0 {
		p.refusef("the rule %q would admit hosts that cannot reach %s, once the server also listens on %s; limit the rule to the networks "+
			"that are attached to the old address, or add the new address to listen_addresses and restart the server",
			rule, handover.ListOf(p.reach.external), p.Self.Address)
		return nil
	}
	for _, network := range p.reach.loopbackPart(rule) {
		narrow := rule
		narrow.Address = conf.SplitRule(network.String())
		limited = append(limited, narrow.Rule())
	}
	if len(limited) == 0 {
		p.noticed.Addf("The rule %q is removed, because its clients could not reach the server. Admit applications with --clients.", rule)
	} else {
		p.noticed.Addf("The rule %q is limited to loopback addresses, because other hosts could not reach the server. Admit applications with --clients.", rule)
	}
	return limited
}

package testbed

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
)

// Cut describes a network partition that drops the packets between two groups of hosts. Connections
// stay open and hang, as if a cable had been pulled.
type Cut struct {
	// From and To list host names, which may include Clients. An empty list means all other hosts
	// that exist when the cut is applied.
	From, To []string
	// OneWay drops only the packets that From sends to To.
	OneWay bool
	// Ports limits the cut to connections to these server ports, in both directions. See
	// PostgresTraffic, AgentTraffic and StoreTraffic. If empty, all traffic is affected.
	Ports []int
	// Reset answers packets with a TCP reset instead of dropping them. Existing connections break
	// when either end sends, and new ones are refused.
	Reset bool
	// Percent limits the cut to that share of the packets, chosen at random. Zero means all.
	Percent int
}

// cut is an active Cut with its hosts resolved.
type cut struct {
	Cut

	from, to []place
}

// place is a network endpoint. A nil host stands for this process.
type place struct {
	host *Host
	addr netip.Addr
}

// Cut applies either all of the cuts or none. Calling heal removes them without affecting other
// cuts, so cuts can be healed in any order. Further calls to heal do nothing.
func (n *Net) Cut(ctx context.Context, cuts ...Cut) (heal func() error, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		return nil, fmt.Errorf("cut: %w", errNetClosed)
	}
	var added []*cut
	for _, c := range cuts {
		one := &cut{Cut: c}
		if one.from, one.to, err = n.ends(c.From, c.To); err != nil {
			return nil, fmt.Errorf("cut: %w", err)
		}
		added = append(added, one)
	}
	n.cuts = append(n.cuts, added...)
	if err := n.enforce(ctx, added); err != nil {
		err = errors.Join(err, n.removeCuts(added))
		n.cuts = without(n.cuts, added) // the caller gets no heal function
		return nil, fmt.Errorf("cut: %w", err)
	}
	return func() error {
		n.mu.Lock()
		defer n.mu.Unlock()
		if err := n.removeCuts(added); err != nil {
			return fmt.Errorf("heal a cut: %w", err)
		}
		return nil
	}, nil
}

// ends resolves the host names of a cut. The caller must hold mu.
func (n *Net) ends(from, to []string) (fromPlaces, toPlaces []place, err error) {
	if len(from) == 0 && len(to) == 0 {
		return nil, nil, errors.New("the From and To fields cannot both be empty")
	}
	if fromPlaces, err = n.places(from, to); err != nil {
		return nil, nil, err
	}
	toPlaces, err = n.places(to, from)
	return fromPlaces, toPlaces, err
}

// places resolves host names. If names is empty, it returns all hosts except others.
func (n *Net) places(names, others []string) ([]place, error) {
	all := map[string]place{Clients: {addr: n.self}}
	order := []string{Clients}
	for _, h := range n.hosts {
		all[h.Name] = place{host: h, addr: h.Addr}
		order = append(order, h.Name)
	}
	if len(names) == 0 {
		names = slices.DeleteFunc(order, func(name string) bool { return slices.Contains(others, name) })
	}
	var places []place
	for _, name := range names {
		p, found := all[name]
		if !found {
			return nil, fmt.Errorf("the network has no host %q", name)
		}
		places = append(places, p)
	}
	return places, nil
}

// removeCuts deactivates cuts. The caller must hold mu.
func (n *Net) removeCuts(cuts []*cut) error {
	before := len(n.cuts)
	n.cuts = without(n.cuts, cuts)
	if len(n.cuts) == before {
		return nil // already removed, or the network is closed
	}
	ctx, cancel := context.WithTimeout(context.Background(), netTimeout)
	defer cancel()
	err := n.enforce(ctx, cuts)
	if err != nil {
		n.cuts = append(n.cuts, cuts...) // some may still be active; allow a retry
	}
	return err
}

// without returns all with the elements of ended removed.
func without[T comparable](all, ended []T) []T {
	return slices.DeleteFunc(all, func(one T) bool { return slices.Contains(ended, one) })
}

// enforce updates the firewall rules on every host that the cuts affect.
func (n *Net) enforce(ctx context.Context, cuts []*cut) error {
	concerned := map[place]bool{}
	for _, c := range cuts {
		for _, p := range slices.Concat(c.from, c.to) {
			concerned[p] = true
		}
	}
	var changes sync.WaitGroup
	errs := make(chan error, len(concerned))
	for p := range concerned {
		changes.Go(func() { errs <- n.filter(ctx, p.host) })
	}
	changes.Wait()
	close(errs)
	var all []error
	for err := range errs {
		all = append(all, err)
	}
	return errors.Join(all...)
}

// filter atomically replaces a host's firewall rules. Packets are dropped on the receiving host, so
// that the sender gets no error.
func (n *Net) filter(ctx context.Context, at *Host) error {
	table := n.table()
	script := table + "\ndelete " + table + "\n" // create the table first, because deleting a missing table fails
	if rules := n.rules(place{host: at, addr: n.addr(at)}); len(rules) > 0 {
		script += table + " {\nchain cuts {\ntype filter hook input priority 0; policy accept;\n" + strings.Join(rules, "\n") + "\n}\n}\n"
	}
	return at.run(ctx, script, "nft", "-f", "-")
}

func (n *Net) table() string { return fmt.Sprintf("table ip testbed%d", n.number) }

func (n *Net) addr(at *Host) netip.Addr {
	if at == nil {
		return n.self
	}
	return at.Addr
}

// rules returns the nftables rules that implement the active cuts at a place.
func (n *Net) rules(at place) []string {
	var rules []string
	for _, c := range n.cuts {
		if slices.Contains(c.to, at) {
			rules = append(rules, c.rules(c.from, at)...)
		}
		if !c.OneWay && slices.Contains(c.from, at) {
			rules = append(rules, c.rules(c.to, at)...)
		}
	}
	return rules
}

// rules returns the rules that drop packets from the given places.
func (c *cut) rules(from []place, at place) []string {
	var addresses []string
	for _, p := range from {
		if p != at {
			addresses = append(addresses, p.addr.String())
		}
	}
	if len(addresses) == 0 {
		return nil
	}
	match, verdict := "ip saddr { "+strings.Join(addresses, ", ")+" } ", "drop"
	if c.Reset {
		// Let reset packets through, because they notify the other end.
		verdict = "tcp flags & rst == 0 reject with tcp reset"
	}
	if c.Percent > 0 {
		match += fmt.Sprintf("numgen random mod 100 < %d ", c.Percent)
	}
	if len(c.Ports) == 0 {
		return []string{match + verdict}
	}
	ports := strings.ReplaceAll(strings.Trim(fmt.Sprint(c.Ports), "[]"), " ", ", ")
	return []string{
		match + "tcp dport { " + ports + " } " + verdict,
		match + "tcp sport { " + ports + " } " + verdict,
	}
}

package convert

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/app/handover"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/redact"
)

// planAccess moves the access rules into pghad's configuration. It expands the references to other
// files, which the replicas would not have.
func (p *Plan) planAccess() error {
	rules, errRules := conf.ReadRules(p.Settings["hba_file"])
	ident, errIdent := conf.ReadRules(p.Settings["ident_file"])
	if errors.Is(errIdent, fs.ErrNotExist) {
		errIdent = nil // PostgreSQL starts without that file.
	}
	rules = p.withoutFormerCluster(rules)
	rules = p.withoutDormant(rules)
	for _, rule := range rules {
		// A server has one list of issuers, and any of them could issue a certificate for the
		// superuser.
		if handover.UsesClientCertificates(rule) {
			p.refusef("the rule %q uses client certificates, but only the nodes' certificates can log in to a cluster from pghad init; "+
				"see \"Bootstrapping a cluster\" in /usr/share/doc/pghad/docs/manual-setup.md", redact.Rule(rule.String()))
		}
	}

	hba := p.admitNodes()
	hba = append(hba, handover.LinesOf(rules)...)
	hba = append(hba, "hostssl all postgres all cert")
	p.other.Addf("The last access rule lets the role postgres log in with a node's certificate, and the user name map pghad covers its logins on the socket.")
	for _, network := range p.Cluster.Clients {
		hba = append(hba, "hostssl all all "+network+" scram-sha-256")
		p.noticed.Addf("All roles can also log in from %s, with TLS and a password.", network)
	}
	p.setList("postgres.hba", hba)

	superusers := p.keepLocalSuperuser(rules, ident)
	p.setList("postgres.ident", append(handover.LinesOf(ident), superusers...))
	return errors.Join(errRules, errIdent)
}

// withoutFormerCluster removes the rules for the certificates of a cluster that the server has left.
// Nobody can log in with those under the new CA.
func (p *Plan) withoutFormerCluster(rules []conf.Rule) []conf.Rule {
	issuers := p.certificatesIn(p.Settings["ssl_ca_file"])
	isForeign := func(cert *x509.Certificate) bool { return !certs.FromInit(cert) }
	if len(issuers) == 0 || slices.ContainsFunc(issuers, isForeign) {
		return rules
	}
	var kept []conf.Rule
	for _, rule := range rules {
		if handover.UsesClientCertificates(rule) {
			p.noticed.Addf("The rule %q is removed, because it admits certificates of the former cluster.", rule.String())
		} else {
			kept = append(kept, rule)
		}
	}
	return kept
}

// admitNodes returns the rules with which pghad psql logs in from the database servers. They precede
// the user's rules, and the first matching rule decides, so they name only the nodes' addresses.
func (p *Plan) admitNodes() (lines []string) {
	var hosts []string
	for _, node := range p.Cluster.Nodes {
		// Programs on this host may log in with the superuser's password, and the rule would lock
		// them out.
		mayUsePassword := node == p.Self && p.Passwords[handover.Superuser]
		if mayUsePassword {
			p.lacking.Addf("While this host is not the primary, pghad psql here prompts for the password of the role postgres. On the other nodes it does not.")
		}
		if p.Cluster.IsWitness(node.Name) || mayUsePassword {
			continue
		}
		address := node.Address
		if ip, err := netip.ParseAddr(address); err == nil {
			address = fmt.Sprintf("%s/%d", ip, ip.BitLen())
		}
		lines = append(lines, "hostssl all postgres "+address+" cert")
		hosts = append(hosts, node.Address)
	}
	if len(hosts) > 0 {
		p.noticed.Addf("With TLS from %s, the role postgres needs a node's certificate to log in. The other access rules remain.", strings.Join(hosts, ", "))
	}
	return lines
}

// keepLocalSuperuser returns entries for the user name map of pghad's own rule, which comes first and
// applies to every login of the superuser on the socket. The entries admit the system users
// that could log in to every database so far.
func (p *Plan) keepLocalSuperuser(rules, ident []conf.Rule) (entries []string) {
	var current conf.Rule
	method := ""
	if at := slices.IndexFunc(rules, handover.CoversLocalSuperuser); at >= 0 {
		current = rules[at]
		differs := func(earlier conf.Rule) bool {
			return handover.MayCoverLocalSuperuser(earlier) && earlier[handover.LocalMethodField:].String() != current[handover.LocalMethodField:].String()
		}
		if !slices.ContainsFunc(rules[:at], differs) {
			method = current[handover.LocalMethodField].Value()
		}
	}
	switch method {
	case "trust":
		return []string{"pghad /. " + handover.Superuser} // The regular expression matches every user.
	case "peer", "ident":
		options := slices.Concat(current[handover.LocalMethodField+1:]...)
		for _, entry := range ident {
			if options.Contains("map=" + entry[0].Value()) {
				entries = append(entries, "pghad "+entry[1:].String())
			}
		}
	default:
		p.noticed.Addf("On the socket, only the system user postgres can log in as the role postgres. Other users need TCP for that role.")
	}
	return entries
}

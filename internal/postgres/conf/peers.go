package conf

import (
	"slices"
	"strings"
)

// peerAccess is the part of a pg_hba.conf rule for other servers that does not name a database or role.
type peerAccess struct{ kind, address, method string }

// peerRules returns the rules for the other servers in the cluster, in order. With LimitReplication,
// they admit nobody on another host whom the user's rules for replication reject.
func (c *Files) peerRules() []peerAccess {
	kind, method := c.peerRule()
	if !c.LimitReplication {
		return []peerAccess{{kind, "all", method}}
	}
	rules := []peerAccess{{kind, "samehost", method}}
	var reader ruleReader // PostgreSQL reports the files that cannot be read.
	own, _ := RulesForReplication(reader.expandAll(SplitRules(strings.Join(c.HBA, "\n")), c.DataDir, 0), c.ReplicationUser)
	for _, rule := range own {
		peer := peerAccess{rule.Type, rule.Address.String(), c.peerMethod(rule)}
		if c.RequireTLS {
			if peer.kind == "hostnossl" || peer.kind == "hostgssenc" { // It matches no TLS connection.
				continue
			}
			peer.kind = kind
		}
		if !slices.Contains(rules, peer) {
			rules = append(rules, peer)
		}
	}
	return rules
}

// peerMethod returns the method and options that demand what a user's rule demands, and at least
// what the other servers always present.
func (cfg *Config) peerMethod(rule HostRule) string {
	if rule.Rejects() {
		return "reject"
	}
	method := slices.Clone(rule.Method)
	if slices.Contains([]string{"trust", "password", "md5"}, method[0].Value()) {
		method[0] = SplitRule("scram-sha-256")[0]
	}
	if cfg.clientCertificates() && !rule.VerifiesCertificate() {
		method = append(method, SplitRule("clientcert=verify-ca")...)
	}
	return method.String()
}

// RulesForReplication returns the rules that decide on a role's replication connections over TCP. They
// end before the first rule for a group or a regular expression, which is also returned: only the
// server knows whether that rule covers the role, and thus whether later rules apply.
func RulesForReplication(rules []Rule, role string) (certain []HostRule, uncertain *HostRule) {
	isPattern := func(user Token) bool {
		return strings.HasPrefix(user.Text, "+") || strings.HasPrefix(user.Value, "/")
	}
	for _, rule := range rules {
		host, isHost := rule.Host()
		switch {
		case !isHost || !host.Databases.HasKeyword("replication"):
		case host.Users.Contains(role) || host.Users.HasKeyword("all"):
			certain = append(certain, host)
		case slices.ContainsFunc(host.Users, isPattern):
			return certain, &host
		}
	}
	return certain, nil
}

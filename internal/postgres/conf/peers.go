package conf

import (
	"slices"
	"strings"
)

// peerAccess is the part of a pg_hba.conf rule for other servers that does not name a database or role.
type peerAccess struct{ kind, address, method string }

// peerRules returns the rules for the other servers in the cluster, in order. With LimitReplication,
// they admit and reject the same addresses as the user's rules for replication.
func (c *Files) peerRules() []peerAccess {
	kind, method := c.peerRule()
	if !c.LimitReplication {
		return []peerAccess{{kind, "all", method}}
	}
	rules := []peerAccess{{kind, "samehost", method}}
	var reader ruleReader // PostgreSQL reports the files that cannot be read.
	for _, rule := range reader.expandAll(SplitRules(strings.Join(c.HBA, "\n")), c.DataDir, 0) {
		peer, applies := c.replicationAccess(rule)
		if !applies {
			continue
		}
		if peer.method != "reject" {
			peer.method = method
		}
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

// replicationAccess parses a rule that applies to replication connections of the replication role over
// TCP. It returns false for any other rule.
func (cfg *Config) replicationAccess(rule Rule) (peerAccess, bool) {
	const addressField = 3
	if len(rule) <= addressField || !strings.HasPrefix(rule[0].Value(), "host") || !rule[1].HasKeyword("replication") {
		return peerAccess{}, false
	}
	rest, err := skipAddress(rule[addressField:])
	if err != nil || len(rest) == 0 {
		return peerAccess{}, false
	}
	peer := peerAccess{kind: rule[0].Value(), address: rule[addressField : len(rule)-len(rest)].String(), method: rest[0].Value()}
	users := rule[2]
	if users.Contains(cfg.ReplicationUser) || users.HasKeyword("all") {
		return peer, true
	}
	// A group (+) or a regular expression (/) may cover the role. A wrong guess must not stop replication.
	mayCover := slices.ContainsFunc(users, func(user Token) bool {
		return strings.HasPrefix(user.Text, "+") || strings.HasPrefix(user.Value, "/")
	})
	return peer, mayCover && peer.method != "reject"
}

package config

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/redact"
)

const hbaKey = "postgres.hba"

// OverriddenRules returns the access rules in the node's file or environment that have no effect,
// because the cluster-wide configuration sets postgres.hba without them.
func (c *Config) OverriddenRules() []string {
	if !c.record.Sets(hbaKey) || c.Witness.Enabled {
		return nil
	}
	inEffect := map[string]bool{"": true} // A comment is not a rule.
	for _, rule := range c.Postgres.HBA {
		inEffect[conf.SplitRule(rule).String()] = true
	}
	return slices.DeleteFunc(slices.Clone(c.base.config.Postgres.HBA), func(rule string) bool {
		return inEffect[conf.SplitRule(rule).String()]
	})
}

// OverriddenRuleWarnings returns the warning about [Config.OverriddenRules], if there are any.
func (c *Config) OverriddenRuleWarnings() []Problem {
	const maxShown = 3
	rules := c.OverriddenRules()
	if len(rules) == 0 {
		return nil
	}
	var shown []string
	for _, rule := range rules[:min(len(rules), maxShown)] {
		shown = append(shown, fmt.Sprintf("%q", redact.Rule(rule)))
	}
	if len(rules) > maxShown {
		shown = append(shown, fmt.Sprintf("and %d more", len(rules)-maxShown))
	}
	return []Problem{c.base.config.Remark(hbaKey, "the cluster-wide list replaces this one, so these rules have no effect: "+
		strings.Join(shown, ", ")+"; add them with pghad edit-config, or delete them here")}
}

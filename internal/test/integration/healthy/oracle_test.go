package healthy_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// bound is the longest outage after a fault of one host that docs/failover.md allows.
const bound = 20 * time.Second

// ability is the most demanding role that PostgreSQL could fill on a node after a failover.
type ability int

const (
	noRole    ability = iota
	standby           // can restart, stream from a new primary and confirm its commits
	candidate         // can also be promoted, be followed and serve the application
)

// placement describes where a condition applies. It comes from the table, not from pghad.
type placement struct {
	nodes, affected []string
	witness         string
	primary         string // when the condition began
	keeps           ability
}

func (p placement) abilityOf(node string) ability {
	switch {
	case node == p.witness:
		return standby
	case !slices.Contains(p.affected, node):
		return candidate
	case node == p.primary && p.keeps == standby:
		return noRole // it may need a rewind first, which the condition can prevent
	}
	return p.keeps
}

// leavesSoundPair reports whether a sound candidate and a sound standby for it survive a node.
func (p placement) leavesSoundPair(lost string) bool {
	count := map[ability]int{}
	for _, node := range p.nodes {
		if node != lost {
			count[p.abilityOf(node)]++
		}
	}
	return count[candidate] >= 1 && count[candidate]+count[standby] >= 2
}

// period records the application's commits between two actions of the test.
type period struct {
	length  time.Duration
	commits []time.Duration // since the start of the period, in ascending order

	mustResume bool // rule 1 applies
	serving    bool // nothing that the test did at the start keeps the application from committing
}

// outage returns the time until the first commit.
func (p period) outage() time.Duration {
	if len(p.commits) == 0 {
		return p.length
	}
	return p.commits[0]
}

// pause returns the longest time without a commit since the application was able to commit.
func (p period) pause() (longest time.Duration) {
	if p.serving {
		longest = p.outage()
	}
	times := append(slices.Clone(p.commits), p.length)
	for i, commit := range p.commits {
		longest = max(longest, times[i+1]-commit)
	}
	return longest
}

// observation is the oracle's input.
type observation struct {
	before, after period // the loss of the primary's host
	healErr       error
}

type violation struct {
	rule int
	text string
}

// violations applies the rules in the package comment. A failover may take up to limit.
func (o observation) violations(limit time.Duration) (found []violation) {
	check := func(p period, when string) {
		if p.mustResume && p.outage() > limit {
			found = append(found, violation{1, fmt.Sprintf("writes did not resume within %s %s", limit, when)})
		}
		if p.pause() > limit {
			found = append(found, violation{2, fmt.Sprintf("working writes stopped for over %s %s", limit, when)})
		}
	}
	check(o.before, "before the kill")
	check(o.after, "after the kill")
	if o.healErr != nil {
		found = append(found, violation{3, o.healErr.Error()})
	}
	return found
}

func TestOracle(t *testing.T) {
	t.Parallel()
	const s = time.Second
	type times = []time.Duration
	for name, tc := range map[string]struct {
		seen observation
		want []int
	}{
		"at the bound":        {observation{after: period{length: 30 * s, commits: times{20 * s}, mustResume: true}}, nil},
		"late failover":       {observation{after: period{length: 30 * s, commits: times{21 * s}, mustResume: true}}, []int{1}},
		"no failover":         {observation{after: period{length: 30 * s, mustResume: true}}, []int{1}},
		"none promised":       {observation{after: period{length: 30 * s}}, nil},
		"crash, no failover":  {observation{before: period{length: 60 * s, mustResume: true}}, []int{1}},
		"blocked by itself":   {observation{before: period{length: 60 * s, commits: times{50 * s}}}, nil},
		"stopped at once":     {observation{before: period{length: 60 * s, serving: true}}, []int{2}},
		"stopped for a while": {observation{before: period{length: 60 * s, commits: times{s, 50 * s}}}, []int{2}},
		"resumed only once":   {observation{after: period{length: 30 * s, commits: times{3 * s}, mustResume: true}}, []int{2}},
		"not healed":          {observation{healErr: errors.New("a row is missing")}, []int{3}},
	} {
		var rules []int
		for _, v := range tc.seen.violations(bound) {
			rules = append(rules, v.rule)
		}
		require.Equal(t, tc.want, rules, name)
	}
}

func TestSoundPair(t *testing.T) {
	t.Parallel()
	nodes := []string{"a", "b", "c"}
	for _, tc := range []struct {
		affected                 []string
		keeps                    ability
		lost                     string
		withServers, withWitness bool
	}{
		{nodes[:1], noRole, "a", true, true},
		{nodes[:1], standby, "b", false, false}, // pghad has replaced the affected primary
		{nodes[:1], candidate, "b", true, true},
		{nodes[1:2], noRole, "a", false, false},
		{nodes[1:2], standby, "a", true, false},
		{nodes, standby, "a", false, false},
		{nodes, candidate, "a", true, true},
	} {
		p := placement{nodes: nodes, affected: tc.affected, primary: "a", keeps: tc.keeps}
		require.Equal(t, tc.withServers, p.leavesSoundPair(tc.lost), "%+v", tc)
		p.witness = "c"
		require.Equal(t, tc.withWitness, p.leavesSoundPair(tc.lost), "%+v", tc)
	}
}

package pgmodel

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
)

func TestConformance(t *testing.T) {
	t.Parallel()
	Run(t, Model(0))
}

// TestConformanceInAnyOrder verifies that the recipes hold under many different event orders.
func TestConformanceInAnyOrder(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20) {
		t.Run(fmt.Sprint("seed ", seed+1), func(t *testing.T) {
			t.Parallel()
			Run(t, Model(seed+1))
		})
	}
}

// TestRandomScripts verifies that a seed determines its script, that scripts can be played under a
// random event order, and that the schedule search reproduces the result.
func TestRandomScripts(t *testing.T) {
	t.Parallel()
	prove.SkipIfShort(t)
	scripts := prove.Size(5, 40)
	for seed := range uint64(scripts) {
		r, err := drawScript(seed + 1)
		require.NoError(t, err)
		again, err := drawScript(seed + 1)
		require.NoError(t, err)
		require.Equal(t, r, again)
	}
	Run(t, Model(7), Scripts(1, scripts))
}

// recordedTraces returns the traces recorded from real servers.
func recordedTraces(t *testing.T) []*trace {
	t.Helper()
	recipes, err := loadRecipes()
	require.NoError(t, err)
	var traces []*trace
	for _, r := range recipes {
		if r.model {
			continue
		}
		text, err := conformance.ReadFile(conformanceDir + "/" + r.name + ".trace")
		require.NoError(t, err, "record the trace with: go test ./pg/pgctl -run TestConformance -args -record ../../internal/pgmodel/%s", conformanceDir)
		recorded, err := parseTrace(r, string(text))
		require.NoError(t, err)
		traces = append(traces, recorded)
	}
	return traces
}

// TestModelAllowsWhatServersDid verifies that the model can reproduce every recorded trace.
func TestModelAllowsWhatServersDid(t *testing.T) {
	t.Parallel()
	for _, recorded := range recordedTraces(t) {
		t.Run(recorded.recipe.name, func(t *testing.T) {
			t.Parallel()
			verdict := explain(recorded, nil, searchBudget)
			require.True(t, verdict.allowed, verdict.String())
		})
	}
}

// TestModelAllowsRareOutcomes verifies that the search reproduces results that real servers give
// only with unusual timing. A recipe cannot force that timing, so the traces are written here.
func TestModelAllowsRareOutcomes(t *testing.T) {
	t.Parallel()
	for name, steps := range map[string]string{
		"slow clone":        "begin clone n2 from n1\n" + strings.Repeat("wait 150ms\n", 25) + "stop n1 fast\nend -> refused\n",
		"interrupted query": "begin start n2 from n1\nwait 1ms\nstop n2 immediate\nend -> no answer\n",
	} {
		r, err := parseRecipe(name, "servers n1 n2\nstop n2 fast\n"+steps)
		require.NoError(t, err)
		observed := &trace{recipe: r}
		for _, s := range r.steps {
			observed.seen = append(observed.seen, s.want)
		}
		verdict := explain(observed, nil, searchBudget)
		require.True(t, verdict.allowed, verdict.String())
	}
}

// pinBudget is the number of schedules tried when a rule is disabled.
const pinBudget = 150

// TestRecipesFailWithoutTheirRules verifies that disabling any rule named by a recipe makes the recipe's
// trace impossible to reproduce, and that every rule is named by some recipe.
func TestRecipesFailWithoutTheirRules(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	traces := recordedTraces(t)
	recipes, err := loadRecipes()
	require.NoError(t, err)
	pinned := map[Rule]bool{}
	for _, r := range recipes {
		require.NotEmpty(t, r.rules, "recipe %s does not name any rule", r.name)
		for _, rule := range r.rules {
			pinned[rule] = true
		}
		if r.model { // there is no recorded trace, so use the complete model as the reference
			m, err := newModelServers(r.names, nil)
			require.NoError(t, err)
			p := &player{recipe: r, servers: m}
			require.NoError(t, p.run(t.Context(), nil))
			m.close()
			traces = append(traces, p.trace())
		}
	}
	for _, rule := range rulesOf(t) {
		require.True(t, pinned[rule], "no recipe covers rule %s", rule)
	}
	for _, recorded := range traces {
		for _, rule := range recorded.recipe.rules {
			t.Run(recorded.recipe.name+"/without "+strings.ReplaceAll(string(rule), "/", "-"), func(t *testing.T) {
				t.Parallel()
				verdict := explain(recorded, []Rule{rule}, pinBudget)
				require.False(t, verdict.allowed, "the trace can be reproduced without the rule")
				t.Log(verdict)
			})
		}
	}
}

// rulesOf extracts the names of all rules from rule.go.
func rulesOf(t *testing.T) []Rule {
	t.Helper()
	text, err := os.ReadFile("rule.go")
	require.NoError(t, err)
	var rules []Rule
	for line := range strings.Lines(string(text)) {
		if _, after, ok := strings.Cut(line, " Rule = \""); ok {
			name, _, _ := strings.Cut(after, "\"")
			rules = append(rules, Rule(name))
		}
	}
	require.NotEmpty(t, rules)
	require.Len(t, slices.Compact(slices.Sorted(slices.Values(rules))), len(rules), "duplicate rule name")
	return rules
}

// TestParseRecipe verifies the parsing of recipes and traces, including the errors for invalid
// input.
func TestParseRecipe(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"":                                     "missing servers line",
		"servers n1\ndance n1":                 "unknown action",
		"servers n1\nsee mood of n1 = good":    "unknown question",
		"servers n1\nsee role of n1":           "require an expected value",
		"servers n1\nnote role of n1 = master": "require an expected value",
	} {
		_, err := parseRecipe("test", text)
		require.ErrorContains(t, err, want, text)
	}
	r, err := parseRecipe("test", "# Two\n# lines.\nrule P1 X2\nservers n1 n2\n\nbegin stop n1 fast\nend -> any\nsee role of n1 = primary | standby\n")
	require.NoError(t, err)
	require.Equal(t, "Two lines.", r.title)
	require.Equal(t, []Rule{"P1", "X2"}, r.rules)
	require.Equal(t, []string{"n1", "n2"}, r.names)
	require.Len(t, r.steps, 3)
	require.Equal(t, stepBegin, r.steps[0].kind)
	require.Empty(t, r.steps[1].want)
	require.True(t, accepts(r.steps[2].want, "standby"))
	require.False(t, accepts(r.steps[2].want, "unknown"))
	back, err := parseTrace(r, (&trace{recipe: r, seen: []string{"ok", "ok", "standby"}}).String())
	require.NoError(t, err)
	require.Equal(t, []string{"ok", "ok", "standby"}, back.seen)
	_, err = parseTrace(r, "begin stop n1 fast -> ok\n")
	require.ErrorContains(t, err, "ends before")
	_, err = parseTrace(r, "begin stop n2 fast -> ok\n")
	require.ErrorContains(t, err, "record it again")
}

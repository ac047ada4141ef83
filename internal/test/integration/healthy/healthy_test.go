// Package healthy_test verifies the manual's definition of a healthy cluster. Each case applies one
// condition to a real cluster, reads the health a minute later, and kills the primary's host. An
// application then judges three rules:
//
//  1. If the cluster was reported as healthy, writes resume within the manual's bound. They also do
//     if a sound candidate and a sound standby for it were left.
//  2. If the application could connect and commit under the condition, pghad does not take that
//     away for longer than a failover.
//  3. Once the condition is removed or its runbook is followed, the cluster heals with every
//     acknowledged row.
//
// The table is in conditions_test.go. A second table, in actions_test.go, verifies on the same
// clusters that planned work does not end like a crash; see TestPlannedActions. docs/testing.md
// describes the flags.
package healthy_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

var (
	binaryFlag     = flag.String("pghad", "", "the pghad binary to test; by default it is built")
	binDirFlag     = flag.String("bindir", "", "the PostgreSQL binary directory; by default the newest installed version")
	layoutsFlag    = flag.String("layouts", servers+","+witness, "the layouts")
	conditionsFlag = flag.String("conditions", "reported,own", "the conditions, each as NAME, NAME/SCOPE, reported or own")
	scopesFlag     = flag.String("scopes", "primary,replica,all", "the scopes")
	seed           = flag.Uint64("seed", 0, "shuffle the cases with this seed")
	spend          = flag.Duration("spend", 0, "start no further case after this time")
	clusters       = flag.Int("clusters", 7, "the number of clusters that run at the same time")
	deadline       = flag.Duration("deadline", 90*time.Second, "the timeout for a condition to take effect, for a runbook, and for healing")
	enforceBound   = flag.Bool("bound", false, "limit an outage to the manual's bound instead of three times as much")
	logsFlag       = flag.String("logs", "", "the directory for the logs of failed cases; by default a new one in /tmp")
	allLogs        = flag.Bool("all-logs", false, "also save the logs of the cases that pass")
)

func outageLimit() time.Duration {
	if *enforceBound {
		return bound
	}
	return 3 * bound
}

func TestMain(m *testing.M) {
	os.Exit(testbed.RunIsolated(m))
}

func TestConditions(t *testing.T) {
	prove.Only(t, "healthy")
	r := newRunner(t)
	r.run(selectCases(t, majorVersion(t, r.binDir), time.Tick(2*time.Second)))
}

func majorVersion(t *testing.T, binDir string) (major int) {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), filepath.Join(binDir, "postgres"), "--version").Output()
	require.NoError(t, err)
	_, err = fmt.Sscanf(string(out), "postgres (PostgreSQL) %d", &major)
	require.NoError(t, err)
	return major
}

type testCase struct {
	condition

	scope    scope
	layout   string
	killTurn <-chan time.Time // staggers the failovers of all cases
}

func (c testCase) id() string { return c.name + "/" + string(c.scope) }

func (c testCase) needs() setup { return setup{layout: c.layout} }

func (c testCase) run(ctx context.Context, t *trial) outcome {
	t.result = &result{testCase: c}
	t.result.err = errors.Join(t.run(ctx), ctx.Err())
	return t.result
}

func (c testCase) abort(err error) outcome { return &result{testCase: c, err: err} }

func selectCases(t *testing.T, major int, killTurn <-chan time.Time) (cases []job) {
	t.Helper()
	layouts, wanted, wantedScopes := strings.Split(*layoutsFlag, ","), strings.Split(*conditionsFlag, ","), strings.Split(*scopesFlag, ",")
	require.Subset(t, []string{servers, witness}, layouts)
	require.Subset(t, []string{string(onPrimary), string(onReplica), string(onAll)}, wantedScopes)
	var known []string
	for _, layout := range layouts {
		for _, c := range conditions() {
			for _, s := range c.scopes {
				tc := testCase{c, s, layout, killTurn}
				names := []string{c.name, c.origin, tc.id()}
				known = append(known, names...)
				switch {
				case !slices.Contains(wantedScopes, string(s)):
				case !slices.ContainsFunc(names, func(name string) bool { return slices.Contains(wanted, name) }):
				case major < c.since:
					t.Logf("skipped %s: it requires PostgreSQL %d", tc.id(), c.since)
				default:
					cases = append(cases, tc)
				}
			}
		}
	}
	require.Subset(t, known, wanted)
	return cases
}

// The verdicts on a case.
const (
	passed   = "ok"
	slow     = "slow" // would fail with -bound
	violated = "FAILED"
	aborted  = "ERROR" // could not be carried out, or the condition had no effect
)

type result struct {
	testCase

	healthy  bool
	warnings []string
	sound    bool // a sound candidate and a sound standby were left
	moved    bool // pghad changed the primary before the kill
	changed  bool // the symptom did not last, because pghad repaired or stopped the server
	seen     observation
	healing  time.Duration
	err      error
}

func (r *result) verdict() string {
	switch {
	case r.err != nil && !errors.Is(r.err, errRefused):
		return aborted
	case len(r.seen.violations(outageLimit())) > 0:
		return violated
	case len(r.seen.violations(bound)) > 0:
		return slow
	}
	return passed
}

func (r *result) healed() bool { return r.err == nil && r.seen.healErr == nil }

func (r *result) violations() []violation { return r.seen.violations(bound) }

func (r *result) title() string {
	return fmt.Sprintf("%s %s (%s, %s)", r.verdict(), r.id(), r.origin, r.layout)
}

func (r *result) String() string {
	if r.err != nil {
		return r.title() + ": " + r.err.Error()
	}
	outage := func(p period) string {
		if len(p.commits) == 0 {
			return fmt.Sprintf(">%.0fs", p.length.Seconds())
		}
		return fmt.Sprintf("%.0fs", max(p.outage(), p.pause()).Seconds())
	}
	parts := []string{fmt.Sprintf("%s: healthy=%t %v sound=%t moved=%t, outage %s before and %s after the kill, healing %.0fs", r.title(),
		r.healthy, slices.Compact(slices.Clone(r.warnings)), r.sound, r.moved, outage(r.seen.before), outage(r.seen.after), r.healing.Seconds())}
	if r.changed {
		parts = append(parts, "the symptom did not last")
	}
	for _, v := range r.seen.violations(bound) {
		parts = append(parts, fmt.Sprintf("rule %d: %s", v.rule, v.text))
	}
	return strings.Join(parts, "; ")
}

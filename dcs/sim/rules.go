package sim

import (
	"fmt"
	"strings"
	"testing"
)

// repeatEvery is the interval, in seeds, at which a seed is run twice to check for determinism.
const repeatEvery = 20

// brokenRule returns an error if a run shows that the program violates the "Rules for programs" in
// the package documentation.
func (s *Simulation) brokenRule(t *testing.T, out outcome, repeat bool) error {
	t.Helper()
	if out.realTimerUse != "" {
		return fmt.Errorf("seed %d: the program waits using package time, which the simulator does not control; use Env.Clock.\n"+
			"Its first action after waking up: %s", out.plan.seed, out.realTimerUse)
	}
	if !repeat {
		return nil
	}
	// A busy host can occasionally make a run differ, so allow a second try.
	var transcripts [2]strings.Builder
	for n := range transcripts {
		if again := s.runWith(t, out.plan, &transcripts[n], true); again.trace == out.trace {
			return nil
		}
	}
	return fmt.Errorf("seed %d does not run deterministically, so a failure could not be reproduced; see \"Rules for programs\" in the package documentation.\n%s",
		out.plan.seed, difference(transcripts[0].String(), transcripts[1].String()))
}

// difference describes where two transcripts diverge.
func difference(a, b string) string {
	one, two := strings.Split(a, "\n"), strings.Split(b, "\n")
	for n := range min(len(one), len(two)) {
		if one[n] != two[n] {
			return "Two runs are identical up to here:\n" + indent(strings.Join(one[max(0, n-5):n], "\n")) +
				"Then one continues with\n" + indent(one[n]) + "and the other with\n" + indent(two[n])
		}
	}
	return "The transcripts are identical except for the written data."
}

package sim

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/test/simworld"
)

// Failure describes a violated check and a minimal plan that reproduces it. Its String method
// prints the plan and the end of the transcript.
type Failure struct {
	Plan       Plan          // can be saved as text and read with [ParsePlan]
	Err        error         // the violation
	at         time.Duration // time of the violation
	transcript string        // complete transcript of the run
	drawn      int           // number of incidents before shrinking
	keep       string        // directory in which to save the plan
}

func newFailure(out outcome, drawn int, transcript string) *Failure {
	return &Failure{Plan: out.plan, Err: out.err, at: out.at, transcript: transcript, drawn: drawn}
}

// lastLines is the number of transcript lines in a failure message.
const lastLines = 40

// String returns the violation, the plan and the end of the transcript.
func (f *Failure) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%v\nat %s of seed %d, with %d of %d incidents:\n\n", f.Err, f.at.Round(time.Millisecond), f.Plan.seed, len(f.Plan.incidents), f.drawn)
	b.WriteString(indent(f.Plan.String()))
	if f.keep != "" {
		fmt.Fprintf(&b, "\nSave these lines as %s/NAME.plan, and the test will run that plan first.\n"+
			"Full transcript: go test -run '^%s$' -v -sim.plan=FILE\n", f.keep, strings.TrimPrefix(f.keep, "testdata/sim/"))
	}
	lines := f.readable()
	fmt.Fprintf(&b, "\nTranscript (last %d of %d lines):\n\n", min(lastLines, len(lines)), len(lines))
	b.WriteString(indent(strings.Join(lines[max(0, len(lines)-lastLines):], "\n")))
	return b.String()
}

// GoString returns the same text as String, for test libraries that print values with %#v.
func (f *Failure) GoString() string { return "\n" + f.String() }

// save writes the plan and the full transcript to dir.
func (f *Failure) save(dir string) error {
	name := filepath.Join(dir, fmt.Sprintf("seed-%d", f.Plan.seed))
	head := "# " + strings.ReplaceAll(f.Err.Error(), "\n", "\n# ") + "\n"
	return errors.Join(os.WriteFile(name+".plan", []byte(head+f.Plan.String()), 0o600), os.WriteFile(name+".transcript", []byte(f.transcript), 0o600))
}

func indent(text string) string {
	return "    " + strings.ReplaceAll(strings.TrimRight(text, "\n"), "\n", "\n    ") + "\n"
}

// readable returns the transcript without routine lines: timers, attempts to acquire a held lock,
// and lease renewals.
func (f *Failure) readable() []string {
	var lines []string
	for line := range strings.Lines(f.transcript) {
		line = strings.TrimRight(line, "\n")
		if call, refused := strings.CutSuffix(line, dcs.ErrConflict.Error()); refused {
			if _, call, _ = strings.Cut(strings.TrimSpace(call), " "); lines != nil {
				call, _, _ = strings.Cut(strings.Replace(call, " receives ", " sends ", 1), ":")
				if n := len(lines) - 1; strings.HasSuffix(lines[n], call) {
					lines = lines[:n]
				}
			}
			continue
		}
		usual := strings.Contains(line, " timer of ") || strings.Contains(line, " sends commit ?") || strings.Contains(line, " sends close ") ||
			strings.Contains(line, " receives ") && !strings.Contains(line, ": ")
		if !usual {
			lines = append(lines, line)
		}
	}
	return lines
}

// maxShrink is the maximum number of runs spent on shrinking a plan.
const maxShrink = 200

// failure shrinks a failing run and returns its Failure.
func (s *Simulation) failure(t *testing.T, found outcome) *Failure {
	t.Helper()
	small := s.shrink(t, found)
	var transcript strings.Builder
	again := s.run(t, small.plan, &transcript)
	f := newFailure(small, len(found.plan.incidents), transcript.String())
	if again.trace != small.trace {
		f.Err = fmt.Errorf("%w\n(this plan does not run deterministically; see \"Rules for programs\" in the package documentation%s)",
			f.Err, map[bool]string{true: "; the run below does not fail"}[again.err == nil])
	}
	return f
}

// shrink searches for a smaller plan that fails the same check.
func (s *Simulation) shrink(t *testing.T, r outcome) outcome {
	t.Helper()
	check, limit := r.check, maxShrink
	still := func(p Plan) bool {
		if limit <= 0 || reflect.DeepEqual(p, r.plan) {
			return false
		}
		limit--
		next := s.run(t, p, nil)
		if next.err == nil || next.check != check {
			return false
		}
		r = next
		return true
	}
	try := func(simpler func(*Plan)) {
		p := r.plan
		p.incidents = slices.Clone(p.incidents)
		simpler(&p)
		still(p)
	}
	drop := func() {
		try(func(p *Plan) { // drop everything after the failure
			p.length = min(p.length, r.at+time.Second)
			p.incidents = slices.DeleteFunc(p.incidents, func(i simworld.Incident) bool { return i.At > r.at })
		})
		simworld.Shrink(func() []simworld.Incident { return r.plan.incidents }, func(left []simworld.Incident) bool {
			p := r.plan
			p.incidents = left
			return still(p)
		})
	}
	drop()
	for r.plan.nodes > 1 {
		before := r.plan.nodes
		try(func(p *Plan) {
			p.nodes--
			p.rates = p.rates[:min(len(p.rates), p.nodes)]
			if slices.ContainsFunc(p.incidents, func(i simworld.Incident) bool { return p.check(i) != nil }) {
				*p = r.plan
			}
		})
		if r.plan.nodes == before {
			break
		}
	}
	for n := range r.plan.incidents { // name a specific node, and shorten the incident
		for _, name := range nodes(r.plan.nodes) {
			try(func(p *Plan) { p.incidents[n] = withTarget(p.incidents[n], name) })
		}
		for r.plan.incidents[n].For > 2*time.Second {
			before := r.plan.incidents[n].For
			try(func(p *Plan) { p.incidents[n].For = (before * 3 / 4).Round(100 * time.Millisecond) })
			if r.plan.incidents[n].For == before {
				break
			}
		}
	}
	for _, simpler := range []func(*Plan){
		func(p *Plan) { p.network.Loss = 0 },
		func(p *Plan) { p.network.Stale = 0 },
		func(p *Plan) {
			p.network = simworld.Network{LatencyMin: time.Millisecond, LatencyMax: time.Millisecond, Tail: time.Millisecond}
		},
		func(p *Plan) { p.rates = nil },
		func(p *Plan) { round(p, time.Second) },
		func(p *Plan) { round(p, 100*time.Millisecond) },
		func(p *Plan) { p.length = min(p.length, (r.at + time.Second).Truncate(time.Second)) },
	} {
		try(simpler)
	}
	drop()
	return r
}

// withTarget returns a copy of i that targets the named node instead of the active one.
func withTarget(i simworld.Incident, name string) simworld.Incident {
	i.Args = slices.Clone(i.Args)
	if n := slices.Index(i.Args, active); n >= 0 && !slices.Contains(i.Args, name) {
		i.Args[n] = name
	}
	return i
}

// round rounds the start times and durations of the incidents.
func round(p *Plan, to time.Duration) {
	for n := range p.incidents {
		i := &p.incidents[n]
		i.At = i.At.Round(to)
		if i.For > to {
			i.For = i.For.Round(to)
		}
	}
}

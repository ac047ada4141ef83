package pgmodel

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/pghad/pghad/pg"
)

// keepFor is how long a "keep" step checks that its value does not change.
const keepFor = 400 * time.Millisecond

// player executes a recipe on a set of servers.
type player struct {
	unsupported bool // the controller or the servers lack a feature

	recipe  *recipe
	servers Servers
	full    bool

	seen    []string // result of each step so far
	marks   map[string]pg.LSN
	pids    map[string][]int // walsender PIDs, in order of first appearance
	pending Operation        // background operation started by "begin"
	ctx     context.Context
}

// stepper is implemented by servers that choose an event order for each step.
type stepper interface{ beginStep(n int, kind stepKind) }

// run executes all steps and stops at the first unexpected result. The expected results come from
// trace if it is not nil, and from the recipe otherwise.
func (p *player) run(ctx context.Context, trace []string) error {
	p.ctx, p.marks, p.pids = ctx, map[string]pg.LSN{}, map[string][]int{}
	if err := p.servers.Prepare(ctx); err != nil {
		return fmt.Errorf("recipe %s: prepare servers: %w", p.recipe.name, err)
	}
	for i, s := range p.recipe.steps {
		want := s.want
		if trace != nil {
			want = trace[i]
		}
		if choose, ok := p.servers.(stepper); ok {
			choose.beginStep(i, s.kind)
		}
		seen := p.take(s, want)
		p.seen = append(p.seen, seen)
		if !accepts(want, seen) {
			return fmt.Errorf("recipe %s, line %d: %s: got %q, want %q", p.recipe.name, s.line, s.text, seen, want)
		}
	}
	if p.pending != nil {
		return fmt.Errorf("recipe %s: begin without a matching end", p.recipe.name)
	}
	return nil
}

// take executes one step and returns its result.
func (p *player) take(s step, want string) string {
	if s.ask == nil {
		return p.act(s)
	}
	ask := func() string { return s.ask.answer(p, s.args) }
	if s.kind == stepNote && want == "" {
		return ask()
	}
	var seen string
	asWanted := func() bool {
		seen = ask()
		return accepts(want, seen)
	}
	if p.servers.Await(asWanted) && s.kind == stepKeep {
		first := seen
		p.servers.Pass(keepFor, asWanted)
		if seen != first {
			return first + ", then " + seen
		}
	}
	return seen
}

// act executes an action and returns its outcome.
func (p *player) act(s step) string {
	do := func(ctx context.Context) error { return s.verb.do(ctx, p, s.args) }
	if s.kind == stepBegin {
		p.pending = p.servers.Begin(do)
		return outcomeOK
	}
	if s.verb.now {
		return outcomeOf(do(p.ctx))
	}
	return p.await(p.servers.Begin(do))
}

// await waits for an operation to finish, and aborts it on timeout.
func (p *player) await(op Operation) string {
	if !p.servers.Await(op.Done) {
		op.Abort()
		p.servers.Await(op.Done)
		return outcomeNoAnswer
	}
	return outcomeOf(op.Err())
}

// Outcomes of actions.
const (
	outcomeOK       = "ok"
	outcomeNoAnswer = "no answer"
	outcomeRefused  = "refused"
)

// outcomeOf maps an error to its outcome name in recipes. Only errors that callers can branch on
// get distinct names.
func outcomeOf(err error) string {
	if err == nil {
		return outcomeOK
	}
	for _, known := range []struct {
		err  error
		name string
	}{
		{pg.ErrIncompleteCopy, "incomplete copy"},
		{pg.ErrRewindImpossible, "rewind impossible"},
		{pg.ErrWrongTimeline, "wrong timeline"},
		{pg.ErrNotStopped, "not stopped"},
		{pg.ErrNotFenced, "not fenced"},
		{pg.ErrNoData, "no data"},
		{pg.ErrNoWarrant, "no warrant"},
		{context.Canceled, outcomeNoAnswer},
		{context.DeadlineExceeded, outcomeNoAnswer},
		{ErrImpatient, outcomeNoAnswer},
		{ErrNoAnswer, outcomeNoAnswer},
		{pg.ErrNotRunning, "not running"},
	} {
		if errors.Is(err, known.err) {
			return known.name
		}
	}
	return outcomeRefused
}

// trace returns the results so far.
func (p *player) trace() *trace { return &trace{recipe: p.recipe, seen: p.seen} }

func (p *player) transcript() string { return p.trace().String() }

// trace holds a recipe and the observed result of each step.
type trace struct {
	recipe *recipe
	seen   []string
}

// String formats the trace with one line per step.
func (t *trace) String() string {
	var b strings.Builder
	for i, seen := range t.seen {
		b.WriteString(t.recipe.steps[i].prefix() + seen + "\n")
	}
	return b.String()
}

// prefix returns the step's line in a trace, without the result.
func (s step) prefix() string {
	switch s.kind {
	case stepSee:
		return "see " + s.text + " = "
	case stepKeep:
		return "keep " + s.text + " = "
	case stepNote:
		return "note " + s.text + " = "
	case stepAct, stepBegin:
	}
	return s.text + " " + outcomeMark + " "
}

// parseTrace parses the output of trace.String for a recipe.
func parseTrace(r *recipe, text string) (*trace, error) {
	t := &trace{recipe: r}
	for line := range strings.Lines(text) {
		line = strings.TrimSuffix(line, "\n")
		if strings.HasPrefix(line, "#") || line == "" {
			continue
		}
		n := len(t.seen)
		if n == len(r.steps) || !strings.HasPrefix(line, r.steps[n].prefix()) {
			return nil, fmt.Errorf("trace of %s: %q does not match step %d of the recipe; record it again", r.name, line, n+1)
		}
		t.seen = append(t.seen, strings.TrimPrefix(line, r.steps[n].prefix()))
	}
	if len(t.seen) != len(r.steps) {
		return nil, fmt.Errorf("trace of %s ends before the recipe does; record it again", r.name)
	}
	return t, nil
}

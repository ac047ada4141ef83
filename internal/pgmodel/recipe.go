package pgmodel

import (
	"fmt"
	"slices"
	"strings"
)

// recipe is a parsed script of the conformance suite.
type recipe struct {
	name  string
	title string   // the leading comment
	rules []Rule   // rules that the recipe covers
	names []string // server names; the first is the primary
	model bool     // the scenario cannot be forced on a real server
	steps []step
}

// step is one line of a recipe.
type step struct {
	line int
	text string // normalized text, as it appears in traces
	kind stepKind
	verb *verb     // set for an action
	ask  *question // set for an observation
	args []string
	want string // expected result, with alternatives separated by " | "; empty accepts anything
}

type stepKind int

const (
	stepAct   stepKind = iota
	stepBegin          // action that runs in the background
	stepSee            // wait for the expected value
	stepKeep           // wait for the expected value and check that it persists
	stepNote           // record the value without checking it
)

// outcomeMark separates an action from its expected outcome.
const outcomeMark = "->"

// anything is the expected outcome that matches every result.
const anything = "any"

func parseRecipe(name, text string) (*recipe, error) {
	r := &recipe{name: name}
	for i, line := range strings.Split(text, "\n") {
		words := strings.Fields(line)
		switch {
		case len(words) == 0:
			continue
		case words[0] == "#":
			if len(r.steps) == 0 && r.names == nil {
				r.title = strings.TrimSpace(r.title + " " + strings.Join(words[1:], " "))
			}
			continue
		}
		if err := r.parseLine(i+1, words); err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		}
	}
	if len(r.names) == 0 {
		return nil, fmt.Errorf("missing servers line")
	}
	return r, nil
}

func (r *recipe) parseLine(line int, words []string) error {
	switch words[0] {
	case "rule":
		for _, w := range words[1:] {
			r.rules = append(r.rules, Rule(w))
		}
		return nil
	case "servers":
		r.names = words[1:]
		return nil
	case "model":
		r.model = true
		return nil
	}
	s, err := parseStep(words)
	if err != nil {
		return err
	}
	s.line = line
	r.steps = append(r.steps, s)
	return nil
}

func parseStep(words []string) (step, error) {
	kinds := map[string]stepKind{"see": stepSee, "keep": stepKeep, "note": stepNote}
	if kind, ok := kinds[words[0]]; ok {
		return parseObservation(kind, words[1:])
	}
	s := step{kind: stepAct, want: outcomeOK}
	if i := slices.Index(words, outcomeMark); i >= 0 {
		s.want = strings.Join(words[i+1:], " ")
		if s.want == anything {
			s.want = ""
		}
		words = words[:i]
	}
	s.text = strings.Join(words, " ")
	if words[0] == "begin" {
		s.kind = stepBegin
		words = words[1:]
	}
	for i := range verbs {
		if args, ok := matches(verbs[i].form, words); ok {
			s.verb, s.args = &verbs[i], args
			return s, nil
		}
	}
	return s, fmt.Errorf("unknown action %q; valid actions: %s", strings.Join(words, " "), forms(verbs))
}

func parseObservation(kind stepKind, words []string) (step, error) {
	s := step{kind: kind}
	if i := slices.Index(words, "="); i >= 0 {
		s.want = strings.Join(words[i+1:], " ")
		words = words[:i]
	}
	if (s.want == "") != (kind == stepNote) {
		return s, fmt.Errorf("see and keep require an expected value, and note does not accept one")
	}
	s.text = strings.Join(words, " ")
	for i := range questions {
		if args, ok := matches(questions[i].form, words); ok {
			s.ask, s.args = &questions[i], args
			return s, nil
		}
	}
	return s, fmt.Errorf("unknown question %q; valid questions: %s", s.text, forms(questions))
}

// matches compares words with a form and returns the placeholder values. An uppercase word in the
// form matches any one word. If it ends in "...", it matches all remaining words.
func matches(form string, words []string) (args []string, ok bool) {
	parts := strings.Fields(form)
	for i, part := range parts {
		if i >= len(words) {
			return nil, false
		}
		if strings.HasSuffix(part, "...") {
			return append(args, strings.Join(words[i:], " ")), true
		}
		switch {
		case part == strings.ToUpper(part) && strings.ToLower(part) != part:
			args = append(args, words[i])
		case part != words[i]:
			return nil, false
		}
	}
	return args, len(parts) == len(words)
}

// hasForm is implemented by verb and question.
type hasForm interface{ words() string }

func forms[T hasForm](all []T) string {
	list := make([]string, len(all))
	for i, f := range all {
		list[i] = f.words()
	}
	return strings.Join(list, "; ")
}

// accepts reports whether a result matches a step's expectation.
func accepts(want, seen string) bool {
	return want == "" || slices.Contains(strings.Split(want, " | "), seen)
}

package hatest

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/test/simworld"
)

// copiesPlan describes two clusters that share an ancestor, and the steps that happen to them. Its
// text form has one line per setting, followed by one line per step. See testdata/copies/README.md.
type copiesPlan struct {
	Seed  uint64
	Nodes [2]int // the number of nodes in the first and the second cluster
	Mode  quorum.Mode
	// SameNames gives the nodes of the second cluster the names of the first cluster's nodes. Nodes
	// that are created from disk snapshots always keep their names.
	SameNames bool
	// SeparateStores gives each cluster its own store with identical keys. Otherwise the clusters
	// use two namespaces in one store.
	SeparateStores bool
	// Standalone starts the first cluster as a server without an agent; see the step "adopt".
	Standalone bool
	// UniformRows gives all commit records the same length. The record boundaries of diverged
	// servers then line up, so that a standby can replay one server's WAL after another's.
	UniformRows bool
	Steps       []copiesStep
}

// copiesStep is a verb of copiesVerbs followed by its arguments. Steps run one after another.
type copiesStep []string

func (s copiesStep) String() string { return strings.Join(s, " ") }

// The names of the clusters, and the hosts on which their nodes run.
var (
	siteNames = [2]string{"first", "second"}
	siteHosts = [2][]string{{"a", "b", "c", "d", "e"}, {"v", "w", "x", "y", "z"}}
)

// flags maps the settings that have no value to their fields.
func (p *copiesPlan) flags() map[string]*bool {
	return map[string]*bool{
		"same-names": &p.SameNames, "separate-stores": &p.SeparateStores, "standalone": &p.Standalone, "uniform-rows": &p.UniformRows,
	}
}

func (p *copiesPlan) String() string {
	lines := []string{fmt.Sprintf("seed %d", p.Seed), fmt.Sprintf("nodes %d %d", p.Nodes[0], p.Nodes[1]), "mode " + string(p.Mode)}
	settings := len(lines)
	for name, set := range p.flags() {
		if *set {
			lines = append(lines, name)
		}
	}
	slices.Sort(lines[settings:])
	lines = append(lines, "")
	for _, step := range p.Steps {
		lines = append(lines, step.String())
	}
	return strings.Join(lines, "\n") + "\n"
}

// has reports whether a step starts with the given verb.
func (p *copiesPlan) has(verb string) bool {
	return slices.ContainsFunc(p.Steps, func(step copiesStep) bool { return step[0] == verb })
}

// parseCopiesPlan parses the text form of a plan. It ignores empty lines and lines that start with #.
func parseCopiesPlan(text string) (*copiesPlan, error) {
	p := &copiesPlan{Mode: quorum.ModeQuorum}
	for n, line := range strings.Split(text, "\n") {
		words := strings.Fields(line)
		if len(words) == 0 || strings.HasPrefix(words[0], "#") {
			continue
		}
		if err := p.parseLine(words); err != nil {
			return nil, fmt.Errorf("invalid plan: line %d: %w", n+1, err)
		}
	}
	if p.Nodes[0] == 0 {
		return nil, errors.New(`invalid plan: the setting "nodes" is missing`)
	}
	return p, nil
}

func (p *copiesPlan) parseLine(words []string) error {
	r := &simworld.PlanLine{Words: words[1:]}
	switch flag := p.flags()[words[0]]; {
	case flag != nil:
		*flag = true
	case words[0] == "seed":
		p.Seed = r.Uint()
	case words[0] == "nodes":
		for n := range p.Nodes {
			word := r.Word()
			r.Fail(checkArgument("2|3|4|5", word))
			p.Nodes[n], _ = strconv.Atoi(word)
		}
	case words[0] == "mode":
		p.Mode = quorum.Mode(r.Word())
		r.Fail(checkArgument("quorum|sync|async", string(p.Mode)))
	default:
		verb, known := copiesVerbs[words[0]]
		if !known {
			return fmt.Errorf("unknown setting or step %q", words[0])
		}
		for syntax := range strings.FieldsSeq(verb.syntax) {
			r.Fail(checkArgument(syntax, r.Word()))
		}
		p.Steps = append(p.Steps, words)
	}
	return r.End()
}

// checkArgument checks a word against a placeholder or a list of alternatives.
func checkArgument(syntax, word string) (err error) {
	switch syntax {
	case "DURATION":
		_, err = time.ParseDuration(word)
	case "NUMBER":
		_, err = strconv.ParseUint(word, 10, 31)
	case "CLUSTER":
		err = checkArgument(strings.Join(siteNames[:], "|"), word)
	case "NODE":
		err = checkArgument("leader|replica1|replica2", word)
	case "NODES":
		err = checkArgument("leader|replica1|replica2|replicas|all", word)
	default:
		if !slices.Contains(strings.Split(syntax, "|"), word) {
			err = fmt.Errorf("invalid argument %q: expected %s", word, syntax)
		}
	}
	return err
}

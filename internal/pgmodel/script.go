package pgmodel

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/pghad/pghad/pg"
)

// scriptSteps is the maximum number of random actions in a script.
const scriptSteps = 12

// script generates a random recipe for three servers. Each action is chosen so that it is valid in
// the model's current state and does not block forever. The recipe has no expected results.
//
// A script never promotes two servers to the same timeline ID. The outcome would depend on the
// exact lengths of WAL records, which the model does not reproduce. It also avoids the exceptions in
// the package documentation: the source of a clone takes no other checkpoint and has no waiting
// commit.
type script struct {
	rand   *rand.Rand
	names  []string
	lines  []string
	rows   int
	frozen []string // entries have the form "PROCESS of NODE"
	busy   string   // the server with a background operation, or empty
	source string   // the server that the background operation clones, or empty
}

// drawScript generates the script for a seed. The result is deterministic.
func drawScript(seed uint64) (*recipe, error) {
	s := &script{
		rand:  rand.New(rand.NewPCG(seed, 0)),
		names: []string{"n1", "n2", "n3"},
	}
	s.lines = []string{fmt.Sprintf("# Random script %d.", seed), "servers " + strings.Join(s.names, " ")}
	for range scriptSteps {
		if err := s.add(); err != nil {
			return nil, err
		}
	}
	s.close()
	return parseRecipe(fmt.Sprintf("script-%d", seed), s.text())
}

func (s *script) text() string { return strings.Join(s.lines, "\n") + "\n" }

// play runs the script so far, plus any extra lines, on a new model. The caller must close the
// returned servers.
func (s *script) play(more ...string) (*player, *modelServers, error) {
	r, err := parseRecipe("script", strings.Join(append(slices.Clip(s.lines), more...), "\n"))
	if err != nil {
		return nil, nil, err
	}
	m, err := newModelServers(r.names, nil)
	if err != nil {
		return nil, nil, err
	}
	p := &player{recipe: r, servers: m}
	// The partial script may end with a background operation still running.
	if err := p.run(context.Background(), nil); err != nil && p.pending == nil {
		m.close()
		return nil, nil, fmt.Errorf("%w\n%s", err, s.text())
	}
	return p, m, nil
}

// add appends a random action that terminates, sometimes followed by a wait and observations.
func (s *script) add() error {
	_, m, err := s.play()
	if err != nil {
		return err
	}
	choices := slices.DeleteFunc(s.choices(m), func(a string) bool {
		process, freezes := strings.CutPrefix(a, "freeze ")
		return freezes && slices.Contains(s.frozen, process)
	})
	m.close()
	for len(choices) > 0 {
		i := s.rand.IntN(len(choices))
		line := choices[i] + " " + outcomeMark + " " + anything
		p, m, err := s.play(line)
		if err != nil {
			return err
		}
		outcome := p.seen[len(p.seen)-1]
		m.close()
		if outcome == outcomeNoAnswer || outcome != outcomeOK && isFault(choices[i]) {
			choices = slices.Delete(choices, i, i+1)
			continue
		}
		s.take(choices[i], line)
		return nil
	}
	return nil
}

// isFault reports whether an action only injects a fault and has no outcome worth comparing.
func isFault(action string) bool {
	word, _, _ := strings.Cut(action, " ")
	return slices.Contains([]string{"freeze", "thaw", "kill", "pause", "resume"}, word)
}

// take appends an action to the script.
func (s *script) take(action, line string) {
	s.lines = append(s.lines, line)
	word, object, _ := strings.Cut(action, " ")
	switch word {
	case "commit":
		s.rows++
	case "kill": // the status is meaningless until the controller notices the exit
		s.lines = append(s.lines, "see process of "+object[strings.LastIndex(object, " ")+1:]+" = crashed | stopped")
	case "freeze":
		s.frozen = append(s.frozen, object)
	case "thaw":
		s.frozen = slices.DeleteFunc(s.frozen, func(f string) bool { return f == object })
	case "begin":
		words := strings.Fields(object)
		s.busy, s.source = words[1], ""
		if words[0] == "clone" {
			s.source = words[3]
		}
		s.lines = append(s.lines, "wait 1ms") // a real operation may advance before the next action
	case "end":
		s.busy = ""
	}
	if s.rand.IntN(2) == 0 {
		return
	}
	s.lines = append(s.lines, "wait 150ms")
	node := s.names[s.rand.IntN(len(s.names))]
	s.lines = append(s.lines, "note rows of "+node, "note role of "+node)
}

// close appends steps that undo all faults, finish the background operation, wait, and observe the
// final state.
func (s *script) close() {
	for _, process := range s.frozen {
		s.lines = append(s.lines, "thaw "+process+" -> any")
	}
	s.lines = append(s.lines, "heal")
	if s.busy != "" {
		s.lines = append(s.lines, "end -> any")
	}
	s.lines = append(s.lines, "wait 2s")
	for i := range s.rows {
		s.lines = append(s.lines, "note commit "+row(i))
	}
	for _, n := range s.names {
		s.lines = append(s.lines, "note process of "+n, "note role of "+n, "note timeline of "+n, "note rows of "+n)
	}
}

func row(i int) string { return fmt.Sprintf("w%d", i+1) }

// choices returns the actions that are valid now. Some appear several times to increase their
// weight.
func (s *script) choices(m *modelServers) []string {
	var all []string
	for _, n := range s.names {
		truth := m.cluster.Server(n)
		switch {
		case truth.Process == pg.ProcessStopped, truth.Process == pg.ProcessCrashed:
			all = append(all, s.startActions(n)...)
		case truth.Role == pg.RolePrimary:
			all = append(all, s.primaryActions(m, n)...)
			all = append(all, stopActions(n)...)
		case truth.Role == pg.RoleStandby:
			all = append(all, s.standbyActions(m, n)...)
			all = append(all, stopActions(n)...)
		}
	}
	if slices.ContainsFunc(m.cluster.Ledger(), func(c Commit) bool { return c.Outcome == Waiting }) {
		all = slices.DeleteFunc(all, func(action string) bool { return strings.Contains(action, "clone ") })
	}
	all = append(all, s.network(m)...)
	for _, process := range s.frozen {
		all = append(all, "thaw "+process, "thaw "+process, "thaw "+process)
	}
	if s.busy != "" {
		all = slices.DeleteFunc(all, s.conflicts)
		all = append(all, "end", "end", "end", "end")
	}
	return all
}

// conflicts reports whether an action must wait for the end of the background operation. Only one
// runs at a time, and pg.Controller allows no call except Stop while another one is running. A
// fence resumes replay, so a concurrent pause could not be confirmed.
func (s *script) conflicts(action string) bool {
	words := strings.Fields(strings.Replace(action, "position of ", "position ", 1))
	calls := []string{"start", "rewind", "clone", "open", "check", "checkpoint", "set", "sync", "fence", "position", "follow", "promote", "pause"}
	checkpoints := words[0] == "checkpoint" || words[0] == "sync"
	return words[0] == "begin" || slices.Contains(calls, words[0]) && words[1] == s.busy ||
		checkpoints && words[1] == s.source || words[0] == "commit" && s.source != ""
}

// others returns all server names except n.
func (s *script) others(n string) []string {
	return slices.DeleteFunc(slices.Clone(s.names), func(o string) bool { return o == n })
}

// startActions returns the actions for a stopped server.
func (s *script) startActions(n string) []string {
	o := s.others(n)
	all := []string{"start " + n + " alone", fmt.Sprintf("start %s as primary with ANY 1 (%s, %s)", n, o[0], o[1]), "start " + n + " as primary"}
	for _, of := range o {
		for _, what := range []string{"start", "start", "start", "rewind", "clone", "begin start", "begin clone"} {
			all = append(all, what+" "+n+" from "+of)
		}
	}
	return all
}

// stopActions returns the actions that stop a server.
func stopActions(n string) []string {
	return []string{"stop " + n + " fast", "stop " + n + " immediate", "kill postmaster of " + n, "begin stop " + n + " fast"}
}

// primaryActions returns the actions for a primary.
func (s *script) primaryActions(m *modelServers, n string) []string {
	o := s.others(n)
	commit := "commit " + row(s.rows) + " on " + n
	all := []string{
		commit, commit, commit, commit, commit, commit, commit + " at local", commit + " at remote_write", commit + " at remote_apply",
		"open " + n, "check " + n, "checkpoint " + n, "switch " + n, "load " + n + " 100KB", "load " + n + " 3MB",
		"set " + n + " none", "freeze checkpointer of " + n, "freeze postmaster of " + n,
	}
	for _, list := range []string{"ANY 1 (%s)", "ANY 1 (%s, %s)", "ANY 2 (%s, %s)", "FIRST 1 (%s, %s)"} {
		names := []any{o[0], o[1]}[:strings.Count(list, "%")]
		all = append(all, "sync "+n+" "+fmt.Sprintf(list, names...), "set "+n+" "+fmt.Sprintf(list, names...))
	}
	for _, sender := range m.cluster.server(n).proc.senders {
		all = append(all, "freeze sender "+sender.name+" of "+n)
	}
	for _, c := range m.cluster.Ledger() {
		if c.Node == n && c.Outcome == Waiting {
			for _, end := range []string{"cancel ", "terminate ", "disconnect ", "give up "} {
				all = append(all, end+c.ID)
			}
		}
	}
	return all
}

// standbyActions returns the actions for a standby.
func (s *script) standbyActions(m *modelServers, n string) []string {
	next, p := s.unusedNumber(m), m.cluster.server(n).proc
	all := []string{
		"fence " + n, "position of " + n, "checkpoint " + n,
		"freeze receiver of " + n, "freeze startup of " + n, "pause " + n, "resume " + n,
	}
	if p.startup == nil {
		return all
	}
	for _, of := range s.others(n) {
		all = append(all, "follow "+n+" "+of, "set "+n+" ANY 1 ("+of+")")
	}
	if p.startup.conninfo.IsZero() {
		promote := fmt.Sprintf("promote %s to ", n)
		all = append(all, fmt.Sprint(promote, next), fmt.Sprint(promote, next), fmt.Sprint(promote, next+1), fmt.Sprint("begin ", promote, next))
	} else {
		all = append(all, "follow "+n+" nobody", "fence "+n, "begin fence "+n)
	}
	if p.s.disk.newest(p.startup.along.Timeline)+1 == next {
		all = append(all, "trigger "+n)
	}
	return all
}

// unusedNumber returns a timeline ID above all that any server has used or requested.
func (s *script) unusedNumber(m *modelServers) pg.Timeline {
	highest := pg.Timeline(1)
	for _, line := range s.lines {
		if _, after, ok := strings.Cut(line, " to "); ok && strings.Contains(line, "promote ") {
			word, _, _ := strings.Cut(after, " ")
			if t, err := pg.ParseTimeline(word); err == nil {
				highest = max(highest, t)
			}
		}
	}
	for _, server := range m.cluster.servers {
		highest = max(highest, server.disk.newest(1), server.disk.wal.timelineAt(server.disk.wal.end()))
		for t := range server.disk.histories {
			highest = max(highest, t)
		}
	}
	return highest + 1
}

// network returns the network actions.
func (s *script) network(m *modelServers) []string {
	var all []string
	for i, a := range s.names {
		for _, b := range s.names[i+1:] {
			if m.cut[a+">"+b] || m.cut[b+">"+a] {
				all = append(all, "heal", "expire "+a+" <-> "+b)
				continue
			}
			all = append(all, "cut "+a+" <-> "+b, "cut "+a+" to "+b, "cut "+b+" to "+a)
		}
	}
	return all
}

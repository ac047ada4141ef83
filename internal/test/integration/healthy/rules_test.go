package healthy_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/workload"
)

// The rules for a planned action.
const (
	ruleRecovery = iota + 1 // no server needs crash recovery, a rewind or a clone that could be avoided
	rulePrimary             // the primary is replaced or restarted only if the operator asked for that
	ruleLoss                // no commit is lost, reported as possibly lost, or acknowledged without a replica
	ruleOutcome             // an agent stops in time, and a command's exit code fits what happened
	ruleSlots               // a slot survives, or the history reports that it was left behind
	ruleArchive             // the archive has no gap, and a clean shutdown completes it
	ruleClient              // the application can write whenever PostgreSQL can serve it
	ruleReport              // the history has the outages that the application saw
)

// The output of pg_controldata.
const (
	stateField      = "Database cluster state"
	checkpointField = "Latest checkpoint location"
	cleanPrimary    = "shut down"
	cleanStandby    = "shut down in recovery"
)

// evidence is the input of the oracle for planned actions.
type evidence struct {
	before, after reign
	killed        string              // the replica that the condition killed, if any
	starts        map[string][]string // each server's state in pg_controldata before each of its starts
	terms         []term              // those that began during the case
	commands      []commandResult
	outages       []workload.Comparison
	consumerErr   error // why the consumer did not continue on the original primary
	healErr       error // if set, after and terms are unknown
	failures      []violation
}

type commandResult struct {
	line      string
	exitCode  int
	restarted bool  // a server started while the command ran
	unmet     error // what a successful command has not achieved
}

// losesMajority reports whether the action leaves fewer than two of the three members of the store.
// The cluster is then down as a whole, whichever nodes the operator has stopped.
func (c cell) losesMajority() bool {
	return c.action.agents && (c.action.stops == onAll || c.under.replicaDown)
}

func (c cell) includesPrimary() bool { return c.action.stops == onPrimary || c.action.stops == onAll }

func (c cell) stopsPrimary() bool { return c.includesPrimary() || c.losesMajority() }

// asksForSwitchover is also true if the primary's agent is stopped, because it then hands over.
func (c cell) asksForSwitchover() bool {
	return c.action.switchover || c.action.agents && c.includesPrimary()
}

// needsElection reports whether the primary's agent stops without a successor that could keep running,
// or its server needs an immediate shutdown while no replica can confirm that its WAL is complete.
func (c cell) needsElection() bool {
	return c.losesMajority() || c.includesPrimary() && c.under.heldCommit
}

// isFeasible reports whether the action can succeed without harm while the condition lasts.
func (c cell) isFeasible() bool {
	switch {
	case c.under.heldCommit: // no replica can start or take over, and no primary can accept writes
		return c.action.stops == ""
	case c.under.replicaDown: // commits depend on the replica that would have to restart
		return !c.action.outgrows
	}
	return true
}

// judge applies the rules.
func (c cell) judge(e evidence) []violation {
	found := slices.Concat(e.failures, c.judgeStarts(e), c.judgeCommands(e))
	if e.healErr != nil {
		return append(found, violation{ruleClient, e.healErr.Error()})
	}
	return slices.Concat(found, c.judgeTerms(e), c.judgeConsumer(e))
}

func (c cell) judgeStarts(e evidence) (found []violation) {
	for _, name := range slices.Sorted(maps.Keys(e.starts)) {
		wasPrimary := name == e.before.server
		if wasPrimary && !c.stopsPrimary() {
			found = append(found, violation{rulePrimary, "the primary was restarted"})
		}
		// A held commit must not be released, so only an immediate shutdown can end it.
		if name == e.killed || wasPrimary && c.under.heldCommit {
			continue
		}
		for _, state := range e.starts[name] {
			if state != cleanPrimary && state != cleanStandby {
				found = append(found, violation{ruleRecovery, fmt.Sprintf("%s started from the state %q", name, state)})
			}
		}
	}
	return found
}

func (c cell) judgeCommands(e evidence) (found []violation) {
	const success, refused, failed, unknown = 0, 1, 3, 4
	for _, command := range e.commands {
		var misfit string
		switch {
		case command.exitCode == success && command.unmet == nil:
			continue
		case command.exitCode == success:
			misfit = command.unmet.Error()
		case c.isFeasible():
			misfit = "nothing stood in its way"
		case command.exitCode == refused && command.restarted:
			misfit = "a server was restarted"
		case slices.Contains([]int{refused, failed, unknown}, command.exitCode):
			continue
		default:
			misfit = "the command line is valid"
		}
		found = append(found, violation{ruleOutcome, fmt.Sprintf("pghad %s exited with %d, but %s", command.line, command.exitCode, misfit)})
	}
	return found
}

func (c cell) judgeTerms(e evidence) (found []violation) {
	causes := map[string]int{}
	for _, t := range e.terms {
		causes[t.Cause]++
		if t.Loss != nil {
			found = append(found, violation{ruleLoss, fmt.Sprintf("term %d reports a possible loss: %v", t.ID, t.Loss)})
		}
	}
	elections := causes["failover"] + causes["operator"]
	mustSwitchOver := c.asksForSwitchover() && c.isFeasible() && !c.needsElection()
	mayPromote := c.asksForSwitchover() || c.needsElection()
	var problem string
	switch {
	case elections > 1, elections == 1 && !c.needsElection():
		problem = "there was an election that nobody asked for"
	case causes["switchover"] > 0 && !c.asksForSwitchover():
		problem = "there was a switchover that nobody asked for"
	case mustSwitchOver && e.after.server == e.before.server:
		problem = "the primary did not hand over"
	case !mayPromote && e.after != e.before: // in case the history is incomplete
		problem = fmt.Sprintf("the primary changed from %v to %v", e.before, e.after)
	default:
		return found
	}
	return append(found, violation{rulePrimary, problem})
}

// judgeConsumer expects the loss of the slot if the primary has moved, because PostgreSQL keeps a
// slot without the failover option on only one server.
func (c cell) judgeConsumer(e evidence) []violation {
	moved := slices.ContainsFunc(e.terms, func(t term) bool { return t.Primary != e.before.server })
	reported := slices.ContainsFunc(e.terms, func(t term) bool { return slices.Contains(t.LostSlots, consumerSlot) })
	switch {
	case !c.under.consumer:
	case moved && !reported:
		return []violation{{ruleSlots, "the history does not report the lost slot"}}
	case !moved && reported:
		return []violation{{ruleSlots, "the history reports a lost slot, although the primary did not move"}}
	case !moved && e.consumerErr != nil:
		return []violation{{ruleSlots, "the consumer did not continue: " + e.consumerErr.Error()}}
	}
	return nil
}

func TestRules(t *testing.T) {
	t.Parallel()
	byID := map[string]cell{}
	for _, c := range cells() {
		require.NotContains(t, byID, c.id())
		byID[c.id()] = c
	}
	type starts = map[string][]string
	var (
		problem    = errors.New("a problem")
		crashed    = starts{"a": {"in production"}}
		election   = term{Primary: "a", Cause: "failover"}
		switchover = term{Primary: "b", Cause: "switchover"}
		onA, onB   = reign{"a", 2}, reign{"b", 2}
	)
	for i, tc := range []struct {
		id   string
		seen evidence
		want []int
	}{
		{"restart-all/none", evidence{starts: starts{"a": {cleanPrimary}, "b": {cleanStandby}}}, nil},
		{"restart-all/none", evidence{starts: starts{"b": {cleanStandby, "in archive recovery"}}}, []int{ruleRecovery}},
		{"stop-replicas-first/none", evidence{starts: crashed}, []int{ruleRecovery}},
		{"restart-primary/waiting-commit", evidence{starts: crashed}, nil},
		{"reload/replica-down", evidence{killed: "c", starts: starts{"c": {"in archive recovery"}}}, nil},

		{"stop-replica/none", evidence{starts: starts{"a": {cleanPrimary}}}, []int{rulePrimary}},
		{"stop-replica/replica-down", evidence{starts: starts{"a": {cleanPrimary}}, terms: []term{election}, after: onA}, nil},
		{"restart-primary/slow-start", evidence{terms: []term{election}}, []int{rulePrimary}},
		{"restart-primary/waiting-commit", evidence{terms: []term{election}}, nil},
		{"restart-replica/waiting-commit", evidence{terms: []term{election}}, []int{rulePrimary}},
		{"restart-primary/none", evidence{terms: []term{switchover}}, []int{rulePrimary}},
		{"restart-primary/none", evidence{after: onA}, []int{rulePrimary}},
		{"stop-primary/none", evidence{}, []int{rulePrimary}},
		{"stop-primary/none", evidence{terms: []term{switchover}, after: onB}, nil},
		{"stop-primary/waiting-commit", evidence{terms: []term{election}, after: onA}, nil},
		{"reboot-all/none", evidence{terms: []term{switchover, election}, after: onA}, nil},
		{"reboot-all/none", evidence{terms: []term{election, election}, after: onA}, []int{rulePrimary}},

		{"reboot-all/none", evidence{terms: []term{{Cause: "failover", Loss: map[string]any{}}}}, []int{ruleLoss}},

		{"restart-all/none", evidence{commands: []commandResult{{unmet: problem}}}, []int{ruleOutcome}},
		{"restart-all/none", evidence{commands: []commandResult{{exitCode: 4}}}, []int{ruleOutcome}},
		{"alter-system-restart-all/replica-down", evidence{commands: []commandResult{{exitCode: 3, restarted: true}}}, nil},
		{"switchover/waiting-commit", evidence{commands: []commandResult{{exitCode: 1}}}, nil},
		{"switchover/waiting-commit", evidence{commands: []commandResult{{exitCode: 1, restarted: true}}}, []int{ruleOutcome}},
		{"switchover/waiting-commit", evidence{commands: []commandResult{{exitCode: 2}}}, []int{ruleOutcome}},

		{"restart-primary/slow-consumer", evidence{consumerErr: problem}, []int{ruleSlots}},
		{"switchover/slow-consumer", evidence{terms: []term{switchover}, after: onB}, []int{ruleSlots}},
		{"switchover/slow-consumer", evidence{terms: []term{{Primary: "b", LostSlots: []string{consumerSlot}}}, after: onB}, nil},
		{"reboot-all/slow-consumer", evidence{terms: []term{{Primary: "a", LostSlots: []string{consumerSlot}}}}, []int{ruleSlots}},

		{"reboot-all/none", evidence{failures: []violation{{rule: ruleArchive}}, healErr: problem}, []int{ruleArchive, ruleClient}},
	} {
		require.Contains(t, byID, tc.id)
		tc.seen.before = reign{"a", 1}
		if tc.seen.after == (reign{}) {
			tc.seen.after = tc.seen.before
		}
		require.Equal(t, tc.want, rulesOf(byID[tc.id].judge(tc.seen)), "case %d: %s", i, tc.id)
	}
}

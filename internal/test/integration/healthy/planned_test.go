package healthy_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/workload"
)

var (
	actionsFlag = flag.String("actions", "", "the planned actions, each as NAME or NAME/CONDITION; by default all")
	underFlag   = flag.String("under", "", "the conditions of the planned actions; by default all")
)

// TestPlannedActions runs each action in actions_test.go under each condition in
// circumstances_test.go. The rules are in rules_test.go.
func TestPlannedActions(t *testing.T) {
	prove.Only(t, "planned")
	newRunner(t).run(selectCells(t))
}

// TestUnit verifies that the planned actions stop an agent as the systemd unit does.
func TestUnit(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../../../../examples/pghad.service")
	require.NoError(t, err)
	var settings []string
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, "Kill") || strings.HasPrefix(line, "ExecStop") || strings.HasPrefix(line, "TimeoutStop") {
			settings = append(settings, strings.TrimSpace(line))
		}
	}
	require.ElementsMatch(t, []string{"KillMode=process", fmt.Sprintf("TimeoutStopSec=%.0f", stopTimeout.Seconds())}, settings)
}

// cell is a case of the table of planned actions.
type cell struct {
	action action
	under  circumstance
}

func cells() (all []cell) {
	for _, under := range circumstances {
		for _, a := range actions {
			if under.slowStart && a.stops == "" {
				continue // no server starts
			}
			all = append(all, cell{a, under})
		}
	}
	return all
}

func selectCells(t *testing.T) (selected []job) {
	t.Helper()
	wantedActions := splitList(*actionsFlag)
	wantedConditions := splitList(*underFlag)
	var knownActions, knownConditions []string
	for _, c := range cells() {
		knownActions = append(knownActions, c.action.name, c.id())
		knownConditions = append(knownConditions, c.under.name)
		if selects(wantedActions, c.action.name, c.id()) && selects(wantedConditions, c.under.name) {
			selected = append(selected, c)
		}
	}
	require.Subset(t, knownActions, wantedActions)
	require.Subset(t, knownConditions, wantedConditions)
	return selected
}

func splitList(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
}

// selects reports whether a selection is empty or has one of the names.
func selects(wanted []string, names ...string) bool {
	isWanted := func(name string) bool { return slices.Contains(wanted, name) }
	return len(wanted) == 0 || slices.ContainsFunc(names, isWanted)
}

func (c cell) id() string { return c.action.name + "/" + c.under.name }

func (cell) needs() setup { return setup{layout: servers, instrumented: true} }

func (c cell) run(ctx context.Context, t *trial) outcome {
	began := time.Now()
	o := &operation{trial: t, cell: c}
	err := o.carryOut(ctx)
	return &cellResult{cell: c, seen: o.seen, took: time.Since(began), err: errors.Join(err, t.remove(), ctx.Err())}
}

func (c cell) abort(err error) outcome { return &cellResult{cell: c, err: err} }

// operation is one run of a cell on a cluster.
type operation struct {
	*trial
	cell

	began             time.Time
	primary           string   // when the case began
	replicas          []string // those whose hosts are up
	targets           []string // the nodes that the action stops, with the primary last
	lastTerm          int      // when the case began
	firstSegment      int
	unreplicatedSince time.Time   // when the last replica stopped, if a commit is held
	released          atomic.Bool // the held commit was acknowledged
	reconnects        sync.Map    // the func() error that ends a host's silence, by node

	mu   sync.Mutex // guards the transcript and seen.failures
	seen evidence
}

func (o *operation) logf(format string, args ...any) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.notef(format, args...)
}

// require records the violation of a rule unless err is nil.
func (o *operation) require(rule int, err error) {
	if err == nil {
		return
	}
	o.logf("rule %d: %v", rule, err)
	o.mu.Lock()
	defer o.mu.Unlock()
	o.seen.failures = append(o.seen.failures, violation{rule, err.Error()})
}

// nodesUp returns the nodes whose hosts are up, with the primary last.
func (o *operation) nodesUp() []string { return append(slices.Clone(o.replicas), o.primary) }

// carryOut collects the evidence. An error means that the case could not be carried out.
func (o *operation) carryOut(ctx context.Context) error {
	if err := o.takeBaseline(ctx); err != nil {
		return err
	}
	o.began = time.Now()
	o.logf("applying the condition; the primary is %s", o.primary)
	if err := o.under.apply(o, ctx); err != nil {
		return fmt.Errorf("could not apply the condition: %w", err)
	}
	o.targets = map[scope][]string{onPrimary: {o.primary}, onReplica: o.replicas[:1], onAll: o.nodesUp()}[o.action.stops]
	if err := o.action.run(o, ctx); err != nil {
		return fmt.Errorf("could not carry out the action: %w", err)
	}
	if err := o.inspectUnderCondition(ctx); err != nil {
		return err
	}
	o.logf("removing the condition")
	if err := o.remove(); err != nil {
		return fmt.Errorf("could not remove the condition: %w", err)
	}
	return o.inspectHealed(ctx)
}

func (o *operation) takeBaseline(ctx context.Context) (err error) {
	o.seen.before, err = o.findPrimary(ctx)
	if err != nil {
		return err
	}
	o.primary = o.seen.before.server
	o.replicas = without(o.Servers(), o.primary)
	o.firstSegment, err = o.node(o.primary).number(ctx, fmt.Sprintf("SELECT div(pg_current_wal_lsn() - '0/0', %d)", segmentSize))
	if err != nil {
		return err
	}
	// A new cluster starts to archive only after a few seconds.
	previous := o.firstSegment - 1
	err = o.eventually(ctx, func(context.Context, *node) error { return o.checkArchived(previous, previous) })
	if err != nil {
		return err
	}
	terms, err := o.history(ctx)
	if err != nil {
		return err
	}
	o.lastTerm = terms[len(terms)-1].ID
	return o.clearRecords()
}

// inspectUnderCondition checks that the cluster gets as far as the condition allows.
func (o *operation) inspectUnderCondition(ctx context.Context) error {
	if o.under.heldCommit {
		o.inspectHeldCommit(ctx)
		return nil
	}
	o.require(ruleClient, o.eventually(ctx, commits))
	if o.under.consumer && o.app.last().server == o.primary {
		o.seen.consumerErr = o.within(ctx, goalTimeout, consumerLags)
	}
	if !o.under.slowStart {
		return nil
	}
	return o.eventually(ctx, func(context.Context, *node) error {
		slowStarts, err := o.recorded(slowStartsFile)
		if err == nil && len(slowStarts) == 0 {
			return errors.New("the condition had no effect, because no slow start has finished")
		}
		return err
	})
}

// inspectHeldCommit checks that there is a primary, although it cannot acknowledge any commit. An
// operator could then give up synchronous replication to resume writes.
func (o *operation) inspectHeldCommit(ctx context.Context) {
	o.require(ruleClient, o.eventually(ctx, func(ctx context.Context, n *node) error {
		_, err := n.findPrimary(ctx)
		return err
	}))
	if o.released.Load() || len(o.app.commitsSince(o.unreplicatedSince)) > 0 {
		o.require(ruleLoss, errors.New("a commit was acknowledged while no replica was running"))
	}
}

func (o *operation) inspectHealed(ctx context.Context) (err error) {
	o.seen.healErr = o.eventually(ctx, func(ctx context.Context, n *node) error { return n.awaitHealed(ctx) })
	o.seen.starts, err = o.recorded(startsFile)
	if err != nil {
		return err
	}
	o.logf("the states before each start: %q", o.seen.starts)
	if o.seen.healErr != nil {
		return nil //nolint:nilerr // the oracle reports that error, and the history may be unavailable
	}
	terms, err := o.history(ctx)
	if err != nil {
		return err
	}
	o.seen.terms = slices.DeleteFunc(terms, func(t term) bool { return t.ID <= o.lastTerm })
	o.seen.after, err = o.findPrimary(ctx)
	if err != nil {
		return err
	}
	primary := o.node(o.seen.after.server)
	o.require(ruleSlots, o.eventually(ctx, func(ctx context.Context, _ *node) error {
		return replicasUseSlots(ctx, primary)
	}))
	o.require(ruleReport, o.within(ctx, 10*time.Second, func(ctx context.Context, _ *node) error { return o.compareOutages(ctx) }))
	return o.inspectArchive(ctx, primary)
}

// compareOutages checks the outages in the history against the application's commits.
func (o *operation) compareOutages(ctx context.Context) (err error) {
	terms, err := o.history(ctx)
	if err != nil {
		return err
	}
	var reported []workload.Gap
	for _, t := range terms {
		for _, outage := range t.Outages {
			if outage.To.After(o.began) {
				reported = append(reported, workload.Gap{From: outage.From.Sub(o.began), To: outage.To.Sub(o.began)})
			}
		}
	}
	o.seen.outages = workload.CompareOutages(o.app.gapsSince(o.began), reported)
	for _, c := range o.seen.outages {
		if !c.Agrees() {
			return fmt.Errorf("the application could not write for %s, but the history has %s", c.Seen, c.Reported)
		}
	}
	return nil
}

func replicasUseSlots(ctx context.Context, primary *node) error {
	active, err := primary.number(ctx, "SELECT count(*) FROM pg_replication_slots WHERE slot_type = 'physical' AND active")
	if err == nil && active < len(primary.Servers())-1 {
		return fmt.Errorf("only %d replicas use a slot on %s", active, primary.name)
	}
	return err
}

// inspectArchive completes a segment, and waits until a recovery could reach it.
func (o *operation) inspectArchive(ctx context.Context, primary *node) error {
	last, err := primary.number(ctx, fmt.Sprintf("SELECT div(pg_switch_wal() - '0/0' - 1, %d)", segmentSize))
	if err != nil {
		return err
	}
	o.require(ruleArchive, o.eventually(ctx, func(context.Context, *node) error {
		for timeline := 2; timeline <= o.seen.after.timeline; timeline++ {
			if err := o.checkArchivedFile(fmt.Sprintf("%08X.history", timeline)); err != nil {
				return err
			}
		}
		return o.checkArchived(o.firstSegment, last)
	}))
	return nil
}

type cellResult struct {
	cell

	seen evidence
	took time.Duration
	err  error
}

func (r *cellResult) violations() []violation {
	if r.err != nil {
		return r.seen.failures // the other evidence is incomplete
	}
	return r.judge(r.seen)
}

func (r *cellResult) verdict() string {
	switch {
	case r.err != nil:
		return aborted
	case len(r.violations()) > 0:
		return violated
	}
	return passed
}

func (r *cellResult) healed() bool { return r.err == nil && r.seen.healErr == nil }

func (r *cellResult) title() string { return r.verdict() + " " + r.id() }

func (r *cellResult) String() string {
	parts := []string{fmt.Sprintf("%s: %.0fs", r.title(), r.took.Seconds())}
	for _, t := range r.seen.terms {
		parts = append(parts, t.Cause+" to "+t.Primary)
	}
	for _, c := range r.seen.commands {
		parts = append(parts, fmt.Sprintf("exit code %d", c.exitCode))
	}
	for _, c := range r.seen.outages {
		parts = append(parts, fmt.Sprintf("outage of %.1fs, reported as %.1fs", c.Seen.Seconds(), c.Reported.Seconds()))
	}
	if r.err != nil {
		parts = append(parts, r.err.Error())
	}
	for _, v := range r.violations() {
		parts = append(parts, fmt.Sprintf("rule %d: %s", v.rule, v.text))
	}
	return strings.Join(parts, "; ")
}

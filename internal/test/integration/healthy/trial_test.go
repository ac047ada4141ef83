package healthy_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/timectx"
)

const (
	// detectionTime is the time that pghad has to notice a condition.
	detectionTime = time.Minute
	// reactionTime exceeds timing.ttl, after which pghad holds an election or stops a primary.
	reactionTime = 14 * time.Second
)

// errRefused is returned by a step if pghad has prevented the condition, which passes the case.
var errRefused = errors.New("pghad refused the change")

// trial is one run of a case on a cluster.
type trial struct {
	*cluster

	result     *result // nil for a planned action
	transcript string
	where      placement
	targets    []*node   // where the condition was applied
	healed     time.Time // when the previous case or the setup ended
	victim     string
	removals   []func() error
}

// notef adds a line to the transcript that is saved with the logs.
func (t *trial) notef(format string, args ...any) {
	t.transcript += time.Now().Format("15:04:05.000 ") + fmt.Sprintf(format, args...) + "\n"
}

// onRemove registers a function that removes a part of the condition.
func (t *trial) onRemove(remove func() error) { t.removals = append(t.removals, remove) }

func (t *trial) remove() (err error) {
	for _, remove := range slices.Backward(t.removals) {
		err = errors.Join(err, remove())
	}
	t.removals = nil
	return err
}

// run fills in the result. An error means that the case could not be carried out.
func (t *trial) run(ctx context.Context) (err error) {
	defer func() { err = errors.Join(err, t.remove()) }()
	r, primary := t.result, t.app.last().server
	t.where = placement{nodes: t.Names(), witness: t.witness, primary: primary, keeps: r.keeps, affected: map[scope][]string{
		onPrimary: {primary},
		onReplica: without(t.Servers(), primary)[:1], // the first name wins a tie in an election
		onAll:     t.Servers(),
	}[r.scope]}

	t.notef("applying the condition to %v; the primary is %s", t.where.affected, primary)
	began, err := t.applyCondition(ctx)
	if err != nil {
		return err
	}
	t.notef("the condition is in effect")
	if err := timectx.Pause(ctx, time.Until(began.Add(detectionTime-reactionTime))); err != nil {
		return err
	}
	if err := r.effect(ctx, t.targets[0]); err != nil {
		t.notef("the symptom has changed: %v", err)
		r.changed = true
	}
	before := &r.seen.before
	before.serving = r.scope == onReplica || !r.blocks && !r.crash
	before.mustResume = r.crash && r.scope == onPrimary && t.where.leavesSoundPair(primary)
	if err := t.app.watch(ctx, before, began, func() bool { return before.length >= detectionTime }); err != nil {
		return err
	}
	if err := t.losePrimary(ctx); err != nil {
		return err
	}

	t.notef("removing the condition and starting %s", t.victim)
	removed := time.Now()
	if err := errors.Join(t.remove(), t.Start()); err != nil {
		return fmt.Errorf("could not remove the condition: %w", err)
	}
	r.seen.healErr = t.heal(ctx)
	r.healing = time.Since(removed)
	return nil
}

// applyCondition returns when the condition has demonstrably taken effect.
func (t *trial) applyCondition(ctx context.Context) (began time.Time, err error) {
	ctx, cancel := context.WithTimeout(ctx, *deadline)
	defer cancel()
	names, apply := t.where.affected, t.result.apply
	if t.result.once {
		names = []string{t.where.primary}
	}
	if t.result.crash {
		apply = duringCrash(apply)
	}
	for _, name := range names {
		n := t.node(name)
		t.targets = append(t.targets, n)
		if err := apply(ctx, n); err != nil {
			return began, fmt.Errorf("could not apply the condition to %s: %w", name, err)
		}
	}
	began = time.Now()
	for _, n := range t.targets {
		if err := await(t.result.effect)(ctx, n); err != nil {
			return began, err
		}
	}
	return began, nil
}

// losePrimary reads the health, kills the host of the current primary and watches the application.
func (t *trial) losePrimary(ctx context.Context) error {
	<-t.result.killTurn
	health, err := t.Health(ctx)
	if err != nil {
		return fmt.Errorf("could not read the health: %w", err)
	}
	t.victim = t.app.last().server
	if records, err := t.Records(ctx); err == nil && records.Leader.Holder != "" {
		t.victim = records.Leader.Holder // the application may be unable to commit there
	}
	r, after := t.result, &t.result.seen.after
	r.healthy, r.sound, r.moved = health.Healthy, t.where.leavesSoundPair(t.victim), t.victim != t.where.primary
	for _, warning := range health.Warnings {
		r.warnings = append(r.warnings, warning.Code)
	}
	after.mustResume = r.healthy || r.sound

	t.notef("killing %s; the health is %+v", t.victim, health)
	reconnect, err := t.KillHost(ctx, t.victim)
	if err != nil {
		return err
	}
	t.onRemove(reconnect)
	conditionSurvives := len(without(t.where.affected, t.victim)) > 0
	err = t.app.watch(ctx, after, time.Now(), func() bool {
		if len(after.commits) == 0 {
			return after.length >= reactionTime
		}
		return !conditionSurvives || after.length >= after.outage()+reactionTime
	})
	if len(r.seen.violations(bound)) > 0 {
		t.notef("%s", strings.TrimSpace(t.Explain(ctx)))
	}
	return err
}

func (t *trial) heal(ctx context.Context) error {
	if runbook := t.result.runbook; runbook != nil {
		ctx, cancel := context.WithTimeout(ctx, *deadline)
		defer cancel()
		if err := runbook(ctx, t.node(t.where.affected[0])); err != nil {
			return fmt.Errorf("the runbook failed: %w", err)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, *deadline)
	defer cancel()
	return t.awaitHealed(ctx)
}

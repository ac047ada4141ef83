package main

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pghad/pghad/ha/hatest"
)

const (
	// injectRetryTime is how long to retry a fault that has no target. For example, a standby may
	// temporarily have no WAL receiver.
	injectRetryTime = 12 * time.Second
	// injectTimeout limits the time to inject or revert a fault.
	injectTimeout = time.Minute
	// missedTime limits the second attempt at faults that could not be injected.
	missedTime = 2 * time.Minute
	// companionWindow is the maximum delay between a fault and its companion incidents, which were
	// generated together with the fault to make it effective. Unrelated faults are seconds apart.
	companionWindow = 100 * time.Millisecond
)

// injection records the execution of one incident of the plan.
type injection struct {
	hatest.Incident

	on    []string // arguments with node aliases resolved
	begun time.Duration
	ended time.Duration
	err   error // why the injection failed

	// isImpossible is set if the injection failed even in a repaired cluster. It fails the run
	// even with -untimed, because a broken fault would otherwise go unnoticed.
	isImpossible bool
}

// injectAll runs the plan and reverts the faults that are still active at its end.
func (r *runner) injectAll(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, r.plan.Length)
	defer cancel()
	var all sync.WaitGroup
	for _, i := range r.plan.Incidents {
		in := &injection{Incident: i}
		r.injections = append(r.injections, in)
		all.Go(func() {
			pause(ctx, i.At-(r.clients.Ledger.Now()-r.start))
			if ctx.Err() == nil {
				r.inject(ctx, in)
			} else {
				in.err = errors.New("the plan ended first")
			}
		})
	}
	all.Wait()
	<-ctx.Done()
}

// inject injects one fault and reverts it after its duration.
func (r *runner) inject(ctx context.Context, in *injection) {
	known, isKnown := faults[in.Verb]
	switch why := r.env.lacks(known.needs); {
	case in.Point != "":
		in.err = errors.New("crash points are supported only in the simulator")
	case !isKnown:
		in.err = errors.New("this fault is supported only in the simulator")
	case why != "":
		in.err = errors.New(why)
	}
	if in.err != nil {
		r.logf("could not inject %s: %v", in.Incident, in.err)
		return
	}
	back, err := r.try(ctx, in, known.begin)
	if err != nil {
		in.err = err
		r.logf("could not inject %s: %v", in, err)
		return
	}
	r.logf("%s", in)
	if back == nil {
		in.ended = r.clients.Ledger.Now()
		return
	}
	if in.For > 0 {
		pause(ctx, in.For)
	} else {
		<-ctx.Done()
	}
	r.revert(ctx, in, back)
}

// revert reverts a fault. It retries, because operator commands fail while the store is down.
// Whatever remains when the plan ends is left to the final repair.
func (r *runner) revert(ctx context.Context, in *injection, back undo) {
	ending, cancel := context.WithTimeout(context.WithoutCancel(ctx), injectTimeout)
	defer cancel()
	err := back(ending)
	for ; err != nil && ctx.Err() == nil && ending.Err() == nil; err = back(ending) {
		r.logf("could not revert %s, retrying: %v", in, err)
		pause(ctx, time.Second)
	}
	if in.ended = r.clients.Ledger.Now(); err != nil {
		in.ended = max(in.ended, r.start+r.plan.Length) // the fault lasts until the final repair
		r.logf("could not revert %s: %v", in, err)
		return
	}
	r.logf("reverted %s", in)
}

// injectMissed retries each fault family that was never injected, typically because another fault
// had just hit the same target.
func (r *runner) injectMissed(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, missedTime)
	defer cancel()
	tried := map[string]bool{}
	for _, i := range r.injections {
		tried[i.Verb] = tried[i.Verb] || i.err == nil || faults[i.Verb].draw == nil || r.env.lacks(faults[i.Verb].needs) != ""
	}
	earlier := slices.Clone(r.injections)
	for n, i := range earlier {
		if tried[i.Verb] || i.Point != "" || ctx.Err() != nil {
			continue
		}
		tried[i.Verb] = true
		err := r.env.repairAll(ctx)
		if err == nil {
			_, err = r.env.cluster.AwaitReady(ctx, r.o.mode)
		}
		if err != nil {
			r.logf("%v", err)
			return
		}
		again := []*injection{{Incident: i.Incident}}
		for _, with := range earlier[n+1:] {
			if with.At-i.At > companionWindow {
				break
			}
			again = append(again, &injection{Incident: with.Incident})
		}
		r.injections = append(r.injections, again...)
		var all sync.WaitGroup
		for _, in := range again {
			all.Go(func() {
				pause(ctx, in.At-i.At)
				r.inject(ctx, in)
			})
		}
		all.Wait()
		again[0].isImpossible = again[0].err != nil && ctx.Err() == nil
	}
}

// try injects a fault, retrying for a while if it has no target. An injection that is in progress
// when the plan ends, such as a switchover, is allowed to complete.
func (r *runner) try(ctx context.Context, in *injection, begin func(*environment, context.Context, []string) (undo, error)) (undo, error) {
	beginning, cancel := context.WithTimeout(context.WithoutCancel(ctx), injectTimeout)
	defer cancel()
	for tried := time.Now(); ; pause(ctx, pollInterval) {
		in.on, in.begun = r.env.resolve(beginning, in.Args), r.clients.Ledger.Now()
		back, err := begin(r.env, beginning, in.on)
		if err == nil {
			return back, nil
		}
		if back != nil {
			_ = back(beginning) // the fault may be partly in effect
		}
		if time.Since(tried) > injectRetryTime || ctx.Err() != nil {
			return nil, err
		}
	}
}

// String describes the fault and its target.
func (i *injection) String() string {
	text := strings.Join(append([]string{i.Verb}, i.on...), " ")
	if i.For > 0 {
		text += " for " + i.For.String()
	}
	return text
}

// injected returns the successfully injected faults, sorted by start time.
func (r *runner) injected() []*injection {
	done := slices.DeleteFunc(slices.Clone(r.injections), func(i *injection) bool { return i.err != nil })
	slices.SortFunc(done, func(a, b *injection) int { return int(a.begun - b.begun) })
	return done
}

package ha

import (
	"cmp"
	"context"
	"sync"

	"github.com/pghad/pghad/ha/internal/publish"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// fitnessChecks runs calls of CheckFitness one at a time, outside the loop. Only the loop's
// goroutine uses the fields.
type fitnessChecks struct {
	evidence publish.Evidence
	result   chan fitnessResult // nil unless a check has started
	running  sync.WaitGroup
	failures int // consecutive checks without a result
}

type fitnessResult struct {
	found pg.Fitness
	err   error
}

func (n *Node) fitnessView(v observation) publish.View {
	return publish.View{Now: n.cfg.Clock.Now(), Name: n.cfg.Name, Records: v.records, Server: v.server}
}

// startFitnessCheck starts a check if one is due.
func (n *Node) startFitnessCheck(ctx context.Context, v observation) {
	f := &n.fitness
	if !n.cfg.Postgres.Supports(pg.FeatureFitness) || f.result != nil {
		return
	}
	view := n.fitnessView(v)
	suspects, due := f.evidence.Begin(view)
	if !due {
		return
	}
	result := make(chan fitnessResult, 1)
	awaited := !f.evidence.Record(view.Now).Recent
	f.result = result
	f.running.Go(func() {
		found, err := n.cfg.Postgres.CheckFitness(ctx, n.cfg.Host, suspects)
		result <- fitnessResult{found, err}
		if awaited {
			n.notify()
		}
	})
}

// collectFitness processes the result of a check, if one has ended.
func (n *Node) collectFitness(ctx context.Context, v observation) {
	f := &n.fitness
	if len(f.result) == 0 {
		return
	}
	result := <-f.result
	f.result = nil
	if result.err != nil {
		f.failures++
		if f.failures == 3 { // A single failure is normal when the server stops.
			n.cfg.Logger.WarnContext(ctx, "could not check whether this node can serve as the primary", "error", result.err)
		}
		return
	}
	f.failures = 0
	before := n.fitnessRecord()
	f.evidence.Complete(n.fitnessView(v), result.found)
	after := n.fitnessRecord()
	was := cmp.Or(before.ConfigProblem, before.LoadProblem, before.DatabaseProblem, before.CollationProblem)
	is := cmp.Or(after.ConfigProblem, after.LoadProblem, after.DatabaseProblem, after.CollationProblem)
	switch {
	case is != "" && was == "":
		n.cfg.Logger.WarnContext(ctx, "this node is unfit to be the primary", "reason", is)
	case is == "" && was != "":
		n.cfg.Logger.InfoContext(ctx, "this node is fit to be the primary again")
	}
}

// fitnessRecord returns the value of stored.Member.Fitness.
func (n *Node) fitnessRecord() *stored.Fitness {
	switch {
	case n.cfg.Postgres.Supports(pg.FeatureFitness):
		return n.fitness.evidence.Record(n.cfg.Clock.Now())
	case n.isWitness() && n.cfg.Postgres.Supports(pg.FeatureAccess): // Only its connections matter.
		return &stored.Fitness{Recent: true}
	}
	return nil
}

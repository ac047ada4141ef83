package replace

import (
	"context"
	"sync"

	"github.com/pghad/pghad/internal/app/config"
)

// step is one action of a data replacement.
type step func(context.Context) error

// stages lists the steps of an online replacement by the state of the cluster. The first failure
// ends the replacement, and the cluster keeps its old data.
type stages struct {
	serving []step // Clients continue.
	drained []step // Clients wait from here on. PostgreSQL is still running.
	stopped []step // PostgreSQL is shut down. These steps advance the journal to the phase Placing.
	placed  []step // The new data is in place. This is the last point of rollback.
}

func perform(ctx context.Context, steps ...step) error {
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// upgradeStages returns the steps of an online upgrade that was rehearsed and confirmed.
//
// The journal drives what follows, so that it also happens after a crash: journal.Node.Proceed puts
// the new data in place, Agent.Resume records it in the store, ResumePrimary starts PostgreSQL, and
// Run.Background and Run.CollectStatistics do the rest.
func (o *Run) upgradeStages(u *upgrader) stages {
	checkpointAll := func(ctx context.Context) error { return o.checkpointAll(ctx, u) }
	return stages{
		serving: []step{
			checkpointAll,
			checkpointAll, // The first round can take long, so this one covers the WAL written during it.
			u.recheckServer,
		},
		drained: []step{u.stopWrites},
		stopped: append([]step{u.requestStatistics}, u.stoppedSteps()...),
		placed:  []step{u.recheckReplicas},
	}
}

// stoppedSteps returns the steps that online and offline upgrades perform after the shutdown.
func (u *upgrader) stoppedSteps() []step {
	return []step{
		u.checkShutdown,
		u.runUpgrade,
		u.selectKeeper,
		u.verifyFiles,
		func(ctx context.Context) error { return u.startPlacing(ctx, &u.work) },
	}
}

// Background runs alongside the node until ctx is canceled. It completes the last replacement, and
// watches for the next one. The cfg argument is the configuration that the node has started with.
func (o *Run) Background(ctx context.Context, cfg *config.Config) {
	var tasks sync.WaitGroup
	tasks.Go(func() { o.online.unlockWhenLed(ctx, o.node.Node) })
	tasks.Go(func() { o.archiveRetired(ctx) })
	tasks.Go(func() { o.unregisterOldVersion(ctx, cfg) })
	tasks.Go(func() { o.sweepStaging(ctx, cfg) })
	replacementWatch{cfg: cfg, store: o.store, logger: o.Logger, node: o.node}.run(ctx, o.StopNode)
	tasks.Wait()
}

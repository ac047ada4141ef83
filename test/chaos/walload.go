package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
)

const (
	// segmentSize is small, so that records that span segments and recycling are cheap.
	segmentSize     = 1 << 20
	segmentArgument = "--wal-segsize=1"

	// roundTime limits a round of the WAL load, whose sessions hang during a partition.
	roundTime = 20 * time.Second
	// roundPause is the time between the operations of a round, and between rounds.
	roundPause = time.Second
)

// writeWAL runs rounds of the WAL load until ctx is done. Faults interrupt many of them.
func (r *runner) writeWAL(ctx context.Context) {
	random := rand.New(rand.NewPCG(r.plan.Seed, 0))
	for ctx.Err() == nil {
		_ = r.walRound(ctx, random) // the load remembers what was acknowledged
		pause(ctx, roundPause)
	}
}

func (r *runner) walRound(ctx context.Context, random *rand.Rand) error {
	ctx, cancel := context.WithTimeout(ctx, roundTime)
	defer cancel()
	cluster, primary := r.env.cluster, r.env.primary(ctx)
	server, err := r.target().Config(primary)
	if err != nil {
		return err
	}
	return r.walLoad.Round(ctx, workload.WALRound{
		Server: server, Rand: random, SegmentSize: segmentSize, Pause: roundPause,
		Switch: func(ctx context.Context) error {
			_, err := cluster.Query(ctx, primary, "SELECT pg_switch_wal()")
			return err
		},
		Checkpoint: func(ctx context.Context) error {
			if _, err := cluster.Query(ctx, primary, "CHECKPOINT"); err != nil {
				return err
			}
			pause(ctx, roundPause) // for replay
			for _, name := range cluster.Names() {
				if name != primary {
					ctx, cancel := context.WithTimeout(ctx, roundPause)
					_, _ = cluster.Query(ctx, name, "CHECKPOINT") // the standby may be down
					cancel()
				}
			}
			return nil
		},
	})
}

// createWALTables creates the tables of the WAL load on the primary.
func (r *runner) createWALTables(ctx context.Context) error {
	server, err := r.target().Config("")
	if err != nil {
		return err
	}
	return testbed.Until(ctx, roundPause, "the tables of the WAL load", func(ctx context.Context) error {
		return r.walLoad.CreateTables(ctx, server)
	})
}

// verifyWAL returns workload.ErrLost if the primary lacks an acknowledged transaction of the WAL
// load or a row of the clients with a timeout, or another error if it could not find out.
func (r *runner) verifyWAL(ctx context.Context) error {
	server, err := r.target().Config("")
	if err != nil {
		return err
	}
	return testbed.Until(ctx, roundPause, "the rows of the WAL load", func(ctx context.Context) error {
		err := r.walLoad.CommitPrepared(ctx, server)
		if err == nil {
			err = r.walLoad.Verify(ctx, server)
		}
		if err == nil && r.clients.impatient != nil {
			err = r.clients.impatient.Verify(ctx, server)
		}
		if errors.Is(err, workload.ErrLost) {
			return testbed.FinalError{Err: err}
		}
		return err
	})
}

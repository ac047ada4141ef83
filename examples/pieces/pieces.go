// Package pieces contains the programs and tests of docs/library.md, one for each of the five pieces
// of package ha. A test verifies that the page matches this code.
package pieces

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// RunExclusively runs job in one process at a time. The job's context ends before another process
// can acquire the lock.
func RunExclusively(ctx context.Context, cfg ha.LockerConfig, name string, job func(context.Context, *ha.Lease) error) error {
	locker, err := ha.NewLocker(cfg)
	if err != nil {
		return err
	}
	err = locker.Run(ctx, "/jobs/mailer", []byte(name), job)
	return errors.Join(err, locker.Close(context.WithoutCancel(ctx)))
}

// TrackQuorum maintains the quorum until ctx or the leader's lease ends.
func TrackQuorum(ctx context.Context, cfg ha.QuorumTrackerConfig, leader *ha.Lease) error {
	tracker, err := ha.NewQuorumTracker(cfg)
	if err != nil {
		return err
	}
	defer tracker.Close()
	for ; ctx.Err() == nil && leader.Check() == nil; sleep(ctx, cfg.Clock, time.Second) {
		seen, err := tracker.Observe(ctx)
		if err != nil {
			return err
		}
		if _, err := tracker.Step(ctx, leader, seen); err != nil {
			return err
		}
	}
	return errors.Join(ctx.Err(), leader.Check())
}

// Campaign takes part in an election. It returns the leadership if this node wins, and nil if
// another node is the leader.
func Campaign(ctx context.Context, cfg ha.ElectorConfig) (*ha.Office, error) {
	elector, err := ha.NewElector(cfg)
	if err != nil {
		return nil, err
	}
	for ; ; sleep(ctx, cfg.Clock, 100*time.Millisecond) {
		records, err := ha.ReadRecords(ctx, cfg.Store, cfg.Keys)
		if err != nil || records.Leader.Held() {
			return nil, errors.Join(err, elector.Leave(ctx))
		}
		// An error usually means that another node wrote first, so read the records and retry.
		if outcome, err := elector.Step(ctx, records); err == nil && outcome.Office != nil {
			return outcome.Office, nil
		}
	}
}

// HandOver waits for a switchover request, carries it out, and releases the leader lock.
func HandOver(ctx context.Context, cfg ha.SwitchoverConfig, server ha.Observer, seen ha.SwitchoverSeen) error {
	coordinator, err := ha.NewSwitchoverCoordinator(cfg)
	if err != nil {
		return err
	}
	defer coordinator.Close()
	for ; ; sleep(ctx, cfg.Clock, 100*time.Millisecond) {
		if seen.Server, err = server.Status(ctx); err != nil {
			return err
		}
		if seen.Records, err = ha.ReadRecords(ctx, cfg.Store, cfg.Keys); err != nil {
			return err
		}
		outcome, err := coordinator.Step(ctx, seen)
		if err != nil {
			return err
		}
		if outcome.HandedOver {
			return seen.Office.Lease.Release(ctx)
		}
	}
}

// Promote promotes the winner of an election. It configures synchronous replication first, so that
// the new primary never acknowledges a commit alone. Client access remains closed.
func Promote(ctx context.Context, server ha.PostgresController, office *ha.Office) error {
	standbys := quorum.Config{Members: office.Recorded.Members, K: max(office.Recorded.K, 1)}
	if err := server.SetSync(ctx, standbys.Setting()); err != nil {
		return err
	}
	if err := server.DropSenders(ctx); err != nil {
		return err
	}
	_, err := server.Promote(ctx, office.Lease, office.Timeline, pg.Position{})
	return err
}

// sleep waits for d or until ctx ends. A nil clock means the system clock.
func sleep(ctx context.Context, clk clock.Clock, d time.Duration) {
	if clk == nil {
		clk = clock.New()
	}
	select {
	case <-clk.After(d):
	case <-ctx.Done():
	}
}

// LogFailures returns a controller that logs every failed call.
func LogFailures(server pg.Controller, logger *slog.Logger) pg.Controller {
	return pg.Trace(server, func(ctx context.Context, method string) func(error) {
		start := time.Now()
		return func(err error) {
			if err != nil {
				logger.WarnContext(ctx, "call failed", "method", method, "duration", time.Since(start), "error", err)
			}
		}
	})
}

// RunWitness runs a witness until ctx is done. The node's configuration needs neither Postgres nor
// Disk.
func RunWitness(ctx context.Context, cfg ha.NodeConfig, dir, replicationPassword string) (err error) {
	witness, err := pgctl.NewWitness(pgctl.WitnessConfig{
		Dir: filepath.Join(dir, "wal"), StateDir: filepath.Join(dir, "state"),
		ListenHost: cfg.Host, Port: cfg.Port, ReplicationPassword: replicationPassword,
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, witness.Close()) }()
	cfg.Postgres = witness
	if cfg.Disk, err = ha.FileDisk(filepath.Join(dir, "agent")); err != nil {
		return err
	}
	node, err := ha.NewNode(cfg)
	if err != nil {
		return err
	}
	return node.Run(ctx)
}

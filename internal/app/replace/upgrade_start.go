package replace

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/replace/journal"
	"github.com/pghad/pghad/internal/app/sdnotify"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// stoppedFile is the name of a marker file in the state directory. The file exists from the moment
// an upgrade or an online restore stops PostgreSQL until the agent next starts.
const stoppedFile = "stopped-for-upgrade"

func markStoppedForUpgrade(cfg *config.Config) error {
	if err := os.WriteFile(filepath.Join(cfg.Postgres.StateDir, stoppedFile), nil, 0o600); err != nil {
		return fmt.Errorf("could not write to the state directory: %w", err)
	}
	return nil
}

// handoverTimeout is how long a primary started by ResumePrimary may run before the node holds a
// write lease for it.
const handoverTimeout = time.Minute

// ResumePrimary starts PostgreSQL as a primary after an upgrade, whether the upgrade succeeded or
// not. The node would otherwise start it as a standby and promote it, and PostgreSQL empties
// unlogged tables whenever it runs recovery. Client access stays closed until the node has resumed
// leadership, which it does as for any running server of the recorded primary.
//
// After a failure the node still becomes the leader through an election, so the error is only logged.
func ResumePrimary(ctx context.Context, cfg *config.Config, store dcs.Store, disk ha.Disk, controller *pgctl.Controller, logger *slog.Logger) {
	stopped := os.Remove(filepath.Join(cfg.Postgres.StateDir, stoppedFile)) == nil
	data, err := controller.OnDisk(ctx)
	if err != nil || !data.Clean || data.Standby {
		return
	}
	state, err := disk.Load()
	if err != nil {
		return
	}
	// The marker is missing after an upgrade by hand, or if the agent has already failed to start once.
	justReplaced := journal.LastTerm(safeguard.Remembered(state).History).Cause == stored.CauseReplaced
	if !stopped && !justReplaced { // An ordinary start does not wait for the store.
		return
	}
	read := stores.ReadRecords
	if stopped { // The embedded store may still be starting.
		defer sdnotify.FeedWatchdog(ctx, logger)()
		read = awaitRecords
	}
	now, err := read(ctx, cfg, store)
	if err == nil {
		if !mayResumePrimary(now, state.Member(cfg.Node), data, stopped) {
			return
		}
		logger.InfoContext(ctx, "starting PostgreSQL as a primary after the upgrade")
		lease := startupLease(time.Now().Add(handoverTimeout))
		err = controller.SetDeadline(ctx, func() time.Duration { return time.Until(lease.Until()) })
		if err == nil || errors.Is(err, errors.ErrUnsupported) {
			err = controller.StartPrimary(ctx, lease, now.Quorum.Value.PrimarySetting(!cfg.Strict))
		}
	}
	if err != nil && stopped {
		logger.WarnContext(ctx, "could not start PostgreSQL as a primary after the upgrade; unlogged tables will be emptied", "error", err)
	}
}

// mayResumePrimary reports whether the records guarantee that no other node has been the leader
// since this node's server was shut down, and that no other node can be elected.
func mayResumePrimary(now stored.Cluster, self quorum.Member, data pg.OnDisk, stoppedForUpgrade bool) bool {
	if len(now.Errs) > 0 { // A record that cannot be decoded may name another leader.
		return false
	}
	if now.Follows() { // A standby cluster has no primary.
		return false
	}
	isRecordedPrimary := now.Quorum.Value.Primary == self
	hasClusterData := now.Initialize.Value == data.SystemID
	if !isRecordedPrimary || !hasClusterData {
		return false
	}
	if now.Leader.Held() && now.Leader.Holder != self.Node {
		return false
	}
	generation := now.Generation.Value
	if generation.Term == now.Failover.Value.ID { // Restored data starts with an election.
		return generation.Cause == record.GenerationUpgraded && len(now.Quorum.Value.Members) == 0
	}
	// If the lock expires now, an election can still begin. The node then fails to resume leadership,
	// and stops the server without having opened client access.
	failoversBlocked := now.Maintenance.On() || now.ReplacementLock.Holder == self.Node
	lastElectionFinished := now.Failover.Value.Phase == stored.PhaseTaken
	return stoppedForUpgrade && failoversBlocked && lastElectionFinished
}

// startupLease is a write lease that expires at a fixed time.
type startupLease time.Time

func (l startupLease) Until() time.Time { return time.Time(l) }

func (l startupLease) Check() error {
	if time.Now().After(l.Until()) {
		return fmt.Errorf("PostgreSQL did not start within %s", handoverTimeout)
	}
	return nil
}

package replace

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/inspect"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// FinishRequest holds the options of --finish.
type FinishRequest struct {
	Command       string // "upgrade" or "restore"
	All           bool   // also delete what the other command has retained
	AllowDataLoss bool   // also delete WAL that was never archived
	EmbeddedStore bool
}

// Finish requests that every node delete the data that it retains from before an upgrade or restore.
func Finish(ctx context.Context, s *task.Session, o *operation.Client, request FinishRequest) (changed bool, _ error) {
	records, err := awaitReplacement(ctx, s, request.EmbeddedStore)
	if err != nil {
		return false, err
	}
	g := records.Generation.Value
	// A node deletes all of its retained data at once, including what the other command's --undo needs.
	if other, found := inspect.UnfinishedByOther(g, request.Command); found && !request.All {
		return false, task.Refused(fmt.Errorf("nothing was deleted, because that would include the data from before %s (%s), which is not from pghad %s; "+
			"if you no longer need any of the retained data, run pghad %[3]s --finish --all", other.At, other.What, request.Command))
	}
	finish := o.FinishGenerationDiscardingWAL
	if !request.AllowDataLoss {
		finish = o.FinishGeneration
		if err := awaitOldWAL(ctx, s); err != nil {
			return false, task.Refused(fmt.Errorf("%w; see that node's log for the cause, or add --allow-data-loss to delete the WAL", err))
		}
	}
	if g.Keeps() || request.AllowDataLoss && g.Number > 0 {
		s.Sayf("Every node will delete the data that it retains from before:")
		for _, line := range describeDeletion(g) {
			s.Sayf("  %s", line)
		}
		if err := s.Confirm(ctx, "This cannot be undone. Delete the data?"); err != nil {
			return false, err
		}
	}
	// The operator has not seen what a later replacement retains.
	if records, err = s.Records(ctx); err != nil {
		return false, err
	}
	if now := records.Generation.Value; now.Nonce != g.Nonce {
		return false, task.Refused(fmt.Errorf("the data was replaced in the meantime (%s); nothing was deleted; run the command again", now.What))
	}
	if err := finish(ctx); err != nil {
		return false, s.Explain(ctx, err)
	}
	changed = g.Keeps() || g.Void != nil || request.AllowDataLoss && g.Number > 0
	if g.Void != nil && !g.Keeps() {
		return changed, s.Print("dismissed the notice of the void data replacement\n")
	}
	return changed, s.Print("each node deletes its old data in the background; a node that is down does so when it starts\n")
}

// describeDeletion returns a line for each replacement whose previous data --finish deletes.
func describeDeletion(newest stored.Generation) (lines []string) {
	for _, g := range append([]stored.Generation{newest}, inspect.UnfinishedBefore(newest)...) {
		line := fmt.Sprintf("%s (%s)", g.At, g.What)
		rolledBack := newest.Major < g.Major
		if g.Cause == record.GenerationUpgraded && !rolledBack {
			line += "; this upgrade can then no longer be rolled back"
		}
		lines = append(lines, line)
	}
	return lines
}

// awaitReplacement returns the records once a restore or undo has had time to take effect. That
// happens some time after the agents have started, which is the step before --finish.
func awaitReplacement(ctx context.Context, s *task.Session, embedded bool) (stored.Cluster, error) {
	start := time.Now()
	for first := true; ; first = false {
		records, err := s.Records(ctx)
		starting := embedded && !errors.Is(err, dcs.ErrDenied) // The store starts with the agents.
		if err == nil {
			starting = replacementExpected(records, embedded)
		}
		if !starting {
			return records, err
		}
		if time.Since(start) > setup.StartTimeout {
			if p := records.Generation.Value.Pending; err == nil && p != nil {
				err = task.Refused(fmt.Errorf("nothing was deleted, because the cluster is waiting for: %s", clusterstate.DescribePending(*p)))
			}
			return records, err
		}
		if first {
			s.Sayf("waiting up to %s for the cluster to start", setup.StartTimeout)
		}
		if timectx.Pause(ctx, recordPollInterval) != nil {
			return records, task.StopReason(ctx)
		}
	}
}

// replacementExpected reports whether a cluster may be about to start on replaced data.
func replacementExpected(records stored.Cluster, embedded bool) bool {
	g := records.Generation.Value
	switch {
	case records.Leader.Held(), records.Follows():
		return false
	case g.Pending != nil:
		return true
	}
	// The embedded store was down during the restore, so only the agent can announce it.
	return embedded && !g.Keeps() && g.Void == nil
}

// awaitOldWAL waits a little for the running nodes to archive the WAL of their old data.
func awaitOldWAL(ctx context.Context, s *task.Session) error {
	const timeout = 20 * time.Second
	start := time.Now()
	for first := true; ; first = false {
		records, err := s.Records(ctx)
		if err != nil {
			return fmt.Errorf("could not check for unarchived WAL: %w", err)
		}
		problem := unarchivedWAL(records)
		if problem == "" {
			return nil
		}
		if first {
			s.Sayf("waiting for the WAL of the old data to be archived")
		}
		if time.Since(start) > timeout || timectx.Pause(ctx, recordPollInterval) != nil {
			return errors.New(problem)
		}
	}
}

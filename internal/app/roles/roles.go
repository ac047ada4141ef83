// Package roles implements the commands that decide which node is the primary: switchover, failover,
// promote-cluster, demote-cluster, and maintenance, which suspends automatic failover.
package roles

import (
	"cmp"
	"fmt"

	"github.com/pghad/pghad/internal/app/task"
)

// outcome is the value of the key outcome in a result.
type outcome string

const (
	outcomeDone       outcome = "done"
	outcomeScheduled  outcome = "scheduled"   // will start at the scheduled time
	outcomeRolledBack outcome = "rolled back" // the primary is unchanged
	outcomeCancelled  outcome = "cancelled"
	outcomeRefused    outcome = "refused"
	outcomeFailed     outcome = "failed"
	outcomeUnknown    outcome = "unknown"
)

// exit gives the error that explains an outcome its exit code. It returns nil for a success.
func (o outcome) exit(err error) error {
	switch o {
	case outcomeRolledBack, outcomeCancelled, outcomeRefused:
		return task.Refused(err)
	case outcomeFailed:
		return task.Failed(err)
	case outcomeUnknown:
		return task.Unknown(err)
	case outcomeDone, outcomeScheduled:
	}
	return nil
}

func newPrimaryText(node string, timeline uint64) string {
	return fmt.Sprintf("done: %s is the primary (timeline %d)", node, timeline)
}

func reasonOrDefault(reason string) string {
	return cmp.Or(reason, "no reason recorded")
}

// unchangedText describes a command whose target state already holds.
func unchangedText(state string) string { return state + "; nothing was changed\n" }

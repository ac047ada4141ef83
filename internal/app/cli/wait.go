package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
)

// These are the values of wait --for. Each includes the one before it.
const (
	waitLeader  = "leader"
	waitNodes   = "nodes"
	waitHealthy = "healthy"
)

func (a *app) wait() *cobra.Command {
	var (
		flags   clientFlags
		state   string
		timeout time.Duration
	)
	cmd := &cobra.Command{
		Use:   "wait",
		Short: "Wait until the cluster is healthy",
		Long: `wait returns as soon as the cluster is in the state given by --for:

  leader   it accepts writes or, if it is a standby cluster, has a standby leader
  nodes    in addition, every node and store member is running, and every replica streams
  healthy  in addition, it survives the loss of any one host

This host must be able to reach PostgreSQL on the nodes. The command keeps trying while the
store is unavailable. With -o json, it prints the same document as list. If the timeout
expires, it reports what is missing, and the exit code is 3.`,
		Example: "  pghad wait\n  pghad wait --for leader --timeout 30s",
		Args:    cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			if !slices.Contains([]string{waitLeader, waitNodes, waitHealthy}, state) {
				return task.Usage(fmt.Errorf("invalid --for %q: expected leader, nodes or healthy", state))
			}
			if timeout <= 0 {
				return task.Usage(fmt.Errorf("invalid --timeout %s: must be positive", timeout))
			}
			ctx, cancel := task.WithTimeout(cmd.Context(), timeout)
			defer cancel()
			return a.runWait(ctx, flags, state)
		}),
	}
	flags.add(cmd)
	cmd.Flags().StringVar(&state, "for", waitHealthy, "`STATE` to wait for: leader, nodes or healthy")
	addDuration(cmd.Flags(), &timeout, "timeout", 5*time.Minute, "maximum `DURATION` to wait")
	return cmd
}

func (a *app) runWait(ctx context.Context, flags clientFlags, state string) error {
	c, err := a.open(ctx, flags)
	if err != nil {
		return err
	}
	defer c.close()
	last := "the store has not responded"
	for {
		var reading clusterstate.Reading
		records, err := c.glance(ctx)
		if err == nil {
			reading = clusterview.InspectAndProbe(ctx, c.cfg, c.store, records)
			err = checkState(reading.Health(), state)
		}
		// After all hosts have crashed, the records show a healthy cluster until their sessions expire.
		if err == nil && reading.Probes.Inconclusive() {
			err = errors.New("no PostgreSQL server responds to this host")
		}
		switch {
		case ctx.Err() != nil: // The checks were cut short, so their result means nothing.
			return task.Failed(fmt.Errorf("%w; last state: %s", task.StopReason(ctx), last))
		case err == nil && a.json:
			return a.printJSON(clusterview.Build(c.cfg.Namespace, c.cfg.Cluster, reading))
		case err == nil:
			return a.print(reading.Judge().Text + "\n")
		case err.Error() != last:
			last = err.Error()
			a.sayf("waiting: %s", last)
		}
		_ = timectx.Pause(ctx, time.Second/2) // The next round reports a cancellation.
	}
}

// checkState returns the reason why a cluster is not in a state of wait --for.
func checkState(health clusterstate.Health, state string) error {
	for _, warning := range health.Warnings {
		if warning.Code == string(warn.NoWrites) || state != waitLeader && warn.IsOutage(warning) {
			return errors.New(warning.Text)
		}
	}
	if state == waitHealthy && !health.Healthy {
		return errors.New("the cluster is degraded: " + warningTexts(health.Warnings))
	}
	return nil
}

func warningTexts(warnings []pg.Warning) string {
	var texts []string
	for _, warning := range warnings {
		texts = append(texts, warning.Text)
	}
	return strings.Join(texts, "; ")
}

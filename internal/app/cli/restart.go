package cli

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

func (a *app) restart() *cobra.Command {
	var flags nodeFlags
	cmd := &cobra.Command{
		Use:   "restart [NODE...]",
		Short: "Restart PostgreSQL on nodes, one at a time",
		Long: `restart restarts PostgreSQL on the given nodes, or on all database servers. It
restarts the replicas first, waiting for each to resume streaming, and the primary last.
Each restart terminates the sessions on that server. The primary keeps its role, and
writes are typically interrupted for a few seconds.

The command then verifies the result. It exits with status 3 if another node has become
the primary, a logical replication slot was lost, or a replica has stopped replaying WAL,
and with status 4 if it could not confirm that the replicas are replicating again.

With --at, the command schedules the restart and returns. Each node restarts at that
time by its own clock, one node at a time, if it still matches --role and --pending.
pghad list shows scheduled restarts, and --cancel cancels them.`,
		Example: "  pghad restart --pending\n  pghad restart orders-2\n  pghad restart --pending --at 03:00\n  pghad restart --cancel",
	}
	run := a.onNodes(&flags, func(ctx context.Context, r *nodeRun) error {
		switch {
		case flags.cancel:
			return r.cancelRestarts(ctx)
		case flags.at != "":
			return r.scheduleRestarts(ctx, &flags)
		}
		err := r.each(ctx, "restart", nil, func(node stored.Host) error {
			if node.Name == r.records.Leader.Holder && len(r.nodes) > 1 {
				r.awaitWarm(ctx)
			}
			defer r.stops[node.Name].watch(ctx)()
			return r.ask(ctx, node, "/restart", map[string]any{"restart_pending": flags.pending})
		})
		return r.reportRestart(ctx, err)
	})
	cmd.RunE = func(cmd *cobra.Command, names []string) error {
		a.begun = true
		if err := flags.normalizeAt(time.Now()); err != nil {
			return &usageError{err}
		}
		return run(cmd, names)
	}
	flags.addCommon(cmd)
	cmd.Flags().StringVarP(&flags.role, "role", "r", "", "only restart nodes with this `ROLE`: primary or replica")
	cmd.Flags().BoolVar(&flags.pending, "pending", false, "only restart nodes that need it for changed settings or a new minor version")
	cmd.Flags().StringVar(&flags.at, "at", "", "schedule the restart for `TIME`, such as 2026-05-01T03:00:00Z (RFC 3339) or 03:00 (next occurrence in local time)")
	cmd.Flags().BoolVar(&flags.cancel, "cancel", false, "cancel scheduled restarts")
	return cmd
}

// announceRestarts prints what the operator should know before confirming.
func (r *nodeRun) announceRestarts(ctx context.Context) {
	for _, node := range r.nodes {
		r.stops[node.Name] = r.app.announceStop(ctx, r.client, node.Name)
	}
	for _, warning := range r.restartWarnings() {
		r.app.sayf("warning: %s", warning)
	}
}

func (r *nodeRun) restartWarnings() (warnings []string) {
	for _, name := range absentNodes(r.records) {
		warnings = append(warnings, "pghad is not running on "+name+", so that node is left out")
	}
	for _, node := range r.nodes {
		if problem := clusterstate.StartProblem(node.Value); problem != "" {
			warnings = append(warnings, node.Name+" may not start again: "+problem)
		}
	}
	return warnings
}

// awaitWarm gives the restarted replicas a minute to load the primary's buffers, which its restart discards.
// One warm replica is enough.
func (r *nodeRun) awaitWarm(ctx context.Context) {
	for second := range 60 {
		now, _ := r.client.records(ctx) // The restart does not depend on this.
		warming := slices.DeleteFunc(now.Members, func(h stored.Host) bool { return h.Value.Warm == nil })
		oneIsWarm := slices.ContainsFunc(warming, func(h stored.Host) bool { return !h.Value.Cold() })
		if len(warming) == 0 || oneIsWarm {
			return
		}
		if timectx.Pause(ctx, time.Second) != nil {
			return
		}
		if second == 0 {
			r.app.sayf("%6.1fs  waiting for a replica to warm its shared buffers; writes continue", time.Since(r.begun).Seconds())
		}
	}
}

// normalizeAt validates --at and converts it to RFC 3339 for the REST API.
func (f *nodeFlags) normalizeAt(now time.Time) error {
	if f.at == "" {
		return nil
	}
	if f.cancel {
		return errors.New("--cancel cannot be combined with --at")
	}
	at, err := parseScheduleTime(f.at, now)
	if err != nil {
		return err
	}
	f.at = at.Format(time.RFC3339)
	return nil
}

// scheduleRestarts schedules a restart on each selected node.
func (r *nodeRun) scheduleRestarts(ctx context.Context, flags *nodeFlags) error {
	for i, node := range r.nodes {
		body := map[string]any{"schedule": flags.at, "restart_pending": flags.pending}
		if flags.role != "" {
			body["role"] = flags.role
		}
		if err := r.ask(ctx, node, "/restart", body); err != nil {
			return fmt.Errorf("%s: %w; already scheduled on: %s", node.Name, err, orNone(r.names()[:i]))
		}
	}
	return r.app.print(fmt.Sprintf("scheduled: restart of PostgreSQL on %s at %s (to cancel: pghad restart --cancel)\n", strings.Join(r.names(), ", "), flags.at))
}

// cancelRestarts cancels the scheduled restart on each selected node.
func (r *nodeRun) cancelRestarts(ctx context.Context) error {
	r.nodes = slices.DeleteFunc(r.nodes, func(node stored.Host) bool { return node.Value.ScheduledRestart == nil })
	if len(r.nodes) == 0 {
		return &outcomeError{code: ExitRefused, err: errors.New("no restart is scheduled; nothing was changed")}
	}
	for i, node := range r.nodes {
		err := r.request(ctx, node, http.MethodDelete, "/restart", nil)
		if said, is := errors.AsType[*api.StatusError](err); is && said.Status == http.StatusNotFound {
			continue // the restart has started or was already canceled
		}
		if err != nil {
			return fmt.Errorf("%s: %w; already canceled on: %s", node.Name, err, orNone(r.names()[:i]))
		}
	}
	return r.app.print("canceled: restart of PostgreSQL on " + strings.Join(r.names(), ", ") + "\n")
}

func orNone(names []string) string {
	if len(names) == 0 {
		return "none"
	}
	return strings.Join(names, ", ")
}

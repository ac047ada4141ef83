package cli

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/nodeadmin"
	"github.com/pghad/pghad/internal/app/task"
)

func (a *app) restart() *cobra.Command {
	var (
		flags   nodeFlags
		options nodeadmin.RestartOptions
	)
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
	flags.addCommon(cmd)
	cmd.Flags().StringVarP(&options.Role, "role", "r", "", "only restart nodes with this `ROLE`: primary or replica")
	cmd.Flags().BoolVar(&options.Pending, "pending", false, "only restart nodes that need it for changed settings or a new minor version")
	cmd.Flags().StringVar(&options.At, "at", "", "schedule the restart for `TIME`, such as 2026-05-01T03:00:00Z (RFC 3339) or 03:00 (next occurrence in local time)")
	cmd.Flags().BoolVar(&options.Cancel, "cancel", false, "cancel scheduled restarts")
	return a.changes(cmd, func(ctx context.Context, names []string) (*nodeadmin.Result, error) {
		if err := normalizeAt(&options, time.Now()); err != nil {
			return nil, task.Usage(err)
		}
		return a.onNodes(ctx, flags, !options.Cancel, func(ctx context.Context, agents *nodeadmin.Agents) (*nodeadmin.Result, error) {
			return agents.Restart(ctx, names, options)
		})
	})
}

// normalizeAt validates --at and converts it to RFC 3339 for the REST API.
func normalizeAt(options *nodeadmin.RestartOptions, now time.Time) error {
	if options.At == "" {
		return nil
	}
	if options.Cancel {
		return errors.New("--cancel cannot be combined with --at")
	}
	at, err := parseScheduleTime(options.At, now)
	if err != nil {
		return err
	}
	options.At = at.Format(time.RFC3339)
	return nil
}

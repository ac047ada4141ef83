package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/app/roles"
	"github.com/pghad/pghad/internal/app/task"
)

// switchoverFlags holds the flags of switchover.
type switchoverFlags struct {
	clientFlags
	roles.SwitchoverOptions
	yes, cancel bool
	at          string // "" means immediately
}

func (a *app) switchover() *cobra.Command {
	var flags switchoverFlags
	cmd := &cobra.Command{
		Use:   "switchover",
		Short: "Move the primary role to another node without losing data",
		Long: `switchover makes the primary hand over to another quorum member without losing any
commits. It shows the plan, asks for confirmation, and then reports its progress.

The primary keeps accepting writes until it has written a checkpoint and the target has
nearly caught up. It then shuts down, which terminates its sessions, and the target is
promoted. After a failure before the handover, the primary keeps its role. Unlogged tables
are empty on the new primary, and settings from ALTER SYSTEM do not carry over.

Without --timeout, the command waits for as long as these steps make progress. The target
has one minute to catch up, and a shutdown without progress is abandoned after the
election timeout. With --timeout, the preparation must finish 15 seconds before the
timeout (with the default timing), and a shutdown without progress is tolerated until
10 seconds before it.

A switchover that would lose a logical replication slot is refused unless --abandon-slots
is given. Only slots with the failover option (PostgreSQL 17 and later) survive, and the
primary waits up to 14 seconds for the target to synchronize them.

If --timeout expires or you press Ctrl-C, the switchover is canceled if the primary has
not started it yet. Otherwise it continues; see pghad why.

In a standby cluster, switchover changes the standby leader, the node that streams from
the source cluster. No server is stopped or promoted.

With --at, the command schedules the switchover and returns. pghad list and pghad why
show it, and --cancel cancels it until it starts. Whichever node is the primary at that
time starts it, even after a failover. It fails, leaving the cluster unchanged, if the
target is no longer eligible or if it cannot start within --tolerance, for example
because there is no leader. The primary's clock determines the start time, so a wrong
clock makes it start early or late.

Exit codes: 0 the target is the primary, or the switchover was scheduled; 1 refused,
canceled or rolled back (the primary is unchanged); 2 usage or configuration error;
3 failed or unreachable; 4 outcome unknown.`,
		Example: "  pghad switchover --to db2\n  pghad switchover --dcs-endpoints http://10.0.0.1:2379 --cluster orders --yes -o json\n  pghad switchover --to db2 --at 03:00",
		Args:    cobra.NoArgs,
	}
	flags.add(cmd)
	f := cmd.Flags()
	f.StringVar(&flags.To, "to", "", "`NODE` to promote; defaults to the best candidate")
	f.StringVar(&flags.From, "from", "", "only switch over if `NODE` is the current primary")
	f.BoolVarP(&flags.yes, "yes", "y", false, "do not ask for confirmation")
	f.BoolVar(&flags.cancel, "cancel", false, "cancel a switchover that has not started yet")
	f.BoolVar(&flags.AbandonSlots, "abandon-slots", false, "switch over even if that loses logical slots, whose consumers must then copy the data again")
	addDuration(f, &flags.Timeout, "timeout", 0, "maximum `DURATION` to wait, such as 1m; by default, the command waits while there is progress")
	f.StringVar(&flags.at, "at", "", "schedule the switchover for `TIME`, such as 2026-05-01T03:00:00Z (RFC 3339) or 03:00 (next occurrence in local time)")
	addDuration(f, &flags.Tolerance, "tolerance", 0, "with --at, the maximum `DURATION` by which the start may be late; defaults to 5m")
	return a.changes(cmd, func(ctx context.Context, _ []string) (*roles.SwitchoverResult, error) {
		return a.runSwitchover(ctx, flags)
	})
}

// check rejects invalid combinations of flags.
func (f switchoverFlags) check() error {
	switch {
	case f.Tolerance < 0:
		return fmt.Errorf("invalid --tolerance %s: must be positive", f.Tolerance)
	case f.Tolerance != 0 && f.at == "":
		return errors.New("--tolerance requires --at")
	case f.at != "" && f.cancel:
		return errors.New("--cancel cannot be combined with --at")
	case f.at != "" && f.Timeout != 0:
		return errors.New("--timeout cannot be combined with --at, because the command does not wait for a scheduled switchover")
	}
	return nil
}

// parseScheduleTime parses an RFC 3339 time or a time of day. A time of day means its next
// occurrence after now, in now's time zone.
func parseScheduleTime(text string, now time.Time) (time.Time, error) {
	if at, err := time.Parse(time.RFC3339, text); err == nil {
		return at, nil
	}
	clock, err := time.Parse("15:04", text)
	if err != nil {
		return time.Time{}, fmt.Errorf("invalid --at %q: use a time like 2026-05-01T03:00:00Z or 03:00", text)
	}
	year, month, day := now.Date()
	on := func(day int) time.Time {
		return time.Date(year, month, day, clock.Hour(), clock.Minute(), 0, 0, now.Location())
	}
	if at := on(day); at.After(now) {
		return at, nil
	}
	return on(day + 1), nil
}

func (a *app) runSwitchover(ctx context.Context, flags switchoverFlags) (*roles.SwitchoverResult, error) {
	err := flags.check()
	if err == nil && flags.at != "" {
		flags.At, err = parseScheduleTime(flags.at, time.Now())
	}
	if err != nil {
		return nil, task.Usage(err)
	}
	if err := checkTimeout(flags.Timeout); err != nil {
		return nil, err
	}
	if flags.cancel && flags.To != "" {
		return nil, task.Usage(errors.New("--cancel cannot be combined with --to"))
	}
	return a.operate(ctx, flags.clientFlags, func(c *client, o *admin.Operator) (*roles.SwitchoverResult, error) {
		s := a.session(c, flags.yes)
		if flags.cancel {
			return roles.CancelSwitchover(ctx, s, o)
		}
		if err := a.checkCanConfirm(flags.yes); err != nil {
			return nil, err
		}
		return roles.Switchover(ctx, s, o, flags.SwitchoverOptions)
	})
}

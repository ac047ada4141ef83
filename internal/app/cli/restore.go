package cli

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/replace"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/postgres/pitr"
)

// targetFlags are the flags that specify a recovery target.
type targetFlags struct {
	time, lsn, name, xid, timeline string
	exclusive, immediate, latest   bool
	withoutArchive                 bool
}

func (f *targetFlags) add(cmd *cobra.Command) {
	set := cmd.Flags()
	set.StringVar(&f.time, "time", "", "recover to a `TIME` with a zone, such as '2026-05-04 13:59:00+02'")
	set.StringVar(&f.lsn, "lsn", "", "recover to a WAL `POSITION`")
	set.StringVar(&f.name, "name", "", "recover to the restore point `NAME` (see pg_create_restore_point)")
	set.StringVar(&f.xid, "xid", "", "recover to the commit of a `TRANSACTION`")
	set.BoolVar(&f.immediate, "immediate", false, "recover to the end of the base backup")
	set.BoolVar(&f.latest, "latest", false, "recover to the end of the WAL archive")
	set.BoolVar(&f.exclusive, "exclusive", false, "stop just before the target instead of just after it")
	set.StringVar(&f.timeline, "timeline", "", "`TIMELINE` to recover: latest, current or a number (default: the one that contains the target)")
	set.BoolVar(&f.withoutArchive, "without-archive", false, "ignore the WAL archive, and use only the WAL in the backup and on this node")
}

// orLatest returns the flags with --latest, unless they have another target.
func (f targetFlags) orLatest() targetFlags {
	if f.time+f.lsn+f.name+f.xid == "" && !f.immediate {
		f.latest = true
	}
	return f
}

func (a *app) restore() *cobra.Command {
	var (
		flags  replaceFlags
		target targetFlags
	)
	cmd := &cobra.Command{
		Use:   "restore",
		Short: "Restore the cluster from a backup to a point in time",
		Long: `restore replaces the data of the cluster with a backup that is recovered to a target.
The settings backup.command and backup.restore_command specify where the backup and the
WAL archive are. Recovery follows the timeline that contains the target, and fails if it
cannot reach the target. It also fails if the archive does not answer for a minute.

Run it on the primary's host, which needs room for a second copy of the data. It recovers
the backup with a second server while clients continue, lets you inspect the result, and
prompts. The cluster does not change before you confirm. It then terminates all sessions,
switches to the recovered data, and discards every commit after the target. In strict mode,
clients can connect again once a replica has been re-cloned, or at once with
--allow-single-copy.

If pghad is stopped on every node, the restore is offline, which --latest and
tablespaces require. It then prompts first and continues if its terminal is lost.
Afterward, start pghad on this node, and then on the others.

The output is also written to restore.log in the state directory. Every node retains its
old data until --finish. Until then, --undo returns to the data from before the first
restore, with pghad stopped on every node.`,
		Example: "  pghad restore --time '2026-05-04 13:59:00+02'\n  pghad restore --undo\n  pghad restore --finish",
		Args:    cobra.NoArgs,
	}
	flags.add(cmd, "the first restore")
	cmd.Flags().BoolVar(&flags.allowDataLoss, "allow-data-loss", false, "with --finish, delete WAL that was never archived")
	target.add(cmd)
	return a.changes(cmd, func(ctx context.Context, _ []string) (*task.Result, error) {
		if flags.all && !flags.finish {
			return nil, task.Usage(errors.New("--all requires --finish"))
		}
		if flags.allowDataLoss && !flags.finish {
			return nil, task.Usage(errors.New("--allow-data-loss requires --finish"))
		}
		if flags.undo || flags.finish {
			if target != (targetFlags{}) {
				return nil, task.Usage(errors.New("--undo and --finish cannot be combined with a recovery target"))
			}
			return endReplacement(ctx, a, flags, false)
		}
		backup, err := target.backup(time.Now())
		if err != nil {
			return nil, task.Usage(err)
		}
		if flags.maxPause <= 0 {
			return nil, task.Usage(errors.New("--max-pause must be positive"))
		}
		request := replace.RestoreRequest{Backup: backup, WithoutArchive: target.withoutArchive}
		return resultOf(true, runRestore(ctx, a, flags, request))
	})
}

// backup converts the flags to a recovery target. It validates them, so that a mistake is found
// before the backup is copied.
func (f targetFlags) backup(now time.Time) (pitr.Backup, error) {
	backup := pitr.Backup{Exclusive: f.exclusive, Timeline: f.timeline}
	count := 0
	for target, value := range map[string]string{"time": f.time, "lsn": f.lsn, "name": f.name, "xid": f.xid} {
		if value != "" {
			backup.Target = target
			backup.Value = value
			count++
		}
	}
	if f.immediate {
		backup.Target = "immediate"
		count++
	}
	if f.latest {
		count++
	}
	if count != 1 {
		return backup, errors.New("specify exactly one recovery target: --time, --lsn, --name, --xid, --immediate or --latest")
	}
	backup, err := backup.Normalize()
	if err != nil || backup.Target != "time" {
		return backup, err
	}
	if at, err := time.Parse("2006-01-02 15:04:05Z07:00", backup.Value); err == nil && at.After(now) {
		return backup, errors.New("--time " + f.time + " is in the future")
	}
	return backup, nil
}

func runRestore(ctx context.Context, a *app, flags replaceFlags, request replace.RestoreRequest) error {
	if err := a.checkCanConfirm(flags.yes); err != nil {
		return err
	}
	return a.replaceData(ctx, flags, restoreLog, func(cfg *config.Config, options replace.Replacing) error {
		request.Replacing = options
		if replace.RestoresOnline(cfg) {
			return a.withRemote(ctx, flags, func(remote *replace.Remote) error {
				return remote.Restore(ctx, cfg, request, flags.maxPause)
			})
		}
		if err := replace.Restore(ctx, cfg, request); err != nil {
			return err
		}
		return a.printEarly("restored; start pghad on this node first, then on the others\n")
	})
}

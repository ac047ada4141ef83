package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/recovery"
	"github.com/pghad/pghad/internal/app/replace"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/input"
	"github.com/pghad/pghad/internal/osuser"
)

// fromBackupFlags holds the flags of init that concern a backup.
type fromBackupFlags struct {
	fromBackup, oldClusterGone, drill bool
	target                            targetFlags
}

func (f *fromBackupFlags) addFromBackup(cmd *cobra.Command) {
	set := cmd.Flags()
	set.BoolVar(&f.fromBackup, "from-backup", false, "create the cluster from the backup that the commands in --settings restore")
	set.BoolVar(&f.oldClusterGone, "old-cluster-gone", false, "with --from-backup, confirm that no host of the old cluster can run again, so that this one may archive")
	set.BoolVar(&f.drill, "drill", false, "with --from-backup, give the nodes no commands, so that they cannot affect the old cluster")
	f.target.add(cmd)
	cmd.MarkFlagsMutuallyExclusive("old-cluster-gone", "drill")
	for _, other := range []string{"existing", "locale", "clients"} {
		cmd.MarkFlagsMutuallyExclusive("from-backup", other)
	}
}

// backupSource returns the source for --from-backup, or nil without that flag. The settings may be nil.
func (a *app) backupSource(flags initFlags, settings *config.Config) (*recovery.Source, error) {
	switch {
	case !flags.fromBackup && flags.fromBackupFlags != (fromBackupFlags{}):
		return nil, task.Usage(errors.New("--drill, --old-cluster-gone and the recovery targets require --from-backup"))
	case !flags.fromBackup:
		return nil, nil //nolint:nilnil // the cluster has another source
	case settings == nil || len(settings.Backup.Command) == 0:
		return nil, task.Usage(errors.New("--from-backup requires --settings, with a file that sets backup.command"))
	case !flags.oldClusterGone && !flags.drill: // --yes must not imply either of them.
		return nil, task.Usage(errors.New("two clusters must never archive to one repository; " +
			"add --old-cluster-gone if no host of the old cluster can run again, and otherwise --drill"))
	}
	if err := a.checkCanConfirm(flags.yes); err != nil {
		return nil, err
	}
	backup, err := flags.target.orLatest().backup(time.Now())
	if err != nil {
		return nil, task.Usage(err)
	}
	return &recovery.Source{
		Commands: settings.Backup,
		Request:  replace.RestoreRequest{Backup: backup, WithoutArchive: flags.target.withoutArchive},
		Drill:    flags.drill,
		Run: func(ctx context.Context, restore func(*config.Config, replace.Replacing) error) error {
			return a.replaceData(ctx, replaceFlags{file: flags.file, yes: flags.yes}, restoreLog, restore)
		},
	}, nil
}

// readSettings reads the file of --settings. It returns nil for an empty path.
func readSettings(path string) (*config.Config, error) {
	if path == "" {
		return nil, nil //nolint:nilnil // the flag is optional
	}
	data, err := osuser.Access(path, input.ReadFile)
	if err != nil {
		return nil, task.Usage(fmt.Errorf("--settings: %w", err))
	}
	return config.ParseSettings(path, data)
}

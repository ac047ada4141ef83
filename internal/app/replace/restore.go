package replace

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/replace/journal"
	"github.com/pghad/pghad/internal/postgres/major"
	"github.com/pghad/pghad/internal/postgres/pitr"
)

// RestoreRequest holds the options of a point-in-time recovery.
type RestoreRequest struct {
	Replacing
	// Backup specifies the recovery target. The backup and restore commands come from the
	// configuration.
	Backup pitr.Backup
	// WithoutArchive ignores the restore command, so that recovery uses only the WAL in the backup and
	// on this node.
	WithoutArchive bool
}

// backupFrom completes the recovery target with the configured commands.
func (r RestoreRequest) backupFrom(cfg *config.Config) (pitr.Backup, error) {
	backup := r.Backup
	if len(cfg.Backup.Command) == 0 {
		return backup, cfg.Problem("backup.command", "is missing; set it to the program and arguments that restore a base backup into {dir}")
	}
	backup.Command = FillTarget(cfg.Backup.Command, backup.Target, backup.Value)
	backup.RestoreCommand = cfg.Backup.RestoreCommand
	backup.Progress = r.Say
	backup.DisableSubscriptions = true
	if r.WithoutArchive {
		backup.RestoreCommand = ""
		r.Say("warning: the WAL archive is ignored, so commits that only the archive has will not be recovered")
	}
	return backup, nil
}

// warnAboutSlots names the replication slots of other programs, which do not survive a restore or an undo.
func (r Replacing) warnAboutSlots(cfg *config.Config) {
	slots, err := os.ReadDir(filepath.Join(cfg.Postgres.DataDir, "pg_replslot"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		r.Say("warning: could not list the replication slots, all of which will be lost: " + err.Error())
	}
	for _, slot := range slots {
		if !strings.HasPrefix(slot.Name(), "pghad_") {
			r.Say("warning: replication slot " + slot.Name() + " will be lost; its consumer needs a new slot and a new copy of the data")
		}
	}
}

func describeTarget(backup pitr.Backup) string {
	return cmp.Or(strings.TrimSpace(backup.Target+" "+backup.Value), "the end of the archive")
}

// Restore replaces the data of this node with a recovered backup and retains the old data. The
// agents must be stopped on every node. The new data takes effect when the agent on this node
// starts.
//
// If an earlier restore has not taken effect, Restore resumes it if it has the same recovery
// target and the cluster has had no later term, and cancels it otherwise.
func Restore(ctx context.Context, cfg *config.Config, request RestoreRequest) error {
	backup, err := request.backupFrom(cfg)
	if err != nil {
		return err
	}
	r, err := openReplacer(ctx, cfg, request.Replacing)
	if err != nil {
		return err
	}
	defer r.close()
	return r.restore(ctx, backup)
}

func (r *replacer) restore(ctx context.Context, backup pitr.Backup) error {
	target := describeTarget(backup)
	work, err := newWork(r.cfg, r.node, record.GenerationRestored, "restored to "+target, r.By)
	if err != nil {
		return err
	}
	work.Operation = &journal.Restore{Backup: backup}
	work.Replacement.SingleCopy = r.AllowSingleCopy
	// The backup probably has the version of the current data. For an empty data directory, the
	// controller would choose the newest installed binaries.
	work.Replacement.Major, _ = major.Version(r.cfg.Postgres.DataDir) // 0 if there is no data
	earlier, begun, err := r.node.Work()
	switch {
	case err != nil:
		return err
	case begun && earlier.Replacement.Cause == record.GenerationUpgraded:
		return refused("restore", "an upgrade is unfinished ("+earlier.Replacement.What+"); start pghad to resume it, or run sudo pghad upgrade --undo")
	}
	if _, work.Replacement.LastTerm, err = r.requireStopped(ctx, work); err != nil {
		return err
	}
	valid := begun && earlier.Void == nil && earlier.Replacement.LastTerm.ID == work.Replacement.LastTerm.ID
	// An online restore has finished its recovery before it is journaled.
	interrupted, isOffline := earlier.Operation.(*journal.Restore)
	if valid && isOffline && earlier.Phase != journal.Ready && sameRecovery(interrupted.Backup, backup) {
		r.Say("resuming the interrupted restore to " + target)
		interrupted.Backup = backup
		return r.proceed(ctx, earlier)
	}
	if begun {
		r.Say("This has not taken effect yet and will be canceled: " + earlier.Replacement.What)
	}
	r.Say(describeScope(work.Replacement.LastTerm))
	r.warnAboutSlots(r.cfg)
	r.Say("The cluster will be restored to " + target + ", with its subscriptions disabled. Every node retains its current data until sudo pghad restore --finish.")
	if err := r.Confirm(ctx, "Restore the cluster "+r.cfg.Cluster+"?"); err != nil {
		return err
	}
	if begun {
		if err := r.cancel(ctx, earlier); err != nil {
			return err
		}
	}
	return r.replace(ctx, work)
}

func sameRecovery(a, b pitr.Backup) bool {
	return slices.Equal(a.Command, b.Command) &&
		a.Target == b.Target &&
		a.Value == b.Value &&
		a.Exclusive == b.Exclusive &&
		a.Timeline == b.Timeline
}

// FillTarget substitutes the recovery target into the command that restores the base backup, so
// that the command can choose a suitable backup. If the target has no value, arguments that contain
// {value} are omitted.
func FillTarget(command []string, target, value string) []string {
	var filled []string
	for _, argument := range command {
		if value == "" && strings.Contains(argument, "{value}") {
			continue
		}
		filled = append(filled, strings.NewReplacer("{target}", cmp.Or(target, "default"), "{value}", value).Replace(argument))
	}
	return filled
}

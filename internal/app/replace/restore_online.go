package replace

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/replace/journal"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/postgres/major"
	"github.com/pghad/pghad/internal/postgres/pitr"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// RestoreOrder is the body of POST /restore. It only refers to a restore that was recovered and
// confirmed on the primary's host.
type RestoreOrder struct {
	Nonce    string          `json:"nonce"`
	MaxPause record.Duration `json:"max_pause,omitempty"`
}

// stagedRestore describes a recovered backup that the operator has confirmed.
type stagedRestore struct {
	Nonce  string      `json:"nonce"`
	Backup pitr.Backup `json:"backup"`
	By     string      `json:"by"`
	// SingleCopy is Replacing.AllowSingleCopy.
	SingleCopy bool `json:"single_copy,omitempty"`
	// Generation and Timeline describe the cluster's data when the recovery started.
	Generation uint64      `json:"generation"`
	Timeline   pg.Timeline `json:"timeline"`
}

const stagedFile = "confirmed.json"

func readStaged(path string) (staged stagedRestore, _ error) {
	text, err := os.ReadFile(path) //nolint:gosec // a file in the state directory
	if err != nil {
		return staged, err
	}
	err = json.Unmarshal(text, &staged) //nolint:musttag // Backup is stored as in the journal
	return staged, err
}

// checkTimeline returns an error if the cluster has left its timeline. The recovery gives its own
// timeline the next ID, and publishes it only after the switch. If the cluster has taken that ID in
// the meantime, the recovered data must never reach the archive.
func (r stagedRestore) checkTimeline(now stored.Cluster) error {
	last := journal.LastTerm(now.History.Value)
	if last.Timeline != r.Timeline || now.Generation.Value.Number != r.Generation {
		return refused("restore", fmt.Sprintf("%s became the primary on timeline %d during the restore; run the command again there", last.Primary, last.Timeline))
	}
	return nil
}

// RestoresOnline reports whether a restore on this node would run alongside its agent.
func RestoresOnline(cfg *config.Config) bool {
	return statedir.AgentRunning(cfg) && !journal.InProgress(cfg)
}

// notRestorableOnline returns the reason why a restore needs a stopped cluster, or "".
func notRestorableOnline(cfg *config.Config, backup pitr.Backup) string {
	switch {
	case backup.Target == "":
		return "the archive of a running cluster has no end"
	case hasTablespaces(cfg):
		return "the backup would be restored into the tablespaces of the running server"
	case !slices.ContainsFunc(cfg.Backup.Command, func(argument string) bool { return strings.Contains(argument, "{dir}") }):
		return "backup.command does not use {dir}, so it could overwrite the data of the running server"
	}
	return ""
}

// hasTablespaces reports whether the node has tablespaces outside its data directory.
func hasTablespaces(cfg *config.Config) bool {
	entries, err := os.ReadDir(filepath.Join(cfg.Postgres.DataDir, "pg_tblspc"))
	return err != nil || slices.ContainsFunc(entries, func(entry fs.DirEntry) bool { return !entry.IsDir() })
}

// stageRestore recovers a backup alongside the running primary, lets the operator inspect it, and
// prompts. It returns the order with which the agent switches to the recovered data. After an error,
// nothing has changed.
func stageRestore(ctx context.Context, cfg *config.Config, store dcs.Store, client *api.Client, request RestoreRequest) (order RestoreOrder, err error) {
	cfg, host, err := request.Locate(ctx, cfg, store)
	if err != nil {
		return order, err
	}
	backup, err := request.backupFrom(cfg)
	if err != nil {
		return order, err
	}
	now, err := stores.ReadFromAnyEndpoint(ctx, cfg, store)
	if err != nil {
		return order, refused("restore", fmt.Sprintf("pghad is running on this node, but the store is unavailable (%v); %s", err, stopRemedy))
	}
	if why := notRestorableOnline(cfg, backup); why != "" {
		return order, refused("restore", why+"; "+stopRemedy+", and run the command again")
	}
	why := notPausable(cfg.Node, now)
	if why == "" {
		_, why = survey(ctx, client, now, 0)
	}
	if why != "" {
		return order, refused("restore", why+"; run the command on a working primary, or first "+stopRemedy)
	}
	s, err := lockStaging(cfg, host, request.Logger)
	if err != nil {
		return order, err
	}
	defer s.close()
	if err := s.discard(); err != nil {
		return order, err
	}
	staged := stagedRestore{
		Nonce:      rand.Text(),
		Backup:     backup,
		By:         request.By,
		SingleCopy: request.AllowSingleCopy,
		Generation: now.Generation.Value.Number,
		Timeline:   journal.LastTerm(now.History.Value).Timeline,
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var monitor sync.WaitGroup
	monitor.Go(func() { cancel(staged.monitor(ctx, cfg, store, request.Hangup)) })
	err = s.recover(ctx, backup, request.Replacing)
	if ctx.Err() != nil {
		err = fmt.Errorf("%w; the data of the cluster is unchanged", context.Cause(ctx))
	}
	cancel(nil)
	monitor.Wait()
	if err == nil {
		err = durable.WriteFile(filepath.Join(s.server.StateDir, stagedFile), stored.Encode(staged))
	}
	if err != nil {
		return order, errors.Join(err, s.discard())
	}
	return RestoreOrder{Nonce: staged.Nonce}, nil
}

// monitor returns the reason to cancel a recovery as soon as there is one.
func (r stagedRestore) monitor(ctx context.Context, cfg *config.Config, store dcs.Store, hangup <-chan struct{}) error {
	for {
		// The copy shares a file system with the primary, which crashes if it cannot write WAL.
		for _, dir := range []string{cfg.Postgres.DataDir, filepath.Join(cfg.Postgres.DataDir, "pg_wal")} {
			if free, size, err := durable.Space(dir); err == nil && free < durable.LowSpace(size)/2 {
				return fmt.Errorf("the restore was canceled because only %d MB is free in %s", free>>20, dir)
			}
		}
		if now, err := stores.ReadRecords(ctx, cfg, store); err == nil && len(now.Errs) == 0 { // The agent checks again.
			if err := r.checkTimeline(now); err != nil {
				return err
			}
		}
		select {
		case <-hangup:
			return errHangup
		case <-ctx.Done():
			return nil
		case <-time.After(recordPollInterval):
		}
	}
}

// recover recovers the backup, and prompts while the result is open for inspection.
func (s *staging) recover(ctx context.Context, backup pitr.Backup, operator Replacing) (err error) {
	// pgBackRest rejects a request from a server outside the data directory that it was configured with.
	if backup.RestoreCommand != "" {
		backup.RestoreCommand = "export PGBACKREST_PG1_PATH=\"$(pwd)\"\n" + backup.RestoreCommand
	}
	if backup.FallbackWALDirs, err = s.node.LocalWALDirs(filepath.Join(s.cfg.Postgres.DataDir, "pg_wal")); err != nil {
		return err
	}
	var declined error
	backup.WALDir = s.walDir
	backup.Review = func() error {
		operator.warnAboutSlots(s.cfg)
		operator.Say(fmt.Sprintf("The recovered data is open for reading until you answer. To inspect it, run this in another terminal:\n  sudo -u %s psql -h '%s' -p %d -U %s",
			cmp.Or(s.server.User, "postgres"), s.server.SocketDir, s.server.Port, s.server.Superuser))
		operator.Say("The cluster will switch to this data. Every commit after the recovery target (" + describeTarget(backup) + ") is discarded, including those that clients make until the switch. " +
			"Every node retains its current data until sudo pghad restore --finish.")
		declined = operator.Confirm(ctx, "Restore the cluster "+s.cfg.Cluster+"?")
		return declined
	}
	operator.Say("recovering into " + s.server.DataDir + " while clients continue")
	controller, err := pgctl.New(s.server)
	if err != nil {
		return err
	}
	err = errors.Join(controller.Restore(ctx, backup), controller.Close())
	if errors.Is(err, pg.ErrUnsupported) {
		return fmt.Errorf("%w; for a backup of another major version, %s, and run the command again", err, stopRemedy)
	}
	return cmp.Or(declined, err)
}

// restore switches to a staged restore.
func (o *Run) restore(ctx context.Context, order RestoreOrder) (any, error) {
	cfg := o.node.Config()
	confirmation := filepath.Join(stagingStateDir(cfg), stagedFile)
	staged, err := readStaged(confirmation)
	if err != nil || staged.Nonce != order.Nonce {
		return nil, refused("restore", "this node has no confirmed restore with that nonce; run sudo pghad restore on the primary's host")
	}
	s, err := lockStaging(cfg, o.host, o.Logger)
	for attempt := 0; err != nil && attempt < 10; attempt++ { // sweepStaging takes the lock briefly
		if timectx.Pause(ctx, pausePollInterval) != nil {
			break
		}
		s, err = lockStaging(cfg, o.host, o.Logger)
	}
	if err != nil {
		return nil, err
	}
	defer s.close()
	if err := os.Remove(confirmation); err != nil { // The order cannot be replayed.
		return nil, err
	}
	r, err := o.openReplacer(staged.By)
	if err != nil {
		return nil, err
	}
	maxPause := cmp.Or(time.Duration(order.MaxPause), DefaultMaxPause)
	if err := o.switchTo(ctx, r, s.server.DataDir, staged, maxPause); err != nil {
		r.node.Close()
		return nil, err
	}
	return struct{}{}, nil
}

func (o *Run) switchTo(ctx context.Context, r *replacer, dir string, staged stagedRestore, maxPause time.Duration) error {
	now, err := awaitRecords(ctx, r.cfg, r.store)
	if err != nil {
		return fmt.Errorf("could not read the records of cluster %s: %w", r.cfg.Cluster, err)
	}
	if err := staged.checkTimeline(now); err != nil {
		return err
	}
	if why := notRestorableOnline(r.cfg, staged.Backup); why != "" {
		return refused("restore", why)
	}
	if end, _, err := major.End(dir); err != nil || end.Timeline <= staged.Timeline {
		return errors.Join(fmt.Errorf("could not verify that the recovered data was shut down on a timeline above %d", staged.Timeline), err)
	}
	work, err := newWork(r.cfg, r.node, record.GenerationRestored, "restored to "+describeTarget(staged.Backup), r.By)
	if err != nil {
		return err
	}
	work.Phase = journal.Making
	work.Operation = &journal.StagedRestore{Made: dir, Backup: staged.Backup}
	work.Replacement.SingleCopy = staged.SingleCopy
	r.Say("writing a checkpoint")
	if _, err := major.Checkpoint(ctx, majorConfig(r.cfg)); err != nil { // The data may be damaged, which is a reason to restore it.
		o.Logger.WarnContext(ctx, "the shutdown for the restore may be slow", "error", err)
	}
	build := func(ctx context.Context) error { return r.startPlacing(ctx, &work) }
	replacement := &onlineReplacement{
		replacer: r,
		work:     &work,
		maxPause: maxPause,
		stages:   stages{stopped: []step{build}},
	}
	return o.accept(ctx, replacement, journal.LastTerm(now.History.Value).ID)
}

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/diagnose"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/postgres/swap"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// rewinder rewinds the data to another server's timeline history.
type rewinder struct {
	*copier
	fencer *fencer
}

// rewindPlan is the result of a dry run.
type rewindPlan struct {
	diagnose.DryRun
	common commonWAL
}

func (r *rewinder) rewind(ctx context.Context, source pg.Upstream) (minRecovery pg.Position, err error) {
	if left, found, err := r.data.unfinished(); err != nil {
		return minRecovery, err
	} else if found && left.Copied && left.From == source.Address() {
		return r.finishRewind(ctx, source) // only the minimum recovery point is still missing
	}
	if inside, err := r.swap.KeptInside(); err != nil {
		return minRecovery, err
	} else if len(inside) > 0 {
		return minRecovery, r.notRewindable(source, fmt.Errorf("pg_rewind would delete the retained data in %s", inside[0]))
	}
	err = r.afterChecks(ctx, source, func(_ pg.Remote, preview rewindPlan) (err error) {
		if err = r.rewindInPlace(ctx, source, preview); err == nil {
			minRecovery, err = r.finishRewind(ctx, source)
		}
		return err
	})
	return minRecovery, err
}

// afterChecks checks that the data can be rewound, and then calls the given function with the
// source's state and the result of the dry run. It counts all of this as one attempt.
func (r *rewinder) afterChecks(ctx context.Context, source pg.Upstream, rewind func(pg.Remote, rewindPlan) error) (err error) {
	if err := r.swap.MustKeepNothing(); err != nil {
		return err
	}
	disk, err := r.beginRebuild(ctx)
	if err != nil {
		return err
	}
	if !disk.Clean {
		return fmt.Errorf("server did not shut down cleanly (%s); start it as a standby and stop it with a fast shutdown first", disk.State)
	}
	remote, err := r.awaitSource(ctx, source)
	if err != nil {
		return err
	}
	if remote.SystemID != disk.SystemID {
		return fmt.Errorf("%w: %w", pg.ErrRewindImpossible, r.foreign(disk.SystemID, remote.SystemID, source))
	}
	finish, err := r.attempts.attempt(copyRewind)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, finish(ctx, err)) }()
	defer r.copies.begin(pg.Copying{How: copyRewind, From: source.Address(), Since: r.clock.Now()})()
	var preview rewindPlan
	if preview.DryRun, err = r.dryRun(ctx, source); err != nil {
		return err
	}
	if preview.common, err = r.findCommonWAL(preview.DryRun); err != nil {
		return err
	}
	if err := r.checkRewindable(ctx, source, preview); err != nil {
		return err
	}
	return rewind(remote, preview)
}

// rewindInPlace runs pg_rewind on the data, which cannot be started until finishRewind.
func (r *rewinder) rewindInPlace(ctx context.Context, source pg.Upstream, preview rewindPlan) error {
	if fork, err := pg.ParseLSN(preview.Fork); err == nil && !preview.NotRequired {
		if err := r.walSaver.save(ctx, source, func(pg.Lineage) pg.LSN { return fork }); err != nil {
			return err
		}
	}
	if err := r.swap.SaveOwnFiles(); err != nil {
		return err
	}
	r.swap.SaveLogs()
	held, err := preview.common.hold(r.cfg.DataDir)
	if err != nil {
		return err
	}
	defer held.close()
	progress := swap.Unfinished{Kind: swap.UnfinishedRewind, From: source.Address()}
	if err := r.data.unfinishedFile().Write(progress); err != nil {
		return err
	}
	r.swap.UnlinkLogs()
	if err := r.runRewind(ctx, r.cfg.DataDir, source, r.copies.line); err != nil {
		return fmt.Errorf("%w: %w", pg.ErrIncompleteCopy, err)
	}
	if err := held.restore(r.cfg.account); err != nil {
		return err
	}
	if err := r.configureCopy(); err != nil {
		return err
	}
	progress.Copied = true
	return r.data.unfinishedFile().Write(progress)
}

// dryRun runs pg_rewind --dry-run. pg_rewind considers only WAL that has been replayed, but a
// delayed standby may have unreplayed WAL past the divergence point and would replay it later. If
// no rewind appears to be required, dryRun therefore replays all local WAL and checks again.
func (r *rewinder) dryRun(ctx context.Context, source pg.Upstream) (diagnose.DryRun, error) {
	preview, err := r.readPlan(ctx, source)
	if err != nil || !preview.NotRequired {
		return preview, err
	}
	switch err := r.launcher.startStandby(ctx, pg.Upstream{}); {
	case errors.Is(err, pg.ErrCorrupt): // a retry would fail in the same way
		return preview, fmt.Errorf("%w: %w", pg.ErrRewindImpossible, err)
	case err != nil:
		return preview, err
	}
	replayErr := r.fencer.replayAll(ctx, nil)
	// The server was started only for this replay, so it is stopped after a failure too.
	stopErr := r.server.stopWithin(ctx, r.cfg.timeouts.Promote)
	if err := errors.Join(replayErr, stopErr); err != nil {
		return preview, err
	}
	return r.readPlan(ctx, source)
}

// errPlanComplete is the cause with which readPlan stops pg_rewind.
var errPlanComplete = errors.New("the dry run has reported its plan")

// readPlan runs pg_rewind --dry-run until the first data arrives. By then, pg_rewind has printed
// its plan and shown that it may fetch files. The rest of a dry run only downloads and discards the
// data, and checkReadable finds the files on which that would fail.
func (r *rewinder) readPlan(ctx context.Context, source pg.Upstream) (preview diagnose.DryRun, err error) {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	err = r.runRewind(ctx, r.cfg.DataDir, source, func(line string) {
		if _, _, isProgress := diagnose.CopyProgress(line); isProgress {
			stop(errPlanComplete)
		}
		preview.Line(line)
	}, "--dry-run", "--debug")
	if errors.Is(err, errPlanComplete) {
		err = nil
	}
	return preview, err
}

// finishRewind reads the minimum recovery point and removes the marker file that prevents the
// server from starting.
func (r *rewinder) finishRewind(ctx context.Context, source pg.Upstream) (pg.Position, error) {
	minRecovery, err := r.minRecovery(ctx, source)
	if err != nil {
		return pg.Position{}, err
	}
	if err := r.data.unfinishedFile().Remove(); err != nil {
		return pg.Position{}, err
	}
	return minRecovery, r.swap.DropOwnFiles()
}

// beginRebuild checks that the data is complete and that no server is using it.
func (r *rewinder) beginRebuild(ctx context.Context) (pg.OnDisk, error) {
	if err := r.server.requireUnused(ctx, "stop it first"); err != nil {
		return pg.OnDisk{}, err
	}
	if err := r.swap.Repair(); err != nil {
		return pg.OnDisk{}, err
	}
	if err := r.data.removePlaceholdersIfAny(); err != nil {
		return pg.OnDisk{}, err
	}
	return r.data.onDisk()
}

// awaitSource waits until the source has completed a checkpoint on its current timeline. Until
// then, its control file names the old timeline and pg_rewind concludes that no rewind is required.
func (r *rewinder) awaitSource(ctx context.Context, source pg.Upstream) (pg.Remote, error) {
	ctx, cancel := timectx.With(ctx, r.clock, r.cfg.timeouts.Source, "wait for the source's first checkpoint on its timeline")
	defer cancel()
	for {
		remote, err := r.peers.Identify(ctx, source)
		if err != nil || remote.CheckpointTimeline == remote.Lineage.Timeline {
			return remote, err
		}
		if err := timectx.Sleep(ctx, r.clock, 4*r.cfg.timeouts.Poll); err != nil {
			return remote, fmt.Errorf("source is on timeline %d, but its last checkpoint is on timeline %d; retry after its next checkpoint: %w",
				remote.Lineage.Timeline, remote.CheckpointTimeline, err)
		}
	}
}

// runRewind runs pg_rewind and passes each line of output to the callback.
func (r *rewinder) runRewind(ctx context.Context, dir string, source pg.Upstream, line func(string), more ...string) error {
	args := append([]string{
		filepath.Join(r.cfg.BinDir, "pg_rewind"), "-D", dir, "--source-server=" + r.peers.RewindConninfo(source),
		"--no-ensure-shutdown", "--progress",
	}, more...)
	err := r.runWithSlot(ctx, process.Tool{Argv: args, Line: line})
	failed, exited := errors.AsType[*process.ToolError](err)
	if !exited {
		return err
	}
	// The debug messages before the error name files, such as pg_hba.conf, that look like a cause.
	failed.Output = failed.Output[max(0, strings.LastIndex(failed.Output, process.LastLine(failed.Output))):]
	if diagnose.NoConnectionSlot(err) && r.canCloneQuickly(ctx, source) {
		return r.notRewindable(source, err)
	}
	if err = diagnose.ToolFault(dir, source.Address(), err); diagnose.RewindImpossible(failed.Output) {
		return fmt.Errorf("%w: %w", pg.ErrRewindImpossible, err)
	}
	return err
}

// checkRewindable rejects a rewind that would succeed but leave data that cannot be started. That
// happens if recovery would need WAL that exists neither locally nor on the source, or if a
// tablespace is missing locally. pg_rewind checks neither.
func (r *rewinder) checkRewindable(ctx context.Context, source pg.Upstream, preview rewindPlan) error {
	if preview.common == (commonWAL{}) {
		return nil // there is nothing to rewind
	}
	s, remote, err := r.peers.OpenReplication(ctx, source)
	if err != nil {
		return err
	}
	defer s.Close()
	if err := r.checkReadable(ctx, s, source, preview.Fetched); err != nil {
		return err
	}
	ctx, cancel := timectx.With(ctx, r.clock, r.cfg.timeouts.Source, "WAL check on "+source.Address())
	defer cancel()
	kept, err := preview.common.files(r.cfg.DataDir)
	if err != nil {
		return err
	}
	local := map[string]bool{} // by file name without the timeline
	for _, path := range kept {
		local[filepath.Base(path)[8:]] = true
	}
	redo := preview.common.redo
	missing, err := diagnose.FirstMissingWAL(ctx, s, preview.common.geometry, local, redo, remote.Flushed)
	if err != nil {
		return fmt.Errorf("could not list WAL of %s: %w", source.Address(), err)
	}
	if missing != "" {
		return r.notRewindable(source, fmt.Errorf("recovery would start at %s and needs WAL file ........%s, which the server at %s no longer has", redo, missing, source.Address()))
	}
	spaces, err := swap.Tablespaces(ctx, s)
	if err != nil {
		return fmt.Errorf("could not list tablespaces of %s: %w", source.Address(), err)
	}
	for _, space := range spaces {
		if there, err := host.Exists(r.dataPath("pg_tblspc", space.OID)); err != nil || !there {
			return errors.Join(err, r.notRewindable(source, fmt.Errorf("tablespace %s at %s does not exist on this node", space.Name, space.Location)))
		}
	}
	return r.checkLinks(ctx, s, source)
}

// checkReadable returns an error if the source cannot read one of the files, for example because
// root owns it. pg_rewind would fail only after it has changed the data.
func (r *rewinder) checkReadable(ctx context.Context, s *client.Session, source pg.Upstream, files []string) error {
	var names []string
	for _, name := range files {
		if utf8.ValidString(name) { // the session accepts no other names
			names = append(names, client.QuoteLiteral(name))
		}
	}
	const filesPerQuery = 200
	for batch := range slices.Chunk(names, filesPerQuery) {
		asked, cancel := timectx.With(ctx, r.clock, r.cfg.timeouts.Source, "file check on "+source.Address())
		err := s.Exec(asked, "SELECT count(pg_read_binary_file(name, 0, 0, true)) FROM unnest(ARRAY["+strings.Join(batch, ",")+"]) AS name")
		cancel()
		if client.SQLState(err) == client.NotGranted {
			return &pg.FaultError{Kind: pg.ErrPermission, Address: source.Address(), Err: err, Remedy: "on that server, make the server's user the owner of the file, or move it out of the data directory"}
		}
		if err != nil {
			return fmt.Errorf("could not read the files of %s: %w", source.Address(), err)
		}
	}
	return nil
}

// notRewindable returns the error for a node that must be re-cloned instead of rewound.
func (r *rewinder) notRewindable(source pg.Upstream, cause error) error {
	return &pg.FaultError{
		Kind:    pg.ErrRewindImpossible,
		Path:    r.cfg.DataDir,
		Address: source.Address(),
		Err:     cause,
		Remedy:  "re-clone the node",
	}
}

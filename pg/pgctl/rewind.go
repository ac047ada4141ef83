package pgctl

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/client"
	"github.com/pghad/pghad/pg/pgctl/internal/datadir"
	"github.com/pghad/pghad/pg/pgctl/internal/diagnose"
	"github.com/pghad/pghad/pg/pgctl/internal/host"
	"github.com/pghad/pghad/pg/pgctl/internal/process"
	"github.com/pghad/pghad/pg/pgctl/internal/swap"
)

// rewinder rewinds the data to the lineage of another server.
type rewinder struct {
	*base
	server   *server
	peers    *peers
	data     *data
	swap     *swap.Replacement
	attempts *attemptLimit
	copier   *copier
	launcher *launcher
	fencer   *fencer
}

func (r *rewinder) rewind(ctx context.Context, source pg.Upstream) (_ pg.Position, err error) {
	if err := r.swap.MustKeepNothing(); err != nil {
		return pg.Position{}, err
	}
	if left, found, err := r.data.unfinished(); err != nil {
		return pg.Position{}, err
	} else if found && left.Copied && left.From == source.Address() {
		return r.finishRewind(ctx, source) // only the floor was missing
	}
	disk, err := r.beginRebuild(ctx)
	if err != nil {
		return pg.Position{}, err
	}
	if !disk.Clean {
		return pg.Position{}, fmt.Errorf("the data was not shut down cleanly (%s): start it as a standby and stop it fast first", disk.State)
	}
	remote, err := r.awaitSource(ctx, source)
	if err != nil {
		return pg.Position{}, err
	}
	if remote.SystemID != disk.SystemID {
		return pg.Position{}, fmt.Errorf("%w: %w", pg.ErrRewindImpossible, r.copier.foreign(disk.SystemID, remote.SystemID, source))
	}
	over, err := r.attempts.attempt(copyRewind)
	if err != nil {
		return pg.Position{}, err
	}
	defer func() { err = errors.Join(err, over(ctx, err)) }()
	defer r.copier.copies.begin(pg.Copying{How: copyRewind, From: source.Address(), Since: r.clock.Now()})()
	seen, err := r.foresee(ctx, source)
	if err != nil {
		return pg.Position{}, err
	}
	if err := r.mustBeRewindable(ctx, source, seen); err != nil {
		return pg.Position{}, err
	}
	if err := r.swap.SaveOwnFiles(); err != nil {
		return pg.Position{}, err
	}
	progress := swap.Unfinished{Kind: swap.UnfinishedRewind, From: source.Address()}
	if err := r.data.unfinishedNote().Write(progress); err != nil {
		return pg.Position{}, err
	}
	if err := r.runRewind(ctx, source, r.copier.copies.line); err != nil {
		return pg.Position{}, fmt.Errorf("%w: %w", pg.ErrIncompleteCopy, err)
	}
	if err := r.copier.takePossession(); err != nil {
		return pg.Position{}, err
	}
	progress.Copied = true
	if err := r.data.unfinishedNote().Write(progress); err != nil {
		return pg.Position{}, err
	}
	return r.finishRewind(ctx, source)
}

// rewindCopy rewinds a copy of the data that was shut down cleanly, and on which no server runs.
func (r *rewinder) rewindCopy(ctx context.Context, plan copyPlan) error {
	cfg := r.cfg
	cfg.DataDir = plan.dir()
	there := &rewinder{base: &base{cfg: cfg, clock: r.clock, log: r.log, programs: r.programs}, peers: r.peers}
	if _, err := r.awaitSource(ctx, plan.source); err != nil {
		return err
	}
	defer r.copier.copies.begin(pg.Copying{How: copyRewind, From: plan.source.Address(), Since: r.clock.Now()})()
	var seen diagnose.DryRun
	if err := there.runRewind(ctx, plan.source, seen.Line, "--dry-run", "--debug"); err != nil {
		return err
	}
	if seen.NotRequired {
		return errors.New("what was replayed here is not past the fork, and what was not cannot be seen") // see foresee
	}
	if err := there.mustBeRewindable(ctx, plan.source, seen); err != nil {
		return err
	}
	return there.runRewind(ctx, plan.source, r.copier.copies.line)
}

// foresee runs pg_rewind without effect. It looks only at what has been replayed: a server that
// replays later on purpose may hold WAL past the fork, and would go on with that. It replays it
// first.
func (r *rewinder) foresee(ctx context.Context, source pg.Upstream) (diagnose.DryRun, error) {
	var seen diagnose.DryRun
	err := r.runRewind(ctx, source, seen.Line, "--dry-run", "--debug")
	if err != nil || !seen.NotRequired {
		return seen, err
	}
	if err := r.launcher.startStandby(ctx, pg.Upstream{}); err != nil {
		return seen, err
	}
	if err := errors.Join(r.fencer.replayAll(ctx, nil), r.server.stopWithin(ctx, r.cfg.PromoteTimeout)); err != nil {
		return seen, err
	}
	seen = diagnose.DryRun{}
	return seen, r.runRewind(ctx, source, seen.Line, "--dry-run", "--debug")
}

// finishRewind reads the floor and lifts the ban on starting.
func (r *rewinder) finishRewind(ctx context.Context, source pg.Upstream) (pg.Position, error) {
	floor, err := r.copier.floor(ctx, source)
	if err != nil {
		return pg.Position{}, err
	}
	if err := r.data.unfinishedNote().Remove(); err != nil {
		return pg.Position{}, err
	}
	return floor, r.swap.DropOwnFiles()
}

// beginRebuild checks that there is complete data that no server uses.
func (r *rewinder) beginRebuild(ctx context.Context) (pg.OnDisk, error) {
	if err := r.server.mustBeUnused(ctx, "stop it first"); err != nil {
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

// awaitSource waits until the source has finished a checkpoint on its timeline.
// Before, its control file names the old one and pg_rewind sees nothing to do.
func (r *rewinder) awaitSource(ctx context.Context, source pg.Upstream) (pg.Remote, error) {
	ctx, cancel := timectx.With(ctx, r.clock, r.cfg.SourceTimeout, "first checkpoint of the source on its timeline")
	defer cancel()
	for {
		remote, err := r.peers.identify(ctx, source)
		if err != nil || remote.CheckpointTimeline == remote.Lineage.Timeline {
			return remote, err
		}
		if err := timectx.Sleep(ctx, r.clock, 4*r.cfg.Poll); err != nil {
			return remote, fmt.Errorf("the source is on timeline %d and its last checkpoint on %d: try again when it has finished one: %w",
				remote.Lineage.Timeline, remote.CheckpointTimeline, err)
		}
	}
}

// runRewind runs pg_rewind; line is called with each line that it says. Its query for
// the list of files is estimated to be so expensive that the source would compile it,
// which takes it twenty times as long as the answer.
func (r *rewinder) runRewind(ctx context.Context, source pg.Upstream, line func(string), more ...string) error {
	conninfo := r.peers.sourceConninfo(source, r.cfg.Database) + " options=" + client.QuoteConninfo(client.Options(client.SettingsOf(r.cfg.version, false)))
	args := append([]string{
		filepath.Join(r.cfg.BinDir, "pg_rewind"), "-D", r.cfg.DataDir, "--source-server=" + conninfo,
		"--no-ensure-shutdown", "--progress",
	}, more...)
	_, err := r.programs.Execute(ctx, process.Tool{Argv: args, Line: line})
	if failed := (*process.ToolError)(nil); errors.As(err, &failed) && diagnose.RewindImpossible(failed.Output) {
		return fmt.Errorf("%w: %w", pg.ErrRewindImpossible, diagnose.ToolFault(r.cfg.DataDir, source.Address(), err))
	}
	return diagnose.ToolFault(r.cfg.DataDir, source.Address(), err)
}

// mustBeRewindable refuses a rewind that would succeed and leave data that cannot be
// started: because WAL that its recovery needs would be neither here nor on the source,
// or because a tablespace would have to be made here. pg_rewind looks at neither.
func (r *rewinder) mustBeRewindable(ctx context.Context, source pg.Upstream, seen diagnose.DryRun) error {
	if seen.Checkpoint == "" || seen.Fork == "" {
		return nil // there is nothing to rewind
	}
	checkpoint, errCheckpoint := pg.ParseLSN(seen.Checkpoint)
	fork, errFork := pg.ParseLSN(seen.Fork)
	timeline, errTimeline := pg.ParseTimeline(seen.Timeline)
	if err := errors.Join(errCheckpoint, errFork, errTimeline); err != nil {
		return fmt.Errorf("read what pg_rewind says: %w", err)
	}
	s, remote, err := r.peers.greet(ctx, source)
	if err != nil {
		return err
	}
	defer s.Close()
	ctx, cancel := r.short(ctx, "look at the WAL of "+source.Address())
	defer cancel()
	geometry, redo, err := datadir.RecoveryStart(r.cfg.DataDir, checkpoint, timeline)
	if err != nil {
		return fmt.Errorf("checkpoint at %s on timeline %s from which recovery would begin: %w", checkpoint, timeline, err)
	}
	stays, err := r.stayingWAL(geometry, fork, seen)
	if err != nil {
		return fmt.Errorf("look at the WAL here: %w", err)
	}
	missing, err := diagnose.FirstMissingWAL(ctx, s, geometry, stays, redo, remote.Flushed)
	if err != nil {
		return fmt.Errorf("look at the WAL of %s: %w", source.Address(), err)
	}
	if missing != "" {
		return r.notRewindable(source, fmt.Errorf("recovery would begin at %s and needs the WAL file ........%s, which the server at %s does not have any more", redo, missing, source.Address()))
	}
	spaces, err := swap.Tablespaces(ctx, s)
	if err != nil {
		return fmt.Errorf("look at the tablespaces of %s: %w", source.Address(), err)
	}
	for _, space := range spaces {
		if there, err := host.Exists(r.dataPath("pg_tblspc", space.OID)); err != nil || !there {
			return errors.Join(err, r.notRewindable(source, fmt.Errorf("the tablespace %s in %s is not here", space.Name, space.Location)))
		}
	}
	return nil
}

// notRewindable says that only a clone helps.
func (r *rewinder) notRewindable(source pg.Upstream, seen error) error {
	return &pg.FaultError{Kind: pg.ErrRewindImpossible, Path: r.cfg.DataDir, Address: source.Address(), Err: seen, Remedy: "clone it"}
}

// stayingWAL are the WAL files, by their names without the timeline, from before the
// fork that the rewind leaves here. Newer versions of pg_rewind keep those that they
// have read.
func (r *rewinder) stayingWAL(geometry datadir.Geometry, fork pg.LSN, seen diagnose.DryRun) (map[string]bool, error) {
	entries, err := os.ReadDir(r.dataPath("pg_wal"))
	if err != nil {
		return nil, err
	}
	forked := geometry.FileName(0, fork)[8:]
	stays := make(map[string]bool)
	for _, entry := range entries {
		if name := entry.Name(); len(name) == 24 && name[8:] < forked && !seen.Removed[name] {
			stays[name[8:]] = true
		}
	}
	return stays, nil
}

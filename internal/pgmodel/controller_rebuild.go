package pgmodel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/pghad/pghad/pg"
)

// Rewind implements pg.Controller.
func (k *Controller) Rewind(ctx context.Context, source pg.Upstream) (pg.Position, error) {
	ctx, done, err := k.begin(ctx, "rewind")
	if err != nil {
		return pg.Position{}, err
	}
	defer done()
	minRecovery, err := k.rewind(ctx, source)
	if err != nil {
		return pg.Position{}, fmt.Errorf("rewind %s to %s: %w", k.s.Name, source.Address(), err)
	}
	return minRecovery, nil
}

func (k *Controller) rewind(ctx context.Context, source pg.Upstream) (pg.Position, error) {
	if err := errors.Join(k.s.needsData(), k.drain(ctx)); err != nil {
		return pg.Position{}, err
	}
	d := &k.s.disk
	if locked(k.c, func() bool { return d.kept != nil }) {
		return pg.Position{}, errKept
	}
	if !locked(k.c, func() bool { return d.unfinished == "rewind" && d.copied && d.rewindFrom == source.Address() }) {
		if err := k.copyByRewind(ctx, source); err != nil {
			return pg.Position{}, err
		}
	}
	minRecovery, err := k.minRecovery(ctx, source)
	if err != nil {
		return pg.Position{}, err
	}
	return minRecovery, k.effect(ctx, "rewind/end", func() error {
		d.unfinished, d.copied, d.rewindFrom = "", false, ""
		return nil
	})
}

// copyByRewind models pg_rewind. It plans the rewind without changing anything, writes the
// unfinished marker, and copies in two steps. The data is usable again only after the second step.
func (k *Controller) copyByRewind(ctx context.Context, source pg.Upstream) error {
	common, nothing, err := k.awaitPlan(ctx, source)
	if err != nil {
		return err
	}
	d := &k.s.disk
	err = k.effect(ctx, "rewind/begin", func() error {
		if !k.c.without(RuleHalfARewind) {
			d.unfinished, d.rewindFrom = "rewind", source.Address()
		}
		return nil
	})
	if err != nil {
		return err
	}
	var from *process
	err = k.remote(ctx, "rewind/copy", source, func(p *process) error {
		from = p
		if !nothing && k.s.room() > 0 {
			return errors.New("could not create WAL file")
		}
		if !nothing {
			k.s.takeCopy(p, common)
			d.control.State = stateRecovery
		}
		return nil
	})
	if err == nil {
		err = k.remote(ctx, "rewind/finish", source, func(p *process) error {
			if p != from {
				return errors.New("source was restarted during the rewind")
			}
			if !nothing {
				d.control.Minimum, d.control.MinimumTimeline = p.available(), p.current()
			}
			d.files, d.signal, d.copied = d.wanted, true, true
			d.removePlaceholders()
			return nil
		})
	}
	if err != nil {
		return fmt.Errorf("%w: %w", pg.ErrIncompleteCopy, err)
	}
	return nil
}

// awaitPlan waits until the source has completed a checkpoint on its current timeline, then plans
// the rewind.
func (k *Controller) awaitPlan(ctx context.Context, source pg.Upstream) (common pg.LSN, nothing bool, err error) {
	for {
		var lagging *process
		err := k.remote(ctx, "rewind/plan", source, func(p *process) (err error) {
			if k.lagging(p) && k.checkRewindable(p) == nil {
				lagging = p
				return nil
			}
			common, nothing, err = k.planRewind(p)
			return err
		})
		if err != nil || lagging == nil {
			return common, nothing, err
		}
		err = k.await(ctx, "the first checkpoint of the source on its timeline", func() bool { return lagging.ended() || !k.lagging(lagging) })
		if err != nil {
			return 0, false, err
		}
	}
}

// lagging reports whether a server's control file still names an earlier timeline, as it does until
// a primary's next checkpoint or a standby's next restartpoint.
func (k *Controller) lagging(p *process) bool {
	return p.s.disk.control.Timeline != p.current() && !k.c.without(RuleLateCheckpoint)
}

// planRewind finds the last checkpoint before the fork point. Like pg_rewind, it trusts control
// files and timeline IDs, so it finds nothing to do if two diverged timelines share an ID (rule X7
// in the package documentation).
func (k *Controller) planRewind(p *process) (common pg.LSN, nothing bool, err error) {
	if err := k.checkRewindable(p); err != nil {
		return 0, false, err
	}
	own, other := &k.s.disk, &p.s.disk
	mine := max(own.control.Timeline, own.control.MinimumTimeline)
	if mine == other.control.Timeline {
		if last := own.wal.last(); k.c.without(RuleTwinsLookEqual) && !other.wal.contains(last) {
			return 0, false, fmt.Errorf("%w: the servers have diverged timelines with the same ID", pg.ErrRewindImpossible)
		}
		return 0, true, nil
	}
	fork, err := forkOf(own.lineageOf(mine), other.lineageOf(other.control.Timeline))
	if err != nil {
		return 0, false, err
	}
	if fork >= own.wal.end() {
		return 0, true, nil
	}
	for i := own.wal.after(fork) - 1; i >= 0; i-- {
		r := own.wal.records[i]
		if r.Start < own.wal.from {
			break
		}
		if r.Kind == KindCheckpoint || r.Kind == KindShutdown {
			return r.Start, false, nil
		}
	}
	return 0, false, fmt.Errorf("%w: WAL back to the last common checkpoint before %s has been removed", pg.ErrRewindImpossible, fork)
}

// checkRewindable checks the preconditions of a rewind on the target and the source.
func (k *Controller) checkRewindable(p *process) error {
	own := &k.s.disk
	switch {
	case k.s.proc != nil:
		return errors.New("server is running; stop it first")
	case own.complete() != nil:
		return own.complete()
	case !own.clean() && !k.c.without(RuleRewindWantsClean):
		return fmt.Errorf("server did not shut down cleanly (%s); start it as a standby and stop it with a fast shutdown first", own.control.State)
	case own.systemID != p.s.disk.systemID:
		return fmt.Errorf("%w: system identifiers differ", pg.ErrRewindImpossible)
	}
	return nil
}

// forkOf returns the LSN at which two lineages diverge according to their history files.
func forkOf(a, b lineage) (pg.LSN, error) {
	ends := func(l lineage) pg.History {
		return append(slices.Clip(l.History), pg.Switch{Timeline: l.Timeline, At: ^pg.LSN(0)})
	}
	var fork pg.LSN
	found := false
	ours, theirs := ends(a), ends(b)
	for i := range min(len(ours), len(theirs)) {
		if ours[i].Timeline != theirs[i].Timeline {
			break
		}
		fork, found = min(ours[i].At, theirs[i].At), true
		if ours[i].At != theirs[i].At {
			break
		}
	}
	if !found {
		return 0, fmt.Errorf("%w: timeline histories have no common ancestor", pg.ErrRewindImpossible)
	}
	return fork, nil
}

// takeCopy replaces the server's data with a copy of the data of p. Recovery will start at the
// checkpoint with the given LSN.
func (s *server) takeCopy(p *process, from pg.LSN) {
	d, other := &s.disk, &p.s.disk
	d.wal = other.wal.clone()
	d.wal.cut(boundary(&d.wal, p.available()))
	d.wal.durable, d.wal.from = d.wal.end(), max(other.wal.from, min(from, d.wal.end()))
	d.systemID = other.systemID
	d.histories = maps.Clone(other.histories)
	d.slots = map[string]*slot{}
	if s.c.without(RuleSlotsStayBehind) {
		d.slots = other.clone().slots
	}
	d.files = other.files
	d.signal = false
	d.control = control{State: stateProduction, Checkpoint: from, Timeline: other.control.Timeline, Limit: other.control.Limit}
	if i := d.wal.after(from); i < len(d.wal.records) {
		d.control.Timeline = d.wal.records[i].Timeline
	}
}

// boundary returns the end of the last complete record at or before lsn.
func boundary(w *wal, lsn pg.LSN) pg.LSN {
	if r := w.before(lsn); r != nil {
		return r.End
	}
	return firstLSN
}

// minRecovery returns the source's position after the copy, which is the copy's minimum recovery
// point.
func (k *Controller) minRecovery(ctx context.Context, source pg.Upstream) (pg.Position, error) {
	var minRecovery pg.Position
	err := k.remote(ctx, "look/floor", source, func(p *process) error {
		minRecovery = pg.Position{Timeline: p.current(), LSN: p.available()}
		return nil
	})
	return minRecovery, err
}

// backup identifies the source of a base backup and its phase when the backup started.
type backup struct {
	process *process
	phase   phase
}

// end closes the backup's connection. It does nothing for the zero value.
func (b backup) end() {
	if b.process != nil {
		b.process.backups--
	}
}

// switchForBackup ends the current segment, as a primary does at the start and end of a base backup.
// It reports whether it wrote a record.
func (p *process) switchForBackup() bool {
	if c := p.s.c; !c.backupsSwitch || p.phase != phasePrimary || p.s.disk.wal.end()%c.cfg.SegmentSize == 0 {
		return false
	}
	p.insert(KindSwitch, nil)
	p.flush()
	return true
}

// beginBackup starts a base backup and waits for its initial checkpoint. The checkpoint is
// instantaneous unless the checkpointer is frozen or the backup has ended a segment, which the
// walsenders may then send before the checkpoint removes it.
func (k *Controller) beginBackup(ctx context.Context, source pg.Upstream) (from backup, start pg.LSN, err error) {
	var request uint64
	err = k.remote(ctx, "clone/start", source, func(p *process) error {
		from = backup{p, p.phase}
		p.backups++
		switch switched := p.switchForBackup(); {
		case switched, p.checkpointer.frozen:
			p.checkpointer.requested++
			request = p.checkpointer.requested
		case p.phase == phasePrimary:
			p.checkpoint(KindCheckpoint)
		}
		return nil
	})
	if err == nil && request > 0 {
		p := from.process
		err = k.await(ctx, "the checkpoint of the source", func() bool { return !p.postmaster.alive || p.checkpointer.done >= request })
	}
	if err == nil {
		start = locked(k.c, func() pg.LSN { return from.process.s.disk.control.Checkpoint })
	}
	return from, start, err
}

// Clone implements pg.Controller.
func (k *Controller) Clone(ctx context.Context, source pg.Upstream) (pg.Position, error) {
	ctx, done, err := k.begin(ctx, "clone")
	if err != nil {
		return pg.Position{}, err
	}
	defer done()
	minRecovery, err := k.clone(ctx, source)
	if err != nil {
		return pg.Position{}, fmt.Errorf("clone %s from %s: %w", k.s.Name, source.Address(), err)
	}
	return minRecovery, nil
}

// clone takes a base backup into a staging directory, including the WAL written during the backup,
// and then swaps it with the data directory.
func (k *Controller) clone(ctx context.Context, source pg.Upstream) (pg.Position, error) {
	if err := k.drain(ctx); err != nil {
		return pg.Position{}, err
	}
	d := &k.s.disk
	err := k.effect(ctx, "clone/begin", func() error {
		switch {
		case k.s.proc != nil:
			return errors.New("server is running; stop it first")
		case d.kept != nil:
			return errKept
		}
		d.cloning = true
		if k.c.without(RuleCopyBeside) {
			d.unfinished = "clone"
		}
		return nil
	})
	if err != nil {
		return pg.Position{}, err
	}
	staged, minRecovery, err := k.backUp(ctx, source)
	if err != nil {
		return pg.Position{}, err
	}
	return minRecovery, k.effect(ctx, "clone/swap", func() error {
		if k.s.proc != nil {
			return errors.New("server is running; stop it first")
		}
		k.s.swap(staged.disk, staged.origin)
		return nil
	})
}

// backUp takes the base backup. The result contains none of this server's own files yet.
func (k *Controller) backUp(ctx context.Context, source pg.Upstream) (_ *server, minRecovery pg.Position, err error) {
	from, start, err := k.beginBackup(ctx, source)
	defer locked(k.c, func() bool { from.end(); return true })
	if err != nil {
		return nil, minRecovery, err
	}
	staged := &server{Node: k.s.Node, c: k.c, origin: from.process.s.Name}
	err = k.remote(ctx, "clone/copy", source, func(p *process) error {
		if (p != from.process || p.phase != from.phase) && !k.c.without(RuleCopyNeedsItsSource) {
			return errors.New("source was restarted or promoted during the backup")
		}
		p.switchForBackup()
		staged.takeCopy(p, start)
		if k.s.Witness {
			staged.disk.wal.from = p.s.disk.wal.from
			staged.trim(k.s.needed)
		}
		end := staged.disk.wal.end()
		staged.disk.control.Minimum, staged.disk.control.MinimumTimeline = end, staged.disk.wal.timelineAt(end)
		return nil
	})
	if err != nil {
		return nil, minRecovery, err
	}
	minRecovery, err = k.minRecovery(ctx, source)
	return staged, minRecovery, err
}

// swap replaces the server's data and configures it as a standby without an upstream.
func (s *server) swap(data disk, origin string) {
	wanted := s.disk.wanted
	wanted.Upstream, wanted.GateOpen = pg.Upstream{}, false
	wanted.Revision++
	data.room, data.kept = s.disk.room, nil
	s.disk, s.origin = data, origin
	d := &s.disk
	d.present, d.signal, d.wanted, d.files = true, true, wanted, wanted
	d.removePlaceholders()
}

// errKept is returned by rewinds and clones while CloneBeside has retained data.
var errKept = errors.New("previous data directory is still retained; restore or discard it first")

// CloneBeside implements pg.Controller.
func (k *Controller) CloneBeside(ctx context.Context, source pg.Upstream) (pg.Position, error) {
	ctx, done, err := k.begin(ctx, "clone and retain data")
	if err != nil {
		return pg.Position{}, err
	}
	defer done()
	minRecovery, err := k.cloneBeside(ctx, source)
	if err != nil {
		return pg.Position{}, fmt.Errorf("clone %s from %s, retaining its data: %w", k.s.Name, source.Address(), err)
	}
	return minRecovery, nil
}

func (k *Controller) cloneBeside(ctx context.Context, source pg.Upstream) (pg.Position, error) {
	d := &k.s.disk
	err := k.effect(ctx, "beside/begin", func() error {
		switch {
		case d.kept != nil:
			return errKept
		case k.s.running() && k.s.proc.phase >= phasePromoting:
			return errors.New("server is running as a primary")
		}
		if err := d.complete(); err != nil {
			return err
		}
		d.cloning = true
		if k.c.without(RuleCopyBeside) {
			d.unfinished = "clone"
		}
		return nil
	})
	if err != nil {
		return pg.Position{}, err
	}
	staged, minRecovery, err := k.backUp(ctx, source)
	if err != nil {
		return pg.Position{}, err
	}
	if k.running() {
		if err := k.stop(ctx, pg.StopFast); err != nil {
			return pg.Position{}, err
		}
	}
	if err := k.drain(ctx); err != nil {
		return pg.Position{}, err
	}
	return minRecovery, k.swapKeeping(ctx, staged)
}

// swapKeeping replaces the data with the staged data, and retains the old data.
func (k *Controller) swapKeeping(ctx context.Context, staged *server) error {
	d := &k.s.disk
	return k.effect(ctx, "beside/swap", func() error {
		if k.s.proc != nil {
			return errors.New("server was started during the clone")
		}
		kept, origin := d.clone(), k.s.origin
		if k.c.without(RuleCopyKeepsData) {
			kept = staged.disk.clone()
		}
		k.s.swap(staged.disk, staged.origin)
		d.kept, k.s.keptOrigin = &kept, origin
		return nil
	})
}

// RewindBeside implements pg.Controller. A failure of the effect "rewind/possible" stands for
// any reason that makes a rewind impossible.
func (k *Controller) RewindBeside(ctx context.Context, source pg.Upstream) (pg.Position, error) {
	ctx, done, err := k.begin(ctx, "rewind and retain data")
	if err != nil {
		return pg.Position{}, err
	}
	defer done()
	end, err := k.rewindBeside(ctx, source)
	if err != nil {
		return pg.Position{}, fmt.Errorf("rewind %s to %s, retaining its data: %w", k.s.Name, source.Address(), err)
	}
	return end, nil
}

func (k *Controller) rewindBeside(ctx context.Context, source pg.Upstream) (end pg.Position, err error) {
	if err := errors.Join(k.s.needsData(), k.drain(ctx)); err != nil {
		return end, err
	}
	if locked(k.c, func() bool { return k.s.disk.kept != nil }) {
		return end, errKept
	}
	if err := k.run.Effect(ctx, "rewind/possible"); err != nil {
		return end, cmp.Or(context.Cause(ctx), fmt.Errorf("%w: %w", pg.ErrRewindImpossible, err))
	}
	if _, _, err := k.awaitPlan(ctx, source); err != nil {
		return end, err
	}
	staged := &server{Node: k.s.Node, c: k.c}
	err = k.remote(ctx, "rewind/outline", source, func(p *process) error {
		common, nothing, err := k.planRewind(p)
		switch {
		case err != nil:
			return err
		case nothing:
			return fmt.Errorf("%w: the servers have not diverged", pg.ErrRewindImpossible)
		case p.s.disk.wal.from > common:
			return fmt.Errorf("%w: the source has removed WAL that recovery needs", pg.ErrRewindImpossible)
		case k.s.room() > 0:
			return fmt.Errorf("could not create WAL file: %w", pg.ErrDiskFull)
		}
		staged.origin = k.s.origin
		staged.takeCopy(p, common)
		d := &staged.disk
		end = pg.Position{Timeline: d.wal.timelineAt(d.wal.end()), LSN: d.wal.end()}
		d.control.State, d.control.Minimum, d.control.MinimumTimeline, d.outline = stateRecovery, end.LSN, end.Timeline, true
		return nil
	})
	if err != nil {
		return end, err
	}
	return end, k.swapKeeping(ctx, staged)
}

// TakeBack implements pg.Controller.
func (k *Controller) TakeBack(ctx context.Context) error {
	ctx, done, err := k.begin(ctx, "restore retained data")
	if err != nil {
		return err
	}
	defer done()
	if err := k.takeBack(ctx); err != nil {
		return fmt.Errorf("restore retained data of %s: %w", k.s.Name, err)
	}
	return nil
}

func (k *Controller) takeBack(ctx context.Context) error {
	d := &k.s.disk
	if !locked(k.c, func() bool { return d.kept != nil }) {
		return k.effect(ctx, "beside/drop", func() error { d.cloning = false; return nil })
	}
	if k.running() {
		if err := k.stop(ctx, pg.StopImmediate); err != nil {
			return err
		}
	}
	if err := k.drain(ctx); err != nil {
		return err
	}
	return k.effect(ctx, "beside/back", func() error {
		if k.s.proc != nil {
			return errors.New("server was started while restoring its data")
		}
		k.s.swap(d.kept.clone(), k.s.keptOrigin)
		d.unfinished, d.copied, d.rewindFrom, d.cloning = "", false, "", false
		return nil
	})
}

// GiveUp implements pg.Controller.
func (k *Controller) GiveUp(ctx context.Context) error {
	ctx, done, err := k.begin(ctx, "discard retained data")
	if err != nil {
		return err
	}
	defer done()
	return k.effect(ctx, "beside/give-up", func() error { k.s.disk.kept, k.s.disk.outline = nil, false; return nil })
}

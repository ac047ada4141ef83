package pgctl

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/archive"
	"github.com/pghad/pghad/pg/pgctl/internal/task"
)

// promoter promotes a fenced standby to primary on a given timeline.
type promoter struct {
	*base
	opLock      *opLock
	settings    *settingsRecord
	config      *configuration
	archiver    *archive.Archiver
	server      *server
	sessions    *sessions
	data        *data
	launcher    *launcher
	gate        *gate
	fencer      *fencer
	checkpoints task.Task // runs the checkpoint after a promotion
}

func (p *promoter) promote(ctx context.Context, lease pg.Warrant, next pg.Timeline, kept pg.Position) (pg.Promotion, error) {
	if lease == nil {
		return pg.Promotion{}, fmt.Errorf("%w: none was provided", pg.ErrNoWarrant)
	}
	if _, err := p.server.requireRunning(); err != nil {
		return pg.Promotion{}, err
	}
	now, err := p.queryRole(ctx)
	if err != nil {
		return pg.Promotion{}, err
	}
	if now.primary {
		if now.timeline != next {
			return pg.Promotion{}, fmt.Errorf("server is already a primary on timeline %d; stop it and start it as a standby first", now.timeline)
		}
		if err := p.server.declare(ctx); err != nil {
			return pg.Promotion{}, err
		}
		return p.finishPromotion(next, kept)
	}
	if err := p.server.requireDeadline(); err != nil {
		return pg.Promotion{}, err
	}
	// Verify the fence first, so that only an already fenced standby is made to replay its
	// remaining WAL.
	if _, err := p.fencer.position(ctx); err != nil {
		return pg.Promotion{}, err
	}
	if err := p.fencer.replayAll(ctx, lease); err != nil {
		return pg.Promotion{}, err
	}
	held, err := p.fencer.position(ctx)
	if err != nil {
		return pg.Promotion{}, err
	}
	if next <= held.Timeline {
		return pg.Promotion{}, fmt.Errorf("server has WAL on timeline %d; the new timeline must be higher", held.Timeline)
	}
	if err := p.removeUnreachedHistories(ctx, held, next); err != nil {
		return pg.Promotion{}, err
	}
	if err := p.archiver.Forbid(); err != nil {
		return pg.Promotion{}, err
	}
	if err := p.excludeClients(ctx, held, kept); err != nil {
		return pg.Promotion{}, err
	}
	defer p.holdRecycledWAL(held.LSN)()
	if err := checkWarrant(lease); err != nil {
		return pg.Promotion{}, err
	}
	reserved, err := p.reserve(held, next)
	if err == nil {
		err = checkWarrant(lease)
	}
	if err == nil {
		err = context.Cause(ctx)
	}
	if err == nil {
		// Notify the guard last, because once the guard considers the server writable, the server
		// must either become writable or be stopped.
		err = p.server.declare(ctx)
		reserved = reserved || err != nil && !errors.Is(err, pg.ErrNoWarrant)
	}
	if err != nil {
		return pg.Promotion{}, errors.Join(err, p.unreserve(ctx, reserved))
	}
	return p.runPromotion(ctx, next, kept)
}

// excludeClients closes client access and terminates client sessions, unless access may stay open.
func (p *promoter) excludeClients(ctx context.Context, held, kept pg.Position) error {
	server, err := p.server.requireRunning()
	if err != nil {
		return err
	}
	if !p.settings.current().Withdrawn && (!server.syncUnverified.Load() || p.server.isSealed(ctx, server)) {
		if kept.Covers(held) && p.gate.gateIsOpen(ctx) {
			return nil
		}
		if err := p.gate.closeGate(ctx); err == nil || !p.server.isSessionless(ctx, server) {
			return err
		}
	}
	// Remaining clients could read unreplicated commits, and a remaining walsender could release
	// commits under an old setting. Without a session, only a restart rules out both.
	p.log.Warn("restarting PostgreSQL before its promotion because it accepts no sessions")
	if err := p.launcher.restartSealed(ctx); err != nil {
		return err
	}
	return p.requirePosition(ctx, held)
}

// removeUnreachedHistories prevents a promotion from branching off a timeline that this server
// knows about but has never reached.
//
// A standby fetches its upstream's history files before the WAL, and targets that timeline from
// then on. A promotion would name that timeline as its parent, producing a history with decreasing
// switch points. Another standby that then requested the timeline that this server was really on
// would be sent WAL up to a switch point that this server never reached. It would flush and
// acknowledge bytes that do not exist.
//
// Such history files are therefore removed, and the server is restarted as a fenced standby before
// it is promoted.
func (p *promoter) removeUnreachedHistories(ctx context.Context, held pg.Position, next pg.Timeline) error {
	future, err := datadir.HistoriesAbove(p.dataPath("pg_wal"), held.Timeline)
	// A history file from next onward means that the timeline ID is already in use; see reserve.
	future = slices.DeleteFunc(future, func(path string) bool { return filepath.Base(path) >= wal.HistoryName(next) })
	if err != nil || len(future) == 0 {
		return err
	}
	p.log.Info("restarting without the history files of timelines that this server has not reached", "holds", held.String(), "files", len(future))
	if err := p.server.stopWithin(ctx, p.cfg.timeouts.Promote); err != nil {
		return err
	}
	if err := p.data.removeHistories(future); err != nil {
		return err
	}
	if err := p.launcher.startStandby(ctx, pg.Upstream{}); err != nil {
		return err
	}
	return p.requirePosition(ctx, held)
}

// requirePosition returns an error unless a restarted standby is fenced at the given position.
func (p *promoter) requirePosition(ctx context.Context, held pg.Position) error {
	if err := p.fencer.replayAll(ctx, nil); err != nil {
		return err
	}
	now, err := p.fencer.position(ctx)
	if err == nil && now != held {
		err = fmt.Errorf("WAL position is %s after the restart, but was %s before", now, held)
	}
	return err
}

// reserve creates the placeholder history files that make PostgreSQL choose the requested timeline
// ID (next), and reports whether it created any. PostgreSQL probes for history files with
// consecutive IDs above its own timeline and chooses the first unused ID.
func (p *promoter) reserve(held pg.Position, next pg.Timeline) (bool, error) {
	directory := p.dataPath("pg_wal")
	var missing []string
	for timeline := held.Timeline + 1; timeline < next; timeline++ {
		exists, err := host.Exists(filepath.Join(directory, wal.HistoryName(timeline)))
		if err != nil {
			return false, err
		}
		if !exists {
			missing = append(missing, wal.HistoryName(timeline))
		}
	}
	if exists, err := host.Exists(filepath.Join(directory, wal.HistoryName(next))); err != nil {
		return false, err
	} else if exists {
		return false, fmt.Errorf("timeline %d has already been used: its history file exists: %w", next, pg.ErrWrongTimeline)
	}
	if len(missing) == 0 {
		return false, nil
	}
	if err := p.data.placeholderFile().Write(placeholders{Next: next, Files: missing}); err != nil {
		return false, err
	}
	content := wal.Placeholder(held.Timeline)
	for _, name := range missing {
		if err := p.cfg.account.WriteFile(filepath.Join(directory, name), []byte(content)); err != nil {
			return true, err
		}
	}
	return true, nil
}

// unreserve cleans up after an abandoned promotion. It removes the placeholders and restarts the
// server as a fenced standby, because the server may have seen them. It also restarts a standby
// that the guard may already consider writable.
func (p *promoter) unreserve(ctx context.Context, reserved bool) error {
	if !reserved {
		return nil
	}
	if _, err := p.data.removePlaceholders(); err != nil {
		return err
	}
	if err := p.server.stopWithin(context.WithoutCancel(ctx), p.cfg.timeouts.Promote); err != nil {
		return err
	}
	if ctx.Err() == nil {
		return p.launcher.startStandby(ctx, pg.Upstream{})
	}
	return nil // the server is started as a standby when it is next needed
}

// runPromotion performs the promotion. From here on, the caller's context cannot interrupt it. Only
// Stop, an exit of the server or the promotion timeout can, and the timeout stops the server.
func (p *promoter) runPromotion(ctx context.Context, next pg.Timeline, kept pg.Position) (pg.Promotion, error) {
	ctx, release := p.opLock.untilStop(ctx)
	defer release()
	p.log.Info("promoting PostgreSQL", "timeline", uint32(next))
	progress := func() uint64 { return p.server.work().Recovery }
	wait, cancel := timectx.WhileAdvancing(ctx, p.clock, p.cfg.timeouts.Promote, "promotion", progress)
	defer cancel()
	reached, err := p.awaitPromotion(wait)
	if err != nil {
		// The progress of the promotion is unknown, so stop the server to keep it from becoming
		// writable later.
		return pg.Promotion{}, errors.Join(err, p.server.stopNow(context.WithoutCancel(ctx)))
	}
	if reached != next {
		return pg.Promotion{}, errors.Join(fmt.Errorf("%w: got timeline %d", pg.ErrWrongTimeline, reached),
			p.server.stopNow(context.WithoutCancel(ctx)))
	}
	return p.finishPromotion(next, kept)
}

// awaitPromotion requests the promotion and polls until the server is a primary.
func (p *promoter) awaitPromotion(ctx context.Context) (pg.Timeline, error) {
	server := p.server.running()
	if server == nil {
		return 0, pg.ErrNotRunning
	}
	if err := p.cfg.effects.Run("promote", func() error { return p.requestPromotion(ctx, server) }); err != nil {
		return 0, err
	}
	for usable := p.clock.Now(); ; {
		sample, err := p.queryRole(ctx)
		if err == nil && sample.primary {
			// The last settings may have been written while no session could show them.
			return sample.timeline, p.config.awaitRevision(ctx, server, p.settings.current())
		}
		// The end of recovery releases the locks that the standby has replayed, but cures nothing else.
		if err == nil || !p.hasLeftRecovery() {
			usable = p.clock.Now()
		} else if p.clock.Since(usable) >= p.cfg.timeouts.Reload {
			// An immediate shutdown would count as a crash, and cast doubt on the node's next vote.
			return 0, errors.Join(fmt.Errorf("could not open a session on the promoted server: %w", err), p.launcher.stopForRestart(ctx))
		}
		select {
		case <-server.gone:
			return 0, fmt.Errorf("postmaster exited: %s", p.server.lastMessage(server))
		default:
		}
		if pause := p.pause(ctx); pause != nil {
			if err != nil {
				return 0, fmt.Errorf("%w (%w)", pause, err)
			}
			return 0, pause
		}
	}
}

func (p *promoter) hasLeftRecovery() bool {
	control, err := datadir.ReadControl(p.cfg.DataDir)
	return err == nil && control.State == datadir.StateInProduction
}

// requestPromotion calls pg_promote, or else signals the server as pg_ctl does. The postmaster handles
// an earlier reload first, so client access is closed before the server accepts any session.
func (p *promoter) requestPromotion(ctx context.Context, server *postmaster) error {
	bounded, cancel := p.withStatementTimeout(ctx, "promotion request")
	defer cancel()
	ask := func(s *client.Session) error { return s.Exec(bounded, "SELECT pg_promote(wait => false)") }
	if !p.server.isSessionless(ctx, server) && p.sessions.withSuperuser(bounded, ask) == nil {
		return nil
	}
	if err := context.Cause(ctx); err != nil {
		return err
	}
	if err := p.cfg.account.WriteFile(p.dataPath("promote"), nil); err != nil {
		return err
	}
	return server.Signal(syscall.SIGUSR1)
}

type roleSample struct {
	primary  bool
	timeline pg.Timeline
}

func (p *promoter) queryRole(ctx context.Context) (sample roleSample, err error) {
	if p.server.filesShowStandby() {
		return sample, nil
	}
	ctx, cancel := p.withStatementTimeout(ctx, "role query on the local server")
	defer cancel()
	err = p.sessions.withSuperuser(ctx, func(s *client.Session) (err error) {
		sample, err = roleOf(ctx, s)
		return err
	})
	return sample, err
}

// roleOf reads the server's role and then, on a primary, its timeline. Using two queries is safe,
// because a standby can become a primary between them but not the reverse.
func roleOf(ctx context.Context, s *client.Session) (sample roleSample, err error) {
	row, err := s.Row(ctx, "SELECT pg_is_in_recovery()")
	if err != nil || row[0] == "t" {
		return sample, err
	}
	sample.primary = true
	if row, err = s.Row(ctx, "SELECT substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8)"); err != nil {
		return sample, err
	}
	sample.timeline, err = datadir.ParseHexTimeline(row[0])
	return sample, err
}

// finishPromotion completes a successful promotion. It reads the switch point and removes the state
// file that lists the placeholder history files; the placeholders themselves stay (see
// datadir.FindPlaceholders). It also schedules the first checkpoint.
func (p *promoter) finishPromotion(next pg.Timeline, kept pg.Position) (pg.Promotion, error) {
	history, err := datadir.ReadHistory(p.dataPath("pg_wal"), next)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return pg.Promotion{}, err
	}
	promotion := pg.Promotion{Timeline: next, History: history}
	if len(history) > 0 {
		promotion.SwitchAt = history[len(history)-1].At
	}
	if err := p.data.placeholderFile().Remove(); err != nil {
		return pg.Promotion{}, err
	}
	if err := p.archiver.Resend(next, history); err != nil {
		return pg.Promotion{}, err
	}
	promotion.GateOpen = p.settings.current().GateOpen
	if server := p.server.running(); server != nil && promotion.GateOpen && p.archiver.Enabled() {
		if err := p.archiver.Permit(p.server.serving); err != nil {
			return pg.Promotion{}, err
		}
		if err := p.config.reload(server); err != nil { // the reload wakes the archiver
			return pg.Promotion{}, err
		}
	}
	mayRewind := kept == pg.Position{} // after a switchover, no node has diverged
	p.scheduleCheckpoint(mayRewind && p.recyclesMuchWAL(promotion.SwitchAt))
	return promotion, nil
}

// SwitchSegment implements pg.Controller.
func (c *Controller) SwitchSegment(ctx context.Context) error {
	ctx, cancel := c.server.whileWorking(ctx, c.cfg.timeouts.Promote, "WAL segment switch")
	defer cancel()
	return c.sessions.withProbe(ctx, "could not switch the WAL segment", func(p *probe) error { return p.Exec(ctx, "SELECT pg_switch_wal()") })
}

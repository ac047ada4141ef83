package pgctl

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/client"
	"github.com/pghad/pghad/pg/pgctl/internal/conf"
	"github.com/pghad/pghad/pg/pgctl/internal/diagnose"
	"github.com/pghad/pghad/pg/pgctl/internal/swap"
	"github.com/pghad/pghad/pg/pgctl/internal/task"
)

// launcher starts the server and waits until it admits the controller.
type launcher struct {
	*base
	turns     *turns
	settings  *settingsRecord
	config    *configuration
	archiver  *archiver
	server    *server
	sessions  *sessions
	data      *data
	swap      *swap.Replacement
	conflicts *conflicts
	turning   task.Background // see endTurning
}

// startStandby needs the turn.
func (l *launcher) startStandby(ctx context.Context, up pg.Upstream) error {
	edit := func(s *conf.State) {
		s.Upstream, s.GateOpen, s.Turning = up, true, !up.IsZero()
		s.NoDelay = up.NoDelay || up.IsZero() && s.NoDelay
	}
	defer l.endTurning()
	server, err := l.server.adopt()
	if err != nil {
		return err
	}
	if server != nil {
		if err := l.awaitReady(ctx, server, nil); err != nil {
			return err
		}
		if err := l.mustBeStandby(ctx); err != nil {
			return err
		}
		found, err := l.data.removePlaceholders()
		if err != nil {
			return err
		}
		if !found {
			return l.repoint(ctx, edit, up.NoDelay)
		}
		// It has run with a placeholder history file and may believe in it.
		if err := l.server.stopWithin(ctx, 10*l.cfg.FencePatience); err != nil {
			return err
		}
	}
	return l.launch(ctx, edit, nil)
}

// repoint changes the upstream of a standby that runs, and has it replay at once if it is told to.
func (l *launcher) repoint(ctx context.Context, edit func(*conf.State), prompt bool) error {
	if err := l.config.change(ctx, edit); err != nil || !prompt {
		return err
	}
	return l.conflicts.resolve(ctx)
}

// startPrimary needs the turn.
func (l *launcher) startPrimary(ctx context.Context, warrant pg.Warrant, setting pg.SyncSetting) error {
	server, err := l.server.adopt()
	if err != nil {
		return err
	}
	if server != nil {
		return errors.New("it is running already: stop it first, or promote it")
	}
	if warrant == nil {
		return fmt.Errorf("%w: none was given", pg.ErrNoWarrant)
	}
	if err := l.server.mustHaveDeadline(); err != nil {
		return err
	}
	return l.launch(ctx, func(s *conf.State) {
		s.Upstream, s.GateOpen, s.Turning, s.Sync = pg.Upstream{}, false, false, setting.String()
	}, warrant)
}

// mustBeStandby refuses a server that runs as a primary.
func (l *launcher) mustBeStandby(ctx context.Context) error {
	return l.sessions.withProbe(ctx, "role of the server", func(p *probe) error {
		row, err := p.Row(ctx, "SELECT pg_is_in_recovery()")
		if err == nil && row[0] != "t" {
			err = errors.New("it runs as a primary: stop it first")
		}
		return err
	})
}

// launch starts the server on complete data, as a primary if there is a warrant,
// and returns when it admits the controller.
func (l *launcher) launch(ctx context.Context, edit func(*conf.State), warrant pg.Warrant) error {
	if err := l.swap.Repair(); err != nil {
		return err
	}
	if err := l.data.checkComplete(); err != nil {
		return err
	}
	disk, err := l.data.onDisk()
	if err != nil {
		return err
	}
	if err := l.data.belong(disk.SystemID); err != nil {
		return err
	}
	if err := l.server.mustBeUnused(ctx, "stop it first"); err != nil {
		return err
	}
	if err := l.server.releaseLocks(ctx); err != nil {
		return err
	}
	if _, err := l.data.removePlaceholders(); err != nil {
		return err
	}
	if err := l.data.fillWAL(); err != nil {
		return err
	}
	if err := l.archiver.forbidArchiving(); err != nil {
		return err
	}
	if err := l.data.placeSignal(warrant == nil); err != nil {
		return err
	}
	if _, err := l.config.prepare(edit); err != nil {
		return err
	}
	if err := context.Cause(ctx); err != nil {
		return err
	}
	if err := check(warrant); err != nil {
		return err
	}
	server, err := l.server.spawn(ctx, warrant != nil)
	if err != nil {
		return err
	}
	l.log.Info("PostgreSQL is started", "pid", server.pid, "standby", warrant == nil)
	return l.awaitReady(ctx, server, warrant)
}

func check(warrant pg.Warrant) error {
	if warrant == nil {
		return nil
	}
	if err := warrant.Check(); err != nil {
		if errors.Is(err, pg.ErrNoWarrant) {
			return err
		}
		return fmt.Errorf("%w: %w", pg.ErrNoWarrant, err)
	}
	return nil
}

// awaitReady waits until the server admits the controller. Starting takes as long as
// recovery takes; but a server that is up and turns the controller down for a reason
// that stays has ReloadTimeout to think better of it.
func (l *launcher) awaitReady(ctx context.Context, server *postmaster, warrant pg.Warrant) error {
	var last error
	var refused time.Time
	for {
		if err := check(warrant); err != nil {
			return errors.Join(err, l.server.stop(context.WithoutCancel(ctx), pg.StopImmediate))
		}
		if file := l.server.pidFile(); file.PID == server.pid && file.Status == "ready" {
			if last = l.admits(ctx, warrant != nil); last == nil {
				return nil
			}
			switch now := l.clock.Now(); {
			case !isRefusal(last):
				refused = time.Time{}
			case refused.IsZero():
				refused = now
			case now.Sub(refused) >= l.cfg.ReloadTimeout:
				return l.turnedDown(ctx, last, warrant)
			}
		}
		select {
		case <-server.gone:
			return l.server.exitError(server)
		default:
		}
		if err := l.pause(ctx); err != nil {
			if warrant != nil {
				// Nothing would stop the server at the end of its write lease.
				err = errors.Join(err, l.server.stop(context.WithoutCancel(ctx), pg.StopImmediate))
			}
			if last != nil {
				return fmt.Errorf("it does not admit the controller yet: %w (%w)", err, last)
			}
			return fmt.Errorf("it is still in recovery or starting: %w", err)
		}
	}
}

// isRefusal reports whether a server has turned a session down for another reason
// than that it is starting or stopping.
func isRefusal(err error) bool {
	const operatorIntervention = "57"
	state := client.SQLState(err)
	return state != "" && !strings.HasPrefix(state, operatorIntervention)
}

// turnedDown gives a server up that runs and does not admit the controller. A
// primary is stopped: its state would be unknown.
func (l *launcher) turnedDown(ctx context.Context, err error, warrant pg.Warrant) error {
	if s, ok := diagnose.Find(err.Error(), diagnose.DiskPatterns); ok {
		err = &pg.FaultError{Kind: s.Kind, Path: l.cfg.DataDir, Err: err, Remedy: s.Remedy}
	}
	err = fmt.Errorf("it runs and does not admit the controller: %w", err)
	if warrant != nil {
		err = errors.Join(err, l.server.stop(context.WithoutCancel(ctx), pg.StopImmediate))
	}
	return err
}

// admits opens the kept session. On a primary it also waits for the
// checkpointer's main loop: only then do commits wait for standbys.
func (l *launcher) admits(ctx context.Context, primary bool) error {
	return l.sessions.withKept(ctx, func(s *client.Session) error {
		if !primary {
			return s.Exec(ctx, "SELECT 1")
		}
		row, err := s.Row(ctx, "SELECT pg_is_in_recovery(), (SELECT wait_event FROM pg_stat_get_activity(NULL) WHERE backend_type = 'checkpointer')")
		if err != nil {
			return err
		}
		if row[0] != "f" {
			return errors.New("it is in recovery")
		}
		// Not its wait event alone: a checkpointer that writes waits for other things.
		if row[1] == "" {
			return errors.New("the checkpointer has not begun")
		}
		return nil
	})
}

// turningFor is how long a standby that was pointed at an upstream makes new WAL files
// without filling them with zeroes. Its first file on a new timeline is always a new one,
// and the first commits there wait for this standby: to write 16 MiB and make them durable
// takes longer than all else that it does. Later files are filled again, so that a full disk
// ends the receiver and not the server (C21).
const turningFor = 10 * time.Second

// endTurning has the settings of a server that turns changed back after a while, in the
// background. It needs the turn.
func (l *launcher) endTurning() {
	if !l.settings.current().Turning {
		l.turning.End()
		return
	}
	l.turning.Start(l.lifetime, func(ctx context.Context) {
		if l.cfg.version < latched {
			l.wakePostmaster(ctx)
		}
		if timectx.Sleep(ctx, l.clock, turningFor) != nil {
			return
		}
		ctx, done, err := l.turns.begin(ctx, "fill new WAL files")
		if err != nil {
			return // it is stopped, or this controller: the next start, or controller, goes on
		}
		defer done()
		if err := l.config.change(ctx, func(s *conf.State) { s.Turning = false }); err != nil {
			l.log.Warn("wal_init_zero not restored yet", "error", err.Error())
		}
	})
}

// latched is the first version whose postmaster handles a signal in its loop, and not
// wherever it comes.
const latched = 160000

// wakePostmaster keeps a standby that was pointed at another upstream from waiting 10 s for
// its stream. The startup process ends the WAL receiver and asks for a new one, often before
// the postmaster has seen the end of the old one. Where that is between the postmaster's look
// at what there is to start and its sleep, it sleeps on, which happened to 2 of 100 standbys.
// Any connection wakes it, and one that says nothing is not logged.
func (l *launcher) wakePostmaster(ctx context.Context) {
	const first, last = 10 * time.Millisecond, 2 * time.Second
	network, address := pgconn.NetworkAddress(l.cfg.SocketDir, uint16(l.cfg.Port)) //nolint:gosec // checked
	for wait := first; wait < last && timectx.Sleep(ctx, l.clock, wait) == nil; wait *= 2 {
		if conn, err := (&net.Dialer{Timeout: last}).DialContext(ctx, network, address); err == nil {
			_ = conn.Close() // nothing was sent
		}
	}
}

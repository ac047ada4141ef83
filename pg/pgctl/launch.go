package pgctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/diagnose"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/postgres/swap"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/archive"
	"github.com/pghad/pghad/pg/pgctl/internal/task"
)

// launcher starts the server and waits until it accepts the controller's connection.
type launcher struct {
	*base
	opLock    *opLock
	settings  *settingsRecord
	config    *configuration
	archiver  *archive.Archiver
	server    *server
	sessions  *sessions
	data      *data
	swap      *swap.Directory
	conflicts *conflicts
	gate      *gate
	zeroFill  task.Task // see scheduleZeroFill
	// last is the server that was last started or fenced, which may have exited. It is protected by
	// the operation lock.
	last *postmaster
}

// startStandby starts a standby, or points a running standby at the given upstream. The caller must
// hold the operation lock.
func (l *launcher) startStandby(ctx context.Context, up pg.Upstream) error {
	defer l.scheduleZeroFill()
	if err := l.startOrRepoint(ctx, up); err != nil {
		return err
	}
	return l.withdrawIfBroken(ctx, up)
}

func (l *launcher) startOrRepoint(ctx context.Context, up pg.Upstream) error {
	server, err := l.server.adopt()
	if err != nil {
		return err
	}
	if server == nil {
		return l.launch(ctx, standbyOf(up), nil)
	}
	if err := l.awaitReady(ctx, server, nil); err != nil {
		return err
	}
	if err := l.requireStandby(ctx); err != nil {
		return err
	}
	// A server that has run with a placeholder history file may have cached that timeline.
	if found, err := l.data.removePlaceholders(); err != nil {
		return err
	} else if found {
		return l.restart(ctx, up)
	}
	if !up.IsZero() && l.settings.current().Upstream.IsZero() {
		if stopped, err := l.resetToPosition(ctx, server); err != nil {
			return err
		} else if stopped {
			return l.relaunch(ctx, standbyOf(up))
		}
	}
	if err := l.repoint(ctx, up); err != nil {
		return err
	}
	// Clearing the upstream proves nothing, so it needs no restart; see Fence. The caller may also
	// know that the WAL files were overwritten, and a restart would replay them.
	if up.IsZero() || l.server.neverHadOtherUpstream(server, up) || !l.server.isSessionless(ctx, server) {
		return nil
	}
	if err := l.stopForRestart(ctx); err != nil {
		return err
	}
	return l.relaunch(ctx, standbyOf(up))
}

// standbyOf returns the change that makes the settings those of a standby of the given upstream.
func standbyOf(up pg.Upstream) func(*conf.State) {
	return func(s *conf.State) {
		s.Upstream = up
		s.GateOpen = true
		s.SkipZeroFill = !up.IsZero()
		s.NoRecycle = false
		s.NoDelay = up.NoDelay || up.IsZero() && s.NoDelay
	}
}

// repoint changes the upstream of a running standby. If up.NoDelay is true, it also cancels queries
// that block replay.
func (l *launcher) repoint(ctx context.Context, up pg.Upstream) error {
	before := l.settings.current().Upstream
	if err := l.config.change(ctx, standbyOf(up)); err != nil || l.server.isSessionless(ctx, l.server.running()) {
		return err
	}
	if !before.IsZero() && before.Address() != up.Address() {
		l.gate.endSlotSync(ctx)
	}
	if !up.NoDelay {
		return nil
	}
	return l.conflicts.resolve(ctx)
}

// restart stops the server and starts it as a standby of the given upstream.
func (l *launcher) restart(ctx context.Context, up pg.Upstream) error {
	if err := l.stopForRestart(ctx); err != nil {
		return err
	}
	return l.launch(ctx, standbyOf(up), nil)
}

// restartSealed restarts a standby without an upstream and with client access closed, so that it can
// be promoted without a session.
func (l *launcher) restartSealed(ctx context.Context) error {
	if err := l.stopForRestart(ctx); err != nil {
		return err
	}
	return l.launch(ctx, func(s *conf.State) {
		standbyOf(pg.Upstream{})(s)
		s.GateOpen = false
	}, nil)
}

// stopForRestart does not wait for a slow shutdown, even one that advances. An election or a commit
// may be waiting for this standby, and a standby loses nothing in an immediate shutdown.
func (l *launcher) stopForRestart(ctx context.Context) error {
	quick, cancel := timectx.With(ctx, l.clock, 10*l.cfg.FencePatience, "fast shutdown")
	defer cancel()
	if err := l.server.stop(quick, pg.StopFast); err == nil || ctx.Err() != nil {
		return err
	}
	return l.server.stopNow(ctx)
}

// relaunch starts a standby that was stopped only to change its settings. The caller expects a
// reload, so relaunch leaves a long recovery to continue in the background.
func (l *launcher) relaunch(ctx context.Context, edit func(*conf.State)) error {
	bounded, cancel := timectx.With(ctx, l.clock, l.cfg.timeouts.Reload, "restart with other settings")
	defer cancel()
	err := l.launch(bounded, edit, nil)
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil && l.server.running() != nil {
		return nil
	}
	return err
}

// startPrimary starts a stopped server as a primary. The caller must hold the operation lock.
func (l *launcher) startPrimary(ctx context.Context, lease pg.Warrant, setting pg.SyncSetting) error {
	server, err := l.server.adopt()
	if err != nil {
		return err
	}
	if server != nil {
		return errors.New("server is already running; stop it first, or promote it")
	}
	if lease == nil {
		return fmt.Errorf("%w: none was provided", pg.ErrNoWarrant)
	}
	if err := l.server.requireDeadline(); err != nil {
		return err
	}
	return l.launch(ctx, func(s *conf.State) {
		s.Upstream = pg.Upstream{}
		s.GateOpen = false
		s.SkipZeroFill = false
		s.Sync = setting.String()
		s.NoRecycle = false
	}, lease)
}

// requireStandby returns an error if the server is running as a primary.
func (l *launcher) requireStandby(ctx context.Context) error {
	if l.server.filesShowStandby() {
		return nil
	}
	return l.sessions.withProbe(ctx, "query server role", func(p *probe) error {
		row, err := p.Row(ctx, "SELECT pg_is_in_recovery()")
		if err == nil && row[0] != "t" {
			err = errors.New("server is running as a primary; stop it first")
		}
		return err
	})
}

// launch starts the server and returns once it accepts the controller's connection. The server
// starts as a primary if a write lease is given. launch refuses to start incomplete data.
func (l *launcher) launch(ctx context.Context, edit func(*conf.State), lease pg.Warrant) error {
	if err := l.swap.Repair(); err != nil {
		return err
	}
	if err := cmp.Or(l.swap.MustBeWhole(), l.data.checkComplete()); err != nil {
		return err
	}
	disk, err := l.data.onDisk()
	if err != nil {
		return err
	}
	if err := l.data.recordSystemID(disk.SystemID); err != nil {
		return err
	}
	if err := l.server.requireUnused(ctx, "stop it first"); err != nil {
		return err
	}
	if err := l.server.releaseLocks(ctx); err != nil {
		return err
	}
	if _, err := l.data.removePlaceholders(); err != nil {
		return err
	}
	if err := l.archiver.Shell().RemoveScratch(); err != nil {
		l.log.Warn("could not remove WAL that was fetched from the archive", "error", err.Error())
	}
	if err := l.data.repairWAL(); err != nil {
		return err
	}
	if err := l.archiver.Forbid(); err != nil {
		return err
	}
	if err := l.data.placeSignal(lease == nil); err != nil {
		return err
	}
	module := l.server.moduleForStart(ctx)
	written, err := l.config.prepare(func(s *conf.State) {
		s.Withdrawn = false
		s.Module = ""
		if l.cfg.Commands != nil {
			s.Module = module
		}
		edit(s)
	})
	if err != nil {
		return err
	}
	preload := l.server.moduleOptions(ctx, module)
	if err := context.Cause(ctx); err != nil {
		return err
	}
	if err := checkWarrant(lease); err != nil {
		return err
	}
	limits := l.config.files.WrittenLimits()
	server, err := l.server.spawn(ctx, lease != nil, preload)
	if err != nil {
		return err
	}
	if file, hides := l.hidesLibraries(written, server); hides {
		// This ends, because the next start knows the file.
		l.log.Info("starting PostgreSQL again with the libraries from the service's configuration", "file", file)
		if err := l.server.stop(ctx, pg.StopFast); err != nil {
			return err
		}
		return l.launch(ctx, func(s *conf.State) { s.ServiceFile = file; edit(s) }, lease)
	}
	server.noteLimits(limits)
	l.last = server
	l.log.Info("started PostgreSQL", "pid", server.pid, "standby", lease == nil)
	err = l.awaitReady(ctx, server, lease)
	l.server.forgetStartOptions()
	hasExited := err != nil && l.server.running() == nil
	if low := l.server.lowLimits(server); hasExited && len(low) > 0 {
		// This ends, because each start has higher limits than the one before.
		l.log.Info("starting PostgreSQL again with the limits that its WAL requires", "parameters", low)
		return l.launch(ctx, edit, lease)
	}
	return err
}

// hidesLibraries reports whether the managed settings have overridden the shared_preload_libraries in the
// service's configuration file. Only the command line of a server shows which file that is.
func (l *launcher) hidesLibraries(written conf.State, server *postmaster) (file string, hides bool) {
	arguments := process.Arguments(server.pid)
	if written.Module == "" || len(arguments) == 0 {
		return "", false
	}
	actual := written
	actual.ServiceFile = conf.FileOfArguments(arguments)
	return actual.ServiceFile, l.config.files.Preload(actual) != l.config.files.Preload(written)
}

func checkWarrant(lease pg.Warrant) error {
	if lease == nil {
		return nil
	}
	if err := lease.Check(); err != nil {
		if errors.Is(err, pg.ErrNoWarrant) {
			return err
		}
		return fmt.Errorf("%w: %w", pg.ErrNoWarrant, err)
	}
	return nil
}

// awaitReady waits until the server accepts the controller's connection, or is a consistent standby
// that accepts none. There is no timeout for recovery. However, if a primary is up and its sessions
// keep failing, awaitReady fails after timeouts.Reload.
func (l *launcher) awaitReady(ctx context.Context, server *postmaster, lease pg.Warrant) error {
	var last error
	var refused time.Time
	inspectAt := l.clock.Now().Add(inspectWALAfter)
	inspected := false
	for {
		if err := checkWarrant(lease); err != nil {
			return errors.Join(err, l.server.stop(context.WithoutCancel(ctx), pg.StopImmediate))
		}
		if file := l.server.pidFile(); file.PID == server.pid && file.Status == "ready" {
			last = l.checkReady(ctx, lease != nil)
			if last == nil {
				return nil
			}
			switch now := l.clock.Now(); {
			case l.server.sessionFailure(server).IsZero():
				refused = time.Time{}
			case refused.IsZero():
				refused = now
			case now.Sub(refused) >= l.cfg.timeouts.Reload:
				return l.handleRejection(ctx, last, lease)
			}
		}
		if lease == nil && l.server.isSessionless(ctx, server) {
			return nil
		}
		standbyStillStarting := lease == nil && last == nil // it has never reported that it is ready
		if standbyStillStarting && !inspected && l.clock.Now().After(inspectAt) {
			inspected = true
			if err := l.stopIfWALIsMissing(ctx); err != nil {
				return err
			}
		}
		select {
		case <-server.gone:
			return l.server.exitError(server)
		default:
		}
		if err := l.pause(ctx); err != nil {
			if lease != nil {
				// Stop the server, because nothing else would stop it when its write lease expires.
				err = errors.Join(err, l.server.stop(context.WithoutCancel(ctx), pg.StopImmediate))
			}
			if last != nil {
				return fmt.Errorf("server is not accepting the controller's connection yet: %w (%w)", err, last)
			}
			return fmt.Errorf("server is still starting or in recovery: %w", err)
		}
	}
}

// inspectWALAfter is how long a standby may take to start before its WAL is inspected.
const inspectWALAfter = 2 * time.Second

// stopIfWALIsMissing stops a starting standby that would wait for missing WAL forever, and returns
// the reason. The files are inspected again afterwards, because a running server changes them.
func (l *launcher) stopIfWALIsMissing(ctx context.Context) error {
	isolated := l.settings.current().Upstream.IsZero()
	if datadir.FindMissingWAL(ctx, l.cfg.DataDir, isolated) == nil {
		return nil
	}
	if err := l.server.stopNow(ctx); err != nil {
		return err
	}
	return cmp.Or(datadir.FindMissingWAL(ctx, l.cfg.DataDir, isolated), errors.New("server was stopped to inspect its WAL"))
}

// isRefusal reports whether the server rejected a connection for a reason other than starting up or
// shutting down.
func isRefusal(err error) bool {
	const operatorIntervention = "57"
	state := client.SQLState(err)
	return state != "" && !strings.HasPrefix(state, operatorIntervention)
}

// handleRejection returns the error for a running server that keeps rejecting the controller. It
// stops a primary, whose state could not be monitored.
func (l *launcher) handleRejection(ctx context.Context, err error, lease pg.Warrant) error {
	if s, ok := diagnose.Find(err.Error(), diagnose.DiskPatterns); ok {
		err = &pg.FaultError{Kind: s.Kind, Path: l.cfg.DataDir, Err: err, Remedy: s.Remedy}
	}
	err = fmt.Errorf("server is running but rejects the controller's connection: %w", err)
	if lease != nil {
		err = errors.Join(err, l.server.stop(context.WithoutCancel(ctx), pg.StopImmediate))
	}
	return err
}

// checkReady opens the persistent superuser session. On a primary, it also checks that the
// checkpointer has reached its main loop, because commits do not wait for standbys before then.
func (l *launcher) checkReady(ctx context.Context, primary bool) error {
	ctx, cancel := timectx.With(ctx, l.clock, l.cfg.timeouts.Connect+l.cfg.timeouts.Statement, "first query on the local server")
	defer cancel()
	return l.sessions.withSuperuser(ctx, func(s *client.Session) error {
		if !primary {
			return s.Exec(ctx, "SELECT 1")
		}
		row, err := s.Row(ctx, "SELECT pg_is_in_recovery(), (SELECT wait_event FROM pg_stat_get_activity(NULL) WHERE backend_type = 'checkpointer')")
		if err != nil {
			return err
		}
		if row[0] != "f" {
			return errors.New("server is still in recovery")
		}
		// Accept any wait event, because a checkpointer that is writing is not in its main-loop
		// wait.
		if row[1] == "" {
			return errors.New("checkpointer has not started yet")
		}
		return nil
	})
}

// skipZeroFillFor is how long wal_init_zero stays off after a standby is pointed at an upstream.
// The standby's first segment on a new timeline is always a new file, and the first commits on that
// timeline wait for this standby. Zero-filling and syncing 16 MiB would be the largest part of that
// wait. Later files are zero-filled again, so that a full disk terminates only the walreceiver and
// not the server (rule C21 in package pgtest).
const skipZeroFillFor = 10 * time.Second

// scheduleZeroFill re-enables wal_init_zero in the background after skipZeroFillFor, if it is
// currently disabled. The caller must hold the operation lock.
func (l *launcher) scheduleZeroFill() {
	if !l.settings.current().SkipZeroFill {
		l.zeroFill.End()
		return
	}
	l.zeroFill.Start(l.lifetime, func(ctx context.Context) {
		if l.cfg.version < minVersionPostmasterLatch {
			l.wakePostmaster(ctx)
		}
		if timectx.Sleep(ctx, l.clock, skipZeroFillFor) != nil {
			return
		}
		ctx, done, err := l.opLock.begin(ctx, "restore wal_init_zero")
		if err != nil {
			return // the server or controller is stopping; the next start reschedules this
		}
		defer done()
		// The data may have been moved aside or lost. Writing configuration files to the empty
		// directory would prevent a clone.
		if l.data.checkComplete() != nil {
			return
		}
		if err := l.config.change(ctx, func(s *conf.State) { s.SkipZeroFill = false }); err != nil {
			l.log.Warn("could not restore wal_init_zero", "error", err.Error())
		}
	})
}

// minVersionPostmasterLatch is the first PostgreSQL version whose postmaster handles signals in its
// main loop rather than in the signal handler.
const minVersionPostmasterLatch = 160000

// wakePostmaster prevents a standby from waiting 10 s before it streams from a new upstream. The
// startup process stops the walreceiver and requests a new one, often before the postmaster has
// seen the old one exit. The postmaster misses the request if the old walreceiver exits after the
// postmaster has checked for processes to start but before the postmaster sleeps. This race affects
// about 2% of upstream changes. Any connection wakes the postmaster, and a connection that sends
// nothing is not logged.
func (l *launcher) wakePostmaster(ctx context.Context) {
	const first, last = 10 * time.Millisecond, 2 * time.Second
	network, address := pgconn.NetworkAddress(l.cfg.SocketDir, uint16(l.cfg.Port)) //nolint:gosec // the port has been validated
	for wait := first; wait < last && timectx.Sleep(ctx, l.clock, wait) == nil; wait *= 2 {
		if conn, err := (&net.Dialer{Timeout: last}).DialContext(ctx, network, address); err == nil {
			_ = conn.Close() // nothing was sent
		}
	}
}

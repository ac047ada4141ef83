package pgctl

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/diagnose"
	"github.com/pghad/pghad/internal/postgres/pitr"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/peer"
)

// Init implements pg.Controller. An interrupted initdb is restarted from scratch. Like Adopt and
// TakeOver, Init returns pg.ErrUnsupported if the commit module or the guard is unavailable, unless
// Config opts out.
func (c *Controller) Init(ctx context.Context) error {
	return c.opLock.run(ctx, "initialize data directory", func(ctx context.Context) error {
		if err := c.bootstrapper.init(ctx); err != nil {
			return fmt.Errorf("could not initialize data directory %s: %w", c.cfg.DataDir, err)
		}
		return nil
	})
}

// Restore bootstraps a new cluster from a backup. It restores the backup, recovers it to the target
// on a new timeline, and shuts the server down. Like Init, it runs only on explicit request and
// fails if the directory is not empty. It is safe to call again after an interruption.
//
// Restore serves pghad itself. Other programs set bootstrap_from: backup in package agent.
func (c *Controller) Restore(ctx context.Context, backup pitr.Backup) error {
	return c.opLock.run(ctx, "restore backup", func(ctx context.Context) error {
		if err := c.bootstrapper.restore(ctx, backup); err != nil {
			return fmt.Errorf("could not restore backup to %s: %w", c.cfg.DataDir, err)
		}
		return nil
	})
}

// Adopt takes over the data of an existing primary. It keeps the data, appends a line to
// postgresql.conf that includes the managed settings, and creates the replication role and the
// monitoring role. The server must have shut down cleanly, and nothing else may start it from now
// on, so disable its service. Use StartPrimary to start it again.
//
// Afterward, only Config.HBA governs client connections. The previous pg_hba.conf and pg_ident.conf
// are kept with the suffix .old. Adopt is idempotent and can be retried after a crash.
//
// The configFile argument is the path of the server's postgresql.conf if that is outside the data
// directory, as on Debian, and "" otherwise. Its included files are adopted too.
func (c *Controller) Adopt(ctx context.Context, configFile string) error {
	return c.opLock.run(ctx, "take over data", func(ctx context.Context) error {
		if err := c.bootstrapper.adoptData(ctx, configFile); err != nil {
			return fmt.Errorf("could not take over data in %s: %w", c.cfg.DataDir, err)
		}
		return nil
	})
}

// TakeOver stops a primary or standby that another agent was managing, and preserves its
// configuration as Adopt does. The other agent must no longer manage the server. TakeOver runs a
// checkpoint and then a fast shutdown.
//
// No data is copied. Afterward, a primary's data is ready for Adopt, which then finishes sooner,
// and a standby's data is ready for StartStandby. GiveBack undoes TakeOver. TakeOver is idempotent
// and can be retried after a crash.
func (c *Controller) TakeOver(ctx context.Context, configFile string) error {
	return c.opLock.run(ctx, "take over server", func(ctx context.Context) error {
		if err := c.bootstrapper.takeOver(ctx, configFile); err != nil {
			return fmt.Errorf("could not take over server in %s: %w", c.cfg.DataDir, err)
		}
		return nil
	})
}

// StartStandby implements pg.Controller. If the server is already running as a standby, StartStandby
// waits until it accepts the controller's connection and then behaves like Follow. Client access is
// open, subject to Config.HBA, so that the standby can serve reads.
func (c *Controller) StartStandby(ctx context.Context, up pg.Upstream) error {
	return c.opLock.run(ctx, "start PostgreSQL as a standby", func(ctx context.Context) error {
		if served, err := c.servedAsPrimary(); err == nil && served {
			c.archiver.NoteFormerPrimary()
		}
		if err := c.launcher.startStandby(ctx, up); err != nil {
			if up.IsZero() {
				return fmt.Errorf("could not start PostgreSQL as a standby: %w", err)
			}
			return fmt.Errorf("could not start PostgreSQL as a standby of %s: %w", up.Address(), err)
		}
		return nil
	})
}

// StartPrimary implements pg.Controller. It checks the write lease immediately before it starts the
// server, and repeatedly until the server accepts the controller's connection. If the lease expires
// in the meantime, it stops the server in immediate mode.
func (c *Controller) StartPrimary(ctx context.Context, warrant pg.Warrant, setting pg.SyncSetting) error {
	return c.opLock.run(ctx, "start PostgreSQL as a primary", func(ctx context.Context) error {
		if err := c.launcher.startPrimary(ctx, warrant, setting); err != nil {
			return fmt.Errorf("could not start PostgreSQL as a primary: %w", err)
		}
		return nil
	})
}

// Stop implements pg.Controller.
func (c *Controller) Stop(ctx context.Context, mode pg.StopMode) error {
	if mode != pg.StopFast && mode != pg.StopImmediate {
		return fmt.Errorf("could not stop PostgreSQL: invalid mode %q: must be %s or %s", mode, pg.StopFast, pg.StopImmediate)
	}
	if mode == pg.StopImmediate {
		// Signal first, before anything that could block. The running operation is abandoned.
		if err := c.server.signalStop(mode); err != nil {
			return fmt.Errorf("could not stop PostgreSQL: %w", err)
		}
		killTimer := c.clock.AfterFunc(c.cfg.timeouts.KillAfter, c.server.killAll)
		defer killTimer.Stop()
	}
	ctx, done, err := c.opLock.beginStop(ctx)
	if err != nil {
		if mode == pg.StopImmediate {
			c.server.killAll()
		}
		return err
	}
	defer done()
	if _, err := c.server.adopt(); err != nil && mode != pg.StopImmediate { // an immediate shutdown can find the processes without it
		return fmt.Errorf("could not stop PostgreSQL: %w", err)
	}
	return c.server.stop(ctx, mode)
}

// SetDeadline allows the server to accept writes for a limited time. The function argument, left,
// returns the remaining time. If that time passes without a later deadline, the guard stops the
// server in immediate mode, even if the controller has died or hangs. A duration of zero or less
// revokes the permission and stops a writable server at once.
//
// The function must not block. It is called once, and its result is measured from just before the
// call. Concurrent calls invoke their functions in the order in which the calls take effect.
//
// Call SetDeadline before StartPrimary and Promote, which return pg.ErrNoWarrant unless the
// deadline is in the future. Then call it repeatedly, a few seconds before each deadline passes.
// While the server is a standby or is stopped, the deadline is only stored; it is enforced from the
// next Promote or StartPrimary.
//
// SetDeadline may be called at any time from any goroutine, even during another operation. It
// returns once the guard has accepted the deadline. After an error, either the new deadline or the
// previous one may be in effect. errors.ErrUnsupported means that the server has no guard, because
// none is configured or the server was started without one.
func (c *Controller) SetDeadline(ctx context.Context, left func() time.Duration) error {
	return c.moveDeadline(ctx, left, process.Deadliner.SetDeadline)
}

// ShortenDeadline moves the deadline of a writable server to an earlier time. It does nothing if
// the guard's deadline is earlier than the new one. An agent needs this when it takes over a server
// from a previous agent, whose deadline it does not know. The function argument and the errors are
// the same as for SetDeadline.
func (c *Controller) ShortenDeadline(ctx context.Context, left func() time.Duration) error {
	return c.moveDeadline(ctx, left, process.Deadliner.ShortenDeadline)
}

// moveDeadline changes the deadline with the given runner method. It also updates the time at which
// the permission to archive WAL expires.
func (c *Controller) moveDeadline(ctx context.Context, left func() time.Duration,
	move func(process.Deadliner, context.Context, func() time.Duration) (set bool, err error),
) error {
	d, ok := c.server.runner.(process.Deadliner)
	if !ok {
		return fmt.Errorf("could not set write deadline: no guard is configured: %w", errors.ErrUnsupported)
	}
	var remaining time.Duration
	set, err := move(d, ctx, func() time.Duration {
		remaining = left()
		return remaining
	})
	if err == nil && set {
		err = c.archiver.SetDeadline(remaining)
	}
	if err != nil {
		return fmt.Errorf("could not set write deadline: %w", err)
	}
	return nil
}

// Status implements pg.Controller.
func (c *Controller) Status(ctx context.Context) (pg.Status, error) { return c.observer.status(ctx) }

// Work implements pg.Controller.
func (c *Controller) Work() pg.Work { return c.server.work() }

// WaitChange implements pg.Controller.
func (c *Controller) WaitChange(ctx context.Context, seen uint64) (uint64, error) {
	return c.server.waitChange(ctx, seen)
}

// OnDisk implements pg.Controller.
func (c *Controller) OnDisk(ctx context.Context) (pg.OnDisk, error) {
	// The files of a running server are only read. That must not wait for another operation, which
	// may itself be waiting for a server that does not respond.
	if c.server.running() == nil {
		_, done, err := c.opLock.begin(ctx, "inspect data directory")
		if err != nil {
			return pg.OnDisk{}, err
		}
		defer done()
		server, err := c.server.adopt()
		if err == nil && server == nil {
			err = c.swap.Repair()
		}
		if err != nil {
			return pg.OnDisk{}, err
		}
	}
	disk, err := c.data.onDisk()
	if err == nil {
		disk.Kept, err = c.swap.Keeps()
	}
	return disk, err
}

// SelfCheck implements pg.Controller. It emits a transactional logical message, which is a commit
// that waits for the local flush but not for any standby. At the wraparound limit, it emits a
// message that needs no transaction ID, and verifies that the WAL writer flushes it. It then checks
// that the postmaster can fork, unless the postmaster is idle and has no new children. Every ten
// seconds it also opens a new session. The timeout is Config.SelfCheckTimeout.
//
// A write that hangs, for example on a frozen disk, continues in the background. Until it finishes,
// further checks fail immediately without starting another write. If it then succeeds, it counts as
// the write of the next check, because a disk that stalls repeatedly but still completes writes is
// slow rather than dead.
func (c *Controller) SelfCheck(ctx context.Context) error {
	return c.selfChecks.selfCheck(ctx)
}

// Follow implements pg.Controller. A server that has run with a placeholder history file (see
// pg.Controller.Promote) is restarted instead of reloaded.
func (c *Controller) Follow(ctx context.Context, up pg.Upstream) error {
	return c.opLock.run(ctx, "follow", func(ctx context.Context) error {
		if _, err := c.server.requireRunning(); err != nil {
			return fmt.Errorf("could not follow %s: %w", up.Address(), err)
		}
		if err := c.launcher.startStandby(ctx, up); err != nil {
			return fmt.Errorf("could not follow %s: %w", up.Address(), err)
		}
		return nil
	})
}

// Identify implements pg.Controller. It needs only one connection, because a walsender that is
// connected to a database accepts both replication commands and SQL.
//
// The position and the timeline come from a single IDENTIFY_SYSTEM result, in which a standby
// reports received WAL only if it is on the timeline being replayed. Separate SQL calls could pair
// a timeline with a position on the next timeline.
func (c *Controller) Identify(ctx context.Context, up pg.Upstream) (pg.Remote, error) {
	var remote pg.Remote
	err := c.peers.WithFallback(ctx, up, func(p *peer.Client) (err error) {
		remote, err = p.Identify(ctx, up)
		return err
	})
	if err != nil {
		return pg.Remote{}, fmt.Errorf("could not identify server at %s: %w", up.Address(), err)
	}
	return remote, nil
}

// CheckStream implements pg.Controller. It uses one connection to the other server to check for
// the WAL, the history files and the slot that the standby will request.
func (c *Controller) CheckStream(ctx context.Context, up pg.Upstream, own pg.Position) error {
	if err := c.peers.WithFallback(ctx, up, func(p *peer.Client) error { return p.CheckStream(ctx, up, own) }); err != nil {
		return fmt.Errorf("stream from %s: %w", up.Address(), err)
	}
	return nil
}

// Fingerprint implements pg.Controller. The digest covers the record and up to 64 kB of WAL before
// it. Two servers may return different digests for the same record, so use CompareWAL to compare
// them. A record that starts more than 2 MB before the position is not found.
func (c *Controller) Fingerprint(_ context.Context, at pg.Position) (pg.Fingerprint, error) {
	f, err := c.listings.Fingerprint(c.dataPath("pg_wal"), at)
	if err != nil {
		return pg.Fingerprint{}, fmt.Errorf("could not fingerprint local WAL: %w", err)
	}
	return f, nil
}

// CompareWAL implements pg.Controller. It also returns pg.ErrDiverged if the other server's
// timeline history excludes the record, even if the server no longer has WAL at that position. If
// the replication role may not read files, the WAL is fetched with the replication protocol. If the
// server refuses that too, the error wraps errors.ErrUnsupported.
func (c *Controller) CompareWAL(ctx context.Context, up pg.Upstream, f pg.Fingerprint) error {
	if err := c.peers.WithFallback(ctx, up, func(p *peer.Client) error { return p.CompareWAL(ctx, up, f) }); err != nil {
		return fmt.Errorf("could not find WAL position %s on %s: %w", f.Position.LSN, up.Address(), err)
	}
	return nil
}

// KeepAccess implements pg.Controller. It repairs the replication role on a primary. With
// Config.UnmanagedRole, it only reports the problems, in an error of kind pg.ErrReplicationRole.
func (c *Controller) KeepAccess(ctx context.Context) error {
	return c.opLock.run(ctx, "maintain replication role", func(ctx context.Context) error {
		if err := c.role.keepAccess(ctx); err != nil {
			return fmt.Errorf("could not maintain replication role: %w", err)
		}
		return nil
	})
}

// TryAccess implements pg.Controller. It opens and closes a replication connection and, if rewind
// is true, a regular connection like the one that pg_rewind uses.
func (c *Controller) TryAccess(ctx context.Context, up pg.Upstream, rewind bool) error {
	return c.peers.TryRoles(ctx, up, rewind)
}

// Ping implements pg.Controller.
func (c *Controller) Ping(ctx context.Context, up pg.Upstream) error {
	return diagnose.Unresponsive(c.peers.TryRoles(ctx, up, false))
}

// Fence implements pg.Controller.
func (c *Controller) Fence(ctx context.Context) error {
	return c.opLock.run(ctx, "fence PostgreSQL", func(ctx context.Context) error {
		if err := c.fencer.fence(ctx); err != nil {
			return fmt.Errorf("could not fence PostgreSQL: %w", err)
		}
		return nil
	})
}

// Position implements pg.Controller.
func (c *Controller) Position(ctx context.Context) (pg.Position, error) {
	return runForResult(ctx, c.opLock, "position", func(ctx context.Context) (pg.Position, error) {
		position, err := c.fencer.position(ctx)
		if err != nil {
			return pg.Position{}, fmt.Errorf("could not read WAL position: %w", err)
		}
		return position, nil
	})
}

// StoppedPosition implements pg.Controller.
func (c *Controller) StoppedPosition(ctx context.Context) (pg.Position, pg.Lineage, error) {
	var position pg.Position
	var lineage pg.Lineage
	err := c.opLock.run(ctx, "read WAL position from files", func(ctx context.Context) error {
		end, err := c.fencer.stoppedPosition(ctx)
		if err != nil {
			return fmt.Errorf("could not read the WAL position from the files: %w", err)
		}
		position = end
		lineage, err = datadir.ReadLineage(c.dataPath("pg_wal"), end.Timeline)
		return err
	})
	return position, lineage, err
}

// Promote implements pg.Controller.
func (c *Controller) Promote(ctx context.Context, warrant pg.Warrant, next pg.Timeline, kept pg.Position) (pg.Promotion, error) {
	return runForResult(ctx, c.opLock, "promote PostgreSQL", func(ctx context.Context) (pg.Promotion, error) {
		promotion, err := c.promoter.promote(ctx, warrant, next, kept)
		if err != nil {
			return pg.Promotion{}, fmt.Errorf("could not promote PostgreSQL to timeline %d: %w", next, err)
		}
		return promotion, nil
	})
}

// DropSenders implements pg.Controller. It terminates only the walsenders that are running when it is
// called. Standbys may reconnect, and their new walsenders have the new setting.
func (c *Controller) DropSenders(ctx context.Context) error {
	return c.gate.endSenders(ctx)
}

// Yield implements pg.Controller. Before the shutdown, while clients are still writing, it writes a
// record and waits for the standbys to flush it. An error up to that point, for example because the
// target is not streaming, wraps pg.ErrNotStopped and leaves the primary running. The same check
// identifies the other standbys that are hung or disconnected. Their walsenders are terminated at
// the start of the shutdown, so that they do not delay it. Without a target, Yield also waits up to 5
// seconds for a running archive command.
//
// The slow part of a shutdown is its checkpoint, so call Checkpoint immediately before Yield.
func (c *Controller) Yield(ctx context.Context, to string) (pg.Position, error) {
	return runForResult(ctx, c.opLock, "yield", func(ctx context.Context) (pg.Position, error) {
		end, err := c.yielder.yield(ctx, to)
		if err != nil {
			return pg.Position{}, fmt.Errorf("could not shut down for switchover to %s: %w", to, err)
		}
		return end, nil
	})
}

// CloseGate implements pg.Controller.
func (c *Controller) CloseGate(ctx context.Context) error {
	return c.opLock.run(ctx, "close client access", func(ctx context.Context) error {
		if _, err := c.server.requireRunning(); err != nil {
			return fmt.Errorf("could not close client access: %w", err)
		}
		return c.gate.closeGate(ctx)
	})
}

// OpenGate implements pg.Controller. If PostgreSQL rejects a line of Config.HBA, OpenGate returns
// an error and client access stays closed.
func (c *Controller) OpenGate(ctx context.Context) error {
	return c.opLock.run(ctx, "open client access", func(ctx context.Context) error {
		if err := c.launcher.restoreListener(ctx); err != nil {
			return fmt.Errorf("could not open client access: %w", err)
		}
		return c.gate.openGate(ctx)
	})
}

// SetSync implements pg.Controller. The value persists across restarts of the server and the
// controller, and across rewinds and clones.
func (c *Controller) SetSync(ctx context.Context, setting pg.SyncSetting) error {
	return c.opLock.run(ctx, "set synchronous_standby_names", func(ctx context.Context) error {
		if err := c.config.setSync(ctx, setting.String()); err != nil {
			return fmt.Errorf("could not set synchronous_standby_names to %q: %w", setting, err)
		}
		return nil
	})
}

// SyncView implements pg.Controller. It first completes any settings change that was interrupted by
// a canceled context or by a crash of the previous controller. The setting that it returns
// therefore stays in effect until the next SetSync. With the commit module, commits already wait for
// that setting's standbys, even if the checkpointer has not loaded it yet.
func (c *Controller) SyncView(ctx context.Context) (pg.SyncView, error) {
	return c.config.currentSyncView(ctx)
}

// Checkpoint implements pg.Controller.
func (c *Controller) Checkpoint(ctx context.Context) error { return c.sessions.checkpoint(ctx) }

// EnsureSlots implements pg.Controller. An inactive slot that has lost its WAL (see
// max_slot_wal_keep_size) is re-created, because its standby will need the slot after it has been
// re-cloned.
//
// With Config.MemberSlotsTTL, an inactive slot that was once requested is dropped after it has not
// been requested for that long. A slot that was never requested belongs to another program and is
// left alone.
func (c *Controller) EnsureSlots(ctx context.Context, slots []pg.Slot) error {
	if len(slots) == 0 {
		return nil
	}
	return c.opLock.run(ctx, "maintain replication slots", func(ctx context.Context) error {
		if err := c.ensureSlots(ctx, slots); err != nil {
			return fmt.Errorf("could not maintain replication slots: %w", err)
		}
		return nil
	})
}

func (c *Controller) ensureSlots(ctx context.Context, asked []pg.Slot) error {
	if _, err := c.server.requireRunning(); err != nil {
		return err
	}
	asked, err := c.archiver.WithSlot(asked)
	if err != nil {
		return err
	}
	return c.sessions.with(ctx, &c.sessions.maintenance, func(session *client.Session) error {
		missing, physicalErr := c.slots.Ensure(ctx, session, asked)
		logicalErr := c.logicalSlots.Ensure(c.lifetime, missing)
		return errors.Join(physicalErr, logicalErr)
	})
}

// Reconfigure replaces the user's parameters and pg_hba.conf rules. A running server reloads them
// immediately, and Status lists the parameters that need a restart in Pending. On a stopped server,
// they take effect at the next start.
//
// After an error, the previous settings are either still in effect or will be restored by the next
// change. pg.ErrParameter means that PostgreSQL rejected the new settings. Reconfigure waits for
// any running operation and is canceled by Stop.
func (c *Controller) Reconfigure(ctx context.Context, s Settings) error {
	if err := checkSettings(s); err != nil {
		return fmt.Errorf("change configuration: %w", err)
	}
	return c.opLock.run(ctx, "change configuration", func(ctx context.Context) error {
		err := c.config.reconfigure(ctx, s)
		if err == nil {
			err = c.role.changePassword(ctx, s.ReplicationPassword)
		}
		if err != nil {
			return fmt.Errorf("change configuration: %w", err)
		}
		c.wantsModule.Store(!s.NoCommitModule)
		return nil
	})
}

// Rewind implements pg.Controller. The server must have shut down cleanly; if it has not, start it
// as a standby and stop it with a fast shutdown. pg_rewind is not allowed to run crash recovery
// itself, because that would finish recovery on the old timeline. Nothing is changed until a dry
// run has succeeded.
func (c *Controller) Rewind(ctx context.Context, source pg.Upstream) (pg.Position, error) {
	return runForResult(ctx, c.opLock, "rewind", func(ctx context.Context) (pg.Position, error) {
		minRecovery, err := c.rewinder.rewind(ctx, source)
		if err != nil {
			return pg.Position{}, fmt.Errorf("could not rewind to %s: %w", source.Address(), err)
		}
		return minRecovery, nil
	})
}

// Clone implements pg.Controller. The old data stays in place until the copy is complete. If the
// clone is interrupted before then, the next operation rolls it back.
func (c *Controller) Clone(ctx context.Context, source pg.Upstream) (pg.Position, error) {
	return runForResult(ctx, c.opLock, "clone", func(ctx context.Context) (pg.Position, error) {
		if err := c.requireProtectionOf(ctx, source); err != nil {
			return pg.Position{}, fmt.Errorf("could not clone %s: %w", source.Address(), err)
		}
		minRecovery, err := c.copier.clone(ctx, source)
		if err != nil {
			return pg.Position{}, fmt.Errorf("could not clone %s: %w", source.Address(), err)
		}
		return minRecovery, nil
	})
}

// CloneBeside implements pg.Controller. The data directory's file system needs enough free space for
// a second copy of the data, plus a margin. The space is not checked for a CloneCommand.
func (c *Controller) CloneBeside(ctx context.Context, source pg.Upstream) (pg.Position, error) {
	return runForResult(ctx, c.opLock, "clone alongside existing data", func(ctx context.Context) (pg.Position, error) {
		minRecovery, err := c.copier.cloneBeside(ctx, source)
		if err != nil {
			return pg.Position{}, fmt.Errorf("could not clone %s alongside existing data: %w", source.Address(), err)
		}
		return minRecovery, nil
	})
}

// Supports implements pg.Controller. It reports every feature except pg.FeatureWitness.
// pg.FeatureCatchUp requires a restore command, and Config.NoGuard replaces pg.FeatureGuard with
// pg.FeatureNoGuard.
func (c *Controller) Supports(feature pg.Feature) bool {
	switch feature {
	case pg.FeatureGuard:
		return !c.cfg.NoGuard // Init refuses a configured guard that cannot run
	case pg.FeatureNoGuard:
		return c.cfg.NoGuard
	case pg.FeatureCatchUp:
		return c.archiver.Settings().RestoreCommand != ""
	case pg.FeatureSuspend, pg.FeatureProbe, pg.FeatureProgress, pg.FeatureStoppedPosition, pg.FeatureCheckStream,
		pg.FeatureRewindBeside, pg.FeatureCopyProgress, pg.FeatureAccess, pg.FeatureFitness:
		return true
	default:
		return false
	}
}

// KeepWAL implements pg.Controller. It does nothing, because the server is not a witness.
func (*Controller) KeepWAL(context.Context, pg.LSN) {}

// CatchUp implements pg.Controller. The file system of pg_wal needs room for all of the missing
// WAL, because none of it is replayed before all of it has been checked.
func (c *Controller) CatchUp(ctx context.Context, up pg.Upstream) error {
	return c.opLock.run(ctx, "fetch WAL from the archive", func(ctx context.Context) error {
		return c.copier.walFetcher.catchUp(ctx, up)
	})
}

// CanRetain implements pg.Controller. Each file system needs as much free space as the data and the
// WAL use on it, plus a margin.
func (c *Controller) CanRetain(ctx context.Context) error {
	if err := c.swap.CanRetain(ctx); err != nil {
		return fmt.Errorf("cannot retain the data: %w", err)
	}
	return nil
}

// Retain implements pg.Controller. It keeps the data in DataDir.discarded-LABEL, and tablespaces and
// an external WAL directory alongside their locations in the same way. It returns "" if there is no
// data. If the label has been used, it returns the existing directory and leaves the current data
// in place, unless that data is unchanged since it was copied.
//
// The content of a directory that cannot be renamed, such as a mount point, is kept inside that
// directory. pg_rewind would delete it there, so Rewind returns pg.ErrRewindImpossible until an
// operator has removed it.
func (c *Controller) Retain(ctx context.Context, label string, move bool) (dir string, err error) {
	return runForResult(ctx, c.opLock, "retain data", func(ctx context.Context) (string, error) {
		err := c.server.requireUnused(ctx, "stop it first")
		if err == nil {
			err = c.swap.Repair()
		}
		var dir string
		if err == nil {
			dir, err = c.swap.Retain(ctx, label, move)
		}
		if err != nil {
			return "", fmt.Errorf("could not retain the data: %w", err)
		}
		return dir, nil
	})
}

// TakeBack implements pg.Controller.
func (c *Controller) TakeBack(ctx context.Context) error {
	return c.opLock.run(ctx, "restore retained data", func(ctx context.Context) error {
		if err := c.copier.takeBack(ctx); err != nil {
			return fmt.Errorf("could not restore retained data: %w", err)
		}
		return nil
	})
}

// GiveUp implements pg.Controller.
func (c *Controller) GiveUp(ctx context.Context) error {
	return c.opLock.run(ctx, "discard retained data", func(context.Context) error {
		if err := c.copier.giveUp(); err != nil {
			return fmt.Errorf("could not discard retained data: %w", err)
		}
		return nil
	})
}

// Copying returns the progress of a rewind, clone or CatchUp, or false if there is none. It may be
// called at any time. A CloneCommand reports progress only if it prints it in the format of
// pg_basebackup.
func (c *Controller) Copying() (pg.Copying, bool) {
	return c.copier.copies.current()
}

// ReleaseRejoin resets the count of failed rewinds and clones, so that they are attempted again. It
// is meant for an operator who has fixed the cause.
func (c *Controller) ReleaseRejoin(ctx context.Context) error {
	return c.opLock.run(ctx, "reset failed rewinds and clones", func(context.Context) error {
		return c.copier.attempts.attemptsFile().Remove()
	})
}

// TestTransfer implements pg.Controller. It does not stream WAL, because the server would list
// the connection as a standby. The output of SHOW ALL is large enough to fill even jumbo frames.
func (c *Controller) TestTransfer(ctx context.Context, up pg.Upstream) error {
	return c.peers.TestTransfer(ctx, up)
}

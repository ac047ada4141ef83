package pgctl

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/diagnose"
	"github.com/pghad/pghad/pg/pgctl/internal/process"
)

// Init implements pg.Starter. An initdb that was interrupted is begun anew.
func (c *Controller) Init(ctx context.Context) error {
	ctx, done, err := c.turns.begin(ctx, "make a new data directory")
	if err != nil {
		return err
	}
	defer done()
	if err := c.founder.init(ctx); err != nil {
		return fmt.Errorf("make a new data directory in %s: %w", c.cfg.DataDir, err)
	}
	return nil
}

// Restore makes a new data directory from a backup, recovered to a point in time on
// a timeline of its own, and shuts it down: the beginning of a new cluster, on
// explicit request only, like Init. It refuses a directory that is not empty. What
// an interrupted one has left is made anew.
func (c *Controller) Restore(ctx context.Context, backup Backup) error {
	ctx, done, err := c.turns.begin(ctx, "restore a backup")
	if err != nil {
		return err
	}
	defer done()
	if err := c.founder.restore(ctx, backup); err != nil {
		return fmt.Errorf("restore a backup to %s: %w", c.cfg.DataDir, err)
	}
	return nil
}

// Adopt makes the data of an existing primary this controller's own: the data stays,
// its postgresql.conf gets a last line that includes the managed settings, and the
// replication role (and the monitoring role) is made. The server must have been shut
// down cleanly, and nothing else may start it from now on: disable its unit. It
// starts again by StartPrimary.
//
// Users who connect over the network are admitted by Config.HBA only; its former
// pg_hba.conf and pg_ident.conf are kept beside the new ones, with the ending .old.
// Calling it again is a success, and so is calling it after a crash.
func (c *Controller) Adopt(ctx context.Context, existing Existing) error {
	ctx, done, err := c.turns.begin(ctx, "take over the data")
	if err != nil {
		return err
	}
	defer done()
	if err := c.founder.takeIn(ctx, existing); err != nil {
		return fmt.Errorf("take over the data in %s: %w", c.cfg.DataDir, err)
	}
	return nil
}

// TakeOver stops a server, primary or standby, that another agent has run, and keeps its configuration as Adopt
// does. That agent must leave it alone from now on. The stop is a fast one, after a checkpoint. Then the data of a
// primary is ready for Adopt, which takes less time after this, and that of a standby for StartStandby: nothing
// is copied. GiveBack undoes it. Calling it again is a success, and so is calling it after a crash.
func (c *Controller) TakeOver(ctx context.Context, existing Existing) error {
	ctx, done, err := c.turns.begin(ctx, "take over the server")
	if err != nil {
		return err
	}
	defer done()
	if err := c.founder.takeOver(ctx, existing); err != nil {
		return fmt.Errorf("take over the server in %s: %w", c.cfg.DataDir, err)
	}
	return nil
}

// StartStandby implements pg.Starter. On a server that already runs as a standby
// it waits until that admits the controller and then does what Follow does.
// Clients are admitted by Config.HBA: a standby serves reads.
func (c *Controller) StartStandby(ctx context.Context, up pg.Upstream) error {
	ctx, done, err := c.turns.begin(ctx, "start PostgreSQL as a standby")
	if err != nil {
		return err
	}
	defer done()
	if err := c.launcher.startStandby(ctx, up); err != nil {
		return fmt.Errorf("start PostgreSQL as a standby of %s: %w", up.Address(), err)
	}
	return nil
}

// StartPrimary implements pg.Starter. The warrant is checked right before the
// server is started and at each look until it admits the controller; a server
// whose warrant ends meanwhile is stopped at once.
func (c *Controller) StartPrimary(ctx context.Context, warrant pg.Warrant, setting pg.SyncSetting) error {
	ctx, done, err := c.turns.begin(ctx, "start PostgreSQL as a primary")
	if err != nil {
		return err
	}
	defer done()
	if err := c.launcher.startPrimary(ctx, warrant, setting); err != nil {
		return fmt.Errorf("start PostgreSQL as a primary: %w", err)
	}
	return nil
}

// Stop implements pg.Starter.
func (c *Controller) Stop(ctx context.Context, mode pg.StopMode) error {
	if mode != pg.StopFast && mode != pg.StopImmediate {
		return fmt.Errorf("stop PostgreSQL: mode %q: want %s or %s", mode, pg.StopFast, pg.StopImmediate)
	}
	if mode == pg.StopImmediate {
		// Before anything that could block: the operation that runs is given up.
		if err := c.server.signalStop(mode); err != nil {
			return fmt.Errorf("stop PostgreSQL: %w", err)
		}
		harder := c.clock.AfterFunc(c.cfg.KillAfter, c.server.killAll)
		defer harder.Stop()
	}
	ctx, done, err := c.turns.beginStop(ctx)
	if err != nil {
		if mode == pg.StopImmediate {
			c.server.killAll()
		}
		return err
	}
	defer done()
	if _, err := c.server.adopt(); err != nil && mode != pg.StopImmediate { // an immediate stop goes by the processes
		return fmt.Errorf("stop PostgreSQL: %w", err)
	}
	return c.server.stop(ctx, mode)
}

// SetDeadline says that the server may run writable for as long as left returns,
// and no longer: the guard stops it at once when that time is over and no later
// deadline was set, whatever has become of the controller and its process by then.
// It is counted from before left was called, which happens once, in the order in
// which calls take effect; left must not block. Nothing left: the right to run
// writable is revoked, and a writable server is stopped at once.
//
// It is called before StartPrimary and Promote, which refuse without a deadline
// that is ahead (pg.ErrNoWarrant), and then again and again, each time some
// seconds before the last one passes. A standby has no deadline until Promote: for
// one that runs, and while no server does, the deadline is only kept.
//
// It may be called at any time, from any goroutine, also while another operation
// runs, and returns when the guard has taken the deadline. An error leaves open
// whether it has: the one before may be what counts. errors.ErrUnsupported says
// that no guard holds this server: none is configured, or the server was started
// without one.
func (c *Controller) SetDeadline(ctx context.Context, left func() time.Duration) error {
	return c.moveDeadline(ctx, left, process.Deadliner.SetDeadline)
}

// ShortenDeadline brings the deadline of a server that runs writable forward to what left
// returns, if the guard knows a later one, and changes nothing else: an agent that finds a
// server of an earlier one does not know for how long that was to run. left and errors are
// as for SetDeadline.
func (c *Controller) ShortenDeadline(ctx context.Context, left func() time.Duration) error {
	return c.moveDeadline(ctx, left, process.Deadliner.ShortenDeadline)
}

// moveDeadline moves the deadline by a method of the runner, and the end of the archiver's
// permission with it.
func (c *Controller) moveDeadline(ctx context.Context, left func() time.Duration,
	move func(process.Deadliner, context.Context, func() time.Duration) (set bool, err error),
) error {
	d, ok := c.server.runner.(process.Deadliner)
	if !ok {
		return fmt.Errorf("set the deadline of PostgreSQL: no guard is configured: %w", errors.ErrUnsupported)
	}
	var said time.Duration
	set, err := move(d, ctx, func() time.Duration {
		said = left()
		return said
	})
	if err == nil && set {
		err = c.archiver.archiveDeadline(said)
	}
	if err != nil {
		return fmt.Errorf("set the deadline of PostgreSQL: %w", err)
	}
	return nil
}

// Status implements pg.Observer.
func (c *Controller) Status(ctx context.Context) (pg.Status, error) { return c.observer.status(ctx) }

// WaitChange implements pg.Observer.
func (c *Controller) WaitChange(ctx context.Context, seen uint64) (uint64, error) {
	return c.server.waitChange(ctx, seen)
}

// OnDisk implements pg.Observer.
func (c *Controller) OnDisk(ctx context.Context) (pg.OnDisk, error) {
	_, done, err := c.turns.begin(ctx, "look at the data directory")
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
	disk, err := c.data.onDisk()
	if err == nil {
		disk.Kept, err = c.swap.Keeps()
	}
	return disk, err
}

// SelfCheck implements pg.Observer. The message is transactional, so it is a commit of its
// own that waits for the local flush and for no acknowledgement of a standby. Then it asks
// the postmaster for a process, which a stopped one does not give, and every ten seconds
// for a new session. It has Config.SelfCheckTimeout. A write that hangs, as on a frozen
// disk, is left to go on. Until it is over the next checks fail at once and begin no
// others; then its success is that of the next check: a disk that stalls time and again,
// and writes in between, is slow and not dead.
func (c *Controller) SelfCheck(ctx context.Context) error {
	if err := c.selfChecks.selfCheck(ctx); err != nil {
		return fmt.Errorf("self-check: %w", err)
	}
	return nil
}

// Follow implements pg.Follower. A server that ran with a placeholder history
// file is restarted instead of reloaded, see pg/doc.go and the promotion.
func (c *Controller) Follow(ctx context.Context, up pg.Upstream) error {
	ctx, done, err := c.turns.begin(ctx, "follow")
	if err != nil {
		return err
	}
	defer done()
	if _, err := c.server.mustRun(); err != nil {
		return fmt.Errorf("follow %s: %w", up.Address(), err)
	}
	if err := c.launcher.startStandby(ctx, up); err != nil {
		return fmt.Errorf("follow %s: %w", up.Address(), err)
	}
	return nil
}

// Identify implements pg.Follower. One connection does it all: a walsender that
// is connected to a database speaks both protocols.
//
// Position and timeline are of one answer, in which a standby says of its
// received WAL only what is of the timeline that it replays: the functions of
// SQL, asked one after another, could pair a timeline with a position that lies
// on the next one.
func (c *Controller) Identify(ctx context.Context, up pg.Upstream) (pg.Remote, error) {
	remote, err := c.peers.identify(ctx, up)
	if err != nil {
		return pg.Remote{}, fmt.Errorf("identify the server at %s: %w", up.Address(), err)
	}
	return remote, nil
}

// CheckStream implements pg.StreamChecker. It looks for the WAL, the history files and the slot
// that the standby will ask for, over one connection to the other server.
func (c *Controller) CheckStream(ctx context.Context, up pg.Upstream, own pg.Position) error {
	if err := c.peers.checkStream(ctx, up, own); err != nil {
		return fmt.Errorf("stream from %s: %w", up.Address(), err)
	}
	return nil
}

// KeepAccess implements pg.AccessKeeper: it gives the replication role back what it needs, on a
// primary. With Config.UnmanagedRole it only says what is missing, by an error of the
// kind pg.ErrReplicationRole.
func (c *Controller) KeepAccess(ctx context.Context) error {
	ctx, done, err := c.turns.begin(ctx, "look after the replication role")
	if err != nil {
		return err
	}
	defer done()
	if err := c.role.keepAccess(ctx); err != nil {
		return fmt.Errorf("look after the replication role: %w", err)
	}
	return nil
}

// TryAccess implements pg.AccessKeeper. It opens a connection as a standby does, and for a
// rewind another one as pg_rewind does, and closes them again.
func (c *Controller) TryAccess(ctx context.Context, up pg.Upstream, rewind bool) error {
	return c.peers.tryRoles(ctx, up, rewind)
}

// Ping implements pg.Pinger.
func (c *Controller) Ping(ctx context.Context, up pg.Upstream) error {
	return diagnose.Unresponsive(c.peers.tryRoles(ctx, up, false))
}

// Fence implements pg.Fencer.
func (c *Controller) Fence(ctx context.Context) error {
	ctx, done, err := c.turns.begin(ctx, "fence PostgreSQL")
	if err != nil {
		return err
	}
	defer done()
	if err := c.fencer.fence(ctx); err != nil {
		return fmt.Errorf("fence PostgreSQL: %w", err)
	}
	return nil
}

// Position implements pg.Fencer.
func (c *Controller) Position(ctx context.Context) (pg.Position, error) {
	ctx, done, err := c.turns.begin(ctx, "position")
	if err != nil {
		return pg.Position{}, err
	}
	defer done()
	position, err := c.fencer.position(ctx)
	if err != nil {
		return pg.Position{}, fmt.Errorf("position: %w", err)
	}
	return position, nil
}

// Promote implements pg.Promoter.
func (c *Controller) Promote(ctx context.Context, warrant pg.Warrant, next pg.Timeline, kept pg.Position) (pg.Promotion, error) {
	ctx, done, err := c.turns.begin(ctx, "promote PostgreSQL")
	if err != nil {
		return pg.Promotion{}, err
	}
	defer done()
	promotion, err := c.promoter.promote(ctx, warrant, next, kept)
	if err != nil {
		return pg.Promotion{}, fmt.Errorf("promote PostgreSQL to timeline %d: %w", next, err)
	}
	return promotion, nil
}

// DropSenders implements pg.Promoter. Those are meant that run when it is
// called; standbys may connect again, to walsenders that know the new setting.
func (c *Controller) DropSenders(ctx context.Context) error {
	return c.gate.endSenders(ctx)
}

// Yield implements pg.Yielder. Before it stops the server, while clients still
// write, it has the standbys flush a position: an error until then, for example
// because the target does not follow, leaves the primary as it was and wraps
// pg.ErrNotStopped. Which of the others are frozen or cut off is known from then
// on, and their walsenders are ended with the server's sessions, so that they
// cost no time.
//
// What takes long in a shutdown is its checkpoint: run Checkpoint right before.
func (c *Controller) Yield(ctx context.Context, to string) (pg.Position, error) {
	ctx, done, err := c.turns.begin(ctx, "yield")
	if err != nil {
		return pg.Position{}, err
	}
	defer done()
	end, err := c.yielder.yield(ctx, to)
	if err != nil {
		return pg.Position{}, fmt.Errorf("yield to %s: %w", to, err)
	}
	return end, nil
}

// CloseGate implements pg.Gatekeeper.
func (c *Controller) CloseGate(ctx context.Context) error {
	ctx, done, err := c.turns.begin(ctx, "close client access")
	if err != nil {
		return err
	}
	defer done()
	if _, err := c.server.mustRun(); err != nil {
		return fmt.Errorf("close client access: %w", err)
	}
	return c.gate.closeGate(ctx)
}

// OpenGate implements pg.Gatekeeper. A line of Config.HBA that PostgreSQL does
// not understand is an error, and the gate stays closed for everybody.
func (c *Controller) OpenGate(ctx context.Context) error {
	ctx, done, err := c.turns.begin(ctx, "open client access")
	if err != nil {
		return err
	}
	defer done()
	return c.gate.openGate(ctx)
}

// SetSync implements pg.SyncSetter. The value is kept across restarts of the
// server and of the controller, and across rewinds and clones.
func (c *Controller) SetSync(ctx context.Context, setting pg.SyncSetting) error {
	ctx, done, err := c.turns.begin(ctx, "set synchronous_standby_names")
	if err != nil {
		return err
	}
	defer done()
	if err := c.config.setSync(ctx, setting.String()); err != nil {
		return fmt.Errorf("set synchronous_standby_names to %q: %w", setting, err)
	}
	return nil
}

// SyncView implements pg.SyncSetter. It first ends a change of the settings that
// was cut off, with this controller's context or with the life of the one before
// it: what it shows stays in force until the next SetSync.
func (c *Controller) SyncView(ctx context.Context) (pg.SyncView, error) {
	return c.config.settledView(ctx)
}

// Checkpoint implements pg.SyncSetter.
func (c *Controller) Checkpoint(ctx context.Context) error { return c.sessions.checkpoint(ctx) }

// EnsureSlots implements pg.SlotKeeper. A slot whose WAL is gone
// (max_slot_wal_keep_size) is made anew when it is not in use: its standby needs
// a copy, and then the slot.
//
// With Config.MemberSlotsTTL a slot that was asked for once, and for so long was
// not, is dropped when it is not in use. A slot that was never asked for belongs
// to another program and stays.
func (c *Controller) EnsureSlots(ctx context.Context, slots []pg.Slot) error {
	if len(slots) == 0 {
		return nil
	}
	ctx, done, err := c.turns.begin(ctx, "keep replication slots")
	if err != nil {
		return err
	}
	defer done()
	if err := c.slots.ensureSlots(ctx, slots); err != nil {
		return fmt.Errorf("keep replication slots: %w", err)
	}
	return nil
}

// Warnings looks for what stops nothing today and hurts in weeks, in one sentence each: replication slots and prepared
// transactions that keep WAL or dead rows for nothing, slots that are used up, an archive that does not keep up or has a
// gap. It returns nothing while no server runs. ha.NodeConfig.Warnings can show them to people.
func (c *Controller) Warnings(ctx context.Context) ([]string, error) {
	if c.server.running() == nil {
		return nil, nil
	}
	texts, err := c.slots.warnings(ctx)
	if err != nil {
		return nil, fmt.Errorf("look for what PostgreSQL keeps for nothing: %w", err)
	}
	return texts, nil
}

// Reconfigure replaces the user's parameters and rules of pg_hba.conf. A server
// that runs reads them at once; what it can take only at its next start, Status
// shows as Pending. Without a server they are in force from the next start on.
//
// An error says that the former ones are in force, or will be with the next
// change: pg.ErrParameter if PostgreSQL does not take the new ones. It waits for
// the operation that runs and is ended by Stop.
func (c *Controller) Reconfigure(ctx context.Context, s Settings) error {
	if err := CheckSettings(s); err != nil {
		return fmt.Errorf("change the configuration: %w", err)
	}
	ctx, done, err := c.turns.begin(ctx, "change the configuration")
	if err != nil {
		return err
	}
	defer done()
	err = c.config.reconfigure(ctx, s)
	if err == nil {
		err = c.role.changePassword(ctx, s.ReplicationPassword)
	}
	if err != nil {
		return fmt.Errorf("change the configuration: %w", err)
	}
	return nil
}

// Rewind implements pg.Rebuilder. The data must have been shut down cleanly
// (start it as a standby and stop it fast): pg_rewind is not allowed to run
// recovery by itself, which would finish it on the old timeline. Nothing is
// changed before a dry run has passed.
func (c *Controller) Rewind(ctx context.Context, source pg.Upstream) (pg.Position, error) {
	ctx, done, err := c.turns.begin(ctx, "rewind")
	if err != nil {
		return pg.Position{}, err
	}
	defer done()
	floor, err := c.rewinder.rewind(ctx, source)
	if err != nil {
		return pg.Position{}, fmt.Errorf("rewind to %s: %w", source.Address(), err)
	}
	return floor, nil
}

// Clone implements pg.Rebuilder. The old data stays in place until the copy is
// complete; a clone that is interrupted before that is undone at the next
// operation.
func (c *Controller) Clone(ctx context.Context, source pg.Upstream) (pg.Position, error) {
	ctx, done, err := c.turns.begin(ctx, "clone")
	if err != nil {
		return pg.Position{}, err
	}
	defer done()
	floor, err := c.copier.clone(ctx, source)
	if err != nil {
		return pg.Position{}, fmt.Errorf("clone %s: %w", source.Address(), err)
	}
	return floor, nil
}

// CloneBeside implements pg.Rebuilder. There has to be as much room on the file system
// of the data directory as the data takes now, and some to spare: the copy is of the
// same databases. Where the user's own command goes is his affair.
func (c *Controller) CloneBeside(ctx context.Context, source pg.Upstream) (pg.Position, error) {
	ctx, done, err := c.turns.begin(ctx, "clone beside the data")
	if err != nil {
		return pg.Position{}, err
	}
	defer done()
	floor, err := c.besides.cloneBeside(ctx, source)
	if err != nil {
		return pg.Position{}, fmt.Errorf("clone %s beside the data: %w", source.Address(), err)
	}
	return floor, nil
}

// TakeBack implements pg.Rebuilder.
func (c *Controller) TakeBack(ctx context.Context) error {
	ctx, done, err := c.turns.begin(ctx, "take back the data from before a copy")
	if err != nil {
		return err
	}
	defer done()
	if err := c.besides.takeBack(ctx); err != nil {
		return fmt.Errorf("take back the data from before a copy: %w", err)
	}
	return nil
}

// GiveUp implements pg.Rebuilder.
func (c *Controller) GiveUp(ctx context.Context) error {
	_, done, err := c.turns.begin(ctx, "give up the data from before a copy")
	if err != nil {
		return err
	}
	defer done()
	if err := c.besides.giveUp(); err != nil {
		return fmt.Errorf("give up the data from before a copy: %w", err)
	}
	return nil
}

// Copying says how far the rewind or clone is that runs, false if none does. It may
// be called at any time. A clone by the user's own command counts what that prints
// as pg_basebackup does.
func (c *Controller) Copying() (pg.Copying, bool) {
	return c.copier.copies.current()
}

// ReleaseRejoin forgets the rewinds and clones that have failed, so that they are
// tried again: for a person who has removed the cause.
func (c *Controller) ReleaseRejoin(ctx context.Context) error {
	_, done, err := c.turns.begin(ctx, "release rewinds and clones")
	if err != nil {
		return err
	}
	defer done()
	return c.attempts.attemptsNote().Remove()
}

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/diagnose"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/postgres/swap"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/peer"
)

// copier replaces the data with a copy from another server.
type copier struct {
	*base
	config     *configuration
	server     *server
	launcher   *launcher
	peers      *peer.Client
	data       *data
	swap       *swap.Directory
	attempts   *attemptLimit
	walSaver   *walSaver
	walFetcher *walFetcher
	copies     copyTracker // the current rewind or clone
	cloned     bool        // a clone has succeeded; protected by the operation lock
}

func (c *copier) clone(ctx context.Context, source pg.Upstream) (minRecovery pg.Position, err error) {
	if err := c.server.requireUnused(ctx, "stop it first"); err != nil {
		return minRecovery, err
	}
	if err := c.swap.Repair(); err != nil {
		return minRecovery, err
	}
	if err := c.swap.MustKeepNothing(); err != nil {
		return minRecovery, err
	}
	plan, err := c.plan(ctx, source)
	if err != nil {
		return minRecovery, err
	}
	minRecovery, reused := c.reuse(ctx, plan)
	if !reused {
		if err := c.checkSpace(ctx, plan); err != nil {
			return minRecovery, err
		}
		minRecovery, err = c.replace(ctx, plan, func(journal swap.Journal) error {
			return c.putInPlace(ctx, plan, journal, swap.Removing)
		})
		if err != nil {
			return minRecovery, err
		}
	}
	c.cloned = true
	// From here on, the new data is authoritative, even if the old data cannot be removed.
	if err := c.swap.Finish(); err != nil {
		c.log.Warn("could not clean up after clone; will retry later", "error", err.Error())
	}
	return minRecovery, nil
}

// reuse tries to build the copy with Config.ReuseCommand, and reports whether it is in place.
func (c *copier) reuse(ctx context.Context, plan copyPlan) (minRecovery pg.Position, reused bool) {
	if len(c.cfg.ReuseCommand) == 0 || c.cloned {
		return minRecovery, false
	}
	var err error
	if len(c.cfg.CloneCommand) > 0 {
		plan.mayBeOld = false
		plan.sites, err = c.sitesFor(ctx, plan.source)
	}
	fill := func(ctx context.Context, plan copyPlan) error {
		defer c.copies.begin(pg.Copying{How: copyClone, From: plan.source.Address(), Since: c.clock.Now()})()
		if err := c.swap.LinkNewDirs(plan.sites); err != nil {
			return err
		}
		return c.runCloneTool(ctx, c.expandCommand(c.cfg.ReuseCommand, plan.source, plan.dir()), plan.dir())
	}
	if err == nil {
		minRecovery, err = c.build(ctx, plan, fill, func(journal swap.Journal) error {
			return c.putInPlace(ctx, plan, journal, swap.Removing)
		})
	}
	if err != nil {
		c.log.Warn("could not reuse the local files; taking a full copy", "error", err.Error())
		return minRecovery, false
	}
	c.log.Info("built the data from local files")
	return minRecovery, true
}

// copyPlan describes the source and the target directories of a clone.
type copyPlan struct {
	source   pg.Upstream
	systemID string
	lineage  pg.Lineage  // of the source
	sites    []swap.Site // starting with the data directory
	mayBeOld bool        // the copy may need WAL that the source has removed
}

// dir returns the directory that receives the copy before it replaces the data directory.
func (p copyPlan) dir() string { return p.sites[0].NewDir() }

// plan determines the target directories for a copy of source. It fails if the copy has no usable
// location or would replace data that must be kept. With a CloneCommand, the locations of
// tablespaces are unknown.
func (c *copier) plan(ctx context.Context, source pg.Upstream) (copyPlan, error) {
	remote, err := c.peers.Identify(ctx, source)
	if err != nil {
		return copyPlan{}, err
	}
	if err := c.checkReplaceable(remote.SystemID, source); err != nil {
		return copyPlan{}, err
	}
	plan := copyPlan{source: source, systemID: remote.SystemID, lineage: remote.Lineage}
	if len(c.cfg.CloneCommand) > 0 {
		plan.mayBeOld = true // Unlike pg_basebackup, the command may restore an old backup.
		data, err := c.swap.DataSite()
		plan.sites = []swap.Site{data}
		return plan, err
	}
	plan.sites, err = c.sitesFor(ctx, source)
	return plan, err
}

// sitesFor returns the directories that a copy of source replaces, including the tablespaces.
func (c *copier) sitesFor(ctx context.Context, source pg.Upstream) ([]swap.Site, error) {
	s, _, err := c.peers.OpenReplication(ctx, source)
	if err != nil {
		return nil, err
	}
	defer s.Close()
	asked, cancel := c.withStatementTimeout(ctx, "tablespace query on "+source.Address())
	defer cancel()
	spaces, err := swap.Tablespaces(asked, s)
	if err != nil {
		return nil, fmt.Errorf("could not list tablespaces of %s: %w", source.Address(), err)
	}
	return c.swap.SitesFor(spaces, source)
}

// replace builds a base backup, within the limit on failed clones.
func (c *copier) replace(ctx context.Context, plan copyPlan, swapIn func(swap.Journal) error) (pg.Position, error) {
	finish, err := c.attempts.attempt(copyClone)
	if err != nil {
		return pg.Position{}, err
	}
	minRecovery, err := c.build(ctx, plan, c.copyBase, swapIn)
	return minRecovery, errors.Join(err, finish(ctx, err))
}

// build calls the fill function to create a copy of the source alongside the data, and then calls
// the swapIn function to put the copy in place. After an error, the original data is unchanged.
func (c *copier) build(ctx context.Context, plan copyPlan, fill func(context.Context, copyPlan) error, swapIn func(swap.Journal) error) (minRecovery pg.Position, err error) {
	journal, err := c.swap.Begin(plan.source, plan.sites)
	if err != nil {
		return minRecovery, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, c.swap.Repair())
		}
	}()
	if err := fill(ctx, plan); err != nil {
		return minRecovery, diagnose.ToolFault(plan.dir(), plan.source.Address(), err)
	}
	if minRecovery, err = c.finishCopy(ctx, plan, &journal); err != nil {
		return minRecovery, err
	}
	return minRecovery, swapIn(journal)
}

// finishCopy verifies and completes a copy that is still alongside the data. It returns the minimum
// recovery point.
func (c *copier) finishCopy(ctx context.Context, plan copyPlan, journal *swap.Journal) (pg.Position, error) {
	if err := c.checkCopy(plan); err != nil {
		return pg.Position{}, err
	}
	if err := c.swap.AddWALSite(journal); err != nil {
		return pg.Position{}, err
	}
	if err := c.copyHistories(ctx, plan); err != nil {
		return pg.Position{}, err
	}
	return c.minRecovery(ctx, plan.source)
}

// checkReplaceable returns an error unless the data directory is empty or holds complete or partial
// data of this cluster. Unrelated files and another cluster's data are never replaced.
func (c *copier) checkReplaceable(systemID string, source pg.Upstream) error {
	// Such data holds no commit. It is left over if another node was faster to create the cluster.
	if c.data.isUnused() {
		return nil
	}
	known, found, err := c.data.known()
	if err != nil {
		return err
	}
	if found && known != systemID {
		return c.foreign(known, systemID, source)
	}
	if _, interrupted, err := c.data.unfinished(); err != nil || interrupted {
		return err
	}
	if _, err := datadir.Major(c.cfg.DataDir); errors.Is(err, pg.ErrNoData) {
		return nil
	} else if err != nil {
		return err
	}
	control, err := datadir.ReadControl(c.cfg.DataDir)
	if err != nil {
		c.log.Warn("could not read the data that will be replaced", "error", err.Error())
		return nil // replacing corrupt data is the purpose of a clone
	}
	if control.SystemID() != systemID {
		return c.foreign(control.SystemID(), systemID, source)
	}
	return nil
}

// foreign returns the error for local data that belongs to a different cluster than the source.
func (c *copier) foreign(here, there string, source pg.Upstream) error {
	return &pg.FaultError{
		Kind: pg.ErrForeign, Path: c.cfg.DataDir, Address: source.Address(),
		Err:    fmt.Errorf("local data has system identifier %s, but the server at %s has %s", here, source.Address(), there),
		Remedy: "set Config.DataDir and Config.StateDir to directories of the same cluster, or empty both if their contents are not needed",
	}
}

// checkSpace returns an error if there is not enough disk space for a copy. It skips the check for
// a CloneCommand, whose target locations are unknown, and if the source is too slow to list its files.
func (c *copier) checkSpace(ctx context.Context, plan copyPlan) error {
	if len(c.cfg.CloneCommand) > 0 {
		return nil
	}
	s, _, err := c.peers.OpenReplication(ctx, plan.source)
	if err != nil {
		return err
	}
	defer s.Close()
	asked, cancel := timectx.With(ctx, c.clock, c.cfg.timeouts.Source, "size query on the clone source")
	defer cancel()
	sizes, err := swap.Sizes(asked, s)
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	if err != nil {
		c.log.Warn("could not determine size of the source data; skipping the disk space check", "error", err.Error())
		return nil
	}
	return c.swap.CheckSpace(plan.sites, sizes)
}

// copyBase takes a base backup into the plan's directories.
func (c *copier) copyBase(ctx context.Context, plan copyPlan) error {
	dir := plan.dir()
	source := plan.source
	if err := c.cfg.account.MakeDir(dir, 0o700); err != nil {
		return err
	}
	defer c.copies.begin(pg.Copying{How: copyClone, From: source.Address(), Since: c.clock.Now()})()
	argv := c.expandCommand(c.cfg.CloneCommand, source, dir)
	if len(argv) == 0 {
		defer c.reserveWAL(ctx, source)()
		argv = []string{
			filepath.Join(c.cfg.BinDir, "pg_basebackup"), "-D", dir, "-d", c.peers.Conninfo(source),
			"-X", "stream", "-c", "fast", "-w", "--progress", "--label", datadir.CopyLabel, datadir.CopyStatusInterval,
		}
		escape := strings.NewReplacer("=", `\=`).Replace
		for _, s := range plan.sites[1:] {
			if s.From != "" {
				argv = append(argv, "--tablespace-mapping="+escape(s.From)+"="+escape(s.NewDir()))
			} else if s.Link == "pg_wal" {
				argv = append(argv, "--waldir="+s.NewDir())
			}
		}
	}
	return c.runCloneTool(ctx, argv, dir)
}

func (c *copier) runCloneTool(ctx context.Context, argv []string, dir string) error {
	if err := c.runCopyTool(ctx, process.Tool{Argv: argv, Configured: c.cfg.CloneCommand, Line: c.copies.line}); err != nil {
		return err
	}
	// pg_basebackup applies the source's group access to everything except the existing directory,
	// whose mode determines the permissions of the files that the server creates.
	if global, err := os.Stat(filepath.Join(dir, "global")); err == nil && global.Mode().Perm() == 0o750 {
		return os.Chmod(dir, 0o750) //nolint:gosec // as on the source
	}
	return nil
}

// reserveWAL keeps the source from removing WAL until the returned function is called. pg_basebackup
// creates its slot only after its checkpoint, so another checkpoint can remove the backup's first
// segment. The clone usually succeeds without the reservation, so a failure is only logged.
func (c *copier) reserveWAL(ctx context.Context, source pg.Upstream) (release func()) {
	s, err := c.peers.Dial(ctx, source, peer.Mixed, "")
	if err == nil {
		ctx, cancel := c.withStatementTimeout(ctx, "WAL reservation on "+source.Address())
		defer cancel()
		var created [][]string
		if created, err = s.Rows(ctx, fmt.Sprintf(reserveWALQuery, client.QuoteLiteral(source.Slot))); len(created) > 0 {
			return s.Close
		}
		s.Close()
	}
	if err != nil {
		c.log.Warn("could not reserve WAL for the clone; continuing without a reservation", "error", err.Error())
	}
	return func() {}
}

// reserveWALQuery creates a temporary slot, unless the node's own slot already retains WAL, or too
// few slots or walsenders would be left for pg_basebackup.
const reserveWALQuery = `SELECT pg_create_physical_replication_slot('clone_' || pg_backend_pid(), true, true)
WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = %s AND restart_lsn IS NOT NULL)
 AND current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots) >= 4
 AND current_setting('max_wal_senders')::int - (SELECT count(*) FROM pg_stat_replication) >= 4`

// expandCommand expands the placeholders of Config.CloneCommand in a command.
func (c *copier) expandCommand(command []string, source pg.Upstream, dir string) []string {
	fill := strings.NewReplacer("{dir}", dir, "{host}", source.Host, "{port}", strconv.Itoa(source.Port),
		"{user}", c.cfg.ReplicationUser, "{passfile}", c.cfg.passfile(), "{conninfo}", c.peers.Conninfo(source))
	argv := make([]string, len(command))
	for i, argument := range command {
		argv[i] = fill.Replace(argument)
	}
	return argv
}

// checkCopy verifies the version and system identifier of a copy before it replaces the old data.
func (c *copier) checkCopy(plan copyPlan) error {
	dir := plan.dir()
	if err := datadir.CheckVersion(dir, c.cfg.BinDir, c.cfg.version); err != nil {
		return fmt.Errorf("could not check cloned data: %w", err)
	}
	control, err := datadir.ReadControl(dir)
	if err != nil {
		return fmt.Errorf("could not check cloned data: %w", err)
	}
	if control.SystemID() != plan.systemID {
		return fmt.Errorf("could not check cloned data: %w", c.foreign(control.SystemID(), plan.systemID, plan.source))
	}
	return host.SyncDir(dir)
}

// copyHistories fetches the source's timeline history files that the base backup omitted. A standby
// on an older timeline that later follows this server requests every history file between its own
// timeline and the newest.
func (c *copier) copyHistories(ctx context.Context, plan copyPlan) error {
	return c.peers.RetryTimeouts(ctx, func() error {
		s, newest, err := c.peers.OpenReplication(ctx, plan.source)
		if err != nil {
			return fmt.Errorf("could not fetch timeline history files: %w", err)
		}
		defer s.Close()
		return c.peers.CopyHistories(ctx, s, newest.Lineage.Timeline, filepath.Join(plan.dir(), "pg_wal"))
	})
}

// putInPlace replaces the data with a finished base backup. The phase determines whether the old data
// is kept or removed. After an error, the caller must call Repair.
func (c *copier) putInPlace(ctx context.Context, plan copyPlan, journal swap.Journal, phase string) error {
	if err := c.exchange(ctx, plan, &journal); err != nil {
		return err
	}
	if plan.mayBeOld {
		if err := c.walFetcher.completeBackup(ctx, plan.source); err != nil {
			return fmt.Errorf("the restored backup cannot catch up: %w", err)
		}
	}
	return c.commit(journal, phase)
}

// exchange swaps a finished copy with the old data. Until commit, Repair swaps them back.
func (c *copier) exchange(ctx context.Context, plan copyPlan, journal *swap.Journal) error {
	// The WAL is saved only now, so that it cannot take space that the copy needs.
	forkPoint := func(own pg.Lineage) pg.LSN { return datadir.Fork(own, plan.lineage) }
	if err := c.walSaver.save(ctx, plan.source, forkPoint); err != nil {
		return err
	}
	c.swap.SaveLogs()
	if err := c.swap.Exchange(journal); err != nil {
		return err
	}
	return c.configureCopy()
}

// commit makes an exchanged copy the node's data, by advancing the journal to the given phase.
func (c *copier) commit(journal swap.Journal, phase string) error {
	control, err := datadir.ReadControl(c.cfg.DataDir)
	if err != nil {
		return err
	}
	if err := c.data.recordSystemID(control.SystemID()); err != nil {
		return err
	}
	journal.Phase = phase
	return c.swap.JournalFile().Write(journal)
}

// configureCopy adapts the copy in the data directory to this node. It restores the node's own
// configuration and user files, writes the managed settings, removes the source's placeholder
// history files, and marks the data as a standby. It must run while the marker file of the
// unfinished copy still prevents the server from starting.
func (c *copier) configureCopy() error {
	c.server.needsMessages.Store(false)
	c.swap.RestoreLogs()
	if err := c.swap.RestoreOwnFiles(); err != nil {
		return err
	}
	if err := c.data.placeSignal(true); err != nil {
		return err
	}
	if err := c.data.removePlaceholdersIfAny(); err != nil {
		return err
	}
	return c.config.prepareIsolated()
}

// minRecovery returns the minimum recovery point: the source's WAL position after the copy.
func (c *copier) minRecovery(ctx context.Context, source pg.Upstream) (pg.Position, error) {
	remote, err := c.peers.IdentifyPatiently(ctx, source)
	if err != nil {
		return pg.Position{}, fmt.Errorf("could not read minimum recovery point: %w", err)
	}
	return pg.Position{Timeline: remote.Lineage.Timeline, LSN: remote.Flushed}, nil
}

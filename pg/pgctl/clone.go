package pgctl

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/client"
	"github.com/pghad/pghad/pg/pgctl/internal/conf"
	"github.com/pghad/pghad/pg/pgctl/internal/datadir"
	"github.com/pghad/pghad/pg/pgctl/internal/diagnose"
	"github.com/pghad/pghad/pg/pgctl/internal/host"
	"github.com/pghad/pghad/pg/pgctl/internal/process"
	"github.com/pghad/pghad/pg/pgctl/internal/swap"
)

// copier replaces the data by a copy of another server.
type copier struct {
	*base
	config   *configuration
	server   *server
	launcher *launcher
	peers    *peers
	data     *data
	swap     *swap.Replacement
	attempts *attemptLimit
	copies   copyTracker // the rewind or clone under way
}

func (c *copier) clone(ctx context.Context, source pg.Upstream) (floor pg.Position, err error) {
	if err := c.server.requireUnused(ctx, "stop it first"); err != nil {
		return floor, err
	}
	if err := c.swap.Repair(); err != nil {
		return floor, err
	}
	if err := c.swap.MustKeepNothing(); err != nil {
		return floor, err
	}
	plan, err := c.plan(ctx, source)
	if err != nil {
		return floor, err
	}
	if err := c.checkSpace(ctx, plan); err != nil {
		return floor, err
	}
	floor, err = c.replace(ctx, plan, c.copyBase, func(journal swap.Journal) error {
		return c.putInPlace(journal, swap.Removing)
	})
	if err != nil {
		return floor, err
	}
	// From here on the new data is what counts, whatever happens to the old.
	if err := c.swap.Finish(); err != nil {
		c.log.Warn("cleanup after a clone postponed", "error", err.Error())
	}
	return floor, nil
}

// copyPlan is what is copied, and where to.
type copyPlan struct {
	source   pg.Upstream
	systemID string
	sites    []swap.Site // the data directory first
}

// dir is the new data directory, until it takes the place of the old one.
func (p copyPlan) dir() string { return p.sites[0].NewDir() }

// plan says where a copy of the source goes, and refuses one that would find no place, or replace what is
// needed. Where the user's own command puts tablespaces and WAL is not known.
func (c *copier) plan(ctx context.Context, source pg.Upstream) (copyPlan, error) {
	remote, err := c.peers.identify(ctx, source)
	if err != nil {
		return copyPlan{}, err
	}
	if err := c.checkReplaceable(remote.SystemID, source); err != nil {
		return copyPlan{}, err
	}
	plan := copyPlan{source: source, systemID: remote.SystemID}
	if len(c.cfg.CloneCommand) > 0 {
		data, err := c.swap.DataSite()
		plan.sites = []swap.Site{data}
		return plan, err
	}
	s, _, err := c.peers.openReplication(ctx, source)
	if err != nil {
		return copyPlan{}, err
	}
	defer s.Close()
	asked, cancel := c.withStatementTimeout(ctx, "look at the tablespaces of "+source.Address())
	defer cancel()
	spaces, err := swap.Tablespaces(asked, s)
	if err != nil {
		return copyPlan{}, fmt.Errorf("look at the tablespaces of %s: %w", source.Address(), err)
	}
	plan.sites, err = c.swap.SitesFor(spaces, source)
	return plan, err
}

// replace has a complete copy of the source made beside the data, and has it replace that. On an error the
// data is what it was.
func (c *copier) replace(ctx context.Context, plan copyPlan, fill func(context.Context, copyPlan) error, swapIn func(swap.Journal) error) (floor pg.Position, err error) {
	finish, err := c.attempts.attempt(copyClone)
	if err != nil {
		return floor, err
	}
	defer func() { err = errors.Join(err, finish(ctx, err)) }()
	journal, err := c.swap.Begin(plan.source, plan.sites)
	if err != nil {
		return floor, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, c.swap.Repair())
		}
	}()
	if err := fill(ctx, plan); err != nil {
		return floor, diagnose.ToolFault(plan.dir(), plan.source.Address(), err)
	}
	if err := c.checkCopy(plan); err != nil {
		return floor, err
	}
	if err := c.copyHistories(ctx, plan); err != nil {
		return floor, err
	}
	if floor, err = c.floor(ctx, plan.source); err != nil {
		return floor, err
	}
	return floor, swapIn(journal)
}

// checkReplaceable refuses to replace what is not a copy of this cluster's data, or the
// beginning of one: other files, or another cluster's data.
func (c *copier) checkReplaceable(systemID string, source pg.Upstream) error {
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
		c.log.Warn("data to be replaced cannot be read", "error", err.Error())
		return nil // damaged data is what a copy is for
	}
	if control.SystemID() != systemID {
		return c.foreign(control.SystemID(), systemID, source)
	}
	return nil
}

// foreign says that the data here and the server there are of two clusters.
func (c *copier) foreign(here, there string, source pg.Upstream) error {
	return &pg.FaultError{
		Kind: pg.ErrForeign, Path: c.cfg.DataDir, Address: source.Address(),
		Err:    fmt.Errorf("the data is of system %s, and the server at %s of %s", here, source.Address(), there),
		Remedy: "set DataDir and StateDir to those of the same cluster, or move away what is in both if it is not needed",
	}
}

// checkSpace refuses a copy for which there is no room. Where the user's own command copies to is not known.
func (c *copier) checkSpace(ctx context.Context, plan copyPlan) error {
	if len(c.cfg.CloneCommand) > 0 {
		return nil
	}
	s, _, err := c.peers.openReplication(ctx, plan.source)
	if err != nil {
		return err
	}
	defer s.Close()
	asked, cancel := timectx.With(ctx, c.clock, c.cfg.SourceTimeout, "size of the source's data")
	defer cancel()
	sizes, err := swap.Sizes(asked, s)
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	if err != nil {
		c.log.Warn("size of the source's data not known, free disk space not checked", "error", err.Error())
		return nil
	}
	return c.swap.MustHaveRoom(plan.sites, sizes)
}

// copyBase makes the copy beside the data.
func (c *copier) copyBase(ctx context.Context, plan copyPlan) error {
	dir, source := plan.dir(), plan.source
	if err := c.cfg.account.MakeDir(dir, 0o700); err != nil {
		return err
	}
	defer c.copies.begin(pg.Copying{How: copyClone, From: source.Address(), Since: c.clock.Now()})()
	argv := c.cloneCommand(source, dir)
	if len(argv) == 0 {
		argv = []string{
			filepath.Join(c.cfg.BinDir, "pg_basebackup"), "-D", dir, "-d", c.peers.sourceConninfo(source, ""),
			"-X", "stream", "-c", "fast", "-w", "--progress", "--label", datadir.CopyLabel,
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
	_, err := c.programs.Execute(ctx, process.Tool{Argv: argv, Line: c.copies.line})
	return err
}

// cloneCommand is the user's own command, with what it needs to know filled in.
func (c *copier) cloneCommand(source pg.Upstream, dir string) []string {
	fill := strings.NewReplacer("{dir}", dir, "{host}", source.Host, "{port}", strconv.Itoa(source.Port),
		"{user}", c.cfg.ReplicationUser, "{passfile}", c.cfg.passfile(), "{conninfo}", c.peers.sourceConninfo(source, ""))
	argv := make([]string, len(c.cfg.CloneCommand))
	for i, argument := range c.cfg.CloneCommand {
		argv[i] = fill.Replace(argument)
	}
	return argv
}

// checkCopy refuses a copy that this server could not be started on, before the old
// data gives way to it.
func (c *copier) checkCopy(plan copyPlan) error {
	dir := plan.dir()
	if err := c.cfg.checkVersion(dir); err != nil {
		return fmt.Errorf("the copy: %w", err)
	}
	control, err := datadir.ReadControl(dir)
	if err != nil {
		return fmt.Errorf("the copy: %w", err)
	}
	if control.SystemID() != plan.systemID {
		return fmt.Errorf("the copy: %w", c.foreign(control.SystemID(), plan.systemID, plan.source))
	}
	return host.SyncDir(dir)
}

// copyHistories fetches the history files that the source has and a base backup
// leaves out: a standby on an older timeline that will follow this server asks
// for each between its own and the newest.
func (c *copier) copyHistories(ctx context.Context, plan copyPlan) error {
	s, newest, err := c.peers.openReplication(ctx, plan.source)
	if err != nil {
		return fmt.Errorf("fetch the histories of timelines: %w", err)
	}
	defer s.Close()
	for timeline := pg.Timeline(2); timeline <= newest.Lineage.Timeline; timeline++ {
		path := filepath.Join(plan.dir(), "pg_wal", datadir.HistoryName(timeline))
		if there, err := host.Exists(path); err != nil || there {
			if err != nil {
				return err
			}
			continue
		}
		text, err := historyText(ctx, s, timeline)
		if client.SQLState(err) == client.UndefinedFile {
			continue // it was a copy itself once
		}
		if err != nil {
			return err
		}
		if err := c.cfg.account.WriteFile(path, []byte(text)); err != nil {
			return err
		}
	}
	return nil
}

// putInPlace puts the finished copy in the place of the old data, and ends in a phase: what
// is to become of that. An error leaves the rest to repair.
func (c *copier) putInPlace(journal swap.Journal, end string) error {
	if err := c.swap.Exchange(&journal); err != nil {
		return err
	}
	if err := c.configureCopy(); err != nil {
		return err
	}
	control, err := datadir.ReadControl(c.cfg.DataDir)
	if err != nil {
		return err
	}
	if err := c.data.belong(control.SystemID()); err != nil {
		return err
	}
	journal.Phase = end
	return c.swap.JournalNote().Write(journal)
}

// configureCopy turns the copy in the data directory into this server's own,
// before the note that keeps it from being started goes: its own files, the
// managed settings, nothing of the source's roles, always a standby.
func (c *copier) configureCopy() error {
	if err := c.swap.RestoreOwnFiles(); err != nil {
		return err
	}
	if err := c.data.placeSignal(true); err != nil {
		return err
	}
	if err := c.data.removePlaceholdersIfAny(); err != nil {
		return err
	}
	_, err := c.config.prepare(func(s *conf.State) { s.Upstream, s.GateOpen = pg.Upstream{}, false })
	return err
}

// floor is the source's position after the copy.
func (c *copier) floor(ctx context.Context, source pg.Upstream) (pg.Position, error) {
	remote, err := c.peers.identify(ctx, source)
	if err != nil {
		return pg.Position{}, fmt.Errorf("read the minimum consistent position: %w", err)
	}
	return pg.Position{Timeline: remote.Lineage.Timeline, LSN: remote.Flushed}, nil
}

package pgctl

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/diagnose"
	"github.com/pghad/pghad/internal/postgres/swap"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/archive"
	"github.com/pghad/pghad/pg/pgctl/internal/fitness"
)

// configuration applies settings to the server and verifies that they have taken effect.
type configuration struct {
	*base
	opLock     *opLock
	settings   *settingsRecord
	files      *conf.Files
	archiver   *archive.Archiver
	server     *server
	sessions   *sessions
	data       *data
	swap       *swap.Directory
	overridden string // the managed settings that Status last found overridden; protected by mu
	// requiresStandbys is true if requireStandbys has succeeded since the last setSync.
	requiresStandbys atomic.Bool
}

// change edits the settings and writes them. If the server is running, it also reloads the
// configuration and waits until a new session shows the new settings. If the call is interrupted or
// the controller is killed, the effective settings are unknown until the next change completes; see
// finishChange.
func (c *configuration) change(ctx context.Context, edit func(*conf.State)) error {
	s, err := c.prepare(edit)
	if err != nil {
		return err
	}
	server := c.server.running()
	if server == nil {
		return nil
	}
	if err := c.reload(server); err != nil {
		return err
	}
	return c.awaitRevision(ctx, server, s)
}

// reload signals the server to reload its configuration. It does not wait.
func (c *configuration) reload(server *postmaster) error {
	defer server.sessionCheck.noteReload()
	return c.cfg.effects.Run("reload", func() error { return server.Signal(syscall.SIGHUP) })
}

// rewrite writes the files for unchanged settings again, and reloads them. It does not wait.
func (c *configuration) rewrite(server *postmaster, s conf.State) error {
	if err := c.writeFiles(s); err != nil {
		return err
	}
	return c.reload(server)
}

// writeFiles writes the configuration files, after the script that they refer to.
func (c *configuration) writeFiles(s conf.State) error {
	if err := c.archiver.WriteScript(); err != nil {
		return err
	}
	return c.files.Write(s)
}

// prepare writes a change to the settings without reloading.
func (c *configuration) prepare(edit func(*conf.State)) (conf.State, error) {
	s := c.settings.current()
	edit(&s)
	s.Revision++
	c.server.noteSettings(s)
	if err := c.settings.remember(s); err != nil {
		return s, err
	}
	if err := c.writeFiles(s); err != nil || !s.GateOpen {
		return s, err
	}
	return s, c.archiver.Permit(c.server.serving)
}

// prepareIsolated writes the settings for new data, with no upstream and with client access closed.
func (c *configuration) prepareIsolated() error {
	_, err := c.prepare(func(s *conf.State) {
		s.Upstream = pg.Upstream{}
		s.GateOpen = false
	})
	return err
}

// finishChange completes an interrupted settings change. Until then, the new settings exist only in
// the state file or the configuration files. A caller could see the old values, and a later reload
// or restart would apply the new ones unexpectedly.
func (c *configuration) finishChange(ctx context.Context) error {
	return c.opLock.run(ctx, "complete pending settings change", func(ctx context.Context) error {
		if c.showsRevision(ctx, c.settings.current()) == nil {
			return nil // the change was merely in progress
		}
		c.log.Warn("repeating interrupted settings change")
		return c.change(ctx, func(*conf.State) {})
	})
}

// awaitRevision waits until the postmaster has loaded the given configuration. It checks in a new
// session, which inherits the postmaster's configuration.
//
// It cannot check a standby that accepts no session, and returns nil. The settings that protect
// commits take effect there through a restart; see neverHadOtherUpstream and isSealed.
func (c *configuration) awaitRevision(ctx context.Context, server *postmaster, want conf.State) error {
	ctx, cancel := timectx.With(ctx, c.clock, c.cfg.timeouts.Reload, "configuration reload")
	defer cancel()
	var last error
	for {
		last = c.showsRevision(ctx, want)
		if last == nil || c.server.isSessionless(ctx, server) {
			return nil
		}
		select {
		case <-server.gone:
			return fmt.Errorf("could not reload configuration: %w: %s", pg.ErrNotRunning, c.server.lastMessage(server))
		default:
		}
		if len(c.files.Altered()) > 0 { // an ALTER SYSTEM since the write may be blocking new sessions
			if err := c.rewrite(server, want); err != nil {
				return fmt.Errorf("repeat configuration reload: %w", err)
			}
		}
		if err := c.pause(ctx); err != nil {
			return errors.Join(fmt.Errorf("could not reload configuration: %w (%w)", err, last), c.rejected(context.WithoutCancel(ctx)))
		}
	}
}

// rejected returns an error with the settings that PostgreSQL refuses, if any.
func (c *configuration) rejected(ctx context.Context) error {
	ctx, cancel := c.withStatementTimeout(ctx, "check for rejected settings")
	defer cancel()
	file := c.dataPath(conf.MainFile)
	complaints, _ := c.trials.ParseFiles(ctx, c.cfg.DataDir, file) // The caller already has an error to report.
	if len(complaints) == 0 {
		return nil
	}
	return &pg.FaultError{Kind: pg.ErrParameter, Path: file, Err: errors.New(diagnose.Summarize(complaints)), Remedy: "correct the setting in that file or in Config.Parameters"}
}

// showsRevision returns nil if a new session shows the wanted revision, the upstream and
// synchronous settings have the values that were written, and the server uses the managed pg_hba.conf.
func (c *configuration) showsRevision(ctx context.Context, want conf.State) error {
	return c.sessions.withProbe(ctx, "check settings", func(p *probe) error {
		if p.shown != want.Shown() {
			return fmt.Errorf("a new session shows configuration revision %q instead of %d", p.shown, want.Revision)
		}
		row, err := p.Row(ctx, "SELECT current_setting('primary_conninfo'), current_setting('synchronous_standby_names'), current_setting('hba_file')")
		switch {
		case err != nil:
			return err
		case row[0] != c.files.Conninfo(want.Upstream):
			return errors.New("a new session shows a different primary_conninfo than was written")
		case row[1] != want.Sync:
			return fmt.Errorf("a new session shows synchronous_standby_names %q instead of %q", row[1], want.Sync)
		case !c.files.IsHBAFile(row[2]): // Client access could not be closed.
			return fmt.Errorf("the server was started with the access rules in %s instead of %s; stop it, so that it is started with the managed rules", row[2], c.dataPath(conf.HBAFile))
		}
		c.settings.confirm(p.shown)
		return nil
	})
}

func (c *configuration) reconfigure(ctx context.Context, s Settings) error {
	current := Archive(c.archiver.Settings())
	before := Settings{
		Parameters: c.files.Parameters,
		HBA:        c.files.HBA,
		SyncSlots:  c.files.SyncSlots,
		Archive:    &current,
	}
	wanted := *cmp.Or(s.Archive, &current)
	wanted.Resend = cmp.Or(wanted.Resend, defaultResend)
	s.Archive = &wanted
	if sameServerSettings(before, s) {
		if c.server.running() == nil || !s.Reload {
			return nil
		}
		return c.change(ctx, func(*conf.State) {}) // The user may have set a parameter that has a default.
	}
	if !maps.Equal(before.Parameters, s.Parameters) {
		if err := c.tryParameters(s.Parameters); err != nil {
			return err
		}
		if err := c.tryNextStart(s.Parameters); err != nil {
			return err
		}
	}
	server, err := c.server.adopt()
	if err != nil {
		return err
	}
	if err := c.use(s); err != nil {
		return err
	}
	if server == nil {
		return nil // every start writes the settings
	}
	err = c.change(ctx, func(*conf.State) {})
	if err == nil && !c.server.isSessionless(ctx, server) { // OpenGate checks the rules before a primary uses them
		var broken string
		if broken, err = c.invalidHBARules(ctx); broken != "" {
			err = &pg.FaultError{Kind: pg.ErrParameter, Path: c.dataPath(conf.HBAFile), Err: errors.New(broken), Remedy: "correct Config.HBA"}
		}
	}
	if err == nil {
		return nil
	}
	err = errors.Join(err, c.use(before))
	// If this rollback is interrupted, the next change completes it, using the values restored
	// above.
	back, cancel := timectx.With(context.WithoutCancel(ctx), c.clock, c.cfg.timeouts.Reload, "rollback to the previous configuration")
	defer cancel()
	if backErr := c.change(back, func(*conf.State) {}); backErr != nil {
		err = fmt.Errorf("%w; the previous configuration will be restored by the next change (%w)", err, backErr)
	}
	return err
}

// use makes s the settings that the next change writes.
func (c *configuration) use(s Settings) error {
	if err := c.archiver.Use(archive.Settings(*s.Archive)); err != nil {
		return err
	}
	c.files.Parameters = maps.Clone(s.Parameters)
	c.files.HBA = slices.Clone(s.HBA)
	c.files.SyncSlots = s.SyncSlots
	c.files.ArchiveCommand = c.archiver.ServerCommand()
	c.files.ArchiveTimeout = s.Archive.Timeout
	return nil
}

// invalidHBARules describes the pg_hba.conf rules that the server cannot parse, or returns "" if
// all are valid. With invalid rules, a running server keeps its previous rules and a stopped server
// fails to start.
func (c *configuration) invalidHBARules(ctx context.Context) (string, error) {
	ctx, cancel := c.withStatementTimeout(ctx, "pg_hba.conf check")
	defer cancel()
	var rules string
	err := c.sessions.withProbe(ctx, "check pg_hba.conf", func(p *probe) error {
		row, err := p.Row(ctx, fitness.InvalidRulesQuery)
		if err == nil {
			rules = row[0]
		}
		return err
	})
	return rules, err
}

// sameServerSettings reports whether two settings result in the same configuration files and
// archive commands. Both must have an Archive.
func sameServerSettings(a, b Settings) bool {
	return *a.Archive == *b.Archive &&
		maps.Equal(a.Parameters, b.Parameters) &&
		slices.Equal(a.HBA, b.HBA) &&
		a.SyncSlots == b.SyncSlots
}

// tryParameters has PostgreSQL validate the names and values of the user's parameters. An invalid
// parameter would block every later reload and prevent the server from starting.
func (c *configuration) tryParameters(parameters map[string]string) error {
	return c.runTrial(parameters, func(dir string) error { return c.trials.Parse(dir, parameters) })
}

// tryNextStart returns an error if the parameters would prevent the server's next start.
func (c *configuration) tryNextStart(parameters map[string]string) error {
	return c.runTrial(parameters, func(dir string) error { return c.trials.Start(dir, c.cfg.DataDir, parameters) })
}

func (c *configuration) runTrial(parameters map[string]string, try func(dir string) error) error {
	if len(parameters) == 0 {
		return nil
	}
	err := try(c.statePath("try"))
	if err == nil || errors.Is(err, pg.ErrParameter) {
		return err
	}
	// A failure of the test itself, such as a full disk, must not prevent the controller from
	// managing a running server.
	c.log.Warn("could not validate parameters", "error", err.Error())
	return nil
}

// restoreOverridden reapplies overridden managed settings in the background. It acts only once for
// each distinct set of names, so that it does not loop if a setting is immediately overridden
// again. After a failure, it retries after a delay.
func (c *configuration) restoreOverridden(names []string) {
	found := strings.Join(names, ", ")
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.overridden == found || c.closed {
		return
	}
	c.overridden = found
	if found == "" {
		return
	}
	c.log.Error("managed settings were overridden; restoring them", "names", found)
	c.tasks.Go(func() {
		ctx, cancel := timectx.With(c.lifetime, c.clock, 2*c.cfg.timeouts.Reload, "restore of managed settings")
		defer cancel()
		if err := c.reapply(ctx); err != nil && c.lifetime.Err() == nil {
			c.log.Error("could not restore overridden managed settings", "names", found, "error", err.Error())
			_ = timectx.Sleep(c.lifetime, c.clock, c.cfg.timeouts.Reload) // returns early on Close
			c.mu.Lock()
			defer c.mu.Unlock()
			if c.overridden == found {
				c.overridden = ""
			}
		}
	})
}

// rewriteInBackground writes the current settings again and reloads them, which needs no session.
func (c *configuration) rewriteInBackground(server *postmaster) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return
	}
	c.tasks.Go(func() {
		_, done, err := c.opLock.begin(c.lifetime, "rewrite configuration files")
		if err != nil {
			return // the server is stopping, and every start writes the files
		}
		defer done()
		// Files in an emptied data directory would prevent a clone.
		if c.server.running() != server || c.data.checkComplete() != nil {
			return
		}
		if err := c.rewrite(server, c.settings.current()); err != nil {
			c.log.Warn("could not rewrite the configuration files", "error", err.Error())
		}
	})
}

func (c *configuration) reapply(ctx context.Context) error {
	return c.opLock.run(ctx, "restore managed settings", func(ctx context.Context) error {
		return c.change(ctx, func(*conf.State) {})
	})
}

func (c *configuration) setSync(ctx context.Context, value string) error {
	defer c.requiresStandbys.Store(false)
	server, err := c.server.adopt()
	if err != nil {
		return err
	}
	if server != nil {
		return c.change(ctx, func(s *conf.State) { s.Sync = value })
	}
	edit := func(s *conf.State) { s.Sync = value }
	if err := c.swap.Repair(); err != nil {
		return err
	}
	if c.data.checkComplete() == nil {
		_, err := c.prepare(edit)
		return err
	}
	// There is no data directory to write to, so only record the value. Every start writes it.
	s := c.settings.current()
	edit(&s)
	return c.settings.remember(s)
}

func (c *configuration) currentSyncView(ctx context.Context) (pg.SyncView, error) {
	ctx, cancel := c.withStatementTimeout(ctx, "synchronous replication query")
	defer cancel()
	server := c.server.running()
	sessionless := c.server.isSessionless(ctx, server)
	if server != nil {
		server.syncUnverified.Store(sessionless)
	}
	if sessionless {
		setting, err := pg.ParseSyncSetting(c.settings.current().Sync)
		return pg.SyncView{Setting: setting}, err
	}
	view, settled, err := c.syncView(ctx)
	if err == nil && !settled {
		if err = c.finishChange(ctx); err == nil {
			view, _, err = c.syncView(ctx)
		}
	}
	if err != nil {
		return pg.SyncView{}, fmt.Errorf("could not query synchronous replication state: %w", err)
	}
	if !view.Setting.Empty() {
		if err := c.requireStandbys(ctx); err != nil {
			return pg.SyncView{}, fmt.Errorf("could not make commits wait for standbys: %w", err)
		}
	}
	return view, nil
}

// requireStandbys has the commit module make commits wait at once. After an empty setting, PostgreSQL
// leaves that to the checkpointer, which may be busy for minutes. This is not a step of setSync, so that
// it also follows a change that was interrupted.
func (c *configuration) requireStandbys(ctx context.Context) error {
	if c.requiresStandbys.Swap(true) {
		return nil
	}
	err := c.sessions.withProbe(ctx, "run statement", func(p *probe) error {
		return p.Exec(ctx, "SET pghad_hold.require_standbys = on")
	})
	if err != nil {
		c.requiresStandbys.Store(false)
	}
	return err
}

// syncView queries the state once, and reports whether the most recently written settings are in
// effect.
func (c *configuration) syncView(ctx context.Context) (view pg.SyncView, settled bool, err error) {
	var row []string
	err = c.sessions.withProbe(ctx, "run query", func(p *probe) (err error) {
		row, err = p.Row(ctx, "SELECT "+syncViewColumns+", current_setting('"+conf.RevisionParameter+"', true)")
		// If the session now shows a different revision than when it was opened, it has reloaded
		// the configuration, possibly before the postmaster did.
		settled = err == nil && row[3] == p.shown && c.settings.confirm(p.shown)
		return err
	})
	if err != nil {
		return view, false, err
	}
	view, err = parseSyncView(row)
	return view, settled, err
}

// syncViewColumns is the select list that parseSyncView parses.
const syncViewColumns = `current_setting('synchronous_standby_names'),
 CASE WHEN pg_is_in_recovery() THEN '0/0' ELSE pg_current_wal_flush_lsn() END, ` + sendersQuery

func parseSyncView(row []string) (view pg.SyncView, err error) {
	if view.Setting, err = pg.ParseSyncSetting(row[0]); err != nil {
		return view, err
	}
	if view.Flush, err = pg.ParseLSN(row[1]); err != nil {
		return view, err
	}
	if row[2] != "" {
		var senders senderRows
		err = json.Unmarshal([]byte(row[2]), &senders)
		view.Senders = senders.sorted()
	}
	return view, err
}

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/postgres/swap"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/archive"
	"github.com/pghad/pghad/pg/pgctl/internal/peer"
)

var _ pg.Controller = (*Controller)(nil)

// Controller controls one PostgreSQL server. It implements pg.Controller, whose documentation is
// its contract.
//
// Operations that change the server run one at a time; a second call waits for the first. Status,
// WaitChange, SelfCheck, SyncView and Stop may be called at any time from any goroutine. Stop
// cancels the running operation.
type Controller struct {
	*base
	lock *os.File // prevents other controllers from using StateDir

	// Each component depends only on those listed above it.
	opLock         *opLock
	settings       *settingsRecord
	archiver       *archive.Archiver
	server         *server
	sessions       *sessions
	archiveMonitor *archive.Monitor
	files          *conf.Files
	data           *data
	swap           *swap.Directory
	config         *configuration
	peers          *peer.Client
	role           *replicationRole
	slots          *slotKeeper
	consumers      *consumerKeeper
	conflicts      *conflicts
	gate           *gate
	launcher       *launcher
	fencer         *fencer
	promoter       *promoter
	yielder        *yielder
	attempts       *attemptLimit
	copier         *copier
	rewinder       *rewinder
	besideCloner   *besideCloner
	bootstrapper   *bootstrapper
	observer       *observer
	selfChecks     *selfChecks
	fitness        *fitnessChecks
}

// assemble creates the components of a controller without starting anything. The lock argument is
// the lock on the state directory, or nil for a controller that only runs checks.
func assemble(cfg Config, lock *os.File) *Controller {
	b := &base{cfg: cfg, clock: cfg.Clock, log: cfg.Logger, programs: cfg.programs(lock)}
	b.listings.Clock = cfg.Clock
	b.wantsModule.Store(!cfg.NoCommitModule)
	b.lifetime, b.end = context.WithCancel(context.Background())
	c := &Controller{base: b, lock: lock}
	c.opLock = &opLock{base: b, sem: make(chan struct{}, 1)}
	c.settings = &settingsRecord{base: b}
	c.archiver = archive.New(b.lifetime, cfg.archive(), archive.Settings(cfg.Archive))
	c.server = &server{
		base:       b,
		settings:   c.settings,
		archiver:   c.archiver,
		ended:      pg.ProcessStopped,
		generation: 1,
		changed:    make(chan struct{}),
	}
	c.sessions = &sessions{
		base:        b,
		settings:    c.settings,
		server:      c.server,
		superuser:   newPersistentSession(cfg.Superuser, "status"),
		monitor:     newPersistentSession(cfg.MonitorUser, "monitoring role"),
		maintenance: newPersistentSession(cfg.Superuser, "maintenance"),
	}
	c.archiveMonitor = archive.NewMonitor(c.archiver, c.sessions.connectFor)
	c.files = &conf.Files{
		Config:     cfg.files(c.archiver.ServerCommand()),
		Parameters: cfg.Parameters,
		HBA:        cfg.HBA,
		SyncSlots:  cfg.SyncSlots,
	}
	c.data = &data{base: b}
	c.swap = swap.New(swap.Config{
		DataDir:  cfg.DataDir,
		StateDir: cfg.StateDir,
		User:     cfg.account,
		Logger:   cfg.Logger,
	}, c.files)
	c.config = &configuration{
		base:     b,
		opLock:   c.opLock,
		settings: c.settings,
		files:    c.files,
		archiver: c.archiver,
		server:   c.server,
		sessions: c.sessions,
		data:     c.data,
		swap:     c.swap,
	}
	c.peers = peer.New(cfg.peers())
	c.role = &replicationRole{
		base:     b,
		settings: c.settings,
		server:   c.server,
		sessions: c.sessions,
		peers:    c.peers,
	}
	c.slots = newSlotKeeper(b, c.archiver, c.server, c.sessions)
	c.consumers = &consumerKeeper{
		base:     b,
		settings: c.settings,
		config:   c.config,
		server:   c.server,
		sessions: c.sessions,
		slots:    &c.slots.keeper,
	}
	c.conflicts = &conflicts{base: b, sessions: c.sessions}
	c.gate = &gate{base: b, settings: c.settings, config: c.config, server: c.server, sessions: c.sessions}
	c.launcher = &launcher{
		base:      b,
		opLock:    c.opLock,
		settings:  c.settings,
		config:    c.config,
		archiver:  c.archiver,
		server:    c.server,
		sessions:  c.sessions,
		data:      c.data,
		swap:      c.swap,
		conflicts: c.conflicts,
		gate:      c.gate,
	}
	c.fencer = &fencer{
		base:      b,
		settings:  c.settings,
		config:    c.config,
		server:    c.server,
		sessions:  c.sessions,
		data:      c.data,
		launcher:  c.launcher,
		gate:      c.gate,
		conflicts: c.conflicts,
	}
	c.promoter = &promoter{
		base:     b,
		opLock:   c.opLock,
		settings: c.settings,
		config:   c.config,
		archiver: c.archiver,
		server:   c.server,
		sessions: c.sessions,
		data:     c.data,
		launcher: c.launcher,
		gate:     c.gate,
		fencer:   c.fencer,
	}
	c.yielder = &yielder{base: b, server: c.server, sessions: c.sessions}
	c.attempts = &attemptLimit{base: b}
	c.copier = &copier{
		base:     b,
		config:   c.config,
		server:   c.server,
		launcher: c.launcher,
		peers:    c.peers,
		data:     c.data,
		swap:     c.swap,
		attempts: c.attempts,
		walSaver: &walSaver{base: b, data: c.data},
	}
	c.copier.walFetcher = &walFetcher{
		archiver: c.archiver,
		base:     b,
		server:   c.server,
		peers:    c.peers,
		fencer:   c.fencer,
		copies:   &c.copier.copies,
	}
	c.rewinder = &rewinder{
		base:     b,
		server:   c.server,
		peers:    c.peers,
		data:     c.data,
		swap:     c.swap,
		attempts: c.attempts,
		copier:   c.copier,
		launcher: c.launcher,
		fencer:   c.fencer,
	}
	c.besideCloner = &besideCloner{
		base:     b,
		server:   c.server,
		launcher: c.launcher,
		data:     c.data,
		swap:     c.swap,
		copier:   c.copier,
	}
	c.bootstrapper = &bootstrapper{
		base:     b,
		settings: c.settings,
		files:    c.files,
		config:   c.config,
		server:   c.server,
		sessions: c.sessions,
		launcher: c.launcher,
		peers:    c.peers,
		role:     c.role,
		data:     c.data,
		swap:     c.swap,
	}
	c.selfChecks = &selfChecks{base: b, server: c.server, sessions: c.sessions}
	c.observer = &observer{
		base:           b,
		settings:       c.settings,
		config:         c.config,
		archiver:       c.archiver,
		archiveMonitor: c.archiveMonitor,
		server:         c.server,
		sessions:       c.sessions,
		selfChecks:     c.selfChecks,
		installation:   newInstallation(b),
	}
	c.observer.subscriptions = &subscriptionKeeper{base: b, sessions: c.sessions}
	c.fitness = &fitnessChecks{
		base:     b,
		server:   c.server,
		config:   c.config,
		gate:     c.gate,
		tested:   map[string]int{},
		unopened: map[string]string{},
	}
	c.server.background = []func(){
		c.promoter.checkpoints.End,
		c.slots.logical.work.End,
		c.consumers.work.End,
		c.archiveMonitor.End,
		c.observer.subscriptions.work.End,
	}
	return c
}

// New validates the configuration and the data directory and returns a controller. If a server is
// already running on the data directory, the controller takes it over. New creates StateDir and
// SocketDir but does not modify the data.
func New(config Config) (*Controller, error) {
	cfg, err := config.complete()
	if err != nil {
		return nil, err
	}
	if err := cfg.checkData(); err != nil {
		return nil, err
	}
	if err := cfg.account.MakeDir(cfg.StateDir, 0o700); err != nil {
		return nil, err
	}
	if err := cfg.account.MakeDir(cfg.SocketDir, 0o755); err != nil {
		return nil, err
	}
	lock, err := cfg.lockState()
	if err != nil {
		return nil, fmt.Errorf("state directory %s: %w", cfg.StateDir, err)
	}
	c := assemble(cfg, lock)
	c.server.runner = process.New(cfg.runner())
	if c.settings.wanted, err = c.settings.load(); err == nil {
		passwordErr := c.peers.Passwords.Set(cfg.ReplicationPassword)
		parametersErr := c.config.tryParameters(cfg.Parameters) // does not need the password
		err = errors.Join(passwordErr, parametersErr)
	}
	if err != nil {
		c.end()
		return nil, errors.Join(err, c.server.runner.Close(), process.Unlock(lock))
	}
	c.server.ended = c.server.exitState(false)
	if _, err = c.server.adopt(); err == nil {
		err = c.bootstrapper.endRecovery()
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	if c.server.running() != nil { // An earlier release has started the server without the script.
		if err := c.archiver.WriteScript(); err != nil {
			c.log.Warn("could not write the archive script", "error", err.Error())
		}
	}
	c.launcher.scheduleZeroFill()
	if c.settings.current().NoRecycle && c.server.running() != nil {
		c.promoter.scheduleCheckpoint(true)
	}
	return c, nil
}

// Check validates the configuration and the data directory as New does, but makes no changes. It
// can be used while another controller is running.
func Check(config Config) error {
	c, err := config.forCheck()
	if err != nil {
		return err
	}
	defer c.end()
	if err := c.cfg.checkData(); err != nil {
		return err
	}
	_, errData := c.swap.DataSite()
	_, errLinked := c.swap.LinkedSites()
	if err := errors.Join(errData, errLinked); err != nil {
		return fmt.Errorf("data directory layout does not support re-cloning: %w", err)
	}
	c.cfg.Parameters = overlay(c.cfg.Defaults, c.cfg.Parameters)
	if len(c.cfg.Parameters) == 0 {
		return nil
	}
	return withTempDir("test parameters", func(dir string) error {
		if err := c.config.readParameters(filepath.Join(dir, "try"), c.cfg.Parameters); err != nil {
			return err
		}
		if _, err := datadir.Major(c.cfg.DataDir); err != nil {
			return c.bootstrapper.tryNewServer(dir, c.cfg.Parameters)
		}
		return c.config.tryStart(filepath.Join(dir, "start"), c.cfg.DataDir, c.cfg.Parameters)
	})
}

// CheckTLS implements servercheck.Inspector.
func (i inspector) CheckTLS(address string) error {
	c, err := i.config.forCheck()
	if err != nil {
		return err
	}
	defer c.end()
	return c.files.CheckTLS(address, c.cfg.Clock.Now())
}

// CertificateFile implements servercheck.Inspector.
func (i inspector) CertificateFile() (string, error) {
	// An agent calls this periodically, so it skips the validation, which runs PostgreSQL's binaries.
	i.config.defaults()
	files := conf.Files{Config: i.config.files(""), Parameters: i.config.Parameters}
	path, _, err := files.Certificate()
	return path, err
}

// CheckUpstream implements servercheck.Inspector.
func (i inspector) CheckUpstream(ctx context.Context, up pg.Upstream) error {
	c, err := i.config.forCheck()
	if err != nil {
		return err
	}
	defer c.end()
	c.peers.Passwords.SetForCheck(c.cfg.ReplicationPassword)
	if err := c.peers.TryRoles(ctx, up, true); err != nil {
		return err
	}
	if _, err := datadir.Major(c.cfg.DataDir); err != nil {
		if err := c.requireProtectionOf(ctx, up); err != nil {
			return err
		}
		plan, err := c.copier.plan(ctx, up)
		if err != nil {
			return err
		}
		return c.copier.checkSpace(ctx, plan)
	}
	return nil
}

// withTempDir calls the given function with a temporary directory that the server's user can
// access, and then removes the directory.
func withTempDir(what string, try func(dir string) error) error {
	dir, err := os.MkdirTemp("", "pghad-check-")
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	defer os.RemoveAll(dir)                      //nolint:errcheck // best-effort cleanup of a temporary directory
	if err := os.Chmod(dir, 0o755); err != nil { //nolint:gosec // the server's user must be able to enter the directory
		return fmt.Errorf("%s: %w", what, err)
	}
	return try(dir)
}

// Close cancels running operations and releases the controller's resources. The server and its
// guard keep running, and the guard still enforces the last deadline. If this controller started
// the postmaster or the guard, one goroutine remains until that process exits, so that it does not
// become a zombie.
func (c *Controller) Close() error {
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return nil
	}
	c.closed = true
	if c.opLock.cancelOp != nil {
		c.opLock.cancelOp(process.ErrClosed)
	}
	c.mu.Unlock()
	c.opLock.sem <- struct{}{}
	defer func() { <-c.opLock.sem }()
	c.end()
	c.sessions.superuser.close()
	c.sessions.monitor.close()
	c.sessions.maintenance.close()
	c.sessions.probes.put(nil)
	c.peers.Close()
	c.server.stopBackgroundTasks()
	c.launcher.zeroFill.End()
	c.tasks.Wait()
	c.archiver.Wait()
	return errors.Join(c.server.runner.Close(), process.Unlock(c.lock))
}

// forCheck validates the configuration and returns a controller that has not touched any file or
// process. The caller must call its end function.
func (cfg Config) forCheck() (*Controller, error) {
	cfg.effects = host.Effects{}
	completed, err := cfg.complete()
	if err != nil {
		return nil, err
	}
	return assemble(completed, nil), nil
}

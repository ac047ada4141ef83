package pgctl

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/postgres/swap"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/archive"
	"github.com/pghad/pghad/pg/pgctl/internal/fitness"
	"github.com/pghad/pghad/pg/pgctl/internal/peer"
	"github.com/pghad/pghad/pg/pgctl/internal/slots"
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

	// These run the server and apply its settings.
	opLock   *opLock
	settings *settingsRecord
	archiver *archive.Archiver
	server   *server
	sessions *sessions
	files    *conf.Files
	data     *data
	swap     *swap.Directory
	config   *configuration

	// These change the server's role.
	gate     *gate
	launcher *launcher
	fencer   *fencer
	promoter *promoter
	yielder  *yielder

	// These maintain what other servers need for replication.
	peers        *peer.Client
	role         *replicationRole
	slots        *slots.Manager
	logicalSlots *slots.Logical
	consumers    *consumerKeeper

	// These create or replace the data.
	bootstrapper *bootstrapper
	copier       *copier
	rewinder     *rewinder

	// These observe the server.
	archiveMonitor *archive.Monitor
	selfChecks     *selfChecks
	disks          []*diskProbe
	observer       *observer
	fitness        *fitness.Checker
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
	c.mu.Unlock()
	release := c.opLock.close()
	defer release()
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

// assemble creates the components of a controller without starting anything. The lock argument is
// the lock on the state directory, or nil for a controller that only runs checks.
func assemble(cfg Config, lock *os.File) *Controller {
	c := &Controller{base: newBase(cfg, lock), lock: lock}
	c.assembleServer()
	c.assembleRoleChanges()
	c.assembleReplication()
	c.assembleDataChanges()
	c.assembleObservers()
	c.server.background = []func(){
		c.promoter.checkpoints.End,
		c.logicalSlots.End,
		c.consumers.work.End,
		c.archiveMonitor.End,
		c.observer.subscriptions.work.End,
	}
	return c
}

func (c *Controller) assembleServer() {
	cfg := &c.cfg
	c.opLock = &opLock{sem: make(chan struct{}, 1)}
	c.settings = &settingsRecord{base: c.base}
	c.archiver = archive.New(c.lifetime, cfg.archive(), archive.Settings(cfg.Archive))
	c.server = &server{
		base:       c.base,
		settings:   c.settings,
		archiver:   c.archiver,
		ended:      pg.ProcessStopped,
		generation: 1,
		changed:    make(chan struct{}),
	}
	c.sessions = &sessions{
		base:        c.base,
		settings:    c.settings,
		server:      c.server,
		superuser:   newPersistentSession(cfg.Superuser, "status"),
		monitor:     newPersistentSession(cfg.MonitorUser, "monitoring role"),
		maintenance: newPersistentSession(cfg.Superuser, "maintenance"),
	}
	c.files = &conf.Files{
		Config:     cfg.files(c.archiver.ServerCommand()),
		Parameters: cfg.Parameters,
		HBA:        cfg.HBA,
		SyncSlots:  cfg.SyncSlots,
	}
	c.data = &data{base: c.base}
	c.swap = swap.New(swap.Config{DataDir: cfg.DataDir, StateDir: cfg.StateDir, User: cfg.account, Logger: c.log}, c.files)
	c.config = &configuration{
		base:     c.base,
		opLock:   c.opLock,
		settings: c.settings,
		files:    c.files,
		archiver: c.archiver,
		server:   c.server,
		sessions: c.sessions,
		data:     c.data,
		swap:     c.swap,
	}
}

func (c *Controller) assembleRoleChanges() {
	conflicts := &conflicts{base: c.base, sessions: c.sessions}
	c.gate = &gate{base: c.base, settings: c.settings, config: c.config, server: c.server, sessions: c.sessions}
	c.launcher = &launcher{
		base:      c.base,
		opLock:    c.opLock,
		settings:  c.settings,
		config:    c.config,
		archiver:  c.archiver,
		server:    c.server,
		sessions:  c.sessions,
		data:      c.data,
		swap:      c.swap,
		conflicts: conflicts,
		gate:      c.gate,
	}
	c.fencer = &fencer{
		base:      c.base,
		settings:  c.settings,
		config:    c.config,
		server:    c.server,
		sessions:  c.sessions,
		data:      c.data,
		launcher:  c.launcher,
		gate:      c.gate,
		conflicts: conflicts,
	}
	c.promoter = &promoter{
		base:     c.base,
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
	c.yielder = &yielder{base: c.base, server: c.server, sessions: c.sessions}
}

func (c *Controller) assembleReplication() {
	c.peers = peer.New(c.cfg.peers())
	c.role = &replicationRole{base: c.base, settings: c.settings, server: c.server, sessions: c.sessions, peers: c.peers}
	c.slots = &slots.Manager{
		Log:       c.log,
		Clock:     c.clock,
		Effects:   c.cfg.effects,
		TTL:       c.cfg.MemberSlotsTTL,
		Stream:    c.sessions.stream,
		StateFile: host.NewStateFile[slots.Requested](c.cfg.account, c.statePath("slots.json")),
	}
	c.logicalSlots = &slots.Logical{
		Connect: func(ctx context.Context, database string) (*client.Session, error) {
			return c.sessions.connectTo(ctx, c.cfg.Superuser, database)
		},
		Failover: c.cfg.version >= conf.SyncedSlotsVersion,
		Effects:  c.cfg.effects,
	}
	c.consumers = &consumerKeeper{
		base:     c.base,
		settings: c.settings,
		config:   c.config,
		server:   c.server,
		sessions: c.sessions,
		slots:    c.slots,
	}
}

func (c *Controller) assembleDataChanges() {
	c.bootstrapper = &bootstrapper{
		base:     c.base,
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
	c.copier = &copier{
		base:     c.base,
		config:   c.config,
		server:   c.server,
		launcher: c.launcher,
		peers:    c.peers,
		data:     c.data,
		swap:     c.swap,
		attempts: &attemptLimit{base: c.base},
		walSaver: &walSaver{base: c.base, data: c.data},
	}
	c.copier.walFetcher = &walFetcher{
		base:     c.base,
		archiver: c.archiver,
		server:   c.server,
		peers:    c.peers,
		fencer:   c.fencer,
		copies:   &c.copier.copies,
	}
	c.rewinder = &rewinder{copier: c.copier, fencer: c.fencer}
}

func (c *Controller) assembleObservers() {
	c.archiveMonitor = archive.NewMonitor(c.archiver, c.sessions.connectFor)
	c.selfChecks = &selfChecks{base: c.base, server: c.server, sessions: c.sessions}
	c.disks = []*diskProbe{{base: c.base, dir: probeDir}, {base: c.base, dir: "pg_wal"}}
	c.observer = &observer{
		base:           c.base,
		settings:       c.settings,
		config:         c.config,
		archiveMonitor: c.archiveMonitor,
		server:         c.server,
		sessions:       c.sessions,
		selfChecks:     c.selfChecks,
		installation:   newInstallation(c.base),
		subscriptions:  &subscriptionKeeper{base: c.base, sessions: c.sessions},
	}
	c.fitness = &fitness.Checker{
		Server: checkedServer{c.gate},
		Config: c.cfg.files(""),
		Socket: c.cfg.socketPath(),
		Trials: c.trials,
		Clock:  c.clock,
	}
}

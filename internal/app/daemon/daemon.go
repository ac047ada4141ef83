package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/metrics"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/preflight"
	"github.com/pghad/pghad/internal/app/replace"
	"github.com/pghad/pghad/internal/app/replace/journal"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/healthmetrics"
	"github.com/pghad/pghad/internal/reaper"
	"github.com/pghad/pghad/pg"
)

// stopTimeout limits the shutdown of PostgreSQL after the node has failed.
const stopTimeout = 30 * time.Second

// Options holds the inputs of Run other than the configuration.
type Options struct {
	Logger  *slog.Logger
	Version string // published in the node's record

	// Read reloads the local configuration, without the cluster-wide settings. It is called for
	// every value received from Hangups. If it is nil, the local configuration never changes.
	Read    func() (*config.Config, error)
	Hangups <-chan struct{}
	// SetLevel changes the minimum level of Logger. It may be nil.
	SetLevel func(level string)

	Extensions Extensions
}

// Run runs a node. The base argument is the local configuration, which Run merges with the
// cluster-wide configuration. When ctx is canceled, Run stops PostgreSQL, releases the locks and
// returns nil. Changes to the cluster-wide configuration are applied automatically, and changes to
// the local file on reload.
//
// An unreachable store is not an error: Run retries, and logs the problem immediately and then once
// a minute. A *config.Error or ha.ErrForeignData means that the configuration does not match this
// host or this cluster, or that another process is using the state directory. Configuration errors
// are detected before anything is written to disk.
func Run(ctx context.Context, base *config.Config, opts Options) error {
	logger := opts.Logger
	store, release, err := opts.Extensions.openStore(ctx, base, logger)
	if err != nil {
		return err
	}
	defer release()
	resumes := findsOwnPrimary(base)
	checks := preflight.Start{Store: store, Logger: logger, Resumes: resumes}
	var (
		at       localnode.Address
		warnings []config.Problem
	)
	err = awaitNetwork(ctx, logger, func() (err error) {
		at, warnings, err = checks.CheckHost(ctx, base)
		return err
	})
	if err != nil {
		return unlessCanceled(ctx, err)
	}
	startMember := embedded.Start
	if resumes {
		preferOtherMembers(base, store)
		startMember = embedded.StartInBackground
	}
	own, err := startMember(ctx, base, logger)
	if err != nil {
		return err
	}
	lost := startLostWatch(ctx, base, own, logger)
	defer lost.close() // stops the member after the node has released its locks
	if err := awaitHandover(ctx, base, store, logger); err != nil {
		return unlessCanceled(ctx, err)
	}
	grace := replace.StartClaimGrace(ctx, base, store)
	defer grace.Stop()
	return lost.supervise(ctx, at, func(ctx context.Context, again bool) (err error) {
		if again && opts.Read != nil { // The node may have reloaded its configuration.
			if base, err = opts.Read(); err != nil {
				return err
			}
		}
		a := &agent{
			Options:  opts,
			at:       at,
			warnings: warnings,
			store:    store,
			grace:    grace,
			api:      &restAPI{store: store, host: at.Host, logger: logger},
			resumes:  resumes && !again,
		}
		return a.runGenerations(ctx, base)
	})
}

// agent holds what lasts from one run of the node to the next.
type agent struct {
	Options
	at       localnode.Address
	warnings []config.Problem
	resumes  bool // the next run finds the node's primary running; see findsOwnPrimary
	store    dcs.Store
	grace    *replace.ClaimGrace
	api      *restAPI
	settings *settings // of the current run, once its node exists

	postponed func(context.Context) // runs the checks that the current run has left out; may be nil
}

// runGenerations runs the node, and starts it again after each replacement of its data.
func (a *agent) runGenerations(ctx context.Context, base *config.Config) error {
	defer a.api.close()
	replacements := replace.NewAgent(replaceHost{a.at}, a.store, a.api.serveIdle, a.Logger)
	defer replacements.Close()
	for {
		if err := replacements.Resume(ctx, base); err != nil || ctx.Err() != nil {
			return unlessCanceled(ctx, err)
		}
		run := replacements.NewRun(ctx)
		err := a.runOnce(ctx, base, run)
		if a.settings != nil { // The node may have reloaded its configuration.
			base = a.settings.checked.Load()
			a.settings = nil
		}
		if again, err := run.Finish(ctx, base, err); !again {
			return err
		}
		if a.Read == nil {
			continue
		}
		// An upgrade may have changed the PostgreSQL binaries. Clients are waiting, so a mistake in the
		// file must not stop the agent.
		if reread, err := a.Read(); err == nil {
			base = reread
		} else {
			a.Logger.ErrorContext(ctx, "could not read the configuration; continuing with the previous one", "error", err)
		}
	}
}

// runOnce performs the startup checks and runs the node until ctx is canceled or the node's data is
// replaced (replace.ErrReplaced).
func (a *agent) runOnce(ctx context.Context, base *config.Config, run *replace.Run) error {
	logger := a.Logger
	start := startConfig{StartConfig: localnode.ChooseConfig(ctx, base, a.store, logger)}
	cfg := start.Config
	checks := preflight.Start{Store: a.store, Logger: logger, Resumes: a.resumes}
	a.resumes = false
	checked, err := checks.CheckNode(ctx, cfg, a.at)
	if err != nil {
		return err
	}
	if !checks.Resumes && checked.StoreErr == nil {
		if err := checkNotRemoved(ctx, cfg, a.store); err != nil {
			return err
		}
	}
	preflight.LogWarnings(ctx, logger, slices.Concat(a.warnings, checked.Warnings))
	a.postponed = checked.Postponed
	start.takesOver = checked.TakesOver
	start.binDir = checked.BinDir
	start.grace = a.grace
	start.grow = run.PrepareClone(ctx, cfg)
	var peerAPI *peerAPI
	err = awaitNetwork(ctx, logger, func() (err error) {
		peerAPI, err = a.api.open(ctx, cfg)
		return err
	})
	if err != nil {
		return unlessCanceled(ctx, err)
	}
	if peerAPI == nil && len(a.Extensions.Routes) > 0 {
		return cfg.Problem("api", "is required because this program adds HTTP routes; set api.username and api.password_file, or api.tls")
	}
	watch := &storeWatch{logger: logger}
	if checked.StoreErr != nil {
		watch.check(ctx, time.Now(), storeStatus(checked.StoreErr))
	}
	orphans, err := reaper.Start(reaper.Config{})
	switch {
	case errors.Is(err, reaper.ErrUnsupported):
		logger.WarnContext(ctx, "this process cannot reap orphaned child processes", "reason", err)
	case err != nil:
		return fmt.Errorf("could not start the reaper for orphaned processes: %w", err)
	default:
		defer orphans.Stop()
	}
	return a.runNode(ctx, start, peerAPI, watch, run)
}

// runNode creates the local components, which may write to the state directory, and runs the node.
func (a *agent) runNode(ctx context.Context, start startConfig, peerAPI *peerAPI, watch *storeWatch, run *replace.Run) (err error) {
	at := a.at
	store := a.store
	opts := a.Options
	logger := a.Logger
	found, err := localnode.ServerRunning(start.Base)
	if err != nil {
		return err
	}
	controller, err := start.openController(ctx, at, logger)
	if err != nil {
		return err
	}
	server, hasData := controller.(bootstrapController)
	cfg := start.Config
	defer func() { err = errors.Join(err, controller.Close()) }()
	wrapped := opts.Extensions.wrap(controller)
	defer writePIDFile(ctx, cfg.AgentPIDFile(), logger)()
	if err := linkLog(cfg); err != nil {
		return err
	}
	disk, err := ha.FileDisk(cfg.Postgres.StateDir)
	if err != nil {
		return cfg.Problem("postgres.state_dir", err.Error())
	}
	systemd := newService(logger, cfg.Timing.HA())
	changes := newSettings(logger, start.StartConfig)
	changes.controller = controller
	changes.peerAPI = peerAPI
	changes.service = systemd
	changes.read = opts.Read
	changes.level = opts.SetLevel
	changes.host = at.Host
	certificates := preflight.NewCertificateCheck(changes.current.Load, at, start.binDir, logger)
	watched := newWatched(start, changes, controller, certificates, a)
	watched.site = &siteWatch{settings: changes, peers: peerAPI}
	defer watched.nextStart.Close()
	warnings := watchWarnings(watched, logger)
	warmer := newWarmer(changes, server, logger)
	parts := a.nodeConfig(cfg, peerAPI)
	parts.Postgres = wrapped
	parts.Disk = disk
	parts.Store = watched.writes
	parts.AfterDrain = run.AfterDrain
	parts.Warmth = warmer.Percent
	parts.Warnings = func() []pg.Warning {
		return slices.Concat(warnings.current(), changes.warnings(), run.Warnings(),
			preflight.ExposureWarnings(changes.current.Load(), a.store, at.Host))
	}
	parts.Events = opts.Extensions.events(changes.notifyRecord)
	parts.Effects = run.YieldToRestore(ctx, cfg, start.grace, systemd.effects())
	parts.Policy = opts.Extensions.policy(run.Policy(ctx, cfg))
	node, collector, err := metrics.NewNode(parts)
	if err == nil {
		err = node.Reconfigure(nodeSettings(cfg, nil))
	}
	if err != nil {
		return fmt.Errorf("node %s: %w", cfg.Node, err)
	}
	changes.node = node
	changes.status = node.Status
	a.settings = changes
	if err := changes.initOperator(store); err != nil {
		return err
	}
	changes.cacheInitial(ctx, start.Loaded)
	changes.publish(start.Problem)
	hooks := newHooks(cfg, stores.Announcer(cfg, at.Host, at.Port, peerAPI.address(), logger), logger)
	cluster := &clusterWatch{cfg: cfg, store: store, node: node, logger: logger, storeWarnings: warnings.aboutStore}
	attached := replace.Node{Node: node, Config: changes.current.Load}
	if peerAPI != nil {
		attached.Peers = peerAPI.Client
	}
	running := run.Attach(attached)
	archived := newArchivedWatch(cfg, node.Status, server.Connect, logger)
	err = peerAPI.serve(node,
		hooks.withPooler,
		changes.withAdmin(node),
		withMetrics(logger, collector, certificates, archived, healthmetrics.New(cfg.Cluster, cfg.Node, node.Status, cluster.reading)),
		withExplain(cfg.Namespace, cluster),
		opts.Extensions.addRoutes,
		run.AddRoutes,
		withServerRoutes(ctx, warmer, changes.current.Load, hasData),
		watched.heartbeats.observe,
	)
	if err != nil {
		return err
	}
	logger.InfoContext(ctx, "starting node", "cluster", cfg.Cluster, "node", cfg.Node, "version", opts.Version,
		"postgres", net.JoinHostPort(at.Host, strconv.Itoa(at.Port)), "listen", strings.Join(at.Listen, ","), "store", opts.Extensions.describeStore(cfg),
		"api", cmp.Or(peerAPI.address(), "none"))
	changes.hooks = hooks
	loopbacks := &loopbackWatch{cfg: cfg, at: at, store: store, logger: logger}
	revocations := &revocationWatch{settings: changes, status: node.Status, store: store, site: watched.site, logger: logger}
	if hasData {
		revocations.server = server.Connect
	}
	// This comes last, because clients cannot write from here until the node becomes the leader.
	if err := a.takeOver(ctx, start, server); err != nil {
		return fmt.Errorf("node %s: %w", cfg.Node, err)
	}
	if hasData {
		replace.ResumePrimary(ctx, cfg, store, disk, server.Controller, logger)
	}
	err = runWithTasks(ctx, running, node, systemd,
		func(ctx context.Context) { loopbacks.run(ctx, node, run.StopNode) },
		func(ctx context.Context) { watchBinaries(ctx, start, node, run.StopNode, logger) },
		func(ctx context.Context) { run.Background(ctx, cfg) },
		func(ctx context.Context) { watch.run(ctx, node, clusterview.NewAddressBook(cfg)) },
		func(ctx context.Context) { revokePermit(ctx, cfg, store, logger) },
		warnings.run,
		cluster.run,
		revocations.run,
		archived.run,
		warmer.Run,
		func(ctx context.Context) {
			run.CollectStatistics(ctx, cfg)
			warmer.Recount(ctx) // It comes second, so that it skips what an upgrade has analyzed.
		},
		func(ctx context.Context) { systemd.run(ctx, node) },
		func(ctx context.Context) { changes.run(ctx, opts.Hangups) },
		func(ctx context.Context) {
			if hasData { // Callbacks, poolers and service discovery would lead clients to a witness.
				hooks.run(ctx, node, controller)
			}
		},
		func(ctx context.Context) { runTrimmer(ctx, logger) })
	return a.finishNode(ctx, cfg, controller, !found || start.takesOver, err)
}

// nodeConfig returns the settings of the node that do not depend on its components.
func (a *agent) nodeConfig(cfg *config.Config, peerAPI *peerAPI) ha.NodeConfig {
	return ha.NodeConfig{
		Namespace:      cfg.Namespace,
		Cluster:        cfg.Cluster,
		Name:           cfg.Node,
		API:            peerAPI.forNode(),
		StoreHosts:     storeHosts(cfg),
		Host:           a.at.Host,
		Port:           a.at.Port,
		Place:          statedir.Place(cfg),
		Timing:         cfg.Timing.HA(),
		Mode:           quorum.Mode(cfg.Mode),
		Bootstrap:      setup.MayBootstrap(cfg),
		SingleNode:     cfg.SingleNode,
		TrustedNetwork: true, // Package preflight applies the rule, and trusted_network can change while the node runs.
		Existing:       cfg.BootstrapFrom == config.FromExisting,
		Standby:        cfg.BootstrapFrom == config.FromStandby,
		Version:        a.Version,
		Logger:         a.Logger,
	}
}

// takeOver adopts a server that Patroni or its previous service has run, if there is one.
func (a *agent) takeOver(ctx context.Context, start startConfig, server bootstrapController) error {
	cfg := start.Config
	if localnode.HasMark(cfg, statedir.ReleaseFile) { // After a fallback, the cluster may exist, and no bootstrap would do this.
		if err := server.TakeOver(ctx, cfg.Existing.ConfigFile); err != nil {
			return err
		}
		return durable.Remove(filepath.Join(cfg.Postgres.StateDir, statedir.ReleaseFile))
	}
	if !start.takesOver {
		return nil
	}
	a.Logger.InfoContext(ctx, "restarting PostgreSQL to take it over from Patroni", "patroni", cfg.Existing.Patroni)
	return server.TakeOver(ctx, cfg.Existing.ConfigFile)
}

// finishNode cleans up after a node that has ended with err.
func (a *agent) finishNode(ctx context.Context, cfg *config.Config, controller nodeController, startedServer bool, err error) error {
	_, hasData := controller.(bootstrapController)
	if runs, unknown := localnode.ServerRunning(cfg); hasData && unknown == nil && !runs {
		if err := journal.NoteEnd(context.WithoutCancel(ctx), cfg); err != nil {
			a.Logger.DebugContext(ctx, "could not record the final WAL position of the data", "error", err)
		}
	}
	if err != nil {
		err = fmt.Errorf("node %s: %w", cfg.Node, err)
		if startedServer && !errors.Is(err, replace.ErrReplaced) { // Do not leave a server running that this process started.
			err = errors.Join(err, stopServer(controller))
		}
		return err
	}
	a.Logger.Info("node stopped", "cluster", cfg.Cluster, "node", cfg.Node)
	return nil
}

// runWithTasks runs the node together with its background tasks, which stop after the node does. It
// returns the node's error, or the cause with which the running context was canceled before ctx.
func runWithTasks(ctx, running context.Context, node *ha.Node, systemd *service, tasks ...func(context.Context)) error {
	watching, stop := context.WithCancel(context.WithoutCancel(ctx))
	var wait sync.WaitGroup
	for _, task := range tasks {
		wait.Go(func() { task(watching) })
	}
	defer context.AfterFunc(running, func() {
		// In these cases the process keeps running, so it must not notify systemd that it is stopping.
		// systemd would kill it.
		if cause := context.Cause(running); !errors.Is(cause, replace.ErrReplaced) && !errors.Is(cause, errFenced) {
			systemd.stopping()
		}
	})()
	err := node.Run(running)
	if err == nil && ctx.Err() == nil {
		err = context.Cause(running)
	}
	stop()
	wait.Wait()
	return err
}

// unlessCanceled returns err, or nil if ctx is canceled, which is a normal shutdown.
func unlessCanceled(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil //nolint:nilerr // cancellation is a normal shutdown
	}
	return err
}

// stopServer stops PostgreSQL after the node has failed.
func stopServer(controller nodeController) error {
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	if err := controller.Stop(ctx, pg.StopFast); err != nil {
		return fmt.Errorf("could not stop PostgreSQL: %w", err)
	}
	return nil
}

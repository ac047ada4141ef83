package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/metrics"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/member"
	"github.com/pghad/pghad/internal/app/succession"
	"github.com/pghad/pghad/internal/reaper"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// stopTimeout bounds the stop of a server whose node has given up.
const stopTimeout = 30 * time.Second

// Options are what Run needs beside its configuration.
type Options struct {
	Logger  *slog.Logger
	Version string // is published with the node's record

	// Read reads the configuration again, without a record of the cluster, when
	// Hangups gives a value. nil: what the node has started with stays.
	Read    func() (*config.Config, error)
	Hangups <-chan struct{}
	// SetLevel sets the least severity that Logger logs; may be nil.
	SetLevel func(level string)
}

// Run runs the node that base and the cluster's record describe until ctx ends; then
// it stops PostgreSQL, releases the locks and returns nil. Meanwhile it takes up
// what changes in the record, and in the file when it is told to.
//
// A store that cannot be reached is said at first and once a minute, and tried
// again; it is no error. *config.Error and ha.ErrForeignData say that the
// configuration does not fit this machine or this cluster, or that another
// process uses the state directory; what is wrong with the configuration is
// found before anything is written to disk.
func Run(ctx context.Context, base *config.Config, opts Options) error {
	logger := opts.Logger
	store, err := OpenStore(ctx, base, logger)
	if err != nil {
		return err
	}
	defer store.Close() //nolint:errcheck // nothing depends on it any more
	if err := checkMachine(base); err != nil {
		return err
	}
	var (
		at      address
		remarks []config.Problem
	)
	err = awaitNetwork(ctx, logger, func() (err error) {
		at, remarks, err = findAddress(ctx, base)
		return err
	})
	if err != nil {
		return unlessEnded(ctx, err)
	}
	own, err := member.Start(ctx, base, logger)
	if err != nil {
		return err
	}
	defer own.Close() // after the node, which releases its locks first
	for {
		if err := succeed(ctx, base, at, store, logger); err != nil || ctx.Err() != nil {
			return unlessEnded(ctx, err)
		}
		err := runOnce(ctx, base, at, remarks, store, opts)
		if ctx.Err() != nil || !errors.Is(err, errReplaced) && (err == nil || !isBehind(ctx, base, store, logger)) {
			return err
		}
		awaitClaimRelease(ctx, base, store, logger)
		if opts.Read != nil { // the programs of PostgreSQL may be others from now on
			if base, err = opts.Read(); err != nil {
				return err
			}
		}
	}
}

// runOnce checks what the node is to run with, and runs it until ctx ends, or until its data is replaced (errReplaced).
func runOnce(ctx context.Context, base *config.Config, at address, remarks []config.Problem, store dcs.Store, opts Options) error {
	logger := opts.Logger
	start := newStart(ctx, base, store, logger)
	cfg := start.config
	running, err := ownServerRuns(cfg)
	if err != nil {
		return err
	}
	seen, err := checkStore(ctx, cfg, at, store, !running)
	if err != nil {
		return err
	}
	if err := checkOrigin(cfg, at, seen, logger); err != nil {
		return err
	}
	if start.takesOver, err = checkTakeOver(ctx, cfg, at, seen, logger); err != nil {
		return err
	}
	start.binDir = seen.binDir
	start.grow = growth(ctx, cfg, at, store, seen.binDir, logger)
	if err := pgctl.CheckTLS(controllerConfig(cfg, at, seen.binDir, logger), at.host); err != nil {
		remarks = append(remarks, cfg.Remark("postgres.replication.sslmode", config.InKeys(err.Error())))
	}
	for _, remark := range slices.Concat(remarks, seen.remarks, originRemarks(cfg, seen, debianConfigurations), guardRemarks(cfg), watchdogRemarks(cfg, watchdogClass), secretRemarks(cfg), joins(cfg, seen), lineRemarks(ctx, cfg, at.host)) {
		logger.WarnContext(ctx, "configuration", "remark", remark.String())
	}
	var line *line
	err = awaitNetwork(ctx, logger, func() (err error) {
		line, err = openLine(ctx, cfg, at.host, logger)
		return err
	})
	if err != nil {
		return unlessEnded(ctx, err)
	}
	defer line.close()
	watch := &storeWatch{logger: logger}
	watch.look(ctx, time.Now(), seen.err)
	orphans, err := reaper.Start(reaper.Config{})
	switch {
	case errors.Is(err, reaper.ErrUnsupported):
		logger.WarnContext(ctx, "orphaned processes are not reaped by this process", "reason", err)
	case err != nil:
		return fmt.Errorf("reap orphaned processes: %w", err)
	default:
		defer orphans.Stop()
	}
	return runNode(ctx, start, at, store, line, watch, opts)
}

// runNode makes the local pieces, which may write to the state directory, and
// runs the node.
func runNode(ctx context.Context, start startConfig, at address, store dcs.Store, line *line, watch *storeWatch, opts Options) (err error) {
	logger := watch.logger
	found, err := ownServerRuns(start.base)
	if err != nil {
		return err
	}
	controller, err := start.open(ctx, at, logger)
	if err != nil {
		return start.config.Problem("postgres", config.InKeys(err.Error()))
	}
	cfg := start.config
	defer func() { err = errors.Join(err, controller.Close()) }()
	if err := linkLog(cfg); err != nil {
		return err
	}
	disk, err := ha.FileDisk(cfg.Postgres.StateDir)
	if err != nil {
		return cfg.Problem("postgres.state_dir", err.Error())
	}
	manager := newService(logger, cfg.Timing.HA())
	changes := newSettings(logger, start)
	changes.controller, changes.line, changes.service = controller, line, manager
	changes.read, changes.level = opts.Read, opts.SetLevel
	certificates := newCertificateWatch(cfg, func() []certificateFile {
		now := changes.inForce.Load()
		return certificatesOf(now, serverCertificate(now, at, start.binDir, logger))
	}, logger)
	upkeep := &upkeepWatch{look: controller.Warnings, logger: logger}
	replacements := successionWatch{cfg, store, logger}
	node, collector, err := metrics.NewNode(ha.NodeConfig{
		MinFailoverInterval: cfg.MinimumFailoverInterval,

		Namespace:  cfg.Namespace,
		Cluster:    cfg.Cluster,
		Name:       cfg.Node,
		Store:      store,
		Postgres:   founder{controller, cfg},
		Disk:       disk,
		Peers:      line.peers(),
		Host:       at.host,
		Port:       at.port,
		APIURL:     line.address(),
		Place:      placeOf(cfg),
		Timing:     cfg.Timing.HA(),
		Mode:       quorum.Mode(cfg.Mode),
		MaxLag:     uint64(cfg.MaximumLagOnFailover), //nolint:gosec // checked, above zero
		Exit:       ha.Exit(cfg.OnExit),
		Relaxed:    !cfg.Strict,
		Bootstrap:  cfg.Bootstrap,
		Existing:   cfg.BootstrapFrom == config.FromExisting,
		Standby:    cfg.BootstrapFrom == config.FromStandby,
		Priority:   cfg.Tags.FailoverPriority,
		NoFailover: !cfg.Tags.MayWin(), NoSync: cfg.Tags.NoSync,
		Tags:    cfg.Tags.Published(),
		Version: opts.Version, Warnings: func() []string { return slices.Concat(certificates.now(), upkeep.now()) },
		Logger:  logger,
		Events:  ha.Events{Config: changes.tell, Status: line.note},
		Effects: manager.effects(),
		Policy:  replacements.policy(ctx),
	})
	if err != nil {
		return fmt.Errorf("node %s: %w", cfg.Node, err)
	}
	changes.node = node
	if err := changes.operate(store); err != nil {
		return err
	}
	changes.began(ctx, start.loaded)
	changes.publish(start.problem)
	if err := line.serve(ctx, node, changes.orders(node), metricsOf(logger, collector, certificates.ends), explained(cfg.Namespace, node)); err != nil {
		return err
	}
	logger.InfoContext(ctx, "node starts", "cluster", cfg.Cluster, "node", cfg.Node, "version", opts.Version,
		"postgres", net.JoinHostPort(at.host, strconv.Itoa(at.port)), "listen", strings.Join(at.listen, ","), "store", cfg.DCS.Type+" at "+strings.Join(storeAddresses(cfg), ","),
		"api", cmp.Or(line.address(), "none"))
	hooks := newHooks(cfg, announcer(cfg, at, line.address(), logger), logger)
	changes.hooks = hooks
	elsewhere := &elsewhereWatch{cfg: cfg, at: at, store: store, logger: logger}
	if start.takesOver { // last, since clients cannot write from then on until the node leads
		logger.InfoContext(ctx, "taking over PostgreSQL from Patroni, restarting it", "patroni", cfg.Existing.Patroni)
		if err := controller.TakeOver(ctx, existingOf(cfg)); err != nil {
			return fmt.Errorf("node %s: %w", cfg.Node, err)
		}
		found = false
	}
	resumePrimary(ctx, cfg, store, disk, controller, logger)
	err = attend(ctx, node, manager, elsewhere, replacements,
		func(ctx context.Context) { watch.run(ctx, node) },
		(&healthWatch{cfg: cfg, store: store, logger: logger}).run,
		certificates.run,
		upkeep.run,
		func(ctx context.Context) { manager.run(ctx, node) },
		func(ctx context.Context) { changes.run(ctx, opts.Hangups) },
		func(ctx context.Context) { hooks.run(ctx, node, controller) },
		func(ctx context.Context) { shedding(ctx, logger) })
	if runs, unknown := ownServerRuns(cfg); unknown == nil && !runs {
		if err := succession.NoteEnd(context.WithoutCancel(ctx), cfg); err != nil {
			logger.DebugContext(ctx, "not noted how the data has ended", "error", err)
		}
	}
	if err != nil {
		err = fmt.Errorf("node %s: %w", cfg.Node, err)
		if !found { // what this process has started it does not leave behind
			err = errors.Join(err, stopServer(controller))
		}
		return err
	}
	logger.Info("node has ended", "cluster", cfg.Cluster, "node", cfg.Node)
	return nil
}

// attend runs a node, and what accompanies it for as long as that takes. Its error is the
// node's, or what elsewhere or the succession has ended it for.
func attend(ctx context.Context, node *ha.Node, manager *service, elsewhere *elsewhereWatch, replaced successionWatch, companions ...func(context.Context)) error {
	watching, stop := context.WithCancel(context.WithoutCancel(ctx))
	running, end := context.WithCancelCause(ctx)
	defer end(nil)
	var wait sync.WaitGroup
	for _, companion := range companions {
		wait.Go(func() { companion(watching) })
	}
	wait.Go(func() { elsewhere.run(watching, node, end) })
	wait.Go(func() { replaced.run(watching, end) })
	defer context.AfterFunc(running, func() {
		// After a data replacement the process keeps running. systemd would kill it if it announced its exit.
		if !errors.Is(context.Cause(running), errReplaced) {
			manager.ending()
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

// unlessEnded is the error, or nil where that is only the end of ctx, by which the node is
// told to end.
func unlessEnded(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil //nolint:nilerr // see above
	}
	return err
}

// placeOf says where the node keeps its state.
func placeOf(cfg *config.Config) string { return hostName() + ":" + cfg.Postgres.StateDir }

func hostName() string {
	machine, err := os.Hostname()
	if err != nil {
		return "unknown"
	}
	return machine
}

// stopServer stops PostgreSQL after the node has given up.
func stopServer(controller *pgctl.Controller) error {
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	if err := controller.Stop(ctx, pg.StopFast); err != nil {
		return fmt.Errorf("stop PostgreSQL: %w", err)
	}
	return nil
}

// controllerConfig is the controller of a node; binDir is for one that is not told which
// programs to use.
func controllerConfig(cfg *config.Config, at address, binDir string, logger *slog.Logger) pgctl.Config {
	p := cfg.Postgres
	return pgctl.Config{
		BinDir:              cmp.Or(p.BinDir, binDir),
		DataDir:             p.DataDir,
		StateDir:            p.StateDir,
		SocketDir:           p.SocketDir,
		ListenHost:          strings.Join(at.listen, ","),
		Port:                p.Port,
		Name:                cfg.Node,
		User:                p.OSUser,
		Superuser:           p.Superuser,
		Database:            p.Database,
		ReplicationUser:     p.Replication.User,
		ReplicationPassword: p.Replication.Password.Reveal(),
		UnmanagedRole:       !p.Replication.ManageRole,
		SSLMode:             p.Replication.SSLMode,
		SSLRootCert:         p.Replication.SSLRootCert,
		SSLCert:             p.Replication.SSLCert,
		SSLKey:              p.Replication.SSLKey,
		RequireSSL:          p.Replication.Encrypted(),
		Parameters:          p.Parameters,
		HBA:                 p.HBA,
		SyncSlots:           hasLogicalSlots(cfg),
		Ident:               p.Ident,
		MonitorUser:         p.MonitorUser,
		SelfCheckTimeout:    p.SelfCheckTimeout,
		StreamTimeout:       cfg.Timing.ElectionTimeout * 4 / 5,
		MemberSlotsTTL:      p.MemberSlotsTTL,
		Archive:             pgctl.Archive{Command: p.Archive.Command, Resend: uint64(p.Archive.Resend)}, //nolint:gosec // checked, above zero
		CloneCommand:        p.CloneCommand,
		Rejoin:              pgctl.RejoinPolicy{Attempts: p.Rejoin.Attempts, Within: p.Rejoin.Within, Then: pgctl.RejoinThen(p.Rejoin.Then)},
		InitArgs:            initArgs(cfg.Initdb),
		InitSQL:             firstDatabase(cfg.Initdb),
		Commands:            commandsOf(cfg),
		Guard:               guardOf(cfg),
		Logger:              logger,
		// Its last resort comes at ten times that, and is to fit into an attempt, which
		// lasts for ElectionTimeout.
		FencePatience: min(200*time.Millisecond, cfg.Timing.ElectionTimeout/30),
	}
}

// guardOf is the guard process of the server, nil for none.
func guardOf(cfg *config.Config) *pgctl.Guard {
	g := cfg.Guard
	if cfg.Postgres.Commands.Used() || g.Use == config.GuardNever || g.Use == config.GuardAuto && g.Program == "" && pgctl.FindGuard() == "" {
		return nil
	}
	return &pgctl.Guard{Program: g.Program, Watchdog: g.Watchdog, WatchdogTimeout: g.WatchdogTimeout}
}

// guardRemarks are the warnings about a missing guard process.
func guardRemarks(cfg *config.Config) []config.Problem {
	if guardOf(cfg) != nil {
		return nil
	}
	without := "PostgreSQL runs without a guard process (no pghad-guard beside pghad or in PATH, or guard.use: never): "
	if cfg.Postgres.Commands.Used() {
		without = "PostgreSQL runs without a guard process (postgres.commands.start): "
	}
	if cfg.Mode == string(quorum.ModeAsync) {
		return []config.Problem{cfg.Remark("guard.use", without+
			"if pghad is killed or hangs while another node takes over, both accept writes, because nothing else prevents that in mode async")}
	}
	return []config.Problem{cfg.Remark("guard.use", without+
		"if pghad is killed or hangs, PostgreSQL goes on serving reads that may be stale, and its commits wait for ever")}
}

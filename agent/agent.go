package agent

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"os"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/daemon"
	"github.com/pghad/pghad/pg"
)

// Config configures an agent. The zero value behaves like "pghad run" without flags.
type Config struct {
	// File is the configuration file; see docs/configuration.md. Default: the value of PGHAD_CONFIG,
	// else /etc/pghad.yaml if it exists. Without a file, all settings come from Env.
	File string
	// Env holds "NAME=value" entries whose PGHAD_ variables override the file. If it is nil, the
	// agent uses the environment of the process and removes pghad's secret variables from it, so
	// that child processes do not inherit them.
	Env []string
	// KeepPostgres leaves PostgreSQL running when the agent stops, like on_exit: keep.
	KeepPostgres bool

	// Policy can delay failovers, rewinds and re-clones. Give all nodes the same policy.
	Policy ha.Policy
	// Events holds event handlers. They run in the node's control loop and must not block.
	Events ha.Events
	// Routes adds endpoints to the REST API. A key is a method and an exact path, such as
	// "GET /app/status". The endpoints require the API's credentials. A path that the API already
	// uses is an error, except that a route replaces /upgrade, /restore, /transactions or /buffers.
	Routes map[string]http.Handler
	// Store replaces the store that the dcs section describes, and makes that section optional. The
	// caller closes the store after Run has returned.
	Store dcs.Store
	// WrapPostgres decorates the controller that the node uses; see [pg.Trace] and [pg.Wrapper]. The
	// function is called again when the agent creates a new controller, as after a restore.
	WrapPostgres func(pg.Controller) pg.Controller

	// Logger receives the agent's log, in which case the log section and LogOutput are ignored. Its
	// handler must not block. The embedded etcd always logs to standard error.
	Logger *slog.Logger
	// LogOutput is the destination of the default logger. Default: standard error.
	LogOutput io.Writer
}

// ErrConfig indicates that the configuration is invalid or does not match this host or its data.
// Running the agent again will not help until the configuration is corrected.
var ErrConfig = errors.New("invalid configuration")

// configError wraps a configuration error so that errors.Is matches ErrConfig. It keeps the message
// of the wrapped error, which starts with the position of the problem.
type configError struct{ error }

func (e configError) Unwrap() []error { return []error{e.error, ErrConfig} }

// Run runs the agent until ctx is done. It then shuts the node down as on_exit specifies, which by
// default includes a switchover, and returns nil. An unavailable store is logged and retried; it is
// not an error. SIGHUP and POST /reload reload the configuration.
func Run(ctx context.Context, cfg Config) error { return classify(run(ctx, cfg)) }

// classify makes a configuration error match ErrConfig.
func classify(err error) error {
	_, invalid := errors.AsType[*config.Error](err)
	if invalid || errors.Is(err, ha.ErrForeignData) {
		return configError{err}
	}
	return err
}

func run(ctx context.Context, cfg Config) error {
	source := cfg.source()
	loaded, err := config.LoadContext(ctx, source)
	if err != nil {
		return err
	}
	hangups, stop := daemon.Hangups()
	defer stop()
	opts := daemon.Options{
		Logger:  cfg.Logger,
		Version: daemon.Version(),
		Read:    func() (*config.Config, error) { return config.Load(source) },
		Hangups: hangups,
		Extensions: daemon.Extensions{
			Policy:       cfg.Policy,
			Events:       cfg.Events,
			Routes:       cfg.Routes,
			Store:        cfg.Store,
			WrapPostgres: cfg.WrapPostgres,
		},
	}
	if cfg.Logger == nil {
		if cfg.LogOutput == nil {
			cfg.LogOutput = os.Stderr
		}
		defer opts.LogTo(cfg.LogOutput, loaded.Log)()
	}
	return daemon.Run(ctx, loaded, opts)
}

// source returns the sources of the node's configuration.
func (cfg Config) source() config.Options {
	source := config.Options{File: cfg.File, Env: cfg.Env, CustomStore: cfg.Store != nil}
	if source.Env == nil {
		source.Env = config.TakeEnvironment()
	}
	if cfg.KeepPostgres {
		source.Flags = []config.Flag{{Name: "--keep-postgres", Key: "on_exit", Text: string(ha.ExitKeep)}}
	}
	source.File = config.FindFile(source, config.DefaultFile)
	return source
}

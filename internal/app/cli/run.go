package cli

import (
	"context"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/daemon"
	"github.com/pghad/pghad/internal/app/member"
	"github.com/pghad/pghad/internal/journal"
)

func (a *app) run() *cobra.Command {
	var (
		file string
		keep bool
	)
	cmd := &cobra.Command{
		Use:   "run",
		Short: "Run the agent for one node",
		Long: `run manages one PostgreSQL server as a node of a cluster. It creates the cluster if the
configuration allows that, and otherwise joins it. It logs to standard error.

On SIGINT or SIGTERM, a primary first switches over to another node if possible. Then
pghad stops PostgreSQL, releases its locks and exits (see on_exit). A second signal
makes it exit immediately.

With --keep-postgres, pghad leaves PostgreSQL running and keeps its locks. If pghad is
restarted before the lease expires, clients are not affected; otherwise the guard
process stops PostgreSQL.

On SIGHUP, pghad reloads its configuration. It applies the settings that can change
without a restart and logs the others. An invalid configuration is ignored.`,
		Example: "  pghad run -c /etc/pghad.yaml",
		Args:    cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			return a.runNode(cmd.Context(), file, keep)
		}),
	}
	cmd.Flags().StringVarP(&file, "config", "c", "", fileHelp)
	cmd.Flags().BoolVar(&keep, "keep-postgres", false, "leave PostgreSQL running on exit, like on_exit: keep")
	return cmd
}

func (a *app) runNode(ctx context.Context, file string, keep bool) error {
	opts := config.Options{File: a.configFile(file), Env: a.Env}
	if keep {
		opts.Flags = []config.Flag{{Name: "--keep-postgres", Key: "on_exit", Text: string(ha.ExitKeep)}}
	}
	read := func() (*config.Config, error) { return config.Load(opts) }
	cfg, err := load(ctx, opts)
	if err != nil {
		return err
	}
	log := journal.New(a.Err, logLines, func(lost int) string { return lostLines(cfg.Log, lost) })
	defer log.Close()
	logger, level := newLogger(log, cfg.Log)
	if os.Getenv("GOMAXPROCS") == "" {
		// The agent mostly waits. Waking a second thread for each small task accounts for a quarter
		// of its idle CPU usage, and does not make a switchover any faster.
		defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	}
	hangups, stop := hangups()
	defer stop()
	return daemon.Run(ctx, cfg, daemon.Options{
		Logger: logger, Version: programVersion(), Read: read, Hangups: hangups,
		SetLevel: func(text string) { level.Set(logLevel(text)) },
	})
}

// logLines is the number of log lines that are buffered for a slow reader. A node never blocks on
// its log.
const logLines = 1000

// lostLines returns the log line that replaces dropped lines.
func lostLines(cfg config.Log, lost int) string {
	var line strings.Builder
	logger, _ := newLogger(&line, config.Log{Format: cfg.Format})
	logger.Warn("dropped log lines because the reader of standard error was too slow", "lines", lost)
	return line.String()
}

// hangups returns a channel that receives a value after each SIGHUP, until stop is called. Signals
// that arrive in quick succession are coalesced.
func hangups() (_ <-chan struct{}, stop func()) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGHUP)
	asked, end := make(chan struct{}, 1), make(chan struct{})
	go func() {
		for {
			select {
			case <-signals:
			case <-end:
				return
			}
			select {
			case asked <- struct{}{}:
			default:
			}
		}
	}()
	return asked, func() {
		signal.Stop(signals)
		close(end)
	}
}

// member returns the hidden command that runs this node's embedded etcd member in a separate
// process. It ignores signals and exits together with the agent that started it.
func (a *app) member() *cobra.Command {
	var file string
	cmd := &cobra.Command{
		Use:    "member",
		Short:  "Run this node's embedded etcd member (internal)",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			cfg, err := config.Load(config.Options{File: a.configFile(file), Env: a.Env})
			if err != nil {
				return err
			}
			logger, _ := newLogger(a.Err, cfg.Log)
			return member.Run(context.WithoutCancel(cmd.Context()), cfg, a.In, logger)
		}),
	}
	cmd.Flags().StringVarP(&file, "config", "c", "", "configuration `FILE`")
	return cmd
}

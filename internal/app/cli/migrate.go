package cli

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/daemon"
	"github.com/pghad/pghad/internal/app/migrate"
	"github.com/pghad/pghad/internal/app/preflight"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/input"
	"github.com/pghad/pghad/pg"
)

func (a *app) migrate() *cobra.Command {
	var (
		from, file    string
		undo, trusted bool
	)
	cmd := &cobra.Command{
		Use:   "migrate",
		Short: "Migrate a cluster from Patroni to pghad",
		Long: `migrate converts a node's Patroni configuration to a pghad configuration and writes it
to standard output. Every Patroni setting is either converted or reported on standard
error, as is every PostgreSQL parameter whose effect would change. Run it on the node
as root, with Patroni's PATRONI_ environment variables if there are any.
The conversion changes nothing.

When you start pghad with that configuration while Patroni is paused, it takes over
the running server without re-cloning it. Start with the primary, where clients see
a short pause as in a switchover, and then continue with each replica. pghad check
shows the next step and anything that prevents the takeover.

As long as Patroni is installed, you can switch back without downtime. Run
pghad maintenance enable --wait. Then, on each node, starting with the primary, stop
pghad, run pghad migrate --undo, and start Patroni. Finally, run patronictl resume.
On the last node, --undo also deletes pghad's records of the cluster from the store.`,
		Example: `  patronictl -c /etc/patroni/config.yml pause --wait     # once
  pghad migrate --from-patroni /etc/patroni/config.yml | install -m 640 -g postgres /dev/stdin /etc/pghad.yaml
  pghad check
  systemctl disable --now patroni && systemctl enable --now pghad`,
		Args: cobra.NoArgs,
	}
	cmd.Flags().StringVar(&from, "from-patroni", "", "Patroni configuration `FILE` or directory (- for standard input)")
	addTrustedNetworkFlag(cmd, &trusted)
	cmd.Flags().BoolVar(&undo, "undo", false, "hand this node's server back to Patroni; pghad must be stopped on this node")
	cmd.Flags().StringVarP(&file, "config", "c", "", fileHelp+"; used with --undo")
	return a.changes(cmd, func(ctx context.Context, _ []string) (*task.Result, error) {
		switch {
		case undo && from != "":
			return nil, task.Usage(errors.New("--from-patroni cannot be combined with --undo"))
		case undo:
			return a.undoMigration(ctx, file)
		case from == "":
			return nil, task.Usage(errors.New("--from-patroni FILE is required"))
		case a.json:
			return nil, task.Usage(errors.New("--output requires --undo"))
		}
		return nil, a.translate(ctx, from, trusted)
	})
}

// translate converts a Patroni configuration and prints the result.
func (a *app) translate(ctx context.Context, from string, trusted bool) error {
	if err := a.leaveRootForNewNode(); err != nil {
		return err
	}
	site := migrate.Site{Env: a.Env}
	files := [][]byte{nil}
	var err error
	if from == "-" {
		files[0], err = input.Read(a.In)
	} else if files, err = migrate.Read(from); err == nil {
		site.File, err = filepath.Abs(from)
	}
	if err != nil {
		return task.Exit(task.ExitUsage, err)
	}
	result, err := migrate.FromPatroni(files, site)
	if err != nil {
		return &config.Error{Problems: []config.Problem{{Where: from, Sentence: err.Error()}}}
	}
	for _, note := range result.Notes {
		a.sayf("%s: %s", from, note)
	}
	if trusted {
		result.Keys["trusted_network"] = true
	}
	for _, warning := range exposureOf(ctx, result.YAML()) {
		a.sayf("%s: pghad will refuse to take over: %s (--trusted-network)", from, warning.Text)
	}
	return a.print(result.YAML())
}

// undoMigration hands this node's server back to Patroni.
func (a *app) undoMigration(ctx context.Context, file string) (*task.Result, error) {
	cfg, err := config.Load(config.Options{File: a.configFile(file), Env: a.Env})
	if err != nil {
		return nil, err
	}
	runs, err := daemon.GiveBack(ctx, cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, err
	}
	state := "is still running"
	if !runs {
		state = "is not running (Patroni will start it after patronictl resume)"
	}
	return task.Changed("PostgreSQL " + state + "; start Patroni on this node: systemctl enable --now patroni\n" +
		"when Patroni runs on all nodes: patronictl -c " + cfg.Existing.Patroni + " resume --wait\n"), nil
}

func addTrustedNetworkFlag(cmd *cobra.Command, trusted *bool) {
	cmd.Flags().BoolVar(trusted, "trusted-network", false, "set trusted_network: only trusted hosts can reach the store and the API, so they need no login or TLS")
}

// exposureOf describes the unprotected store and API of a configuration.
func exposureOf(ctx context.Context, text string) []pg.Warning {
	cfg, err := config.Load(config.Options{File: "converted", Text: []byte(text)})
	if err != nil {
		return nil
	}
	store, err := stores.Open(ctx, cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil
	}
	defer store.Close() //nolint:errcheck // it has sent nothing
	host, _ := cfg.Postgres.Reached()
	return preflight.ExposureWarnings(cfg, store, host)
}

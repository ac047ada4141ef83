package cli

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/daemon"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/replace"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/app/task"
)

// replaceFlags are the flags that upgrade and restore share.
type replaceFlags struct {
	clientFlags
	yes, undo, finish  bool
	all, allowDataLoss bool
	allowSingleCopy    bool
	maxPause           time.Duration
}

func (f *replaceFlags) add(cmd *cobra.Command, what string) {
	f.clientFlags.add(cmd)
	flags := cmd.Flags()
	flags.BoolVarP(&f.yes, "yes", "y", false, "do not ask for confirmation")
	flags.BoolVar(&f.undo, "undo", false, "return the cluster to this node's data from before "+what+", without the later commits")
	flags.BoolVar(&f.finish, "finish", false, "delete the data from before every unfinished "+cmd.Name()+", on every node")
	flags.BoolVar(&f.all, "all", false, "with --finish, delete the data from before both upgrades and restores")
	addDuration(flags, &f.maxPause, "max-pause", replace.DefaultMaxPause, "roll back if the new data is not in place after clients have waited for this `DURATION`")
	flags.BoolVar(&f.allowSingleCopy, "allow-single-copy", false, "accept commits before a replica has the new data")
	cmd.MarkFlagsMutuallyExclusive("undo", "finish")
	cmd.MarkFlagsMutuallyExclusive("allow-single-copy", "finish")
}

// replaceData runs an upgrade, restore or undo on the node of this host, on a console. Unless logName
// is empty, the output is also appended to that file in the state directory.
func (a *app) replaceData(ctx context.Context, flags replaceFlags, logName string, run func(*config.Config, replace.Replacing) error) error {
	cfg, err := config.LoadContext(ctx, config.Options{
		File:  a.configFile(flags.file),
		Env:   a.Env,
		Flags: flags.overrides(),
	})
	if err != nil {
		return err
	}
	if cfg.Witness.Enabled {
		return task.Refused(errors.New(cfg.Node + " is a witness and has no data directory; run the command on a database server, and the witness will follow"))
	}
	setup.Place{File: cfg.File()}.UseStackLimit(ctx)
	log := ""
	if logName != "" {
		log = filepath.Join(cfg.Postgres.StateDir, logName)
	}
	console := a.openConsole(ctx, log)
	defer console.close()
	err = run(cfg, replace.Replacing{
		AllowSingleCopy: flags.allowSingleCopy,
		Locate:          daemon.Locate,
		By:              a.by(),
		Say:             func(line string) { a.sayf("%s", line) },
		Logger:          slog.New(slog.DiscardHandler),
		Hangup:          console.lost.Done(),
		Confirm: func(ctx context.Context, question string) error {
			a.sayf("If this terminal is lost, see %s for the outcome.", log)
			if flags.yes {
				return nil
			}
			confirm := a.confirm
			if logName == restoreLog && statedir.AgentRunning(cfg) { // The recovery has finished.
				confirm = a.confirmOrDiscard
			}
			return console.prompt(ctx, func(ctx context.Context) error { return confirm(ctx, question) })
		},
	})
	if err != nil {
		console.record("pghad: " + err.Error())
	}
	return err
}

// The log files in the state directory.
const upgradeLog, restoreLog = "upgrade.log", "restore.log"

// endReplacement implements --undo and --finish.
func endReplacement(ctx context.Context, a *app, flags replaceFlags, upgrade bool) (*task.Result, error) {
	if err := a.checkCanConfirm(flags.yes); err != nil {
		return nil, err
	}
	if flags.undo {
		log := restoreLog
		if upgrade {
			log = upgradeLog
		}
		return resultOf(true, a.replaceData(ctx, flags, log, func(cfg *config.Config, options replace.Replacing) error {
			if err := replace.UndoReplacement(ctx, cfg, upgrade, options); err != nil {
				return err
			}
			return a.printEarly("done; start pghad on this node first, then on the others\n")
		}))
	}
	c, operations, err := a.openOperations(ctx, flags.clientFlags)
	if err != nil {
		return nil, err
	}
	defer c.close()
	request := replace.FinishRequest{
		Command:       "restore",
		All:           flags.all,
		AllowDataLoss: flags.allowDataLoss,
		EmbeddedStore: c.cfg.DCS.Type == config.StoreEmbedded,
	}
	if upgrade {
		request.Command = "upgrade"
	}
	return resultOf(replace.Finish(ctx, a.session(c, flags.yes), operations, request))
}

// resultOf returns the result of a procedure that has printed its own text.
func resultOf(changed bool, err error) (*task.Result, error) {
	switch {
	case err != nil:
		return nil, err
	case changed:
		return task.Changed(""), nil
	}
	return task.Unchanged(""), nil
}

// withRemote connects to the store and the agents of a running cluster.
func (a *app) withRemote(ctx context.Context, flags replaceFlags, use func(*replace.Remote) error) error {
	c, err := a.openFor(ctx, flags.clientFlags, true)
	if err != nil {
		return err
	}
	defer c.close()
	agents, err := localnode.OpenClient(c.cfg)
	if err != nil {
		return err
	}
	defer agents.Close()
	return use(&replace.Remote{
		Session: a.session(c, flags.yes),
		Store:   c.store,
		Agents:  agents,
	})
}

// consoleUI prompts on a console.
type consoleUI struct {
	task.UI
	console *console
}

func (u consoleUI) Confirm(ctx context.Context, question string, notes ...string) error {
	return u.console.prompt(ctx, func(ctx context.Context) error { return u.UI.Confirm(ctx, question, notes...) })
}

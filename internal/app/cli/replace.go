package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/daemon"
	"github.com/pghad/pghad/internal/app/replace"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/inspect"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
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
		return &outcomeError{code: ExitRefused, err: errors.New(cfg.Node + " is a witness and has no data directory; run the command on a database server, and the witness will follow")}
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
func endReplacement(ctx context.Context, a *app, flags replaceFlags, upgrade bool) error {
	if err := a.checkCanConfirm(flags.yes); err != nil {
		return err
	}
	if flags.undo {
		log := restoreLog
		if upgrade {
			log = upgradeLog
		}
		return a.replaceData(ctx, flags, log, func(cfg *config.Config, options replace.Replacing) error {
			if err := replace.UndoReplacement(ctx, cfg, upgrade, options); err != nil {
				return err
			}
			return a.print("done; start pghad on this node first, then on the others\n")
		})
	}
	if upgrade {
		return a.finishReplacement(ctx, flags, "upgrade")
	}
	return a.finishReplacement(ctx, flags, "restore")
}

// finishReplacement implements --finish of the given command.
func (a *app) finishReplacement(ctx context.Context, flags replaceFlags, command string) error {
	c, o, err := a.openOperations(ctx, flags.clientFlags)
	if err != nil {
		return err
	}
	defer c.close()
	records, err := a.awaitReplacement(ctx, c)
	if err != nil {
		return err
	}
	g := records.Generation.Value
	// A node deletes all of its retained data at once, including what the other command's --undo needs.
	if other, found := inspect.UnfinishedByOther(g, command); found && !flags.all {
		return &outcomeError{code: ExitRefused, err: fmt.Errorf("nothing was deleted, because that would include the data from before %s (%s), which is not from pghad %s; "+
			"if you no longer need any of the retained data, run pghad %[3]s --finish --all", other.At, other.What, command)}
	}
	finish := o.FinishGenerationDiscardingWAL
	if !flags.allowDataLoss {
		finish = o.FinishGeneration
		if err := a.awaitOldWAL(ctx, c); err != nil {
			return &outcomeError{code: ExitRefused, err: fmt.Errorf("%w; see that node's log for the cause, or add --allow-data-loss to delete the WAL", err)}
		}
	}
	if g.Keeps() || flags.allowDataLoss && g.Number > 0 {
		a.sayf("Every node will delete the data that it retains from before:")
		for _, line := range describeDeletion(g) {
			a.sayf("  %s", line)
		}
		if !flags.yes {
			if err := a.confirm(ctx, "This cannot be undone. Delete the data?"); err != nil {
				return err
			}
		}
	}
	// The operator has not seen what a later replacement retains.
	if records, err = c.records(ctx); err != nil {
		return err
	}
	if now := records.Generation.Value; now.Nonce != g.Nonce {
		return &outcomeError{code: ExitRefused, err: fmt.Errorf("the data was replaced in the meantime (%s); nothing was deleted; run the command again", now.What)}
	}
	if err := finish(ctx); err != nil {
		return c.words(ctx, err)
	}
	if g.Void != nil && !g.Keeps() {
		return a.print("dismissed the notice of the void data replacement\n")
	}
	return a.print("each node deletes its old data in the background; a node that is down does so when it starts\n")
}

// describeDeletion returns a line for each replacement whose previous data --finish deletes.
func describeDeletion(newest stored.Generation) (lines []string) {
	for _, g := range append([]stored.Generation{newest}, inspect.UnfinishedBefore(newest)...) {
		line := fmt.Sprintf("%s (%s)", g.At, g.What)
		rolledBack := newest.Major < g.Major
		if g.Cause == record.GenerationUpgraded && !rolledBack {
			line += "; this upgrade can then no longer be rolled back"
		}
		lines = append(lines, line)
	}
	return lines
}

// awaitReplacement returns the records once a restore or undo has had time to take effect. That
// happens some time after the agents have started, which is the step before --finish.
func (a *app) awaitReplacement(ctx context.Context, c *client) (stored.Cluster, error) {
	embedded := c.cfg.DCS.Type == config.StoreEmbedded
	start := time.Now()
	for first := true; ; first = false {
		records, err := c.records(ctx)
		starting := embedded && !errors.Is(err, dcs.ErrDenied) // The store starts with the agents.
		if err == nil {
			starting = replacementExpected(records, embedded)
		}
		if !starting {
			return records, err
		}
		if time.Since(start) > defaultStartTimeout {
			if p := records.Generation.Value.Pending; err == nil && p != nil {
				err = &outcomeError{code: ExitRefused, err: fmt.Errorf("nothing was deleted, because the cluster is waiting for: %s", clusterstate.DescribePending(*p))}
			}
			return records, err
		}
		if first {
			a.sayf("waiting up to %s for the cluster to start", defaultStartTimeout)
		}
		if timectx.Pause(ctx, stepPollInterval) != nil {
			return records, stopReason(ctx)
		}
	}
}

// replacementExpected reports whether a cluster may be about to start on replaced data.
func replacementExpected(records stored.Cluster, embedded bool) bool {
	g := records.Generation.Value
	switch {
	case records.Leader.Held(), records.Follows():
		return false
	case g.Pending != nil:
		return true
	}
	// The embedded store was down during the restore, so only the agent can announce it.
	return embedded && !g.Keeps() && g.Void == nil
}

// awaitOldWAL waits a little for the running nodes to archive the WAL of their old data.
func (a *app) awaitOldWAL(ctx context.Context, c *client) error {
	const timeout = 20 * time.Second
	start := time.Now()
	for first := true; ; first = false {
		records, err := c.records(ctx)
		if err != nil {
			return fmt.Errorf("could not check for unarchived WAL: %w", err)
		}
		problem := replace.UnarchivedWAL(records)
		if problem == "" {
			return nil
		}
		if first {
			a.sayf("waiting for the WAL of the old data to be archived")
		}
		if time.Since(start) > timeout || timectx.Pause(ctx, stepPollInterval) != nil {
			return errors.New(problem)
		}
	}
}

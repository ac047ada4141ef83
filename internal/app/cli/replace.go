package cli

import (
	"context"
	"log/slog"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/daemon"
)

// replaceFlags are the flags that upgrade and restore share.
type replaceFlags struct {
	clientFlags
	yes, undo, finish bool
}

func (f *replaceFlags) add(cmd *cobra.Command, what string) {
	f.clientFlags.add(cmd)
	flags := cmd.Flags()
	flags.BoolVarP(&f.yes, "yes", "y", false, "do not ask for confirmation")
	flags.BoolVar(&f.undo, "undo", false, "return to this node's data from before "+what)
	flags.BoolVar(&f.finish, "finish", false, "delete the data from before "+what+" on every node")
	cmd.MarkFlagsMutuallyExclusive("undo", "finish")
}

// replacementOptions returns the options that make an upgrade, restore or undo print its progress
// and ask for confirmation on the terminal.
func replacementOptions(ctx context.Context, a *app, flags replaceFlags) daemon.Replacing {
	return daemon.Replacing{
		By: a.by(), Say: func(line string) { a.sayf("%s", line) }, Logger: slog.New(slog.DiscardHandler),
		Confirm: func(question string) error {
			if flags.yes {
				return nil
			}
			return a.confirm(ctx, question)
		},
	}
}

// loadNode reads the configuration of the node on this host, and switches to the agent's user.
func loadNode(ctx context.Context, a *app, flags clientFlags) (*config.Config, error) {
	cfg, err := config.LoadContext(ctx, config.Options{File: a.configFile(flags.file), Env: a.Env, Flags: flags.overrides()})
	if err != nil {
		return nil, err
	}
	return cfg, a.becomeAgentUser(cfg)
}

// endReplacement implements --undo and --finish.
func endReplacement(ctx context.Context, a *app, flags replaceFlags, upgrade bool) error {
	if err := a.checkCanConfirm(flags.yes); err != nil {
		return err
	}
	if flags.undo {
		cfg, err := loadNode(ctx, a, flags.clientFlags)
		if err != nil {
			return err
		}
		if err := daemon.UndoReplacement(ctx, cfg, upgrade, replacementOptions(ctx, a, flags)); err != nil {
			return err
		}
		return a.print("done; start pghad on this node first, then on the others\n")
	}
	c, o, err := a.openOperator(ctx, flags.clientFlags)
	if err != nil {
		return err
	}
	defer c.close()
	records, err := c.records(ctx)
	if err != nil {
		return err
	}
	if g := records.Generation.Value; g.Keeps() && !flags.yes {
		a.sayf("Every node will delete the data that it retains from before %s (%s).", g.At, g.What)
		if err := a.confirm(ctx, "This cannot be undone. Delete the data?"); err != nil {
			return err
		}
	}
	if err := o.FinishGeneration(ctx); err != nil {
		return c.words(ctx, err)
	}
	if g := records.Generation.Value; g.Void != nil && !g.Keeps() {
		return a.print("dismissed the notice of the void data replacement\n")
	}
	return a.print("each node deletes its old data in the background; a node that is down does so when it starts\n")
}

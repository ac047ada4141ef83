package daemon

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/replace"
)

// init checks whether the agent has started this executable as a helper process, and if so runs the
// helper instead of main. Because that happens before main, helpers work in every program that
// embeds the agent, whatever its command line is. Package pgctl does the same for the guard.
func init() { //nolint:gochecknoinits // a program that had to call a function could forget to
	if len(os.Args) < 3 || os.Args[1] != embedded.HelperArgument {
		return
	}
	if err := runHelper(Interrupted(), os.Args[2], os.Args[3:]); err != nil {
		fmt.Fprintf(os.Stderr, "pghad %s: %v\n", os.Args[2], err)
		os.Exit(1)
	}
	os.Exit(0)
}

func runHelper(ctx context.Context, name string, args []string) error {
	flags := flag.NewFlagSet(name, flag.ContinueOnError)
	switch name {
	case "member":
		flags.String("c", "", "configuration `FILE`, which only identifies the process")
		if err := flags.Parse(args); err != nil {
			return err
		}
		signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE) // The parent may outlive its terminal.
		embedded.TuneProcess()
		return runMember(ctx)
	case "grow":
		var grow replace.Grow
		grow.AddFlags(flags)
		if err := flags.Parse(args); err != nil {
			return err
		}
		return grow.Run(ctx)
	}
	return errors.New("unknown helper; restart the agent if its executable has been replaced")
}

// runMember runs the node's embedded etcd member until the agent closes the standard input. It
// ignores the cancellation of ctx, because the agent needs the store while it shuts down.
func runMember(ctx context.Context) error {
	cfg, err := embedded.LoadConfig(config.TakeEnvironment())
	if err != nil {
		return err
	}
	logger, _ := NewLogger(os.Stderr, cfg.Log)
	return embedded.Run(context.WithoutCancel(ctx), cfg, os.Stdin, logger)
}

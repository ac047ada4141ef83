package agent

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/internal/app/daemon"
)

// Exit codes, as in pghad.
const (
	exitUsage  = 2
	exitFailed = 3
)

// Main runs the agent as the whole program, and exits. The program accepts the command line of
// "pghad run", so it can replace pghad in a systemd unit:
//
//	PROGRAM [run] [-c FILE] [--keep-postgres]
//
// SIGINT or SIGTERM stops the agent, and a second signal exits immediately. The exit code is 0
// after a clean shutdown, 2 for a usage or configuration error, and 3 for any other error.
func Main(cfg Config) {
	os.Exit(runCommand(daemon.Interrupted(), cfg, filepath.Base(os.Args[0]), os.Args[1:], os.Stderr))
}

// runCommand executes a command line and returns the exit code.
func runCommand(ctx context.Context, cfg Config, name string, args []string, stderr io.Writer) int {
	flags := flag.NewFlagSet(name, flag.ContinueOnError)
	flags.SetOutput(stderr)
	setFile := func(file string) error {
		if file == "" { // usually an unset shell variable; the default file may belong to another cluster
			return errors.New("must not be empty")
		}
		cfg.File = file
		return nil
	}
	flags.Func("c", "configuration `FILE`; defaults to PGHAD_CONFIG or /etc/pghad.yaml", setFile)
	flags.Func("config", "same as -c `FILE`", setFile)
	flags.BoolVar(&cfg.KeepPostgres, "keep-postgres", cfg.KeepPostgres, "leave PostgreSQL running on exit, like on_exit: keep")
	if len(args) > 0 && args[0] == "run" {
		args = args[1:]
	}
	switch err := flags.Parse(args); {
	case errors.Is(err, flag.ErrHelp):
		return 0
	case err != nil:
		return exitUsage // the flag package has printed the error
	case flags.NArg() > 0:
		fmt.Fprintf(stderr, "%s: unexpected argument %q; this program only runs the agent, so use pghad for other commands\n", name, flags.Arg(0))
		return exitUsage
	}
	err := Run(ctx, cfg)
	if err == nil {
		return 0
	}
	fmt.Fprintf(stderr, "%s: %v\n", name, err)
	if errors.Is(err, ErrConfig) {
		return exitUsage
	}
	return exitFailed
}

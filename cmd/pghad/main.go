// Command pghad runs a node of a highly available PostgreSQL cluster. It also inspects and manages
// clusters and runs a demo. Run "pghad --help" for the list of commands.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/pghad/pghad/internal/app/cli"
	"github.com/pghad/pghad/internal/app/config"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal terminates the process immediately
	env := os.Environ()
	for _, name := range config.SecretVariables() { // keep secrets out of child processes
		_ = os.Unsetenv(name) // fails only for invalid names
	}
	os.Exit(cli.Run(ctx, os.Args[1:], cli.Streams{In: os.Stdin, Out: os.Stdout, Err: os.Stderr, Env: env}))
}

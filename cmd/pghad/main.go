// Command pghad runs a node of a highly available PostgreSQL cluster. It also inspects and manages
// clusters and runs a demo. Run "pghad --help" for the list of commands.
package main

import (
	"os"

	"github.com/pghad/pghad/internal/app/cli"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/daemon"
)

func main() {
	streams := cli.Streams{In: os.Stdin, Out: os.Stdout, Err: os.Stderr, Env: config.TakeEnvironment()}
	os.Exit(cli.Run(daemon.Interrupted(), os.Args[1:], streams))
}

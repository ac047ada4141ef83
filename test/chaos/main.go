// Command chaos injects faults into a cluster of real processes (PostgreSQL, a store and pghad) and
// then verifies that no acknowledged write was lost. It reads the same plans as the simulator, so
// that simulated results can be checked against real processes.
//
//	go run ./test/chaos -dcs etcd -mode quorum -duration 5m -seed 1 -out /tmp/chaos
//	go run ./test/chaos -plan /tmp/chaos/plan -out /tmp/again
//
// docs/testing.md describes the faults and the report.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/test/testbed"
)

// Exit codes.
const (
	exitOK      = 0
	exitVerdict = 1 // the run completed with a verdict other than ok
	exitUsage   = 2
	exitError   = 3 // the test harness failed
)

// sweepWord is the first argument of the child process that cleans up after a killed run.
const sweepWord = "sweep-after-chaos"

// sweepIfRequested runs the sweeper and exits if this process was started as one.
func sweepIfRequested() {
	if len(os.Args) != 3 || os.Args[1] != sweepWord {
		return
	}
	if testbed.RunSweeper(context.Background(), os.Stdin, os.Args[2], 5*time.Second) != nil {
		os.Exit(exitError)
	}
	os.Exit(exitOK)
}

func main() {
	sweepIfRequested()
	if err := testbed.IsolateBuilder(context.Background()); err != nil { // must come first: it re-executes the program
		_, _ = fmt.Fprintf(os.Stderr, "%v: links between nodes cannot be cut\n", err)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	code := command(ctx, os.Args[1:], os.Stderr)
	stop()
	os.Exit(code)
}

// command runs the program with the given arguments and returns its exit code.
func command(ctx context.Context, args []string, output io.Writer) int {
	o, err := parseOptions(args, output)
	if errors.Is(err, flag.ErrHelp) {
		return exitOK
	}
	if err != nil {
		_, _ = fmt.Fprintln(output, err) // nowhere to report the error
		return exitUsage
	}
	result, err := run(ctx, o, output)
	if result.Verdict != "" {
		_, _ = io.WriteString(output, result.text()) // nowhere to report the error
	}
	if err != nil {
		_, _ = fmt.Fprintln(output, err) // nowhere to report the error
		return exitError
	}
	if result.ok() || o.untimed && result.safe() {
		return exitOK
	}
	return exitVerdict
}

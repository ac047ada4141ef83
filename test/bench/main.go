// Command bench measures the write downtime that various failures cause in a cluster. It runs pghad
// and its alternatives on the same host in one run, and writes the report to docs/benchmarks.md and
// the raw results to docs/benchmarks.json.
//
//	scripts/install-deps bench
//	go run ./test/bench
//	go run ./test/bench -systems pghad,patroni -scenarios kill-node -repeats 1
//	go run ./test/bench -systems patroni-async -scenarios kill-agent # shows two writers
//	go run ./test/bench -routes # counts failed requests by client route, and keeps the other results
//	go run ./test/bench -witness # measures clusters with a witness and zones, and keeps the other results
//
// With -systems or -scenarios, the command prints the report and writes files only if -out is
// given.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/test/testbed"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	err := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// options holds the command-line flags.
type options struct {
	systems   []string
	scenarios []string
	routes    bool
	witness   bool
	repeats   int
	waits     int
	rest      time.Duration
	limit     time.Duration
	out       string
	from      string
	program   string
	patroni   string
	logs      string
	sweep     string
	command   string // the command line, without the flags that do not affect the results
}

// pages is the directory to which a full run writes its report.
const pages = "docs"

func parse(args []string, stderr io.Writer) (options, error) {
	var o options
	var systems, plays string
	flags := flag.NewFlagSet("bench", flag.ContinueOnError)
	flags.SetOutput(stderr)
	flags.StringVar(&systems, "systems", "", "comma-separated systems to run: "+strings.Join(namesOf(contenders(), func(c contender) string { return c.name }), ", "))
	flags.StringVar(&plays, "scenarios", "", "comma-separated scenarios to run: "+strings.Join(namesOf(scenarios(), func(s scenario) string { return s.name }), ", "))
	flags.BoolVar(&o.routes, "routes", false, "count failed requests by client route instead of measuring downtime")
	flags.BoolVar(&o.witness, "witness", false, "measure clusters with a witness and zones; the scenarios are then "+strings.Join(witnessScenarios(), ", "))
	flags.IntVar(&o.repeats, "repeats", 4, "number of runs of each short scenario")
	flags.IntVar(&o.waits, "waits", 1, "minimum number of runs of each long scenario; most of these run on all clusters concurrently until the slowest cluster has finished")
	flags.DurationVar(&o.rest, "rest", time.Minute, "duration of the idle resource measurement; 0 skips it")
	flags.DurationVar(&o.limit, "limit", 23*time.Minute, "time after which no new scenario starts, divided equally among the profiles; 0 means no limit")
	flags.StringVar(&o.out, "out", "", "directory for benchmarks.md and benchmarks.json; the default is "+pages+" for a full run and none for a partial run")
	flags.StringVar(&o.from, "from", "", "generate the report from this results file instead of measuring")
	flags.StringVar(&o.program, "pghad", "", "use this pghad binary, and the pghad-guard next to it, instead of building them")
	flags.StringVar(&o.patroni, "patroni", patroniProgram, "path of the Patroni executable")
	flags.StringVar(&o.logs, "logs", "", "keep the logs of all clusters in this directory")
	flags.StringVar(&o.sweep, "sweep", "", "internal: wait for the end of standard input, then kill all processes in this directory and remove it")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	if flags.NArg() > 0 {
		return o, fmt.Errorf("unexpected argument %q", flags.Arg(0))
	}
	o.command = "go run ./test/bench"
	flags.Visit(func(f *flag.Flag) {
		if !slices.Contains([]string{"out", "pghad", "patroni", "logs"}, f.Name) {
			o.command += strings.TrimSuffix(" -"+f.Name+" "+f.Value.String(), " true")
		}
	})
	if o.repeats < 1 || o.waits < 1 {
		return o, errors.New("-repeats and -waits must be at least 1")
	}
	var err error
	if o.systems, err = choose(systems, namesOf(contenders(), func(c contender) string { return c.name })); err != nil {
		return o, err
	}
	if systems == "" {
		if o.systems = defaultSystems(); o.routes {
			o.systems = routedSystems
		}
	}
	if o.routes && plays != "" {
		return o, errors.New("-scenarios cannot be used with -routes")
	}
	known := namesOf(scenarios(), func(s scenario) string { return s.name })
	if o.witness {
		if known = witnessScenarios(); o.routes || systems != "" {
			return o, errors.New("-routes and -systems cannot be used with -witness")
		}
	}
	if o.scenarios, err = choose(plays, known); err != nil {
		return o, err
	}
	if o.out == "" && systems == "" && plays == "" {
		o.out = pages
	}
	return o, nil
}

func namesOf[T any](all []T, name func(T) string) []string {
	var found []string
	for _, one := range all {
		found = append(found, name(one))
	}
	return found
}

// choose parses a comma-separated list of known names. An empty list selects all of them.
func choose(list string, known []string) ([]string, error) {
	if list == "" {
		return known, nil
	}
	chosen := strings.Split(list, ",")
	for _, name := range chosen {
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("unknown name %q; valid names are %s", name, strings.Join(known, ", "))
		}
	}
	return chosen, nil
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	o, err := parse(args, stderr)
	if err != nil {
		return err
	}
	if o.sweep != "" {
		return testbed.RunSweeper(context.WithoutCancel(ctx), os.Stdin, o.sweep, sweepGrace)
	}
	var r *results
	if o.from != "" {
		r, err = readResults(o.from)
	} else {
		if isolated := testbed.IsolateBuilder(ctx); isolated != nil { // on success, the process re-executes itself
			_, _ = fmt.Fprintf(stderr, "%v: running all nodes on loopback and skipping the network partition scenarios\n", isolated)
		}
		if r, err = measure(ctx, o, stderr); err == nil {
			r, err = r.mergedWith(o.out)
		}
	}
	if err != nil {
		return err
	}
	return publish(r, o.out, stdout)
}

// sweepGrace is the time that agents get to exit after the benchmark was killed. The kernel has
// already sent them their parent-death signal.
const sweepGrace = 2 * time.Second

// Command bench measures the write downtime that various failures cause in clusters of pghad and
// its alternatives. It adds each run to docs/benchmarks.json, and generates docs/benchmarks.md and
// the table in README.md from that file. It requires root.
//
//	scripts/install-deps bench
//	go run ./test/bench          # measures downtime and idle resource usage
//	go run ./test/bench -worst   # measures the untidy faults of one host
//	go run ./test/bench -routes  # measures the client routes
//	go run ./test/bench -witness # measures clusters with a witness and zones
//	go run ./test/bench -cache   # measures the throughput with and without warm replicas
//	go run ./test/bench -large   # measures a large database under load
//	go run ./test/bench -resume  # continues after an interruption
//	go run ./test/bench -systems pghad,patroni -scenarios lose-host -out docs
//	go run ./test/bench -systems patroni-async -scenarios kill-agent -repeats 1 # shows two writers
//
// An invocation replaces the results of each scenario that it runs on a system, and keeps all other
// results. With -systems or -scenarios, the command prints the report and writes files only if -out
// is given.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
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
	section   string
	size      mebibytes
	resume    bool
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
	o := options{section: sectionDowntime}
	var systems, plays string
	var routes, worst, witness, large, cache bool
	var size int
	flags := flag.NewFlagSet("bench", flag.ContinueOnError)
	flags.SetOutput(stderr)
	flags.StringVar(&systems, "systems", "", "comma-separated systems to run: "+strings.Join(systemNames(contenders(sectionDowntime)), ", "))
	flags.StringVar(&plays, "scenarios", "", "comma-separated scenarios to run: "+strings.Join(scenarioNames(sectionDowntime), ", "))
	flags.BoolVar(&routes, "routes", false, "measure the client routes; the scenarios are then "+strings.Join(scenarioNames(sectionRoutes), ", "))
	flags.BoolVar(&worst, "worst", false, "measure untidy faults, with one run of each on Patroni; the scenarios are then "+strings.Join(scenarioNames(sectionWorst), ", "))
	flags.BoolVar(&witness, "witness", false, "measure clusters with a witness and zones; the systems are then "+strings.Join(systemNames(contenders(sectionWitness)), ", ")+
		", and the scenarios "+strings.Join(scenarioNames(sectionWitness), ", "))
	flags.BoolVar(&large, "large", false, "measure a large database under load; the systems are then "+strings.Join(systemNames(contenders(sectionLarge)), ", ")+
		", and the scenarios "+strings.Join(scenarioNames(sectionLarge), ", "))
	flags.BoolVar(&cache, "cache", false, "measure the throughput after a promotion; the systems are then "+strings.Join(systemNames(contenders(sectionCache)), ", ")+
		", and the scenarios "+strings.Join(scenarioNames(sectionCache), ", "))
	flags.IntVar(&size, "size", 0, fmt.Sprintf("size of the table for -large, in MiB, a third of which is dirty; the default is %d, and a smaller size is a trial", fullSize))
	flags.BoolVar(&o.resume, "resume", false, "keep the runs that the output directory already has, and add only the missing ones")
	flags.IntVar(&o.repeats, "repeats", 0, fmt.Sprintf("number of runs of each scenario; the default is %d for pghad and %d for the other systems and with -large", ownRuns, peerRuns))
	flags.IntVar(&o.waits, "waits", 0, "number of runs of each long scenario, if it differs from -repeats")
	flags.DurationVar(&o.rest, "rest", 20*time.Second, "duration of one run of the scenario idle; 0 skips it")
	flags.DurationVar(&o.limit, "limit", 0, "time after which no new run starts; the command then fails and lists the missing runs")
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
	switch {
	case o.repeats < 0 || o.waits < 0:
		return o, errors.New("-repeats and -waits must not be negative")
	case len(slices.DeleteFunc([]bool{routes, worst, witness, large, cache}, func(set bool) bool { return !set })) > 1:
		return o, errors.New("only one of -routes, -worst, -witness, -cache and -large can be used")
	case size != 0 && !large:
		return o, errors.New("-size requires -large")
	case size != 0 && mebibytes(size) < minSize:
		return o, fmt.Errorf("-size must be at least %d", minSize)
	case large:
		o.section, o.size = sectionLarge, cmp.Or(mebibytes(size), fullSize)
	case cache:
		o.section = sectionCache
	case worst:
		o.section = sectionWorst
	case routes:
		o.section = sectionRoutes
	case witness:
		o.section = sectionWitness
	}
	var err error
	all := contenders(o.section)
	if systems == "" {
		all = slices.DeleteFunc(all, func(c contender) bool { return c.onRequest })
	}
	// The tuned profile is also known as fastest.
	if o.systems, err = choose(strings.ReplaceAll(systems, "-fastest", "-tuned"), systemNames(all)); err != nil {
		return o, err
	}
	if o.scenarios, err = choose(plays, scenarioNames(o.section)); err != nil {
		return o, err
	}
	trial := large && o.size < fullSize
	if trial && filepath.Base(o.out) == pages {
		return o, fmt.Errorf("results with a -size below %d must not be published in %s; choose another -out", fullSize, pages)
	}
	if o.out == "" && systems == "" && plays == "" && !trial {
		o.out = pages
	}
	if o.resume && o.out == "" {
		return o, errors.New("-resume requires -out in a partial run or a trial")
	}
	return o, nil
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
	if o.from != "" {
		r, err := readResults(o.from)
		if err != nil {
			return err
		}
		return publish(r, o.out, stdout)
	}
	if err := testbed.IsolateBuilder(ctx); err != nil { // on success, the process re-executes itself
		return fmt.Errorf("could not simulate the nodes' hosts: %w", err)
	}
	return measure(ctx, o, stdout, stderr)
}

// sweepGrace is the time that agents get to exit after the benchmark was killed. The kernel has
// already sent them their parent-death signal.
const sweepGrace = 2 * time.Second

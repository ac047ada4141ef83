package daemon

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/member"
	"github.com/pghad/pghad/pg/pgctl/major"
)

// init checks whether the agent has started this executable as a helper process, and if so runs the
// helper instead of main. Because that happens before main, helpers work in every program that
// embeds the agent, whatever its command line is. Package pgctl does the same for the guard.
func init() { //nolint:gochecknoinits // a program that had to call a function could forget to
	if len(os.Args) < 3 || os.Args[1] != member.HelperArgument {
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
		file := flags.String("c", "", "configuration `FILE`")
		if err := flags.Parse(args); err != nil {
			return err
		}
		signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE) // The parent may outlive its terminal.
		member.TuneProcess()
		return RunMember(ctx, config.Options{File: *file, Env: config.TakeEnvironment()}, os.Stdin, os.Stderr)
	case "grow":
		var grow Grow
		grow.AddFlags(flags)
		if err := flags.Parse(args); err != nil {
			return err
		}
		return grow.Run(ctx, os.Stdout, os.Stderr)
	}
	return errors.New("unknown helper; restart the agent if its executable has been replaced")
}

// RunMember runs the node's embedded etcd member until the parent reader reaches end of file. It
// ignores the cancellation of ctx, because the agent needs the store while it shuts down.
func RunMember(ctx context.Context, opts config.Options, parent io.Reader, log io.Writer) error {
	cfg, err := member.LoadConfig(opts)
	if err != nil {
		return err
	}
	logger, _ := NewLogger(log, cfg.Log)
	return member.Run(context.WithoutCancel(ctx), cfg, parent, logger)
}

// Grow is the command that clones the primary after a major version upgrade. It reuses the data
// that the replica has retained from before the upgrade.
type Grow struct {
	conninfo, old, dir, binDir, database string
	link                                 bool
}

// AddFlags defines the flags that configure g.
func (g *Grow) AddFlags(flags *flag.FlagSet) {
	flags.StringVar(&g.conninfo, "conninfo", "", "`CONNECTION` to the primary")
	flags.StringVar(&g.database, "database", "postgres", "`DATABASE` to connect to")
	flags.StringVar(&g.old, "old", "", "`DIRECTORY` with the old data")
	flags.StringVar(&g.dir, "dir", "", "`DIRECTORY` to fill")
	flags.StringVar(&g.binDir, "bin-dir", "", "`DIRECTORY` of the PostgreSQL binaries")
	flags.BoolVar(&g.link, "link", false, "use the files of the old data")
}

// ErrNotEmpty indicates that the target of Grow is not an empty directory.
var ErrNotEmpty = errors.New("not an empty directory")

// Run clones the primary. It falls back to pg_basebackup if the old data cannot be reused.
func (g *Grow) Run(ctx context.Context, stdout, stderr io.Writer) error {
	// The directory must be empty, because the cleanup after a failed attempt deletes everything in
	// it.
	if entries, err := os.ReadDir(g.dir); err != nil || len(entries) > 0 {
		return fmt.Errorf("invalid value for --dir: %q is %w", g.dir, ErrNotEmpty)
	}
	err := major.Grow(ctx, g.conninfo+" dbname='"+g.database+"'", g.old, g.dir, g.link)
	if err == nil {
		_, err = fmt.Fprintln(stdout, "reused the old data files")
		return err
	}
	fmt.Fprintf(stderr, "taking a full base backup: %v\n", err)
	entries, err := os.ReadDir(g.dir)
	for _, entry := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(g.dir, entry.Name())))
	}
	if err != nil {
		return fmt.Errorf("could not empty the directory for the base backup: %w", err)
	}
	backup := exec.CommandContext(ctx, filepath.Join(g.binDir, "pg_basebackup"), //nolint:gosec // a PostgreSQL binary
		"-D", g.dir, "-d", g.conninfo, "-X", "stream", "-c", "fast", "-w", "--progress", "--label", major.CopyLabel)
	backup.Stdout, backup.Stderr = stdout, stderr
	return backup.Run()
}

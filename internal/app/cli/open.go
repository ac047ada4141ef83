package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/recovery"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/postgres/host"
)

// openFlags holds the flags of open.
type openFlags struct {
	file, binDir      string
	backup, verify    bool
	settings, scratch string
	maxAge            time.Duration
	target            targetFlags
}

func (a *app) openCopy() *cobra.Command {
	var flags openFlags
	cmd := &cobra.Command{
		Use:   "open {DIRECTORY | --backup} [-- PROGRAM [ARGUMENT...]]",
		Short: "Read a backup or retained data, or verify a backup",
		Long: `open starts a private, read-only server on a copy of the data, runs a program with PGHOST,
PGPORT and PGUSER set for that server, and stops the server. The default program is psql.
It runs as PostgreSQL's user, and its exit code becomes that of open. The server archives
nothing, runs no subscriptions and connects to no node, so the cluster can keep running.

DIRECTORY is data that a node has retained, a snapshot, or the data of a node whose agent
is stopped. It is opened in place, as a standby, so unlogged tables are unreadable. open
refuses a directory that shares its files, WAL or tablespaces with the node's data.

With --backup, open recovers the backup in the directory pghad.copy, to the end of the
archive unless you specify a target, and deletes that copy afterward. With a target, it
also uses the WAL that this node has not archived. The commands come from this node's
configuration, or from --settings. If the node has tablespaces, use a host without a node.

With --verify, open runs no program. It exits with 0 only if the backup recovers from the
archive alone, without a gap, to a recent commit, and every table is readable.`,
		Example: "  sudo pghad open /var/lib/postgresql/orders.former-0\n" +
			"  sudo pghad open --backup --time '2026-05-04 13:59:00+02' -- pg_dump --table payments orders >payments.sql\n" +
			"  sudo pghad open --backup --verify",
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		a.begun = true
		dirs, program := args, []string(nil)
		if at := cmd.ArgsLenAtDash(); at >= 0 {
			dirs, program = args[:at], args[at:]
		}
		if err := a.checkOpenFlags(flags, cmd.Flags().Changed("max-age"), dirs, program); err != nil {
			return task.Usage(err)
		}
		return a.runOpen(cmd.Context(), flags, dirs, program)
	}
	set := cmd.Flags()
	set.StringVarP(&flags.file, "config", "c", "", "configuration `FILE` of this host's node, if it has one (default: PGHAD_CONFIG, or /etc/pghad.yaml)")
	set.StringVar(&flags.binDir, "bin-dir", "", "`DIRECTORY` of the PostgreSQL binaries, instead of postgres.bin_dir")
	set.BoolVar(&flags.backup, "backup", false, "open the backup that backup.command restores")
	set.BoolVar(&flags.verify, "verify", false, "with --backup, test the backup instead of running a program")
	addDuration(set, &flags.maxAge, "max-age", time.Hour, "with --verify and no target, fail if the last archived commit is older than this `DURATION`; 0 for no limit")
	set.StringVar(&flags.settings, "settings", "", "with --backup, the `FILE` with backup.command and backup.restore_command, instead of this node's")
	set.StringVar(&flags.scratch, "scratch", "", "with --backup, the `DIRECTORY` that receives pghad.copy (default: the parent of the data directory, or the home of postgres)")
	flags.target.add(cmd)
	addOutputFlag(cmd)
	return cmd
}

func (a *app) checkOpenFlags(flags openFlags, hasMaxAge bool, dirs, program []string) error {
	hasBackupFlags := flags.verify || flags.settings != "" || flags.scratch != "" || flags.target != (targetFlags{})
	switch {
	case flags.backup == (len(dirs) > 0), len(dirs) > 1:
		return errors.New("specify either one directory or --backup, and put a program after --")
	case hasBackupFlags && !flags.backup:
		return errors.New("--verify, --settings, --scratch and the recovery targets require --backup")
	case hasMaxAge && (!flags.verify || !flags.target.orLatest().latest || flags.maxAge < 0):
		return errors.New("--max-age requires --verify without a recovery target, and must not be negative")
	case flags.verify && len(program) > 0:
		return errors.New("--verify cannot be combined with a program")
	case a.json && !flags.verify:
		return errors.New("--output requires --verify")
	case !flags.verify && len(program) == 0 && !a.terminal():
		return errors.New("without a terminal, specify a program, as in -- pg_dump orders")
	}
	return nil
}

func (a *app) runOpen(ctx context.Context, flags openFlags, dirs, program []string) error {
	settings, err := readSettings(flags.settings)
	if err != nil {
		return err
	}
	opener, err := a.opener(ctx, flags)
	if err != nil {
		return err
	}
	use := func(server recovery.Server) error { return a.runClient(server, opener.User, program) }
	if !flags.backup {
		return opener.OpenDirectory(ctx, dirs[0], use)
	}
	request := recovery.BackupRequest{Parent: cmp.Or(flags.scratch, opener.User.Home)}
	if request.Target, err = flags.target.orLatest().backup(time.Now()); err != nil {
		return task.Usage(err)
	}
	if node := opener.Node; node != nil {
		request.Commands = node.Backup
		request.Parent = cmp.Or(flags.scratch, filepath.Dir(node.Postgres.DataDir))
	}
	if settings != nil {
		request.Commands = settings.Backup
	}
	if flags.target.withoutArchive {
		request.Commands.RestoreCommand = ""
	}
	hasTarget := request.Target.Target != ""
	if !flags.verify {
		request.LocalWAL = hasTarget // The WAL of a running node has no end.
		return opener.OpenBackup(ctx, request, func(server recovery.Server, _ recovery.Recovered) error { return use(server) })
	}
	if hasTarget {
		flags.maxAge = 0
	}
	return a.printResult(opener.VerifyBackup(ctx, request, flags.maxAge))
}

// opener returns the Opener for this host, which need not have a node.
func (a *app) opener(ctx context.Context, flags openFlags) (_ *recovery.Opener, err error) {
	opener := &recovery.Opener{BinDir: flags.binDir, Say: func(line string) { a.sayf("%s", line) }}
	user := ""
	if file := a.configFile(flags.file); file == "" {
		if err := a.leaveRootForNewNode(); err != nil {
			return nil, err
		}
	} else {
		cfg, err := config.LoadContext(ctx, config.Options{File: file, Env: a.Env, Client: true})
		if err != nil {
			return nil, err
		}
		if cfg.Postgres.DataDir != "" {
			opener.Node = cfg
		}
		opener.BinDir = cmp.Or(flags.binDir, cfg.Postgres.BinDir)
		user = cfg.Postgres.OSUser
	}
	opener.User, err = host.LookupUser(user)
	return opener, err
}

// runClient runs a program, or psql, for a server, and returns its exit code as an error.
func (a *app) runClient(server recovery.Server, user host.User, program []string) error {
	if len(program) == 0 {
		program = []string{"psql"}
	}
	path := program[0]
	if own, err := exec.LookPath(filepath.Join(server.BinDir, path)); err == nil && !strings.Contains(path, "/") {
		path = own // It has the server's version.
	}
	// A variable such as PGHOSTADDR or PGSERVICE would lead the program to another server.
	env := slices.DeleteFunc(config.WithoutSecrets(a.Env), func(entry string) bool { return strings.HasPrefix(entry, "PG") })
	cmd := exec.Command(path, program[1:]...) //nolint:gosec // the user's own program
	cmd.Env = slices.Concat(env, server.Env(), []string{"HOME=" + user.Home, "PATH=" + server.BinDir + ":" + task.Getenv(a.Env, "PATH")})
	cmd.Stdin = a.In
	cmd.Stdout = a.Out
	cmd.Stderr = a.Err
	cmd.SysProcAttr = user.Attributes()
	cmd.SysProcAttr.Setsid = false // psql needs the terminal.
	// The program decides how to react to a signal. This process must remain to stop the server.
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer signal.Stop(signals)
	if err := cmd.Start(); err != nil {
		return task.Exit(task.ExitUsage, fmt.Errorf("could not run %s: %w", program[0], err))
	}
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()
	for {
		select {
		case received := <-signals:
			if received != os.Interrupt || !a.terminal() { // The terminal sends Ctrl-C to the program too.
				_ = cmd.Process.Signal(received) // It may have exited.
			}
		case err := <-exited:
			if exit, is := errors.AsType[*exec.ExitError](err); is && exit.ExitCode() > 0 {
				return task.Exit(exit.ExitCode(), fmt.Errorf("%s: %w", program[0], err))
			}
			return err
		}
	}
}

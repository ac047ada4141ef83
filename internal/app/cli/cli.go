package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/pghad/pghad/internal/app/daemon"
)

// Streams holds the standard streams and the environment of one invocation.
type Streams struct {
	In       io.Reader
	Out, Err io.Writer
	Env      []string // "NAME=value", as returned by os.Environ
}

// Run executes a command line, given without the program name, and returns the exit code. It writes
// errors to Err, one line per problem. Canceling ctx asks the command to stop.
func Run(ctx context.Context, args []string, streams Streams) int {
	app := &app{Streams: streams, defaultFile: defaultConfigFile}
	root := app.root()
	refuseUnknownTopics(root)
	if slices.Equal(args, []string{"-V"}) { // like PostgreSQL's binaries
		args = []string{"--version"}
	}
	root.SetArgs(args)
	root.SetIn(streams.In)
	root.SetOut(streams.Out)
	root.SetErr(streams.Err)
	err := root.ExecuteContext(ctx)
	if err != nil && !app.begun {
		err = asUsageError(err)
	}
	report(streams.Err, err)
	app.printFailure(err)
	return exitCode(err)
}

// Command returns the command tree, for generating the man pages. Use Run to execute a command.
func Command() *cobra.Command {
	return (&app{defaultFile: defaultConfigFile}).root()
}

// app holds the state of one invocation.
type app struct {
	Streams
	begun bool // the arguments were parsed and the command has started
	// printed is true once a result, or part of one, has been written to standard output.
	printed     bool
	json        bool   // write the result as a document instead of text
	yaml        bool   // that document is YAML instead of JSON
	defaultFile string // the configuration file to read if none is specified
}

func (a *app) root() *cobra.Command {
	root := &cobra.Command{
		Use:   "pghad",
		Short: "High availability for PostgreSQL",
		Long: `pghad manages replication and automatic failover for a PostgreSQL cluster.

Commands locate the cluster through the configuration file of any node: the file
given by -c or PGHAD_CONFIG, or else /etc/pghad.yaml. On a host without such a
file, use --dcs URL and --cluster NAME. The commands restart, reload, reinit, upgrade
and restore contact the nodes directly, so they also need the REST API credentials
(api.*).

Exit codes: 0 success, 1 refused (nothing was changed), 2 usage or configuration
error, 3 failed or unreachable, 4 outcome unknown, 5 a dry run found differences.`,
		SilenceErrors:     true,
		SilenceUsage:      true,
		Version:           daemon.Version(),
		CompletionOptions: cobra.CompletionOptions{HiddenDefaultCmd: true},
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error {
			if err := refuseEmpty(cmd.Flags()); err != nil {
				return err
			}
			if err := a.selectFormat(cmd); err != nil {
				return err
			}
			return a.leaveRoot(cmd)
		},
	}
	root.SetVersionTemplate(versionText())
	root.AddCommand(
		a.demo(), a.demoEtcd(), a.run(), a.check(), a.installModule(),
		a.showConfig(), a.editConfig(),
		a.list(), a.topology(), a.why(), a.wait(), a.history(), a.report(),
		a.switchover(), a.restart(), a.reload(), a.reinit(), a.failover(),
		a.promoteCluster(), a.demoteCluster(), a.rebuildRecords(), a.remove(),
		a.upgrade(), a.restore(), a.openCopy(), a.forget(), a.store(), a.maintenance(),
		a.dsn(), a.psql(), a.pgbouncer(),
		a.migrate(), a.initCluster(), a.join(), a.bundle(), a.readdress(), a.rotate(), a.site(), a.reset(),
		a.proxy(), a.leave(), a.handover(), a.checkHost(),
		patronictlAlias(a.maintenanceEnable(), "pause"),
		patronictlAlias(a.maintenanceDisable(), "resume"),
		a.version(), configHelp(),
	)
	group(root)
	a.addPatronictlSyntax(root)
	root.SetFlagErrorFunc(explainFlagError)
	return root
}

// errEmpty is the error for a flag with an empty value, which usually comes from an unset shell
// variable.
var errEmpty = errors.New("must not be empty; provide a value or omit the flag")

// refuseEmpty returns an error if a string flag has an empty value. Without this check, a command
// that was meant to apply only at one time or to one node would run without that restriction.
func refuseEmpty(flags *pflag.FlagSet) error {
	var err error
	flags.Visit(func(f *pflag.Flag) {
		if err == nil && f.Value.Type() == "string" && strings.TrimSpace(f.Value.String()) == "" {
			err = fmt.Errorf("--%s %w", f.Name, errEmpty)
		}
	})
	return err
}

// command wraps a command's function so that its errors can be distinguished from cobra's argument
// errors.
func (a *app) command(work func(cmd *cobra.Command) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, _ []string) error {
		a.begun = true
		return work(cmd)
	}
}

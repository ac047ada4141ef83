package cli

import (
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/pghad/pghad/internal/app/connect"
)

func (a *app) psql() *cobra.Command {
	var (
		flags    connectFlags
		commands []string
		asApp    bool
	)
	cmd := &cobra.Command{
		Use:   "psql [-- ARGUMENTS]",
		Short: "Run psql on the primary or another node",
		Long: `psql opens a psql session on the primary, or on the node selected by --node or
--role. Arguments after -- are passed to psql. The user, database and password follow
psql's usual rules. On a node, the postgres user needs no password. Under plain sudo,
psql runs as that user, so pass a file that only root can read on standard input.

With --app, psql connects to initdb.database as its owner. It gets the password in its
environment, whereas other local users could read a URL in its arguments.

A value of -c that contains a space and is not the name of a file is passed to psql
as a command. If psql fails, the command exits with psql's own exit code.`,
		Example: "  pghad psql\n  sudo pghad psql --app\n  pghad psql --node orders-2 -- -U app -d orders -c 'select 1'",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 && cmd.ArgsLenAtDash() != 0 {
				return errors.New("arguments for psql must follow --")
			}
			return nil
		},
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		a.begun = true
		c, servers, err := a.findServers(cmd.Context(), flags)
		if err != nil {
			return err
		}
		args = append(commands, args...)
		psql := connect.Psql{In: a.In, Out: a.Out, Err: a.Err, Env: a.Env}
		if asApp {
			return psql.RunAsApp(c.cfg, servers, args)
		}
		return psql.Run(c.cfg, servers, args)
	}
	flags.add(cmd)
	cmd.Flags().BoolVar(&asApp, "app", false, "connect with the application's database, user and password")
	file := cmd.Flags().Lookup("config")
	file.Value = fileOrCommand{file.Value, &commands}
	return cmd
}

// fileOrCommand implements -c, which means a configuration file to pghad and a command to psql.
type fileOrCommand struct {
	pflag.Value
	commands *[]string // arguments for psql
}

// Set implements pflag.Value.
func (f fileOrCommand) Set(text string) error {
	if _, err := os.Lstat(text); err != nil && !filepath.IsAbs(text) && strings.ContainsAny(text, " \t\n;\\") {
		*f.commands = append(*f.commands, "-c", text)
		return nil
	}
	return f.Value.Set(text)
}

// Type implements pflag.Value. It differs from "string", because the file name remains empty after
// a command, and empty strings are rejected.
func (fileOrCommand) Type() string { return "file" }

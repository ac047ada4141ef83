package cli

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/configkey"
	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/postgres/bindir"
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
		if asApp {
			return a.runPsqlAsApp(c.cfg, servers, args)
		}
		if a.isSuperuser(c.cfg, args) {
			servers = servers.bySocket(c.cfg)
		}
		env := nodeCertificate(c.cfg)
		if env != nil && osuser.Privileged() { // There is no role named root.
			env = append(env, "PGUSER="+c.cfg.Postgres.Superuser)
		}
		return a.runPsql(c.cfg.Postgres.BinDir, servers, args, env...)
	}
	flags.add(cmd)
	cmd.Flags().BoolVar(&asApp, "app", false, "connect with the application's database, user and password")
	file := cmd.Flags().Lookup("config")
	file.Value = fileOrCommand{file.Value, &commands}
	return cmd
}

// runPsqlAsApp runs psql with the credentials that pghad dsn --url prints.
func (a *app) runPsqlAsApp(cfg *config.Config, s servers, args []string) error {
	first := cfg.Initdb
	if first.PasswordFile == "" {
		return task.Usage(errors.New("--app requires initdb.password_file, which is not set on this node; name the user and database instead, as in pghad psql -- -U USER DATABASE"))
	}
	password, err := config.ReadSecretFile(first.PasswordFile)
	if err != nil {
		return fmt.Errorf("could not read the password of role %s: %w", first.Role(), err)
	}
	// These come last, so that they override the user's variables.
	a.Env = append(slices.Clip(a.Env), "PGDATABASE="+first.Database, "PGUSER="+first.Role(), "PGPASSWORD="+password.Reveal())
	if s.SSLMode != "" {
		return a.runPsql(cfg.Postgres.BinDir, s, args, "PGSSLMODE="+s.SSLMode, "PGSSLROOTCERT="+s.SSLRootCert)
	}
	return a.runPsql(cfg.Postgres.BinDir, s, args)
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

// runPsql runs psql and waits for it to exit. The more argument holds additional environment
// variables, which are added unless they are already set. runPsql takes no context, because a
// signal from the terminal would cancel the context although the signal is meant for psql.
func (a *app) runPsql(binDir string, s servers, args []string, more ...string) error {
	program := "psql"
	if binDir != "" {
		dir, err := bindir.Resolve(binDir, 0)
		if err != nil {
			return errors.New(configkey.InKeys(err.Error()))
		}
		program = filepath.Join(dir, program)
	}
	cmd := exec.Command(program, args...) //nolint:gosec // runs psql with the user's arguments
	cmd.Stdin = a.In
	cmd.Stdout = a.Out
	cmd.Stderr = a.Err
	cmd.Env = append(config.WithoutSecrets(a.Env), "PGHOST="+strings.Join(s.Hosts, ","), "PGPORT="+s.portText(), "PGTARGETSESSIONATTRS="+s.Session)
	for _, variable := range append(more, "PGCONNECT_TIMEOUT="+strconv.Itoa(connectTimeout)) {
		name, _, _ := strings.Cut(variable, "=")
		setByUser := slices.ContainsFunc(a.Env, func(e string) bool { return strings.HasPrefix(e, name+"=") })
		if !setByUser {
			cmd.Env = append(cmd.Env, variable)
		}
	}
	if osuser.Privileged() && os.Geteuid() != 0 {
		cmd.Env = append(cmd.Env, "HOME="+os.Getenv("HOME"))
	}
	err := cmd.Run()
	if ended, is := errors.AsType[*exec.ExitError](err); is {
		return task.Exit(ended.ExitCode(), fmt.Errorf("psql exited with status %d", ended.ExitCode()))
	}
	if err != nil {
		return fmt.Errorf("%w; install the PostgreSQL client, or set postgres.bin_dir", err)
	}
	return nil
}

// The options of psql that take a value, and those that do not.
const (
	psqlValues = `c/command f/file F/field-separator h/host L/log-file o/output p/port P/pset R/record-separator T/table-attr v/set`

	psqlSwitches = `a/echo-all A/no-align b/echo-errors e/echo-queries E/echo-hidden H/html l/list n/no-readline q/quiet s/single-step S/single-line
 t/tuples-only V/version w/no-password W/password x/expanded X/no-psqlrc z/field-separator-zero 0/record-separator-zero 1/single-transaction`
)

// isSuperuser reports whether psql would connect as the superuser with these arguments. Only the
// superuser can use the server's Unix socket without a password; all other users connect over TCP.
func (a *app) isSuperuser(cfg *config.Config, args []string) bool {
	role := ""
	if self, err := osuser.Current(); err == nil {
		role = self.Name
	}
	for _, variable := range a.Env {
		if value, is := strings.CutPrefix(variable, "PGUSER="); is && value != "" {
			role = value
		}
	}
	given := pflag.NewFlagSet("psql", pflag.ContinueOnError)
	given.StringVarP(&role, "username", "U", role, "")
	database := given.StringP("dbname", "d", "", "")
	for option := range strings.FieldsSeq(psqlValues) {
		given.StringP(option[2:], option[:1], "", "")
	}
	for option := range strings.FieldsSeq(psqlSwitches) {
		given.BoolP(option[2:], option[:1], false, "")
	}
	given.Bool("csv", false, "")
	if err := given.Parse(args); err != nil {
		return false
	}
	if given.NArg() > 0 {
		*database = given.Arg(0)
	}
	if given.NArg() > 1 {
		role = given.Arg(1)
	}
	return role == cfg.Postgres.Superuser && !strings.ContainsAny(*database, "=@") && !given.Changed("host")
}

// bySocket replaces the local server's address with its Unix socket if the current user owns the
// socket. No other user can connect there without a password.
func (s servers) bySocket(cfg *config.Config) servers {
	info, err := os.Stat(filepath.Join(cfg.Postgres.SocketDir, ".s.PGSQL."+strconv.Itoa(cfg.Postgres.Port)))
	if err != nil {
		return s
	}
	if status, ok := info.Sys().(*syscall.Stat_t); !ok || int(status.Uid) != os.Geteuid() {
		return s
	}
	s.Hosts = slices.Clone(s.Hosts)
	for i, host := range s.Hosts {
		if net.JoinHostPort(host, strconv.Itoa(s.Ports[i])) == s.own {
			s.Hosts[i] = cfg.Postgres.SocketDir
			s.Ports = slices.Clone(s.Ports)
			s.Ports[i] = cfg.Postgres.Port
		}
	}
	return s
}

// nodeCertificate returns the environment variables that make psql use the local node's
// certificate, if the current user can read its key. Servers on other nodes can authenticate
// administrators by that certificate.
func nodeCertificate(cfg *config.Config) []string {
	r := cfg.Postgres.Replication
	key, err := os.Open(r.SSLKey)
	if err != nil {
		return nil
	}
	_ = key.Close()
	return []string{"PGSSLMODE=" + r.SSLMode, "PGSSLROOTCERT=" + r.SSLRootCert, "PGSSLCERT=" + r.SSLCert, "PGSSLKEY=" + r.SSLKey}
}

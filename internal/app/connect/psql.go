package connect

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/spf13/pflag"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/configkey"
	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/postgres/bindir"
)

// Psql holds the standard streams and the environment of psql.
type Psql struct {
	In       io.Reader
	Out, Err io.Writer
	Env      []string
}

// Run runs psql with the user's own credentials, or with those of the local node.
func (p Psql) Run(cfg *config.Config, servers Servers, args []string) error {
	if p.isSuperuser(cfg, args) {
		servers = servers.bySocket(cfg)
	}
	env := nodeCertificate(cfg)
	if env != nil && osuser.Privileged() { // There is no role named root.
		env = append(env, "PGUSER="+cfg.Postgres.Superuser)
	}
	return p.run(cfg.Postgres.BinDir, servers, args, env...)
}

// RunAsApp runs psql with the credentials that pghad dsn --url prints.
func (p Psql) RunAsApp(cfg *config.Config, s Servers, args []string) error {
	first := cfg.Initdb
	if first.PasswordFile == "" {
		return task.Usage(errors.New("--app requires initdb.password_file, which is not set on this node; name the user and database instead, as in pghad psql -- -U USER DATABASE"))
	}
	password, err := config.ReadSecretFile(first.PasswordFile)
	if err != nil {
		return fmt.Errorf("could not read the password of role %s: %w", first.Role(), err)
	}
	// These come last, so that they override the user's variables.
	p.Env = append(slices.Clip(p.Env), "PGDATABASE="+first.Database, "PGUSER="+first.Role(), "PGPASSWORD="+password.Reveal())
	if s.SSLMode != "" {
		return p.run(cfg.Postgres.BinDir, s, args, "PGSSLMODE="+s.SSLMode, "PGSSLROOTCERT="+s.SSLRootCert)
	}
	return p.run(cfg.Postgres.BinDir, s, args)
}

// run runs psql and waits for it to exit. The more argument holds additional environment
// variables, which are added unless they are already set. run takes no context, because a
// signal from the terminal would cancel the context although the signal is meant for psql.
func (p Psql) run(binDir string, s Servers, args []string, more ...string) error {
	program := "psql"
	if binDir != "" {
		dir, err := bindir.Resolve(binDir, 0)
		if err != nil {
			return errors.New(configkey.InKeys(err.Error()))
		}
		program = filepath.Join(dir, program)
	}
	cmd := exec.Command(program, args...) //nolint:gosec // runs psql with the user's arguments
	cmd.Stdin = p.In
	cmd.Stdout = p.Out
	cmd.Stderr = p.Err
	cmd.Env = append(config.WithoutSecrets(p.Env), "PGHOST="+strings.Join(s.Hosts, ","), "PGPORT="+s.portText(), "PGTARGETSESSIONATTRS="+s.Session)
	for _, variable := range append(more, "PGCONNECT_TIMEOUT="+strconv.Itoa(connectTimeout)) {
		name, _, _ := strings.Cut(variable, "=")
		setByUser := slices.ContainsFunc(p.Env, func(e string) bool { return strings.HasPrefix(e, name+"=") })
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
func (p Psql) isSuperuser(cfg *config.Config, args []string) bool {
	role := ""
	if self, err := osuser.Current(); err == nil {
		role = self.Name
	}
	for _, variable := range p.Env {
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
func (s Servers) bySocket(cfg *config.Config) Servers {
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

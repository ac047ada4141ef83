package testbed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/examples/pgbouncer"
)

// ErrNoPgBouncer means that PgBouncer is not installed.
var ErrNoPgBouncer = errors.New("PgBouncer is not installed; on Debian it is in the package pgbouncer")

// PgBouncerConfig configures a PgBouncer.
type PgBouncerConfig struct {
	Dir            string // created by NewPgBouncer; the server account needs access to its parent
	User, Password string // the application's login, which can also use the console
	Database       string
	CAFile         string // verifies the servers and the agents; if it is empty, TLS is not used

	Binary string   // pghad, for the driver
	Agents []string // the URLs of the agents, for the driver
	// MetricsListen, if set, is the address at which the driver serves its metrics.
	MetricsListen string
}

// PgBouncer is a PgBouncer on loopback with the configuration in examples/pgbouncer. The
// environment variable PGHAD_PGBOUNCER selects another executable than the installed one.
type PgBouncer struct {
	*Server

	Driver  *Server // pghad pgbouncer
	Conn    string  // connection string for applications
	Console string  // connection string for the admin console
	File    string  // the file that the driver writes
}

// NewPgBouncer prepares a PgBouncer and its driver without starting them.
func NewPgBouncer(cfg PgBouncerConfig) (*PgBouncer, error) {
	program, err := exec.LookPath(cmp.Or(os.Getenv("PGHAD_PGBOUNCER"), "pgbouncer"))
	if err != nil && os.Getenv("PGHAD_PGBOUNCER") == "" {
		program, err = exec.LookPath("/usr/sbin/pgbouncer")
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNoPgBouncer, err)
	}
	account, err := ServerAccount()
	if err != nil {
		return nil, err
	}
	ports, err := FreePorts(1)
	if err != nil {
		return nil, err
	}
	if err := cfg.writeFiles(account, ports[0]); err != nil {
		return nil, fmt.Errorf("prepare PgBouncer: %w", err)
	}
	login := fmt.Sprintf("host=127.0.0.1 port=%d user=%s password=%s sslmode=disable dbname=", ports[0], cfg.User, cfg.Password)
	p := &PgBouncer{Conn: login + cfg.Database, Console: login + "pgbouncer", File: filepath.Join(cfg.Dir, "databases.ini")}
	p.Server = NewServer(ServerConfig{
		Name: "PgBouncer", Log: filepath.Join(cfg.Dir, "pgbouncer.log"),
		Command: func() (*exec.Cmd, error) {
			return account.Command(program, filepath.Join(cfg.Dir, "pgbouncer.ini")), nil
		},
		Serves: func(ctx context.Context) error { return canConnect(ctx, p.Console) },
	})
	args := []string{"pgbouncer", "--agents", strings.Join(cfg.Agents, ","), "--database", cfg.Database, "--file", p.File, "--console", p.Console}
	if cfg.CAFile != "" {
		args = append(args, "--ca-file", cfg.CAFile)
	}
	if cfg.MetricsListen != "" {
		args = append(args, "--metrics-listen", cfg.MetricsListen)
	}
	p.Driver = NewServer(ServerConfig{
		Name: "pghad pgbouncer", Log: filepath.Join(cfg.Dir, "driver.log"),
		Command: func() (*exec.Cmd, error) { return exec.Command(cfg.Binary, args...), nil }, //nolint:gosec // the binary under test
		Serves:  func(ctx context.Context) error { return canConnect(ctx, p.Conn) },
	})
	return p, nil
}

// writeFiles adapts the example configuration and writes it to a new directory.
func (cfg PgBouncerConfig) writeFiles(account Account, port int) error {
	config := strings.NewReplacer(
		"6432", strconv.Itoa(port), "logfile = ", "admin_users = "+cfg.User+"\n;", "pidfile = ", ";", "= /var/run/postgresql", "=",
		"/etc/pgbouncer", cfg.Dir, "/var/lib/pghad-pgbouncer", cfg.Dir,
	).Replace(pgbouncer.Config)
	files := map[string]string{"databases.ini": "", "userlist.txt": fmt.Sprintf("%q %q\n", cfg.User, cfg.Password)}
	if cfg.CAFile == "" {
		config = strings.ReplaceAll(config, "\nserver_tls_", "\n;server_tls_")
	} else {
		ca, err := os.ReadFile(cfg.CAFile)
		if err != nil {
			return err
		}
		files["ca.crt"] = string(ca)
	}
	files["pgbouncer.ini"] = config
	err := account.MakeDir(cfg.Dir)
	for name, text := range files {
		path := filepath.Join(cfg.Dir, name)
		err = errors.Join(err, os.WriteFile(path, []byte(text), 0o600), account.Own(path))
	}
	return err
}

// StartDriven starts PgBouncer and its driver, and waits until applications can connect.
func (p *PgBouncer) StartDriven(ctx context.Context) error {
	if err := p.Start(ctx); err != nil {
		return err
	}
	return p.Driver.Start(ctx)
}

// Close kills the driver and PgBouncer.
func (p *PgBouncer) Close() error { return errors.Join(p.Driver.Kill(), p.Kill()) }

func canConnect(ctx context.Context, connString string) error {
	conn, err := pgconn.Connect(ctx, connString)
	if err != nil {
		return err
	}
	return conn.Close(ctx)
}

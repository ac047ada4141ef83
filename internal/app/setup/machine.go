package setup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// Run runs a program of this machine to its end, as the user that PostgreSQL runs as if own is true. It gets nothing of the
// environment but PATH. Its error says what the program has written to standard error, and wraps how it has ended.
func (p Place) Run(ctx context.Context, own bool, out io.Writer, name string, args ...string) error {
	var errs bytes.Buffer
	cmd := exec.CommandContext(ctx, name, args...) //nolint:gosec // a program of the system, or this one
	cmd.Env, cmd.Dir = []string{"PATH=" + os.Getenv("PATH"), "LC_ALL=C"}, "/"
	cmd.Stdout, cmd.Stderr = out, &errs
	if own {
		cmd.SysProcAttr = p.Owner.Attributes()
	}
	err := cmd.Run()
	if said := strings.TrimSpace(errs.String()); err != nil && said != "" {
		return &programError{error: err, said: said}
	}
	return err
}

// programError is how a program has ended, in its own words.
type programError struct {
	error
	said string
}

func (e *programError) Error() string { return e.said }
func (e *programError) Unwrap() error { return e.error }

// Managed reports whether systemd runs this machine's node by the package's unit.
func (p Place) Managed(ctx context.Context) bool {
	_, err := os.Stat("/run/systemd/system")
	return err == nil && p.File == UsualFile && p.Run(ctx, false, io.Discard, "systemctl", "cat", "pghad.service") == nil
}

// Start has systemd start the node now and at each boot. It does not wait: a node is ready only when it has a cluster.
func (p Place) Start(ctx context.Context) error {
	if err := p.Run(ctx, false, io.Discard, "systemctl", "enable", "pghad.service"); err != nil {
		return fmt.Errorf("systemctl enable pghad: %w", err)
	}
	if err := p.Run(ctx, false, io.Discard, "systemctl", "start", "--no-block", "pghad.service"); err != nil {
		return fmt.Errorf("systemctl start pghad: %w", err)
	}
	return nil
}

// userObjects counts what users have made in the databases postgres and template1 would be copied from: PostgreSQL's own
// objects have lower numbers.
const userObjects = "SELECT (SELECT count(*) FROM pg_database WHERE oid >= 16384) + (SELECT count(*) FROM pg_authid WHERE oid >= 16384) + (SELECT count(*) FROM pg_class WHERE oid >= 16384)"

// MakeRoom sees to it that no other server has the socket that the node's is to have. Debian starts a server when PostgreSQL is
// installed: that one is stopped and disabled if nothing was ever made in it, and stopped says so. Its data stays.
func (p Place) MakeRoom(ctx context.Context) (stopped bool, err error) {
	dir := p.socketDir()
	if dir == "" {
		return false, nil
	}
	conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "unix", filepath.Join(dir, ".s.PGSQL.5432"))
	if err != nil {
		return false, nil //nolint:nilerr // no server is there
	}
	_ = conn.Close()
	var count bytes.Buffer
	err = p.Run(ctx, true, &count, "psql", "-X", "-h", dir, "-p", "5432", "-U", "postgres", "-d", "postgres", "-Atc", userObjects)
	clusters, _ := filepath.Glob("/etc/postgresql/*/*/postgresql.conf") // the pattern is ours
	if err != nil || strings.TrimSpace(count.String()) != "0" || len(clusters) != 1 {
		return false, errors.New("a PostgreSQL server with databases of its own runs on this machine at port 5432. To make its data the cluster's, " +
			"see \"Bootstrapping a cluster\" in docs/configuration.md; else move or stop it, on Debian by systemctl disable --now postgresql")
	}
	if err := p.Run(ctx, false, io.Discard, "systemctl", "disable", "--now", "postgresql.service"); err != nil {
		return false, fmt.Errorf("stop the server that runs at port 5432: systemctl disable --now postgresql: %w", err)
	}
	return true, nil
}

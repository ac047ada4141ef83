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

// Run runs a program and waits for it to exit. If asOwner is true, the program runs as the
// PostgreSQL user. The program inherits only PATH from the environment. The returned error has the
// program's standard error as its message, and wraps the exit status.
func (p Place) Run(ctx context.Context, asOwner bool, out io.Writer, name string, args ...string) error {
	var errs bytes.Buffer
	cmd := exec.CommandContext(ctx, name, args...) //nolint:gosec // a system program or pghad itself
	cmd.Env, cmd.Dir = []string{"PATH=" + os.Getenv("PATH"), "LC_ALL=C"}, "/"
	cmd.Stdout, cmd.Stderr = out, &errs
	if asOwner {
		cmd.SysProcAttr = p.Owner.Attributes()
	}
	err := cmd.Run()
	if stderr := strings.TrimSpace(errs.String()); err != nil && stderr != "" {
		return &programError{error: err, stderr: stderr}
	}
	return err
}

// programError is an exit error whose message is the program's standard error.
type programError struct {
	error
	stderr string
}

func (e *programError) Error() string { return e.stderr }
func (e *programError) Unwrap() error { return e.error }

// Managed reports whether the node can be run by the packaged systemd unit.
func (p Place) Managed(ctx context.Context) bool {
	_, err := os.Stat("/run/systemd/system")
	return err == nil && p.File == DefaultFile && p.Run(ctx, false, io.Discard, "systemctl", "cat", "pghad.service") == nil
}

// Start enables and starts the systemd unit. It does not wait, because the unit becomes ready only
// once the cluster exists.
func (p Place) Start(ctx context.Context) error {
	if err := p.Run(ctx, false, io.Discard, "systemctl", "enable", "pghad.service"); err != nil {
		return fmt.Errorf("systemctl enable pghad: %w", err)
	}
	if err := p.Run(ctx, false, io.Discard, "systemctl", "start", "--no-block", "pghad.service"); err != nil {
		return fmt.Errorf("systemctl start pghad: %w", err)
	}
	return nil
}

// userObjects counts user-created databases, roles and relations. Built-in objects have OIDs below
// 16384.
const userObjects = "SELECT (SELECT count(*) FROM pg_database WHERE oid >= 16384) + (SELECT count(*) FROM pg_authid WHERE oid >= 16384) + (SELECT count(*) FROM pg_class WHERE oid >= 16384)"

// StopDefaultServer ensures that no other server uses the node's socket. Debian starts a server
// when PostgreSQL is installed. If that server contains no user objects, StopDefaultServer stops
// and disables it and returns true. The server's data is retained.
func (p Place) StopDefaultServer(ctx context.Context) (stopped bool, err error) {
	dir := p.socketDir()
	if dir == "" {
		return false, nil
	}
	conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "unix", filepath.Join(dir, ".s.PGSQL.5432"))
	if err != nil {
		return false, nil //nolint:nilerr // no server is running
	}
	_ = conn.Close()
	var count bytes.Buffer
	err = p.Run(ctx, true, &count, "psql", "-X", "-h", dir, "-p", "5432", "-U", "postgres", "-d", "postgres", "-Atc", userObjects)
	clusters, _ := filepath.Glob("/etc/postgresql/*/*/postgresql.conf") // The pattern is a valid constant.
	if err != nil || strings.TrimSpace(count.String()) != "0" || len(clusters) != 1 {
		return false, errors.New("a PostgreSQL server that may contain user data is already running on port 5432; to create the cluster from its data, " +
			"see \"Bootstrapping a cluster\" in docs/configuration.md; otherwise change its port or stop it (on Debian: systemctl disable --now postgresql)")
	}
	if err := p.Run(ctx, false, io.Discard, "systemctl", "disable", "--now", "postgresql.service"); err != nil {
		return false, fmt.Errorf("could not stop the server on port 5432: systemctl disable --now postgresql: %w", err)
	}
	return true, nil
}

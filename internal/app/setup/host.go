package setup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/procfs"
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

// Stop stops and disables the systemd unit.
func (p Place) Stop(ctx context.Context) error {
	if err := p.Run(ctx, false, io.Discard, "systemctl", "disable", "--now", "pghad.service"); err != nil {
		return fmt.Errorf("systemctl disable --now pghad: %w", err)
	}
	return nil
}

// Reload makes the agent reload its files. It returns false if the agent is not running.
func (p Place) Reload(ctx context.Context) (running bool, err error) {
	cfg, err := config.Load(config.Options{File: p.File, Client: true})
	if err != nil {
		return false, err
	}
	pid, args := runningProcess(filepath.Join(cfg.Postgres.StateDir, "lock"))
	if !slices.Contains(args, "run") { // Commands such as pghad restore take the same lock.
		return false, nil
	}
	// The PostgreSQL user controls the lock file, so the signal is not sent as root.
	if err := p.Run(ctx, true, io.Discard, "sh", "-c", "kill -HUP "+strconv.Itoa(pid)); err != nil {
		return true, fmt.Errorf("could not send SIGHUP to the agent (process %d): %w", pid, err)
	}
	return true, nil
}

// readPID returns the process ID on the first line of a file, or zero if there is none.
func readPID(path string) int {
	text, _ := readFile(path) // A missing file names no process.
	line, _, _ := strings.Cut(text, "\n")
	pid, err := strconv.Atoi(strings.TrimSpace(line))
	if err != nil {
		return 0
	}
	return pid
}

// runningProcess returns the ID and arguments of the process whose ID is on the first line of a
// file, provided that it is running and that it has the file open or works in the file's directory.
// The ID may have been reused otherwise. The result is zero if there is no such process.
func runningProcess(path string) (pid int, args []string) {
	if pid = readPID(path); pid == 0 {
		return 0, nil
	}
	file, errFile := os.Stat(path)
	dir, errDir := os.Stat(filepath.Dir(path))
	if errFile != nil || errDir != nil {
		return 0, nil
	}
	links, _ := filepath.Glob(procfs.Path(pid, "fd/*")) // The pattern is valid.
	for _, link := range append(links, procfs.Path(pid, "cwd")) {
		if info, err := os.Stat(link); err == nil && !os.SameFile(info, file) && !os.SameFile(info, dir) || errors.Is(err, fs.ErrNotExist) {
			continue
		}
		// The process matches, or this user may not inspect it, as is the case for root in a container.
		return pid, procfs.Arguments(pid)
	}
	return 0, nil
}

// userObjects counts the objects that users have created in the server and in the current database.
// Built-in objects have OIDs below 16384, and pg_depend has a row for every object in a schema.
const userObjects = `SELECT count(*) FROM (
 SELECT oid FROM pg_database UNION ALL SELECT oid FROM pg_authid UNION ALL SELECT oid FROM pg_tablespace
 UNION ALL SELECT objid FROM pg_depend UNION ALL SELECT oid FROM pg_namespace UNION ALL SELECT oid FROM pg_publication
 UNION ALL SELECT oid FROM pg_subscription UNION ALL SELECT oid FROM pg_foreign_data_wrapper
 UNION ALL SELECT 16384 FROM pg_largeobject_metadata UNION ALL SELECT 16384 FROM pg_replication_slots) o WHERE oid >= 16384`

// StopDefaultServer ensures that no other server uses the node's socket. Debian starts a server
// when PostgreSQL is installed. If that server contains no user objects, StopDefaultServer stops
// and disables it, verifies that it has exited and that its port is free, and returns true. The
// server's data is retained.
func (p Place) StopDefaultServer(ctx context.Context) (stopped bool, err error) {
	dir := p.socketDir()
	if dir == "" {
		return false, nil
	}
	return p.stopDebianServer(ctx, "/etc/postgresql", dir, "5432")
}

// stopDebianServer implements StopDefaultServer. Debian keeps the configuration of each server in
// configDir/VERSION/NAME.
func (p Place) stopDebianServer(ctx context.Context, configDir, socketDir, port string) (stopped bool, err error) {
	socket := filepath.Join(socketDir, ".s.PGSQL."+port)
	conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "unix", socket)
	if err != nil {
		return false, nil //nolint:nilerr // no server is running
	}
	_ = conn.Close()
	clusters, _ := fs.Glob(os.DirFS(configDir), "*/*/postgresql.conf") // The pattern is a valid constant.
	if len(clusters) != 1 || !p.isEmptyServer(ctx, socketDir, port) {
		return false, fmt.Errorf("a PostgreSQL server that may contain user data is already running on port %s; to create the cluster from its data, "+
			"see \"Bootstrapping a cluster\" in docs/configuration.md; otherwise change its port or stop it (on Debian: %s)",
			port, "systemctl disable --now postgresql && systemctl stop 'postgresql@*'")
	}
	postmaster := readPID(socket + ".lock") // The server removes this file before it exits.

	// postgresql.service starts the server's own unit at boot, so it must be disabled. Stopping it
	// also stops that unit, but systemctl waits only for the units on its command line.
	unit := "postgresql@" + strings.ReplaceAll(filepath.Dir(clusters[0]), "/", "-") + ".service"
	args := []string{"disable", "--now", "postgresql.service", unit}
	if err := p.Run(ctx, false, io.Discard, "systemctl", args...); err != nil {
		return false, fmt.Errorf("could not stop the server on port %s: systemctl %s: %w", port, strings.Join(args, " "), err)
	}

	// systemctl also succeeds if the server was started without systemd and keeps running.
	if process, _ := procfs.Read(postmaster); process.Alive() { // The result is zero after an error.
		return false, fmt.Errorf("could not stop the server on port %s: process %d %w after %s was stopped; "+
			"stop the server with pg_ctlcluster, and run the command again", port, postmaster, ErrRunning, unit)
	}
	listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", net.JoinHostPort("127.0.0.1", port))
	if err != nil {
		return false, fmt.Errorf("port %s is unavailable after %s was stopped: %w; stop the program that uses it, and run the command again", port, unit, err)
	}
	_ = listener.Close()
	return true, nil
}

// isEmptyServer reports whether a server is known to contain no user objects.
func (p Place) isEmptyServer(ctx context.Context, socketDir, port string) bool {
	for _, database := range []string{"postgres", "template1"} {
		var count bytes.Buffer
		err := p.Run(ctx, true, &count, "psql", "-X", "-h", socketDir, "-p", port, "-U", "postgres", "-d", database, "-Atc", userObjects)
		if err != nil || strings.TrimSpace(count.String()) != "0" {
			return false
		}
	}
	return true
}

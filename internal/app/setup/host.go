package setup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/procfs"
)

// Run runs a program and waits for it to exit. If asOwner is true, the program runs as the
// PostgreSQL user. The program inherits only PATH from the environment. The returned error has the
// program's standard error as its message, and wraps the exit status.
func (p Place) Run(ctx context.Context, asOwner bool, out io.Writer, name string, args ...string) error {
	var errs bytes.Buffer
	cmd := exec.CommandContext(ctx, name, args...) //nolint:gosec // a system program or pghad itself
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "LC_ALL=C"}
	cmd.Dir = "/"
	cmd.Stdout = out
	cmd.Stderr = &errs
	var err error
	if asOwner {
		cmd.SysProcAttr = p.Owner.Attributes()
		err = cmd.Run()
	} else {
		err = osuser.AsRoot(cmd.Run)
	}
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

// CreateOwner creates the user postgres on the host of a new witness, which needs no PostgreSQL
// package. The packaged systemd unit runs as that user. CreateOwner reports whether it was missing.
func (b Bundle) CreateOwner(ctx context.Context) (created bool, err error) {
	node, err := b.Cluster.Find(b.Node)
	if err != nil || !b.Cluster.IsWitness(b.Node) || os.Geteuid() != 0 {
		return false, err
	}
	if _, err := osuser.Lookup(osuser.Postgres); err == nil {
		return false, nil
	}
	if err := node.checkLocal(); err != nil {
		return false, err
	}
	// PostgreSQL's packages accept an existing user, in case they are installed later.
	args := []string{"--system", "--user-group", "--home-dir", "/var/lib/postgresql", "--create-home", "--shell", "/bin/bash", "postgres"}
	if err := (Place{}).Run(ctx, false, io.Discard, "useradd", args...); err != nil {
		return false, fmt.Errorf("could not create the user postgres: useradd %s: %w", strings.Join(args, " "), err)
	}
	return true, nil
}

const agentUnit = "pghad.service"

// systemdDir exists if the host was booted with systemd.
const systemdDir = "/run/systemd/system"

// Managed reports whether the node can be run by the packaged systemd unit.
func (p Place) Managed(ctx context.Context) bool {
	_, err := os.Stat(systemdDir)
	return err == nil && p.File == DefaultFile && p.Systemctl(ctx, "cat", agentUnit) == nil
}

// ServiceUser returns the user as whom the packaged systemd unit runs the node. It returns "" if the
// unit names no user or does not apply.
func (p Place) ServiceUser(ctx context.Context) string {
	if !p.Managed(ctx) {
		return ""
	}
	return p.Property(ctx, agentUnit, "User")
}

// Property returns a property of a systemd unit, or "" if it is unknown.
func (p Place) Property(ctx context.Context, unit, name string) string {
	var value strings.Builder
	_ = p.Run(ctx, false, &value, "systemctl", "show", "--property="+name, "--value", unit) // A failure prints no value.
	return strings.TrimSpace(value.String())
}

// Systemctl runs systemctl as root.
func (p Place) Systemctl(ctx context.Context, args ...string) error {
	if err := p.Run(ctx, false, io.Discard, "systemctl", args...); err != nil {
		return fmt.Errorf("systemctl %s: %w", strings.Join(args, " "), err)
	}
	return nil
}

// Start enables and starts the systemd unit. It does not wait, because the unit becomes ready only
// once the cluster exists.
func (p Place) Start(ctx context.Context) error {
	if err := p.Systemctl(ctx, "enable", agentUnit); err != nil {
		return err
	}
	return p.Systemctl(ctx, "start", "--no-block", agentUnit)
}

// Stop stops and disables the systemd unit.
func (p Place) Stop(ctx context.Context) error {
	return p.Systemctl(ctx, "disable", "--now", agentUnit)
}

// Reload makes the agent reload its files. It returns false if the agent is not running.
func (p Place) Reload(ctx context.Context) (running bool, err error) {
	cfg, err := config.Load(config.Options{File: p.File, Client: true})
	if err != nil {
		return false, err
	}
	pid := runningProcess(filepath.Join(cfg.Postgres.StateDir, statedir.LockFile))
	// Commands such as pghad restore take the same lock, so the holder must also be known as an agent.
	if pid == 0 || pid != runningProcess(cfg.AgentPIDFile()) {
		return false, nil
	}
	// The PostgreSQL user controls the lock file, so the signal is not sent as root.
	if err := p.Run(ctx, true, io.Discard, "sh", "-c", "kill -HUP "+strconv.Itoa(pid)); err != nil {
		return true, fmt.Errorf("could not send SIGHUP to the agent (process %d): %w", pid, err)
	}
	return true, nil
}

// readPID returns the process ID in one of PostgreSQL's lock files, or zero if there is none. The
// agent's own lock and PID files have the same first line.
func readPID(path string) int {
	text, _ := readFile(path) // A missing file names no process.
	return datadir.ParsePidFile(text).Server()
}

// runningProcess returns the process ID on the first line of a file, provided that the process is
// running and that it has the file open or works in the file's directory.
// The ID may have been reused otherwise. The result is zero if there is no such process.
func runningProcess(path string) int {
	pid := readPID(path)
	if pid == 0 {
		return 0
	}
	file, errFile := os.Stat(path)
	dir, errDir := os.Stat(filepath.Dir(path))
	if errFile != nil || errDir != nil {
		return 0
	}
	links, _ := filepath.Glob(procfs.Path(pid, "fd/*")) // The pattern is valid.
	for _, link := range append(links, procfs.Path(pid, "cwd")) {
		info, err := os.Stat(link)
		closed := errors.Is(err, fs.ErrNotExist)
		unrelated := err == nil && !os.SameFile(info, file) && !os.SameFile(info, dir)
		if closed || unrelated {
			continue
		}
		// The process matches, or this user may not inspect it, as is the case for root in a container.
		return pid
	}
	return 0
}

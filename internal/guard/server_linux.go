package guard

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"syscall"

	"github.com/pghad/pghad/internal/procfs"
)

// server tracks the postmaster of the guarded server and its descendants.
type server struct {
	pid  int
	exit string // how the postmaster exited; empty while it runs
	code int    // the corresponding exit code
	gone bool   // all processes have exited
}

// signal sends a signal to the postmaster, unless it has been reaped. After that, its PID may
// belong to another process.
func (s *server) signal(how syscall.Signal) {
	if s.pid != 0 && s.exit == "" {
		_ = syscall.Kill(s.pid, how) // our own child, at worst a zombie
	}
}

// reap collects the exit status of every child that has exited.
func (s *server) reap() {
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, syscall.WNOHANG, nil)
		switch {
		case errors.Is(err, syscall.EINTR):
		case errors.Is(err, syscall.ECHILD):
			s.gone = s.exit != ""
			return
		case err != nil || pid <= 0:
			return
		case pid == s.pid:
			s.exit, s.code = describe(status)
		}
	}
}

// describe returns a description and an exit code for a wait status.
func describe(status syscall.WaitStatus) (text string, code int) {
	if status.Signaled() {
		return "signal: " + status.Signal().String(), 128 + int(status.Signal())
	}
	return "exit status " + strconv.Itoa(status.ExitStatus()), status.ExitStatus()
}

// spawn starts the postmaster. It runs in its own session, so that signals from the guard's
// terminal do not reach it, and receives SIGQUIT when the calling thread exits.
func spawn(s Start) (int, error) {
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		return 0, fmt.Errorf("could not start server: %w", err)
	}
	defer null.Close() //nolint:errcheck // the child has its own descriptor
	output := os.Stderr
	if s.Log != "" {
		if output, err = openLog(s.Log, s.Credential); err != nil {
			return 0, err
		}
		defer output.Close() //nolint:errcheck // the child has its own descriptor
	}
	attr := &syscall.ProcAttr{
		Dir:   s.Dir,
		Env:   s.Env,
		Files: []uintptr{null.Fd(), output.Fd(), output.Fd()},
		Sys:   &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGQUIT},
	}
	if attr.Dir == "" {
		attr.Dir = "/"
	}
	if c := s.Credential; c != nil {
		attr.Sys.Credential = &syscall.Credential{Uid: c.UID, Gid: c.GID, Groups: c.Groups}
	}
	pid, err := syscall.ForkExec(s.Argv[0], s.Argv, attr) //nolint:gosec // requested by the agent, which runs as this user
	if err != nil {
		return 0, fmt.Errorf("could not start %s: %w", s.Argv[0], err)
	}
	return pid, nil
}

// openLog opens the server log and makes the server's user its owner.
func openLog(path string, owner *Credential) (*os.File, error) {
	log, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND|syscall.O_NOFOLLOW, 0o600) //nolint:gosec // requested by the agent, which runs as this user
	if err != nil {
		return nil, fmt.Errorf("could not open server log: %w", err)
	}
	info, err := log.Stat()
	if err == nil && owner != nil && info.Mode().IsRegular() {
		err = log.Chown(int(owner.UID), int(owner.GID))
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("could not change owner of server log: %w", err), log.Close())
	}
	return log, nil
}

const setChildSubreaper = 36 // PR_SET_CHILD_SUBREAPER

// becomeSubreaper makes this process the parent of all its orphaned descendants.
func becomeSubreaper() error {
	if _, _, errno := syscall.Syscall6(syscall.SYS_PRCTL, setChildSubreaper, 1, 0, 0, 0, 0); errno != 0 {
		return fmt.Errorf("could not become subreaper: %w", errno)
	}
	return nil
}

// descendants returns the live children of this process and of the postmaster. The postmaster's
// children are included only until it is reaped, because its PID may be reused afterwards.
func (s *server) descendants() []int {
	self := os.Getpid()
	unreaped := s.pid != 0 && s.exit == ""
	var pids []int
	for _, p := range procfs.All() {
		isDescendant := p.Parent == self || unreaped && p.Parent == s.pid
		if p.Alive() && isDescendant {
			pids = append(pids, p.PID)
		}
	}
	return pids
}

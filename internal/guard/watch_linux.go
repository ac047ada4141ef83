package guard

import (
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/procfs"
	"github.com/pghad/pghad/internal/shellword"
)

// watchInterval is how often the guard checks on a server that is not its child.
const watchInterval = 200 * time.Millisecond

// distantDeadline is further away than any lease. An agent in maintenance mode sets such a deadline.
const distantDeadline = 24 * time.Hour

// watched is a server that a supervisor has started.
type watched struct {
	request Watch
	// processes starts with the postmaster. The others are added when the server is stopped.
	processes    []procfs.Stat
	stopped      bool    // the stop command has been attempted
	released     bool    // the guard exits and leaves the server running
	command      int     // the PID of the running stop command, or zero
	commandUntil Instant // when to kill the stop command
}

// watch makes the guard responsible for a running server.
func (g *Guard) watch(w Watch) *Error {
	if g.server.pid != 0 || g.stopping {
		return newError(ErrState, "this guard already has a server (PID "+strconv.Itoa(g.server.pid)+"); start another guard")
	}
	postmaster, err := procfs.Read(w.Pid)
	if err != nil || !postmaster.Alive() {
		return newError(ErrState, "no running server to watch")
	}
	if err := syscall.Kill(w.Pid, 0); err != nil {
		return newError(ErrDenied, "could not signal the server: "+err.Error())
	}
	g.server.pid = w.Pid
	g.watched = &watched{request: w, processes: []procfs.Stat{postmaster}}
	g.logMessage("watching PostgreSQL: PID " + strconv.Itoa(w.Pid))
	return nil
}

// checkWatched notices the exits of the server and of the stop command.
func (g *Guard) checkWatched(now Instant) {
	w := g.watched
	for {
		var status syscall.WaitStatus
		pid, _ := syscall.Wait4(-1, &status, syscall.WNOHANG, nil)
		if pid <= 0 {
			break
		}
		if pid == w.command {
			w.command = 0
			text, _ := describe(status)
			g.logMessage("stop command finished: " + text)
		}
	}
	if w.command != 0 && w.commandUntil.Reached(now) {
		_ = syscall.Kill(-w.command, syscall.SIGKILL) // our own child, at worst a zombie
	}
	if g.server.exit == "" && !isRunning(w.processes[0]) {
		g.server.exit = "unknown exit status"
		g.logMessage("PostgreSQL exited")
		g.notify(Event{Kind: EventExited, Exit: g.server.exit})
	}
	g.server.gone = w.command == 0 && len(w.remaining()) == 0
}

// stopWatched stops the server with the stop command, so that its supervisor does not start it again.
func (g *Guard) stopWatched(mode StopMode, now Instant) {
	w := g.watched
	if g.server.exit != "" { // The command might stop a later server.
		return
	}
	if mode == StopImmediate {
		// The command may be slow or fail, so it must not be what ends the service to clients. A signal
		// that made the server exit could reach the supervisor before the command does.
		w.freeze()
		g.scheduleKill(now)
	}
	if w.stopped {
		return
	}
	w.stopped = true
	cmd := exec.Command(w.request.Stop[0], w.request.Stop[1:]...) //nolint:gosec // requested by the agent; checkWatched enforces the timeout
	cmd.Env = w.request.Env
	shellword.HideScript(cmd)
	cmd.Dir = "/"
	cmd.Stdout = os.Stderr
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	// Starting a program blocks if the disk has failed. That is harmless once the server is frozen.
	if err := cmd.Start(); err != nil {
		g.logMessage("could not run the stop command: " + err.Error())
		w.signal(syscall.SIGINT)
		return
	}
	w.command = cmd.Process.Pid
	w.commandUntil = now.Add(time.Duration(w.request.Timeout))
}

// signalWatched handles a signal to the guard. A service manager that stops the agent's unit terminates
// the guard too, and nothing would enforce the deadline afterward.
func (g *Guard) signalWatched(s os.Signal) {
	now := Now()
	switch {
	case s == syscall.SIGHUP || s == syscall.SIGPIPE:
	case g.stopping:
	case !g.writable || g.deadline.Left(now) > distantDeadline:
		g.watched.released = true
	default:
		g.logMessage("stopping PostgreSQL immediately: " + s.String())
		g.stop(StopImmediate, now)
	}
}

// freeze suspends the postmaster, so that it starts no further process, and then its children.
func (w *watched) freeze() {
	w.signal(syscall.SIGSTOP)
	w.processes = w.processes[:1]
	for _, p := range procfs.All() {
		if p.Parent == w.request.Pid {
			w.processes = append(w.processes, p)
		}
	}
	w.signal(syscall.SIGSTOP)
}

func (w *watched) signal(how syscall.Signal) {
	for _, pid := range w.remaining() {
		_ = syscall.Kill(pid, how) // it may have exited since
	}
}

// remaining returns the known processes of the server that have not exited.
func (w *watched) remaining() (pids []int) {
	for _, p := range w.processes {
		if isRunning(p) {
			pids = append(pids, p.PID)
		}
	}
	return pids
}

// isRunning reports whether a process is alive. Its PID may belong to another process by now.
func isRunning(p procfs.Stat) bool {
	now, err := procfs.Read(p.PID)
	return err == nil && now.Alive() && now.Started == p.Started
}

package guard

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/asynclog"
)

// journalLines is the number of log messages buffered while the log is blocked. The disk that holds
// the log may be the component that failed.
const journalLines = 64

// killPause is the interval between rounds of SIGKILL.
const killPause = 50 * time.Millisecond

// Guard is a running guard. Its fields are owned by the goroutine that calls Run. Other goroutines
// only send to its channels.
type Guard struct {
	cfg      Config
	socket   *socket // nil if not configured
	agent    *agent  // nil if no agent is connected
	server   server
	watched  *watched  // nil unless a supervisor has started the server
	watchdog *watchdog // nil if not armed
	alarm    *alarm

	writable      bool
	deadline      Instant // valid if writable
	passed        bool    // the deadline has passed; never reset
	stopping      bool
	killAt        Instant // valid if killScheduled: time of the next round of SIGKILL
	killScheduled bool
	killed        int     // number of processes that the last round of SIGKILL found
	idleDeadline  Instant // when to exit if there is no server and no agent

	children chan os.Signal // SIGCHLD
	signals  chan os.Signal // all other signals
	quit     chan struct{}  // closed when Run returns
	log      *asynclog.Writer
}

// Run guards one server until all its processes have exited. It returns the exit code of the
// postmaster, or 128 plus the signal number if a signal killed it. If the agent disconnects before
// starting a server, the code is zero.
//
// The calling goroutine must be locked to its thread (runtime.LockOSThread), and the process must
// do nothing else. Run adopts the server's orphans, so it treats every child of this process as a
// server process.
func Run(cfg Config) (code int, err error) {
	cfg.defaults()
	if err := cfg.check(); err != nil {
		return 0, err
	}
	if err := becomeSubreaper(); err != nil {
		return 0, err
	}
	g := &Guard{cfg: cfg, children: make(chan os.Signal, 1), signals: make(chan os.Signal, 8), quit: make(chan struct{})}
	defer close(g.quit)
	g.log = asynclog.New(cfg.Log, journalLines, func(lost int) string { return logLine(strconv.Itoa(lost) + " messages were lost") })
	defer g.log.Close()
	if err := lockMemory(); err != nil {
		g.logMessage("could not lock memory, the guard may be swapped out: " + err.Error() + "; set LimitMEMLOCK=infinity in the unit")
	}
	if g.alarm, err = newAlarm(); err != nil {
		return 0, err
	}
	defer g.alarm.close()
	// Handle SIGPIPE so that logging to a closed pipe does not terminate the guard.
	signal.Notify(g.signals, syscall.SIGTERM, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGHUP, syscall.SIGPIPE)
	signal.Notify(g.children, syscall.SIGCHLD)
	defer signal.Stop(g.signals)
	defer signal.Stop(g.children)
	if cfg.Socket != "" {
		if g.socket, err = listen(cfg.Socket, g.quit); err != nil {
			return 0, err
		}
		defer g.socket.close()
	}
	if cfg.Start != nil {
		if err := g.start(*cfg.Start, Now()); err != nil {
			return 0, err
		}
	}
	if cfg.Ready != nil {
		cfg.Ready()
	}
	g.idleDeadline = Now().Add(cfg.IdleTimeout)
	g.loop()
	g.end()
	return g.server.code, nil
}

// loop is the event loop. Timers are always checked first, whatever woke the guard, so that a
// request queued while the guard was frozen cannot extend a deadline that has passed.
func (g *Guard) loop() {
	for {
		now := Now()
		g.checkTimers(now)
		if g.ended(now) {
			return
		}
		act := g.await()
		g.checkTimers(Now())
		act()
	}
}

// await blocks until an event arrives, and returns its handler.
func (g *Guard) await() (act func()) {
	var connected <-chan *net.UnixConn
	if g.socket != nil {
		connected = g.socket.connected
	}
	var requests <-chan incoming
	if g.agent != nil {
		requests = g.agent.requests
	}
	select {
	case <-g.alarm.fired:
		return func() {}
	case <-g.children:
		return g.reap
	case s := <-g.signals:
		return func() { g.forwardSignal(s) }
	case conn := <-connected:
		return func() { g.accept(conn) }
	case a := <-requests:
		from := g.agent
		return func() {
			if g.agent == from { // the agent may have been disconnected in the meantime
				g.answer(a)
			}
		}
	}
}

// ended reports whether the guard should exit.
func (g *Guard) ended(now Instant) bool {
	if g.watched != nil && g.watched.released {
		return true
	}
	switch g.state() {
	case StateGone:
		return true
	case StateIdle:
		return g.stopping || g.agent == nil && g.idleDeadline.Reached(now)
	case StateRunning, StateStopping:
	}
	return false
}

func (g *Guard) state() State {
	switch {
	case g.server.gone:
		return StateGone
	case g.server.pid == 0:
		return StateIdle
	case g.stopping || g.server.exit != "":
		return StateStopping
	}
	return StateRunning
}

func (g *Guard) status(now Instant) *Status {
	status := &Status{State: g.state(), Pid: g.server.pid, Writable: g.writable, Exit: g.server.exit}
	if g.writable {
		status.Left = Duration(g.deadline.Left(now))
	}
	return status
}

// checkTimers performs the actions that are due and sets the alarm for the next one.
func (g *Guard) checkTimers(now Instant) {
	if g.watched != nil {
		g.checkWatched(now)
	}
	if g.deadlinePending() && g.server.pid != 0 && g.deadline.Reached(now) {
		g.expire(now)
	}
	if g.killScheduled && g.killAt.Reached(now) {
		g.kill()
		g.killAt = now.Add(killPause)
	}
	next := g.idleDeadline
	armed := g.state() == StateIdle && g.agent == nil
	consider := func(at Instant) {
		if !armed {
			next = at
			armed = true
		}
		next = next.earlier(at)
	}
	if g.deadlinePending() {
		consider(g.deadline)
	}
	if g.killScheduled {
		consider(g.killAt)
	}
	if g.watched != nil {
		consider(now.Add(watchInterval))
	}
	if g.watchdog != nil {
		consider(g.watchdog.feed(now, g.deadline))
	}
	g.alarm.set(next, armed)
}

// deadlinePending reports whether the server has a deadline that has not been enforced yet.
func (g *Guard) deadlinePending() bool { return g.writable && !g.passed }

// expire handles the passing of the deadline.
func (g *Guard) expire(now Instant) {
	g.passed = true
	g.stop(StopImmediate, now)
	g.logMessage("deadline expired, stopping PostgreSQL immediately")
	if g.server.exit != "" {
		g.killAt = now // the postmaster has exited and cannot signal its children
	}
	g.notify(Event{Kind: EventPassed})
}

// stop signals the postmaster. An immediate shutdown always completes, because SIGKILL follows. A
// fast shutdown may be escalated to an immediate one.
func (g *Guard) stop(mode StopMode, now Instant) {
	g.stopping = true
	if g.watched != nil {
		g.stopWatched(mode, now)
		return
	}
	if mode == StopFast {
		g.server.signal(syscall.SIGINT)
		return
	}
	g.server.signal(syscall.SIGQUIT)
	g.scheduleKill(now)
}

// scheduleKill gives the remaining server processes KillAfter to exit.
func (g *Guard) scheduleKill(now Instant) {
	if !g.killScheduled {
		g.killScheduled = true
		g.killAt = now.Add(g.cfg.KillAfter)
	}
}

// kill sends SIGKILL to the remaining server processes. It kills the postmaster first, so that no
// new processes are started. It kills the postmaster's children in the same round, because the
// postmaster may be blocked in the kernel on a failed disk and may not have signaled them. Any
// grandchildren are adopted by the guard and killed in the next round.
func (g *Guard) kill() {
	if g.watched != nil {
		g.watched.signal(syscall.SIGKILL)
		return
	}
	g.server.signal(syscall.SIGKILL)
	left := g.server.descendants()
	if len(left) != g.killed {
		g.killed = len(left)
		g.logMessage("killing remaining processes: " + strconv.Itoa(len(left)))
	}
	for _, pid := range left {
		// The PID cannot be reused until the process is reaped. Its parent is either the guard, or
		// a process that was just killed and can no longer reap its children.
		_ = syscall.Kill(pid, syscall.SIGKILL)
	}
}

// reap reaps exited children, and checks whether the postmaster was among them and whether any
// process remains.
func (g *Guard) reap() {
	if g.watched != nil {
		return // checkWatched has done that
	}
	was := g.server
	g.server.reap()
	if g.server.exit != "" && was.exit == "" {
		g.logMessage("PostgreSQL exited: " + g.server.exit)
		g.notify(Event{Kind: EventExited, Exit: g.server.exit})
		g.scheduleKill(Now())
	}
	if g.server.gone {
		g.logMessage("all PostgreSQL processes have exited")
	}
}

// forwardSignal translates a signal sent to the guard into the corresponding action on the server.
func (g *Guard) forwardSignal(s os.Signal) {
	if g.watched != nil {
		g.signalWatched(s)
		return
	}
	switch s {
	case syscall.SIGHUP:
		g.server.signal(syscall.SIGHUP)
	case syscall.SIGTERM, syscall.SIGINT:
		g.logMessage("stopping PostgreSQL: " + s.String())
		g.stop(StopFast, Now())
	case syscall.SIGQUIT:
		g.logMessage("stopping PostgreSQL immediately: " + s.String())
		g.stop(StopImmediate, Now())
	}
}

// accept admits an agent if it is authorized and no other agent is connected.
func (g *Guard) accept(conn *net.UnixConn) {
	newcomer := newAgent(conn)
	uid, err := peerUID(conn)
	switch {
	case err != nil || uid != os.Geteuid() && uid != 0:
		g.logMessage("connection from user " + strconv.Itoa(uid) + " rejected")
		newcomer.send(message{Error: newError(ErrDenied, "this guard accepts only user "+strconv.Itoa(os.Geteuid())+" and root")})
		newcomer.close()
		return
	case g.agent != nil:
		newcomer.send(message{Error: newError(ErrBusy, "another agent is connected to this guard")})
		newcomer.close()
		return
	}
	g.agent = newcomer
	g.send(message{Hello: &Hello{Version: Version, Pid: os.Getpid(), Status: *g.status(Now())}})
	go newcomer.listen() // exits when the connection is closed
}

// disconnect closes the agent's connection. The guard, the server and the deadline are unaffected,
// except that a guard without a server exits.
func (g *Guard) disconnect() {
	g.agent.close()
	g.agent = nil
	if g.state() == StateIdle {
		g.stopping = true
	}
}

// answer handles one request or read error from the agent.
func (g *Guard) answer(a incoming) {
	switch {
	case errors.Is(a.err, io.EOF):
		g.disconnect()
		return
	case a.err != nil:
		g.logMessage("disconnecting agent: " + a.err.Error())
		g.send(message{ID: a.request.ID, Error: newError(ErrRequest, a.err.Error())})
		if g.agent != nil {
			g.disconnect()
		}
		return
	}
	now := Now()
	response := Response{ID: a.request.ID}
	if refused := g.execute(a.request, now); refused != nil {
		response.Error = refused
	} else {
		g.checkTimers(now) // the request may have revoked the deadline
		response.Status = g.status(now)
	}
	g.send(message{Response: response})
}

func (g *Guard) execute(r Request, now Instant) *Error {
	switch {
	case r.Start != nil:
		return g.start(*r.Start, now)
	case r.Watch != nil:
		return g.watch(*r.Watch)
	case r.Deadline != nil:
		return g.declare(*r.Deadline, now)
	case r.Stop != nil:
		if g.state() == StateIdle {
			return newError(ErrState, "no server to stop")
		}
		g.logMessage("stopping PostgreSQL: " + string(r.Stop.Mode))
		g.stop(r.Stop.Mode, now)
	}
	return nil
}

// start starts the server. If s has a deadline, it first declares the server writable.
func (g *Guard) start(s Start, now Instant) *Error {
	if g.server.pid != 0 || g.stopping {
		return newError(ErrState, "this guard already has a server (PID "+strconv.Itoa(g.server.pid)+"); start another guard")
	}
	if s.Deadline != nil {
		if refused := g.arm(s.Deadline.until(now), now); refused != nil {
			return refused
		}
	}
	pid, err := spawn(s)
	if err != nil {
		g.disarm()
		return newError(ErrStart, err.Error())
	}
	g.server.pid = pid
	g.logMessage("started PostgreSQL: PID " + strconv.Itoa(pid))
	return nil
}

// declare declares the server writable or changes its deadline.
func (g *Guard) declare(d Deadline, now Instant) *Error {
	switch {
	case g.server.pid == 0 || g.server.exit != "":
		return newError(ErrState, "no running server to declare writable")
	case g.passed:
		return newError(ErrPassed, "the deadline has passed and the server is being stopped")
	case d.Left <= 0:
		if g.writable {
			g.deadline = now
		}
		return nil
	}
	return g.arm(d.until(now), now)
}

// arm marks the server as writable until the given deadline, and arms the watchdog if one is
// configured.
func (g *Guard) arm(deadline, now Instant) *Error {
	if !g.writable {
		if deadline.Reached(now) {
			return newError(ErrPassed, "the deadline passed before the server was declared writable")
		}
		if g.cfg.Watchdog.Device != "" {
			w, err := openWatchdog(g.cfg.Watchdog, deadline.Left(now))
			if err != nil {
				return newError(ErrWatchdog, err.Error())
			}
			g.watchdog = w
			g.logMessage("watchdog armed")
		}
	}
	g.writable = true
	g.deadline = deadline
	return nil
}

func (g *Guard) disarm() {
	g.writable = false
	if g.watchdog != nil {
		g.watchdog.close()
		g.watchdog = nil
		g.logMessage("watchdog disarmed")
	}
}

// end releases all resources. The socket is closed before the connection, because the agent may
// start the next guard as soon as the connection closes.
func (g *Guard) end() {
	g.disarm()
	if g.server.gone {
		g.notify(Event{Kind: EventGone})
	}
	if g.socket != nil {
		g.socket.close()
	}
	if g.agent != nil {
		g.agent.close()
	}
}

// notify sends an event to the agent.
func (g *Guard) notify(e Event) { g.send(message{Event: &e}) }

// send sends a message to the agent, if one is connected. An agent that does not read is
// disconnected.
func (g *Guard) send(m message) {
	if g.agent != nil && !g.agent.send(m) {
		g.logMessage("disconnecting agent: it is not reading responses")
		g.disconnect()
	}
}

// logMessage writes a line to the log.
func (g *Guard) logMessage(text string) { _, _ = g.log.Write([]byte(logLine(text))) }

func logLine(text string) string {
	return fmt.Sprintf("%s pghad-guard[%d]: %s\n", time.Now().UTC().Format("2006-01-02T15:04:05.000Z"), os.Getpid(), text)
}

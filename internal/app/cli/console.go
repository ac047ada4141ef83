package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/term"
)

// console is the output of a command that must outlive its terminal, because it runs while clients
// cannot write. It copies the output to a log file, turns SIGHUP and write errors into a
// notification, and reports the elapsed time during long steps. The tools that such a command
// starts run in sessions of their own, so the terminal's signals do not reach them.
type console struct {
	log    string          // the path of the log file, or "" for none
	lost   context.Context // canceled when the terminal is lost
	hangUp context.CancelFunc
	close  func()

	mu        sync.Mutex
	lastSeen  time.Time // the time of the last output
	prompting bool
}

// heartbeatInterval is longer than the interval of the progress reports of a restore.
const heartbeatInterval = 15 * time.Second

// openConsole redirects the output of the command until the console is closed.
func (a *app) openConsole(ctx context.Context, log string) *console {
	c := &console{log: log, lastSeen: time.Now()}
	c.lost, c.hangUp = context.WithCancel(context.WithoutCancel(ctx))
	// A child would inherit an ignored signal, so the signals are caught instead. Catching SIGPIPE
	// makes a write to a closed pipe fail instead of terminating the process.
	hangups := make(chan os.Signal, 1)
	brokenPipes := make(chan os.Signal, 1)
	signal.Notify(brokenPipes, syscall.SIGPIPE)
	if !signal.Ignored(syscall.SIGHUP) { // With nohup, the operator wants the command to continue.
		signal.Notify(hangups, syscall.SIGHUP)
	}
	stdout := a.Out
	stderr := a.Err
	progress := c.stream(stderr)
	a.Out = c.stream(stdout)
	a.Err = progress
	done := make(chan struct{})
	var watcher sync.WaitGroup
	watcher.Go(func() { c.watch(progress, hangups, done) })
	c.close = func() {
		close(done)
		watcher.Wait()
		signal.Stop(hangups)
		signal.Stop(brokenPipes)
		a.Out = stdout
		a.Err = stderr
	}
	return c
}

func (c *console) watch(progress io.Writer, hangups <-chan os.Signal, done <-chan struct{}) {
	began := time.Now()
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-done:
			return
		case <-hangups:
			c.hangUp()
			c.record("received SIGHUP")
		case now := <-ticker.C:
			if c.isQuiet(now) {
				fmt.Fprintf(progress, "  still running after %s\n", now.Sub(began).Round(time.Second))
			}
		}
	}
}

func (c *console) isQuiet(now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.prompting && now.Sub(c.lastSeen) >= heartbeatInterval
}

func (c *console) setPrompting(prompting bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.prompting = prompting
	c.lastSeen = time.Now()
}

// prompt calls ask with a context that is canceled when the terminal is lost.
func (c *console) prompt(ctx context.Context, ask func(context.Context) error) error {
	c.setPrompting(true)
	defer c.setPrompting(false)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.lost, cancel)()
	return ask(ctx)
}

// record appends lines to the log file. It opens the file each time, because the command may have
// to create the directory first. A log that cannot be written must not stop the command.
func (c *console) record(text string) {
	file, err := os.OpenFile(c.log, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return
	}
	defer file.Close() //nolint:errcheck // see above
	for line := range strings.Lines(text) {
		fmt.Fprintln(file, time.Now().UTC().Format(time.RFC3339), strings.TrimSuffix(line, "\n"))
	}
}

// consoleStream is the standard output or standard error of a console.
type consoleStream struct {
	*console
	to         io.Writer
	isTerminal bool
}

func (c *console) stream(to io.Writer) io.Writer {
	file, ok := to.(*os.File)
	return consoleStream{c, to, ok && term.IsTerminal(int(file.Fd()))}
}

// Write never fails, because the outcome of the command does not depend on its output.
func (s consoleStream) Write(data []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastSeen = time.Now()
	s.record(string(data))
	// The pseudo-terminal of sudo can outlive the real one, and would block once nobody reads it.
	if s.isTerminal && s.lost.Err() != nil {
		return len(data), nil
	}
	if _, err := s.to.Write(data); err != nil {
		s.hangUp()
	}
	return len(data), nil
}

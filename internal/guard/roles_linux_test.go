package guard_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/pghad/pghad/internal/guard"
	"github.com/pghad/pghad/internal/test/testbed"
)

// roleVariable selects the role in which the test binary runs as a child process.
const roleVariable = "GUARD_TEST_ROLE"

// optionsVariable holds the options of the child process, as JSON.
const optionsVariable = "GUARD_TEST_OPTIONS"

// roleOptions configures a child process of a test.
type roleOptions struct {
	Guard setup         `json:"guard"` // for the guard role; other roles use its socket
	Left  time.Duration `json:"left"`  // for the agent role: length of each deadline
	Every time.Duration `json:"every"` // for the agent role: interval between requests
	What  string        `json:"what"`  // for the server role: ignore-signals, orphans, zombies
	// LimitLocks gives the guard role a limit for locked memory that is far below its address space.
	LimitLocks bool `json:"limit_locks"`
}

// setup is the serializable part of a guard's Config.
type setup struct {
	Socket      string               `json:"socket"`
	Start       *guard.Start         `json:"start"`
	KillAfter   time.Duration        `json:"kill_after"`
	IdleTimeout time.Duration        `json:"patience"`
	Watchdog    guard.WatchdogConfig `json:"watchdog"`
}

func TestMain(m *testing.M) {
	role := os.Getenv(roleVariable)
	if role == "" {
		testbed.SetParallelism(8) // the tests mostly wait for deadlines
		os.Exit(m.Run())
	}
	var o roleOptions
	err := json.Unmarshal([]byte(os.Getenv(optionsVariable)), &o) //nolint:musttag // internal to the test
	if err == nil && o.LimitLocks {
		err = limitLockedMemory()
	}
	code := 0
	if err == nil {
		switch role {
		case "guard":
			runtime.LockOSThread()
			code, err = guard.Run(guard.Config{
				Socket: o.Guard.Socket, Start: o.Guard.Start, KillAfter: o.Guard.KillAfter, IdleTimeout: o.Guard.IdleTimeout,
				Watchdog: o.Guard.Watchdog, Log: os.Stderr, Ready: func() { printLine("ready") },
			})
		case "server":
			code = runServer(o.What)
		case "agent":
			err = runAgent(o)
		case "stranger":
			_, err = guard.Dial(context.Background(), o.Guard.Socket)
		}
	}
	if err != nil {
		printLine("error:", err)
		code = 1
	}
	os.Exit(code)
}

func printLine(words ...any) { _, _ = fmt.Fprintln(os.Stdout, words...) } // the test may have exited

// runServer imitates PostgreSQL as far as a guard can tell: it exits on SIGINT and SIGQUIT.
func runServer(what string) int {
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGHUP, syscall.SIGTERM)
	script := ""
	if strings.Contains(what, "orphans") {
		// These processes outlive the server in their own sessions, and ignore the usual
		// termination signals.
		script = `trap "" INT QUIT TERM HUP; for i in 1 2 3; do setsid sleep 1000 & echo orphan $!; done`
	}
	if strings.Contains(what, "zombies") {
		// These processes are orphaned and exit soon afterwards.
		script = `for i in 1 2 3 4 5; do (sleep 0.05 &) ; done`
	}
	if script != "" {
		cmd := exec.Command("sh", "-c", script)
		cmd.Stdout = os.Stdout
		if err := cmd.Run(); err != nil {
			printLine("error:", err)
			return 1
		}
	}
	printLine("ready")
	for s := range signals {
		printLine("signal", s)
		switch {
		case strings.Contains(what, "ignore-signals"):
		case s == syscall.SIGINT:
			return 0
		case s == syscall.SIGQUIT:
			return 2
		}
	}
	return 0
}

// runAgent extends the deadline until the process is killed.
func runAgent(o roleOptions) error {
	ctx := context.Background()
	pause := time.NewTicker(o.Every)
	client, err := guard.Dial(ctx, o.Guard.Socket)
	for errors.Is(err, guard.ErrBusy) { // see host.dial
		<-pause.C
		client, err = guard.Dial(ctx, o.Guard.Socket)
	}
	if err != nil {
		return err
	}
	for {
		at := guard.Now()
		if _, err := client.SetDeadline(ctx, guard.Deadline{Left: guard.Duration(o.Left), At: &at}); err != nil {
			return err
		}
		printLine("moved")
		<-pause.C
	}
}

package reaper

import (
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/internal/procfs"
)

// These constants are the intervals between sweeps for exited orphans. A sweep skips an orphan
// while another part of this process holds a pidfd for it, and is then retried soon. Otherwise
// SIGCHLD triggers the sweeps, and periodic sweeps are rare.
const (
	retryInterval = time.Second
	sweepInterval = time.Minute
)

// Reaper reaps the orphans of this process. Only one should run at a time.
type Reaper struct {
	cfg    Config
	before int // previous value of the subreaper attribute
	signal chan os.Signal
	quit   chan struct{}
	done   chan struct{}
	stop   sync.Once
}

// Start makes this process the subreaper of its descendants and starts reaping. The caller must
// call Stop.
func Start(cfg Config) (*Reaper, error) {
	if err := probe(); err != nil {
		return nil, err
	}
	before, err := subreaper()
	if err != nil {
		return nil, err
	}
	if err := setSubreaper(1); err != nil {
		return nil, err
	}
	r := &Reaper{
		cfg:    cfg,
		before: before,
		signal: make(chan os.Signal, 1),
		quit:   make(chan struct{}),
		done:   make(chan struct{}),
	}
	signal.Notify(r.signal, unix.SIGCHLD)
	go r.run()
	return r, nil
}

// Stop reaps the orphans that have already exited, waits for the reaper's goroutine to exit, and
// restores the subreaper attribute. Orphans that are still running remain children of this process
// until it exits. Stop is idempotent.
func (r *Reaper) Stop() {
	r.stop.Do(func() {
		signal.Stop(r.signal)
		close(r.quit)
		<-r.done
		_ = setSubreaper(r.before) // succeeded in Start, so it cannot fail
	})
}

func (r *Reaper) run() {
	defer close(r.done)
	next := time.NewTimer(sweepInterval)
	defer next.Stop()
	for {
		if r.sweep() {
			next.Reset(sweepInterval)
		} else {
			next.Reset(retryInterval)
		}
		select {
		case <-r.signal:
		case <-next.C:
		case <-r.quit:
			r.sweep()
			return
		}
	}
}

// sweep reaps every exited child for which this process holds no pidfd, and reports whether no
// zombie remains. The order of the checks matters: a child of os/exec has its pidfd before it can
// be seen as exited, and keeps it until it has been reaped.
func (r *Reaper) sweep() bool {
	if !hasExited() {
		return true // avoids scanning the process table
	}
	ended := zombies(os.Getpid())
	if len(ended) == 0 {
		return false // already reaped, or its stat file was unreadable
	}
	own, err := withPidfd()
	if err != nil {
		return false // for example, out of file descriptors; the next sweep may succeed
	}
	for _, pid := range ended {
		if own[pid] {
			continue
		}
		if got, err := unix.Wait4(pid, nil, unix.WNOHANG, nil); err == nil && got == pid && r.cfg.Reaped != nil {
			r.cfg.Reaped(pid)
		}
	}
	return !hasExited()
}

// hasExited reports whether a child of this process has exited and not been reaped.
func hasExited() bool {
	var info unix.Siginfo
	err := unix.Waitid(unix.P_ALL, 0, &info, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil)
	return err == nil && info.Signo != 0 || errors.Is(err, unix.EINTR)
}

// zombies returns the children of parent that have exited and not been reaped.
func zombies(parent int) []int {
	var pids []int
	for _, p := range procfs.All() {
		if p.Parent == parent && p.State == 'Z' {
			pids = append(pids, p.PID)
		}
	}
	return pids
}

// withPidfd returns the processes for which this process holds a pidfd.
func withPidfd() (map[int]bool, error) {
	fds, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		return nil, fmt.Errorf("could not list file descriptors: %w", err)
	}
	pids := make(map[int]bool)
	for _, fd := range fds {
		link, err := os.Readlink("/proc/self/fd/" + fd.Name())
		// The link is "anon_inode:[pidfd]", or "pidfd:[inode]" since Linux 6.9.
		if err != nil || !strings.Contains(link, "pidfd") {
			continue
		}
		info, err := os.ReadFile("/proc/self/fdinfo/" + fd.Name())
		if err != nil {
			continue // closed in the meantime: its process has been reaped
		}
		if pid, ok := pidOf(info); ok {
			pids[pid] = true
		}
	}
	return pids, nil
}

// pidOf parses the "Pid:" line of a pidfd's fdinfo.
func pidOf(info []byte) (int, bool) {
	for line := range strings.Lines(string(info)) {
		if rest, ok := strings.CutPrefix(line, "Pid:"); ok {
			pid, err := strconv.Atoi(strings.TrimSpace(rest))
			return pid, err == nil
		}
	}
	return 0, false
}

// probe checks that the Go runtime uses pidfds on this system and that /proc shows them. Both are
// required to distinguish children of os/exec from orphans.
func probe() error {
	self, err := os.FindProcess(os.Getpid())
	if err != nil {
		return fmt.Errorf("%w: find current process: %w", ErrUnsupported, err)
	}
	defer self.Release() //nolint:errcheck // closes a descriptor that is no longer needed
	var (
		own     map[int]bool
		listErr error
	)
	if err := self.WithHandle(func(uintptr) { own, listErr = withPidfd() }); err != nil {
		return fmt.Errorf("%w: pidfds are not available (they require Linux 5.4 and may be blocked by a sandbox): %w", ErrUnsupported, err)
	}
	if listErr != nil {
		return fmt.Errorf("%w: %w", ErrUnsupported, listErr)
	}
	if !own[os.Getpid()] {
		return fmt.Errorf("%w: /proc does not show the process of a pidfd", ErrUnsupported)
	}
	return nil
}

func subreaper() (int, error) {
	var value int32
	if err := unix.Prctl(unix.PR_GET_CHILD_SUBREAPER, uintptr(unsafe.Pointer(&value)), 0, 0, 0); err != nil { //nolint:gosec // the kernel writes an int through this pointer
		return 0, fmt.Errorf("%w: get subreaper attribute: %w", ErrUnsupported, err)
	}
	return int(value), nil
}

func setSubreaper(value int) error {
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, uintptr(value), 0, 0, 0); err != nil {
		return fmt.Errorf("%w: set subreaper attribute: %w", ErrUnsupported, err)
	}
	return nil
}

package guard

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"
)

// acceptPause is the delay after a failed accept, for example when file descriptors are exhausted.
const acceptPause = 100 * time.Millisecond

// These constants control the retries for the socket's lock file, which a guard that just exited
// may still hold.
const (
	lockTries = 25
	lockPause = 10 * time.Millisecond
)

// socket is the listening socket for agents.
type socket struct {
	path      string
	listener  *net.UnixListener
	lock      *os.File
	connected chan *net.UnixConn
	closing   sync.Once
}

// listen opens the socket, which only this user can access, and accepts connections until the quit
// channel is closed.
func listen(path string, quit <-chan struct{}) (*socket, error) {
	if !filepath.IsAbs(path) {
		return nil, fmt.Errorf("socket %s must be an absolute path", path)
	}
	if err := ensurePrivateDir(filepath.Dir(path)); err != nil {
		return nil, err
	}
	lock, err := lockFile(path + ".lock")
	if err != nil {
		return nil, err
	}
	// This guard holds the lock, so an existing socket was left by a guard that was killed.
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, errors.Join(fmt.Errorf("could not remove stale socket: %w", err), lock.Close())
	}
	before := syscall.Umask(0o177)
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	syscall.Umask(before)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("could not listen on socket: %w", err), lock.Close())
	}
	s := &socket{path: path, listener: listener, lock: lock, connected: make(chan *net.UnixConn)}
	go s.accept(quit)
	return s, nil
}

// ensurePrivateDir creates the socket directory if necessary, and checks that other users cannot access
// it.
func ensurePrivateDir(dir string) error {
	err := os.Mkdir(dir, 0o700)
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("could not create socket directory: %w", err)
	}
	info, err := os.Lstat(dir)
	if err != nil {
		return fmt.Errorf("could not check socket directory: %w", err)
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	switch {
	case !info.IsDir() || !ok:
		return fmt.Errorf("%s is not a directory; the socket requires a dedicated directory", dir)
	case int(stat.Uid) != os.Geteuid():
		return fmt.Errorf("directory %s is owned by user %d but the guard runs as user %d; put the socket in a directory owned by the guard's user", dir, stat.Uid, os.Geteuid())
	case info.Mode().Perm()&0o077 != 0:
		return fmt.Errorf("directory %s has mode %04o, which gives other users access to the socket; chmod it to 0700", dir, info.Mode().Perm())
	}
	return nil
}

// lockFile locks a socket against other guards for the lifetime of this one. It retries, because a
// client can see a guard exit and start the next one before the kernel has released the old lock.
func lockFile(path string) (*os.File, error) {
	lock, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|syscall.O_NOFOLLOW, 0o600) //nolint:gosec // a file next to the socket
	if err != nil {
		return nil, fmt.Errorf("could not lock socket: %w", err)
	}
	for range lockTries {
		if err = syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err == nil {
			return lock, nil
		}
		time.Sleep(lockPause)
	}
	return nil, errors.Join(fmt.Errorf("lock %s: another guard is using this socket: %w", path, err), lock.Close())
}

func (s *socket) accept(quit <-chan struct{}) {
	for {
		conn, err := s.listener.AcceptUnix()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			time.Sleep(acceptPause)
			continue
		}
		select {
		case s.connected <- conn:
		case <-quit:
			_ = conn.Close() // the guard is exiting
			return
		}
	}
}

// close removes the socket. The lock file is kept, because removing it could remove the next
// guard's lock.
func (s *socket) close() {
	s.closing.Do(func() {
		_ = s.listener.Close() // also removes the socket file
		_ = s.lock.Close()
	})
}

package process

import (
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/procfs"
	"github.com/pghad/pghad/pg"
)

// The kernel reveals a process's executable, working directory and open files only to the same user
// and to processes with CAP_SYS_PTRACE. By default, root in a container lacks that capability and
// runs the server as another user. In that case this package reads /proc as the server's user.

// errOtherUser indicates that a process does not belong to the expected user.
var errOtherUser = errors.New("process belongs to another user")

const visibilityRemedy = "grant this process CAP_SYS_PTRACE or run it as the server's user, and do not mount /proc with hidepid=ptraceable"

// CheckVisibility returns an error if the server's processes would not be visible to this process.
// It tests this by starting and inspecting a shell that runs as the server's user.
func CheckVisibility(user host.User) error {
	if !user.Change {
		return nil
	}
	cmd := exec.Command("/bin/sh", "-c", "read -r line") // runs until stdin is closed
	cmd.Dir = "/"
	cmd.SysProcAttr = user.Attributes()
	input, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return fmt.Errorf("could not run a process as server user %s: %w", user.Name, err)
	}
	_, err = readAsUser(cmd.Process.Pid, user.UID, "cwd", os.Stat)
	_ = input.Close()
	_ = cmd.Wait() // read fails at end of input
	if err != nil {
		return &pg.FaultError{
			Kind: pg.ErrPermission, Path: "/proc", Err: fmt.Errorf("could not inspect processes of user %s: %w", user.Name, err), Remedy: visibilityRemedy,
		}
	}
	return nil
}

// readStat reads /proc/PID/stat. It returns the zero value if the process does not exist, and an
// error if the process exists but is hidden.
func readStat(pid int) (procfs.Stat, error) {
	stat, err := procfs.Read(pid)
	if isGone(err) {
		if exists := syscall.Kill(pid, 0) == nil; !exists {
			return procfs.Stat{}, nil
		}
		if stat, err = procfs.Read(pid); isGone(err) {
			return stat, &pg.FaultError{Kind: pg.ErrPermission, Path: "/proc", Err: fmt.Errorf("process %d is hidden", pid), Remedy: visibilityRemedy}
		}
	}
	return stat, err
}

// isGone reports whether reading a /proc file failed because the process has exited.
func isGone(err error) bool { return errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ESRCH) }

// readAsUser reads a /proc file of a process that is expected to belong to user uid. It returns
// errOtherUser if the file is not readable and the process belongs to another user.
func readAsUser[T any](pid int, uid uint32, name string, read func(path string) (T, error)) (T, error) {
	path := procfs.Path(pid, name)
	seen, err := read(path)
	if !errors.Is(err, os.ErrPermission) {
		return seen, err
	}
	user, group, unknown := userOf(pid)
	switch {
	case unknown != nil:
		return seen, unknown
	case user != uid:
		return seen, errOtherUser
	case os.Geteuid() == 0:
		procfs.AsUser(int(user), int(group), func() { seen, err = read(path) })
	}
	// The kernel also reports a permission error if the process exits during the read.
	if errors.Is(err, os.ErrPermission) {
		if stat, unknown := readStat(pid); unknown == nil && !stat.Alive() {
			return seen, os.ErrNotExist
		}
	}
	return seen, err
}

// readAsUserWithRetry is like readAsUser, for a read whose denial fails an operation. Access to a
// short-lived process can be denied briefly, so only a denial that persists shows that this process
// lacks a privilege.
func readAsUserWithRetry[T any](pid int, uid uint32, name string, read func(path string) (T, error)) (T, error) {
	const longestPause = 256 * time.Millisecond
	for pause := time.Millisecond; ; pause *= 2 {
		seen, err := readAsUser(pid, uid, name, read)
		if !errors.Is(err, os.ErrPermission) || pause > longestPause {
			return seen, err
		}
		time.Sleep(pause)
	}
}

// userOf returns the user and the group that a process runs as.
func userOf(pid int) (uid, gid uint32, err error) {
	info, err := os.Stat(procfs.Path(pid, ""))
	if err != nil {
		return 0, 0, err
	}
	uid, gid = fileUser(info)
	return uid, gid, nil
}

// fileUser returns the owner and group from the result of os.Stat.
func fileUser(info os.FileInfo) (uid, gid uint32) {
	stat, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return math.MaxUint32, math.MaxUint32 // matches no user
	}
	return stat.Uid, stat.Gid
}

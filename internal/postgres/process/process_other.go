//go:build !linux

package process

import (
	"context"
	"errors"
	"os"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
)

// List returns only the postmaster on this platform, where finding its children would require a
// system library.
func List(dataDir string) ([]int, error) {
	pid, err := Running(dataDir)
	if err != nil || pid == 0 {
		return nil, err
	}
	return []int{pid}, nil
}

func IsServer(pid int, _ string) (bool, error) {
	err := syscall.Kill(pid, 0)
	return pid > 1 && err == nil, nil
}

// memoryInUse is not supported on this platform. PostgreSQL performs the same check when it starts.
func memoryInUse(datadir.PidFile, string) (bool, error) { return false, nil }

// CheckVisibility does nothing on this platform, where processes are identified only by PID.
func CheckVisibility(host.User) error { return nil }

// SleepCount approximates the count from the current time, because this platform does not provide
// it without a system library.
func SleepCount(int) (count uint64, asleep bool, err error) {
	return uint64(time.Now().UnixMilli() / (2 * 100)), true, nil //nolint:gosec // any increasing count will do
}

// RecoveringFile is not supported on this platform.
func RecoveringFile(string) string { return "" }

// arguments is not supported on this platform.
func arguments(int) []string { return nil }

// inOtherNamespace returns false, because this platform has no PID namespaces.
func inOtherNamespace(context.Context, string, datadir.PidFile) bool { return false }

// killOrphans is not supported on this platform.
func killOrphans(string, uint32) error { return nil }

// dieWithParent does nothing on this platform. The child holds the controller's lock, which blocks
// the next controller until the child exits.
func dieWithParent(*syscall.SysProcAttr) {}

func killGroup(pid int) { _ = syscall.Kill(-pid, syscall.SIGKILL) } // the group may already have exited

func openPidfd(int) (*os.File, error) { return nil, nil } //nolint:nilnil // this platform has no pidfds

func signalPidfd(*os.File, syscall.Signal) error { return errors.ErrUnsupported }

func awaitPidfd(context.Context, *os.File) error { return errors.ErrUnsupported }

// IsWalsenderOf checks only that the process exists, because this platform cannot inspect it
// without a system library. PostgreSQL has just reported the PID as a walsender.
func IsWalsenderOf(pid, _ int) bool { return syscall.Kill(pid, 0) == nil }

// parentName is not needed on this platform, which has no guard.
func parentName(int) string { return "" }

// isChildOf checks only that the process exists, like IsWalsenderOf.
func isChildOf(pid, _ int) bool { return syscall.Kill(pid, 0) == nil }

// EndArchiving is not supported on this platform.
func EndArchiving(int) bool { return false }

// ArchiveCommand returns nil, because a process's children are unknown on this platform.
func ArchiveCommand(int) []int { return nil }

// AwaitsEvents returns false, because this platform does not show what a process is waiting for.
func AwaitsEvents(int) bool { return false }

// Children returns nil, because a process's children are unknown on this platform.
func Children(int) []int { return nil }

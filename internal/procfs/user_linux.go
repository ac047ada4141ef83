package procfs

import (
	"os"
	"runtime"
	"sync"
	"syscall"
	"unsafe"
)

// AsUser calls read with the calling thread's file system user and group IDs set to uid and gid.
// The process must be running as root. Without CAP_SYS_PTRACE, which root in a container lacks by
// default, that is the only way to read the private files of another user's process.
func AsUser(uid, gid int, read func()) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	dumpable := wasDumpable()
	var parentDeath uint32
	_, _, errno := syscall.RawSyscall(syscall.SYS_PRCTL, syscall.PR_GET_PDEATHSIG, uintptr(unsafe.Pointer(&parentDeath)), 0) //nolint:gosec // the kernel writes an int to this address
	defer func() {
		_ = syscall.Setfsuid(os.Geteuid())
		_ = syscall.Setfsgid(os.Getegid())
		// Changing the user resets the parent-death signal and the dumpable flag.
		if errno == 0 && parentDeath != 0 {
			prctl(syscall.PR_SET_PDEATHSIG, uintptr(parentDeath))
		}
		if dumpable {
			prctl(syscall.PR_SET_DUMPABLE, 1)
		}
	}()
	_ = syscall.Setfsgid(gid) // if this fails, the read fails with a permission error
	_ = syscall.Setfsuid(uid)
	read()
}

// wasDumpable reports whether this process is dumpable, which lets other processes of its user
// inspect it. The value is read only once, because AsUser temporarily changes it.
var wasDumpable = sync.OnceValue(func() bool { return prctl(syscall.PR_GET_DUMPABLE, 0) == 1 })

// prctl returns the result of the system call, which is all ones after an error.
func prctl(option, argument uintptr) uintptr {
	result, _, _ := syscall.RawSyscall(syscall.SYS_PRCTL, option, argument, 0)
	return result
}

// asOwner calls read, and calls it again as the owner of a process if access was denied.
func asOwner(pid int, read func() error) {
	var dir syscall.Stat_t
	if os.IsPermission(read()) && os.Geteuid() == 0 && syscall.Stat(Path(pid, ""), &dir) == nil {
		AsUser(int(dir.Uid), int(dir.Gid), func() { _ = read() }) // the callers treat an error as no progress
	}
}

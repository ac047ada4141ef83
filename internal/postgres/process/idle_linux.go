package process

import (
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/procfs"
)

// eventWaits are the kernel functions in which a process sleeps during select or epoll_wait.
var eventWaits = []string{"do_select", "poll_schedule_timeout", "do_epoll_wait", "ep_poll"}

// AwaitsEvents reports whether a postmaster is asleep in its event loop, where a connection would wake
// it. It returns false for a process that is running, suspended or blocked on anything else, and if
// the operating system does not provide the information.
func AwaitsEvents(pid int) bool {
	var channel []byte
	uid, gid, err := userOf(pid)
	read := func() { channel, err = os.ReadFile(procfs.Path(pid, "wchan")) }
	if err == nil && os.Geteuid() == 0 {
		procfs.AsUser(int(uid), int(gid), read) // root without CAP_SYS_PTRACE would read "0"
	} else {
		read()
	}
	name, _, _ := strings.Cut(string(channel), ".") // the compiler may add a suffix such as .constprop.0
	if err != nil || !slices.Contains(eventWaits, name) {
		return false
	}
	stat, err := procfs.Read(pid)
	return err == nil && stat.State == 'S' // the cgroup freezer can suspend a process in place
}

// Children returns the sorted PIDs of a single-threaded process's children, or nil if they are unknown.
func Children(pid int) []int {
	text, err := os.ReadFile(procfs.Path(pid, "task/"+strconv.Itoa(pid)+"/children"))
	if err != nil {
		return nil
	}
	var children []int
	for field := range strings.FieldsSeq(string(text)) {
		child, err := strconv.Atoi(field)
		if err != nil {
			return nil
		}
		children = append(children, child)
	}
	slices.Sort(children)
	return children
}

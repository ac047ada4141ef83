package procfs_test

import (
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/pghad/pghad/internal/procfs"
)

func TestWorkChangesOnlyWhileAProcessWorks(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), "dd", "if=/dev/zero", "of=/dev/null")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() })
	pid := cmd.Process.Pid
	for before := procfs.Work(pid); procfs.Work(pid) == before || procfs.Transferred(pid) == 0; {
		time.Sleep(time.Millisecond)
	}
	if err := cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	for stat, _ := procfs.Read(pid); stat.State != 'T'; stat, _ = procfs.Read(pid) {
		time.Sleep(time.Millisecond)
	}
	before := procfs.Work(pid)
	time.Sleep(50 * time.Millisecond)
	if after := procfs.Work(pid); after != before {
		t.Errorf("the work of a suspended process changed from %d to %d", before, after)
	}
}

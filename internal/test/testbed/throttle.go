package testbed

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
)

// limitScript creates the control group $0 with limits for the disk of the directory $1, and moves
// processes into it. The limits apply only to whole disks.
const limitScript = `disk=$(stat -c %Hd:%Ld "$1"); mkdir "$0"
if [ -e /sys/dev/block/$disk/partition ]; then disk=$(cat /sys/dev/block/$disk/../dev); fi
if [ -e "$0/io.max" ]; then
	echo "$disk riops=$2 rbps=$3" >"$0/io.max"
else
	echo "$disk $2" >"$0/blkio.throttle.read_iops_device"; echo "$disk $3" >"$0/blkio.throttle.read_bps_device"
fi
shift 3; for pid; do echo $pid >"$0/cgroup.procs" || [ ! -e /proc/$pid/cwd ]; done`

// LimitReads limits the reads and the bytes per second that the machine's processes and their future
// children get from the disk. It requires root.
func (m Machine) LimitReads(reads, bytes int) (lift func() error, _ error) {
	parent := "/sys/fs/cgroup/blkio"
	if _, err := os.Stat(parent); err != nil { // version 2 of control groups
		parent = filepath.Dir(parent)
	}
	group := filepath.Join(parent, "pghad"+strings.ReplaceAll(m.Dir, "/", "-"))
	run := func(script string, args ...string) error {
		if out, err := exec.Command("sh", append([]string{"-ec", script, group}, args...)...).CombinedOutput(); err != nil { //nolint:gosec // our own scripts
			return fmt.Errorf("could not change the limits for %s, which must be on a disk: %w: %s", m.Dir, err, out)
		}
		return nil
	}
	lift = func() error {
		return run(`for try in 1 2 3 4 5; do
			for pid in $(cat "$0/cgroup.procs"); do echo $pid >"$0/../cgroup.procs" || true; done; rmdir "$0" && exit; sleep 0.1
		done; false`)
	}
	args := []string{m.Dir, strconv.Itoa(reads), strconv.Itoa(bytes)}
	for _, p := range processesIn(m.Dir) {
		args = append(args, strconv.Itoa(p.pid))
	}
	if err := run(limitScript, args...); err != nil {
		return nil, errors.Join(err, lift())
	}
	return lift, nil
}

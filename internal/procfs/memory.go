package procfs

import (
	"fmt"
	"io/fs"
	"path"
	"strings"
)

// Memory returns the bytes of memory that this process may use: the host's, or the lowest limit of its
// control groups. It returns zero if that is unknown. The root argument contains /proc and /sys.
func Memory(root fs.FS) uint64 {
	read := func(name, format string) (value uint64) {
		text, _ := fs.ReadFile(root, name)
		_, _ = fmt.Sscanf(string(text), format, &value) // A missing file and "max" both mean no limit.
		return value
	}
	memory := read("proc/meminfo", "MemTotal: %d") << 10
	groups, _ := fs.ReadFile(root, "proc/self/cgroup")
	for line := range strings.Lines(string(groups)) {
		_, line, _ = strings.Cut(strings.TrimSpace(line), ":")
		controller, group, _ := strings.Cut(line, ":")
		file := map[string]string{"": "memory.max", "memory": "memory.limit_in_bytes"}[controller]
		for dir := path.Join("sys/fs/cgroup", controller, group); file != "" && strings.HasPrefix(dir, "sys/fs/cgroup"); dir = path.Dir(dir) {
			if limit := read(path.Join(dir, file), "%d"); limit > 0 {
				memory = min(memory, limit)
			}
		}
	}
	return memory
}

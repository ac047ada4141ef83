package trial

import (
	"fmt"
	"io/fs"
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/postgres/conf"
)

// memoryNeed describes the shared memory of a server. All sizes are in kB.
type memoryNeed struct {
	size         int64
	hugePages    string // the value of huge_pages
	hugePageSize int64  // zero for the kernel's default
}

// check returns the reason why Linux would refuse the allocation, or nil. It compares the need with
// the host's capacity instead of its free memory, because a running server releases its memory when
// it restarts. The root argument contains /proc and /sys.
func (n memoryNeed) check(root fs.FS) *startFailure {
	read := func(path string) int64 {
		text, _ := fs.ReadFile(root, path) // A missing file means that the feature is off.
		value, _ := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
		return value
	}
	text, err := fs.ReadFile(root, "proc/meminfo")
	if err != nil {
		return nil
	}
	info := map[string]int64{}
	for line := range strings.Lines(string(text)) {
		name, rest, _ := strings.Cut(line, ":")
		info[name], _ = strconv.ParseInt(strings.TrimSuffix(strings.TrimSpace(rest), " kB"), 10, 64)
	}

	pageSize := info["Hugepagesize"]
	pages := info["HugePages_Total"] + read("proc/sys/vm/nr_overcommit_hugepages")
	if n.hugePageSize != 0 && n.hugePageSize != pageSize {
		dir := fmt.Sprintf("sys/kernel/mm/hugepages/hugepages-%dkB/", n.hugePageSize)
		pageSize = n.hugePageSize
		pages = read(dir+"nr_hugepages") + read(dir+"nr_overcommit_hugepages")
	}
	triesHugePages := n.hugePages == "" || strings.EqualFold(n.hugePages, "try") || conf.IsOn(n.hugePages)
	fits := n.size <= pages*pageSize
	switch {
	case triesHugePages && fits:
		return nil
	case conf.IsOn(n.hugePages):
		return &startFailure{
			fmt.Sprintf("huge_pages = on requires %d MB in huge pages, but this host has reserved %d MB", n.size>>10, pages*pageSize>>10),
			"reserve enough huge pages (vm.nr_hugepages), or set huge_pages = try",
		}
	}

	const overcommitAlways, overcommitNever = 1, 2
	limit := info["MemTotal"] + info["SwapTotal"]
	switch read("proc/sys/vm/overcommit_memory") {
	case overcommitAlways:
		return nil
	case overcommitNever:
		limit = info["CommitLimit"]
	}
	if n.size <= limit || limit == 0 {
		return nil
	}
	return &startFailure{
		fmt.Sprintf("it requires %d MB of shared memory, but this host can provide at most %d MB", n.size>>10, limit>>10),
		"lower shared_buffers, max_connections or max_locks_per_transaction",
	}
}

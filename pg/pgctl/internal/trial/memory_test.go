package trial

import (
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

func TestMemoryNeed(t *testing.T) {
	t.Parallel()
	// A running server uses all 200 MB of huge pages.
	const meminfo = "MemTotal: 1024000 kB\nSwapTotal: 102400 kB\nCommitLimit: 512000 kB\nHugePages_Total: 100\nHugePages_Free: 0\nHugepagesize: 2048 kB\n"
	const overcommit, gigantic = "proc/sys/vm/overcommit_memory", 1 << 20
	for name, test := range map[string]struct {
		need        memoryNeed
		file, value string
		starts      bool
	}{
		"fits the huge pages":     {need: memoryNeed{200 << 10, "on", 0}, starts: true},
		"exceeds the huge pages":  {need: memoryNeed{201 << 10, "True", 0}},
		"surplus huge pages":      {memoryNeed{202 << 10, "on", 0}, "proc/sys/vm/nr_overcommit_hugepages", "1\n", true},
		"falls back":              {need: memoryNeed{1100 << 10, "try", 0}, starts: true},
		"no pages of that size":   {need: memoryNeed{100 << 10, "on", gigantic}},
		"pages of that size":      {memoryNeed{900 << 10, "on", gigantic}, "sys/kernel/mm/hugepages/hugepages-1048576kB/nr_hugepages", "1\n", true},
		"exceeds memory and swap": {need: memoryNeed{1101 << 10, "", 0}},
		"overcommit always":       {memoryNeed{5000 << 10, "off", 0}, overcommit, "1\n", true},
		"overcommit never":        {memoryNeed{501 << 10, "off", 0}, overcommit, "2\n", false},
	} {
		root := fstest.MapFS{"proc/meminfo": {Data: []byte(meminfo)}}
		if test.file != "" {
			root[test.file] = &fstest.MapFile{Data: []byte(test.value)}
		}
		require.Equal(t, test.starts, test.need.check(root) == nil, name)
	}
	require.Nil(t, memoryNeed{1 << 40, "on", 0}.check(fstest.MapFS{}), "an unknown host is not rejected")
}
